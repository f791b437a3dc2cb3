//! A cluster is encrypted or plain as a whole, and switches while it runs.

use shoal_common::{
    Level, NetworkId, NodeId, ServiceId, Timestamp, Vtep,
    assignment::{Assignment, NetworkKind},
    condition::Condition,
    container::Attachment,
    finding::Code,
    network::NetworkSpec,
    node::{Availability, Liveness, NodeDescription, Role, Transport},
    service::{Publish, PublishMode, ServiceSpec},
    task::TaskState,
    tunnel::{ENCRYPTED_LABEL, HostTunnel, PublicKey, TunnelDuty},
};
use shoal_state::{Command, Founder, Reply, assignment, command::NetworkChange, network_mtu};
use std::collections::BTreeSet;

use crate::world::{World, description, guest, network, service};

const PLAIN: Command = Command::SetEncrypted { is_on: false };
const ENCRYPTED: Command = Command::SetEncrypted { is_on: true };

fn vtep(node: u8) -> Vtep {
    [192, 168, 7, node].into()
}

/// Each byte of its key is the node's id.
fn tunnel(node: u8) -> HostTunnel {
    HostTunnel { passes_trial: true, ..HostTunnel::with(PublicKey([node; 32])) }
}

fn describe(w: &mut World, node: u8, change: impl FnOnce(&mut NodeDescription)) {
    let node = NodeId(node.into());
    let mut description = w.state.nodes[&node].description.clone();
    change(&mut description);
    w.apply(Command::DescribeNode { node, description }).unwrap();
}

fn equip(w: &mut World) {
    for node in 1..=3 {
        describe(w, node, |it| (it.vtep, it.tunnel, it.supports_mesh) = (vtep(node), Some(tunnel(node)), true));
    }
}

/// A plain cluster whose hosts are ready for the tunnel.
fn world() -> World {
    let mut w = World::three_nodes();
    equip(&mut w);
    w
}

/// Logs what the leader proposes, if anything.
fn lead(w: &mut World) -> Option<Transport> {
    if let Some(command) = w.state.next_transport_step() {
        w.apply(command).unwrap();
    }
    w.state.transport()
}

fn switch(w: &mut World, is_on: bool) {
    w.apply(Command::SetEncrypted { is_on }).unwrap();
    assert_eq!(lead(w), Some(Transport::of(is_on)));
}

fn sealed(name: &str) -> NetworkSpec {
    NetworkSpec { encrypted: Some(true), ..network(name, &[]) }
}

fn ask(network: NetworkId, encrypted: bool) -> Command {
    Command::UpdateNetwork { network, change: NetworkChange { encrypted: Some(encrypted), ..<_>::default() } }
}

fn label(node: u64) -> Command {
    Command::UpdateNode {
        node: NodeId(node),
        availability: None,
        role: None,
        labels_add: [(ENCRYPTED_LABEL.to_owned(), "false".to_owned())].into(),
        labels_remove: vec![],
    }
}

fn published(name: &str, network: NetworkId) -> ServiceSpec {
    let mode = PublishMode::Ingress;
    let port = Publish { published: Some(8000), target: 80, protocol: Default::default(), mode, host_ip: None };
    ServiceSpec { publish: vec![port], ..service(name, 2, &[network]) }
}

/// Runs a task of a new service on each of these nodes.
fn start(w: &mut World, spec: ServiceSpec, nodes: &[u64]) -> ServiceId {
    let id = w.service(spec);
    for (slot, node) in (1..).zip(nodes) {
        assert_eq!(w.orchestrate(vec![w.create(id, slot, Some(*node))]), 1);
        w.report(*node, w.task(id, slot), TaskState::Running);
    }
    id
}

fn assigned(w: &World, node: u64) -> Assignment {
    assignment(&w.state, NodeId(node)).unwrap()
}

fn duty(w: &World, node: u64) -> TunnelDuty {
    assigned(w, node).node.unwrap().tunnel
}

