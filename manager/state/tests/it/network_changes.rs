//! A network in use changes in place where that renumbers nothing.

use shoal_common::{
    Level, Mtu, NetworkId, NodeId,
    container::Attachment,
    label,
    network::{BridgeOptions, Driver, NetworkSpec},
};
use shoal_state::{
    Command, Did, LeaseSpec, Network, Outcome, Reply, StackNetwork, StackService, StackSpec, assignment,
    command::{MtuChoice, NetworkChange},
};
use std::time::Duration;

use crate::{
    containers::create,
    rights::lacking,
    world::{World, guest, network, run, service},
};

fn spec(subnets: &[&str]) -> NetworkSpec {
    NetworkSpec {
        attachable: true,
        labels: [(label::STACK.into(), "shop".into())].into(),
        ..network("shop_net", subnets)
    }
}

fn deploy(network: NetworkSpec) -> Command {
    let networks = vec![(StackNetwork::Own(network.name.clone()), vec![])];
    let services =
        vec![StackService { spec: service("shop_web", 1, &[]), networks, after: vec![], fixed: Default::default() }];
    let spec = Box::new(StackSpec { networks: vec![network], services, ..StackSpec::default() });
    Command::DeployStack { name: "shop".parse().unwrap(), spec, prune: false, unnamed: None, commit: None }
}

fn update(network: NetworkId, change: NetworkChange) -> Command {
    Command::UpdateNetwork { network, change }
}

/// A stack with one task, on node-2.
fn world(level: Level, network: NetworkSpec) -> (World, NetworkId) {
    let mut w = World::at(level);
    w.apply(deploy(network)).unwrap();
    let task = w.create(w.state.find_service("shop_web").unwrap().id, 1, Some(2));
    w.orchestrate(vec![task]);
    let id = w.state.find_network("shop_net", None).unwrap().id;
    (w, id)
}

fn did(outcome: Outcome) -> Did {
    match outcome {
        Ok(Reply::Stack(changes)) => changes[0].did,
        other => panic!("{other:?}"),
    }
}

fn labelled(key: &str, value: &str) -> NetworkSpec {
    let mut spec = spec(&[]);
    spec.labels.insert(key.to_owned(), value.to_owned());
    spec
}

#[test]
fn a_deploy_and_an_update_change_labels_attachable_and_mtu_and_nothing_else() {
    let wanted = NetworkSpec { attachable: false, mtu: Some(Mtu::MIN), ..labelled("owner", "ana") };
    let change = NetworkChange {
        labels_add: [("owner".into(), "ana".into())].into(),
        labels_remove: vec!["old".into()],
        attachable: Some(false),
        mtu: Some(MtuChoice::Bytes(Mtu::MIN)),
        ..NetworkChange::default()
    };
    let (before, id) = world(Level::KNOWN, labelled("old", ""));
    for command in [deploy(wanted.clone()), update(id, change)] {
        let mut w = before.clone();
        w.apply(command).unwrap();
        assert_eq!(w.state.networks[&id], Network { spec: wanted.clone(), ..before.state.networks[&id].clone() });
        assert!(w.state.tasks == before.state.tasks && w.state.services == before.state.services);
        assert_eq!(assignment(&w.state, NodeId(2)).unwrap().networks[&id].mtu, Some(Mtu::MIN));
    }
}

#[test]
fn a_rollback_restores_a_network_in_place() {
    let (mut w, id) = world(Level::KNOWN, spec(&[]));
    assert_eq!(did(w.apply(deploy(labelled("owner", "ana")))), Did::Changed);
    w.apply(Command::RollBackStack { name: "shop".parse().unwrap(), to: None }).unwrap();
    assert_eq!(w.state.networks[&id].spec, spec(&[]));
}

#[test]
fn a_file_may_spell_out_what_its_network_has() {
    let (mut w, id) = world(Level::KNOWN, spec(&[]));
    let mut pinned = NetworkSpec { encrypted: Some(false), ..spec(&["10.0.0.0/24"]) };
    pinned.subnets[0].gateway = Some("10.0.0.1".parse().unwrap());
    for same in [pinned, spec(&[])] {
        assert_eq!(did(w.apply(deploy(same))), Did::Kept);
        assert!(w.state.networks.contains_key(&id));
    }
}

#[test]
fn any_other_change_is_refused_with_its_field_and_both_values() {
    let own = || spec(&["10.5.0.0/28"]);
    let (mut w, id) = world(Level::KNOWN, own());
    let mut ranged = own();
    ranged.subnets[0].ip_range = Some("10.5.0.8/29".parse().unwrap());
    for (wanted, change) in [
        (spec(&["10.5.0.0/29"]), "subnet from 10.5.0.0/28 to 10.5.0.0/29"),
        (spec(&[]), "subnet from 10.5.0.0/28 to automatic"),
        (ranged, "subnet from 10.5.0.0/28 to 10.5.0.0/28 (ip-range 10.5.0.8/29)"),
        (NetworkSpec { ipv6: true, ..own() }, "ipv6 from false to true"),
        (
            NetworkSpec { driver: Driver::Bridge(BridgeOptions::on(NodeId(1))), ..own() },
            "driver from overlay to bridge",
        ),
        (
            NetworkSpec { internal: true, allow_overlap: true, mtu: Some(Mtu::MIN), ..own() },
            "internal from false to true and allow-overlap from false to true",
        ),
        (NetworkSpec { labels: [].into(), ..own() }, "label com.docker.stack.namespace from \"shop\" to none"),
    ] {
        let refusal = w.apply(deploy(wanted)).unwrap_err().to_string();
        let expected =
            format!("network shop_net cannot change {change} while it is in use by service shop_web; to keep");
        assert!(refusal.starts_with(&expected), "{refusal}");
        assert_eq!(w.state.networks[&id].spec, own());
    }
}

