//! A subnet grows in use.

use shoal_common::{Level, NetworkId, NodeId, container::Attachment, lan::LanReport};
use shoal_state::{
    Command, Outcome,
    command::{NetworkChange, PoolsChange},
};

use crate::{
    rights::lacking,
    world::{World, guest, network, service},
};

fn grow(network: NetworkId, to: &str) -> Command {
    Command::UpdateNetwork { network, change: NetworkChange { subnet: to.parse().ok(), ..NetworkChange::default() } }
}

fn confirm(w: &mut World, node: u64, network: NetworkId, net: &str) -> Outcome {
    let report = LanReport { grown: [(network, net.parse().unwrap())].into(), ..LanReport::default() };
    w.apply(Command::ReportLan { node: NodeId(node), report })
}

fn with_default_pool() -> World {
    let mut w = World::three_nodes();
    let change = PoolsChange { replace: vec!["10.0.0.0/8".parse().unwrap()], remove: vec![], add: vec![] };
    w.apply(Command::ChangePools { change }).unwrap();
    w
}

/// A full /29, with tasks on two hosts.
fn full(level: Level) -> (World, NetworkId) {
    let mut w = World::at(level);
    let id = w.network(network("shop_net", &["10.5.0.8/29"]));
    let web = w.service(service("shop_web", 9, &[id]));
    let tasks = Vec::from_iter((1..=4).map(|slot| w.create(web, slot, Some(2 + u64::from(slot % 2)))));
    w.orchestrate(tasks);
    (w, id)
}

#[test]
fn tasks_get_new_addresses_only_when_each_host_has_confirmed_the_newest_prefix() {
    let (mut w, id) = full(Level::KNOWN);
    let (tasks, free) = (w.state.tasks.clone(), |w: &World| w.state.networks[&id].pools[0].free());
    w.apply(grow(id, "10.5.0.0/28")).unwrap();
    w.service(service("shop_db", 1, &[id]));
    confirm(&mut w, 2, id, "10.5.0.0/28").unwrap();
    w.apply(grow(id, "10.5.0.0/24")).unwrap();
    for (node, net) in [(3, "10.5.0.0/24"), (2, "10.5.0.0/28")] {
        confirm(&mut w, node, id, net).unwrap();
        assert_eq!(free(&w), 0);
    }
    confirm(&mut w, 2, id, "10.5.0.0/24").unwrap();
    assert_eq!((free(&w), w.state.networks[&id].pools[0].subnet().gateway), (253 - 6, [10, 5, 0, 9].into()));
    assert!(w.state.tasks == tasks);
}

#[test]
fn growth_is_refused_where_it_would_do_harm() {
    let refusal = |mut w: World, id, to| w.apply(grow(id, to)).unwrap_err().to_string();
    let (w, id) = full(Level::KNOWN);
    assert!(refusal(w.clone(), id, "10.5.0.8/30").contains("cannot change subnet"));
    assert!(refusal(w.clone(), id, "10.6.0.0/24").contains("cannot change subnet"));
    let mut beside = w.clone();
    beside.network(network("bank_net", &["10.5.0.128/25"]));
    assert!(refusal(beside, id, "10.5.0.0/24").contains("overlaps 10.5.0.128/25 of network bank_net"));

    let mut w = with_default_pool();
    let id = w.network(shoal_common::network::NetworkSpec { attachable: true, ..network("shop_net", &[]) });
    let ana = w.user("ana", &["deploy:shop"]);
    assert_eq!(lacking(w.clone().by(ana, None, grow(id, "10.128.0.0/9"))).as_deref(), Some("host:shop"));
    let spec = Box::new(guest("c1", "eth0", "boot", Attachment::to(id)));
    w.apply(Command::TakeGuest { node: NodeId(3), spec }).unwrap();
    assert!(refusal(w, id, "10.171.0.0/20").contains("keep their prefix"));
}

#[test]
fn automatic_subnets_begin_high_with_room_and_avoid_name_servers() {
    let mut w = with_default_pool();
    let next = |w: &mut World, name| {
        let id = w.network(network(name, &[]));
        w.state.networks[&id].pools[0].subnet().net.to_string()
    };
    assert_eq!([next(&mut w, "a"), next(&mut w, "b")], ["10.171.0.0/24", "10.171.16.0/24"]);
    let mut description = w.state.nodes[&NodeId(2)].description.clone();
    description.routes = vec!["10.171.200.53/32".parse().unwrap()];
    w.apply(Command::DescribeNode { node: NodeId(2), description }).unwrap();
    assert_eq!(next(&mut w, "c"), "10.172.0.0/24");
}