fn mtu(w: &World, network: NetworkId) -> u32 {
    network_mtu(&w.state, &w.state.networks[&network]).unwrap().get()
}

/// The nodes whose keys are in an assignment.
fn keys(w: &World, node: u64) -> Vec<u8> {
    let all = assigned(w, node);
    let of_overlays = all.endpoints.values().flat_map(|rows| rows.values()).map(|row| row.tunnel);
    let servers = all.ingress.values().flat_map(|row| row.hosts.values()).filter_map(|host| host.mesh);
    let of_mesh = servers.map(|it| it.to).chain(all.ingress_nodes.values().copied()).map(|peer| peer.tunnel);
    Vec::from_iter(BTreeSet::from_iter(of_overlays.chain(of_mesh).flatten().map(|peer| peer.key.0[0])))
}

#[test]
fn a_switch_in_either_direction_changes_no_address_and_no_task() {
    let mut w = world();
    let blue = w.network(network("blue", &[]));
    start(&mut w, published("web", blue), &[2, 3]);
    let before = w.clone();
    for (is_on, bytes) in [(true, 1390), (false, 1450)] {
        switch(&mut w, is_on);
        assert!(w.state.tasks == before.state.tasks && w.state.services == before.state.services);
        assert_eq!(w.state.networks[&blue], before.state.networks[&blue]);
        let now = assigned(&w, 2);
        assert_eq!(now.tasks, assigned(&before, 2).tasks);
        assert!(matches!(now.networks[&blue].kind, NetworkKind::Overlay { encrypted, .. } if encrypted == is_on));
        assert_eq!((duty(&w, 2).encrypts(), mtu(&w, blue)), (is_on, bytes));
    }
    assert_eq!(Assignment { generation: assigned(&before, 2).generation, ..assigned(&w, 2) }, assigned(&before, 2));
}

#[test]
fn the_switch_waits_for_each_host_and_names_it() {
    let mut waiting = world();
    waiting.apply(ENCRYPTED).unwrap();
    assert_eq!(duty(&waiting, 3), TunnelDuty::Trial([vtep(1), vtep(2)].into()));
    let [mut down, mut stalled, mut keyless, mut unreached] = [(); 4].map(|()| waiting.clone());
    down.apply(Command::SetLiveness { nodes: vec![(NodeId(3), Liveness::Down)] }).unwrap();
    describe(&mut stalled, 3, |it| it.conditions = vec![Condition::warning(Code::Stalled, "the disk hangs")]);
    describe(&mut keyless, 3, |it| it.tunnel = None);
    describe(&mut unreached, 3, |it| it.tunnel = Some(HostTunnel { passes_trial: false, ..tunnel(3) }));
    for (mut w, cause) in [
        (down, "w3 must be ready, or be removed with 'shoal node rm'"),
        (stalled, "w3 must be ready"),
        (keyless, "w3 must get the kernel module wireguard or /dev/net/tun"),
        (unreached, "UDP port 4789 must be open between w3 and the other hosts"),
    ] {
        let awaited = w.state.transport_awaits().unwrap();
        assert!(awaited.starts_with(cause), "{awaited}");
        // A leader may have decided before the host changed.
        w.apply(Command::SwitchToTunnels).unwrap();
        assert_eq!(lead(&mut w), None, "{cause}");
        let mut plain = w.clone();
        switch(&mut plain, false);
        w.apply(Command::RemoveNode { node: NodeId(3), force: true }).unwrap();
        assert_eq!((lead(&mut w), w.state.transport_awaits()), (Some(Transport::WireGuard), None), "{cause}");
    }
}

#[test]
fn a_late_switch_does_not_overrule_a_user() {
    let mut w = world();
    for command in [ENCRYPTED, PLAIN, Command::SwitchToTunnels] {
        w.apply(command).unwrap();
    }
    assert_eq!(w.state.transport(), Some(Transport::Vxlan));
}