#[test]
fn an_unused_network_is_created_again_by_a_deploy_and_never_changes_its_stack_by_an_update() {
    let mut w = World::three_nodes();
    let id = w.network(spec(&[]));
    let moved = NetworkChange { labels_add: [(label::STACK.into(), "bank".into())].into(), ..<_>::default() };
    let refusal = w.apply(update(id, moved)).unwrap_err().to_string();
    assert!(refusal.contains("from \"shop\" to \"bank\"; remove it, and create it again"), "{refusal}");
    assert_eq!(did(w.apply(deploy(NetworkSpec { internal: true, ..spec(&[]) }))), Did::Changed);
    assert!(!w.state.networks.contains_key(&id) && w.state.find_network("shop_net", None).unwrap().spec.internal);
}

#[test]
fn guests_keep_the_mtu_and_whatever_is_attached_keeps_the_network_attachable() {
    let (before, id) = world(Level::KNOWN, spec(&[]));
    let refusals = |mut w: World| {
        let smaller = NetworkChange { mtu: Some(MtuChoice::Bytes(Mtu::MIN)), ..<_>::default() };
        let closed = NetworkChange { attachable: Some(false), ..<_>::default() };
        [smaller, closed].map(|it| w.apply(update(id, it)).err().map(|why| why.to_string()).unwrap_or_default())
    };
    let [mut with_container, mut with_guest, mut with_lease] = [(); 3].map(|()| before.clone());
    create(&mut with_container, 3, run("shell", vec![Attachment::to(id)])).unwrap();
    let spec = Box::new(guest("c1", "eth0", "boot", Attachment::to(id)));
    with_guest.apply(Command::TakeGuest { node: NodeId(3), spec }).unwrap();
    let lease = LeaseSpec { key: "nas".into(), v4: None, v6: None, life: Duration::from_secs(60), renew_only: false };
    with_lease.apply(Command::ReserveAddress { network: id, lease }).unwrap();
    for (w, user, keeps_mtu) in
        [(with_container, "container shell", false), (with_guest, "guest c1", true), (with_lease, "lease nas", false)]
    {
        let [mtu, attachable] = refusals(w);
        assert_eq!(mtu.contains(&format!("mtu from automatic to 1280 while it is in use by {user}")), keeps_mtu);
        assert_eq!(mtu.is_empty(), !keeps_mtu, "{mtu}");
        assert!(attachable.contains(&format!("from true to false while it is in use by {user}")), "{attachable}");
    }
}

#[test]
fn only_its_team_changes_a_network_and_an_admins_host_access_stays() {
    let (mut w, id) = world(Level::KNOWN, spec(&[]));
    let (ana, bob) = (w.user("ana", &["deploy:shop"]), w.user("bob", &["deploy:bank", "use:shop"]));
    w.apply(Command::SetHostAccess { network: id, is_on: true }).unwrap();
    let change = || update(id, NetworkChange { attachable: Some(false), ..<_>::default() });
    assert_eq!(lacking(w.by(bob, None, change())).as_deref(), Some("deploy:shop"));
    w.by(ana, None, change()).unwrap();
    w.by(ana, None, deploy(labelled("owner", "ana"))).unwrap();
    assert_eq!(w.state.networks[&id].spec, NetworkSpec { host_access: true, ..labelled("owner", "ana") });
}

#[test]
fn from_level_9_a_silent_deploy_keeps_the_option_encrypted_and_another_changes_it_in_place() {
    let with = |encrypted| NetworkSpec { encrypted, ..spec(&[]) };
    let (mut w, id) = world(Level(8), with(Some(true)));
    let refusal = w.apply(deploy(with(None))).unwrap_err().to_string();
    assert!(refusal.contains("cannot change encrypted from true to false"), "{refusal}");
    w.upgrade();
    let tasks = w.state.tasks.clone();
    for (asked, effect, asks) in [(None, Did::Kept, true), (Some(false), Did::Changed, false), (None, Did::Kept, false)]
    {
        assert_eq!(did(w.apply(deploy(with(asked)))), effect);
        assert_eq!(w.state.networks[&id].spec.asks_for_encryption(), asks);
    }
    assert!(w.state.tasks == tasks);
}

#[test]
fn an_earlier_level_refuses_every_change() {
    let (mut w, _) = world(Level(7), spec(&[]));
    let refusal = w.apply(deploy(labelled("owner", "ana"))).unwrap_err().to_string();
    assert_eq!(refusal, "network shop_net is in use by service shop_web; remove them first");
}