#[test]
fn an_upgraded_cluster_encrypts_unless_a_manager_has_the_label() {
    for (labelled, transport) in [(1, Transport::Vxlan), (2, Transport::WireGuard)] {
        let mut w = World::at(Level(8));
        w.apply(label(labelled)).unwrap();
        assert_eq!((lead(&mut w), w.state.transport_awaits(), duty(&w, 3)), (None, None, TunnelDuty::None));
        w.upgrade();
        equip(&mut w);
        assert_eq!(lead(&mut w), Some(transport));
        // The label does not stand in the way of a later choice.
        switch(&mut w, true);
    }
}

#[test]
fn a_cluster_with_the_label_stays_on_its_turns_while_a_network_asks() {
    let mut w = World::at(Level(8));
    let blue = w.network(sealed("blue"));
    let web = start(&mut w, published("web", blue), &[2]);
    w.apply(label(1)).unwrap();
    w.upgrade();
    equip(&mut w);
    assert_eq!(lead(&mut w), None);
    let awaited = w.state.transport_awaits().unwrap();
    assert!(awaited.contains("'shoal network update --encrypted=false blue'"), "{awaited}");
    assert!(assigned(&w, 3).ingress[&web].encrypted);
    w.apply(ask(blue, false)).unwrap();
    assert!(!assigned(&w, 3).ingress[&web].encrypted);
    assert_eq!(lead(&mut w), Some(Transport::Vxlan));
}

#[test]
fn the_switch_ends_the_turns_and_joins_the_halves_of_the_mesh() {
    let mut w = World::at(Level(8));
    let blue = w.network(sealed("blue"));
    start(&mut w, published("web", blue), &[2]);
    w.upgrade();
    equip(&mut w);
    let shown = |w: &World| assigned(w, 3).node.map(|it| (it.key_turn.is_some(), it.mesh.unwrap().joins_halves));
    assert_eq!(shown(&w), Some((true, false)));
    assert_eq!(lead(&mut w), Some(Transport::WireGuard));
    assert_eq!(shown(&w), Some((false, true)));
}

#[test]
fn each_refusal_has_a_remedy_that_works() {
    let refusal = |w: &mut World, command: Command, remedy: &str| {
        let why = w.apply(command).unwrap_err().to_string();
        assert!(why.contains(remedy), "{why}");
    };
    let mut w = world();
    let blue = w.network(network("blue", &[]));
    for command in [Command::CreateNetwork { spec: sealed("red") }, ask(blue, true)] {
        refusal(&mut w, command, "'shoal cluster update --encrypted'");
    }
    switch(&mut w, true);
    w.apply(ask(blue, true)).unwrap();
    refusal(&mut w, PLAIN, "'shoal network update --encrypted=false blue'");
    w.apply(ask(blue, false)).unwrap();
    assert!(w.state.encrypts(&w.state.networks[&blue]));
    describe(&mut w, 3, |it| it.tunnel.as_mut().unwrap().peer.is_behind_nat = true);
    assert_eq!(duty(&w, 3), TunnelDuty::Carry { vtep: vtep(3), is_behind_nat: true });
    refusal(&mut w, PLAIN, "behind NAT: w3; run 'shoal leave' there");
    w.apply(Command::LeaveCluster { node: NodeId(3) }).unwrap();
    switch(&mut w, false);
}

#[test]
fn an_upgraded_cluster_switches_by_itself_only_if_every_trial_has_passed() {
    let mut upgraded = World::at(Level(8));
    upgraded.upgrade();
    equip(&mut upgraded);
    let [mut split, mut hidden] = [(); 2].map(|()| upgraded.clone());
    describe(&mut split, 3, |it| it.tunnel.as_mut().unwrap().misses_some = true);
    for node in [2, 3] {
        describe(&mut hidden, node, |it| it.tunnel.as_mut().unwrap().peer.is_behind_nat = true);
    }
    for mut w in [split, hidden] {
        assert_eq!(lead(&mut w), None);
        let awaited = w.state.transport_awaits().unwrap();
        assert!(awaited.contains("'shoal cluster update --encrypted'"), "{awaited}");
        switch(&mut w, true);
    }
}

#[test]
fn a_waiting_cluster_encrypts_new_overlays_if_a_host_has_a_public_address() {
    let mut w = World::at(Level(8));
    w.upgrade();
    let near = w.network(network("near", &[]));
    describe(&mut w, 3, |it| it.vtep = [203, 0, 113, 3].into());
    let far = w.network(network("far", &[]));
    assert_eq!([near, far].map(|id| w.state.encrypts(&w.state.networks[&id])), [false, true]);
}

#[test]
fn an_overlay_keeps_its_mtu_until_its_last_guest_goes() {
    for (is_on, old, new) in [(true, 1450, 1390), (false, 1390, 1450)] {
        let mut w = world();
        switch(&mut w, !is_on);
        let blue = w.network(NetworkSpec { attachable: true, ..network("blue", &[]) });
        let guests = ["c1", "c2"].map(|name| {
            let spec = Box::new(guest(name, "eth0", "boot", Attachment::to(blue)));
            let Ok(Reply::Guest(id)) = w.apply(Command::TakeGuest { node: NodeId(3), spec }) else { panic!("{name}") };
            id
        });
        switch(&mut w, is_on);
        for id in guests {
            assert_eq!((mtu(&w, blue), assigned(&w, 3).networks[&blue].mtu.map(|it| it.get())), (old, Some(old)));
            w.apply(Command::ReleaseGuests { node: NodeId(3), guests: vec![id] }).unwrap();
        }
        assert_eq!(mtu(&w, blue), new);
    }
}

#[test]
fn a_host_gets_only_the_keys_that_it_needs_and_none_of_a_host_that_is_gone() {
    let mut w = world();
    let (blue, red) = (w.network(network("blue", &[])), w.network(network("red", &[])));
    start(&mut w, service("db", 2, &[blue]), &[2, 3]);
    assert_eq!(keys(&w, 2), [0_u8; 0], "the cluster is plain");
    switch(&mut w, true);
    assert_eq!([1, 2].map(|node| keys(&w, node)), [vec![], vec![2, 3]]);
    // Every host passes clients on to node-3, which answers through all of them.
    start(&mut w, published("web", red), &[3]);
    assert_eq!([1, 2, 3].map(|node| keys(&w, node)), [vec![3], vec![2, 3], vec![1, 2, 3]]);
    for (gone, stays, left) in [(2, 3, vec![1, 3]), (3, 2, vec![2])] {
        let node = NodeId(gone);
        for command in [Command::RemoveNode { node, force: true }, Command::LeaveCluster { node }] {
            let mut w = w.clone();
            w.apply(command).unwrap();
            assert_eq!(keys(&w, stays), left, "without {node}");
        }
    }
}

#[test]
fn no_key_and_no_choice_of_a_transport_is_logged_at_level_8() {
    let keyed = NodeDescription { tunnel: Some(tunnel(4)), ..description("w4") };
    let of = |description: NodeDescription| {
        let describe = Command::DescribeNode { node: NodeId(2), description: description.clone() };
        [describe, Command::RegisterNode { role: Role::Worker, description, public_key_sha256: "key".into() }]
    };
    let choices = [PLAIN, ENCRYPTED, Command::SwitchToTunnels, ask(NetworkId(5), false)];
    for command in of(keyed.clone().at_level(Level::V0_5)).into_iter().chain(choices) {
        assert_eq!(command.level(), Level::V0_5, "{command:?}");
    }
    assert!(of(keyed.clone().at_level(Level::OLDEST)).iter().all(|it| it.level() <= Level::OLDEST));
    // A restored backup gets its manager without an entry of the log.
    let founder = Founder::Newcomer { description: Box::new(keyed), availability: Availability::Active };
    let restored = World::at(Level(8)).state.in_next_epoch(Timestamp(1_800_000_000_000), &founder);
    let (state, manager) = restored.unwrap();
    assert_eq!(state.nodes[&manager].description.tunnel, None);
}
