//! A host has an address on an overlay with host access, for as long as it has a container there.

use shoal_common::{
    Level, NetworkId, NodeId, WorkloadId,
    container::{Attachment, Phase},
    network::{BridgeOptions, Driver, NetworkSpec},
    node::NodeDescription,
};
use shoal_state::{Command, assignment};

use crate::{
    containers::{create, report},
    world::{World, description, network, run},
};

fn spec(name: &str, subnet: &str) -> NetworkSpec {
    NetworkSpec { attachable: true, allow_overlap: true, host_access: true, ..network(name, &[subnet]) }
}

fn world(subnet: &str) -> (World, NetworkId) {
    let mut w = World::three_nodes();
    let blue = w.network(spec("blue", subnet));
    (w, blue)
}

fn start(w: &mut World, node: u64, network: NetworkId) -> WorkloadId {
    create(w, node, run(&format!("c{}", w.state.applied), vec![Attachment::to(network)])).unwrap()
}

fn remove(w: &mut World, container: WorkloadId) {
    w.apply(Command::RemoveContainer { container, force: true, volumes: true }).unwrap();
    report(w, container, Phase::Removed);
}

fn members(w: &World, network: NetworkId) -> Vec<u64> {
    let is_member = |node: &u64| assignment(&w.state, NodeId(*node)).unwrap().host_endpoint(network).is_some();
    (1..=3).filter(is_member).collect()
}

fn route(w: &mut World, to: &[&str]) {
    let routes = to.iter().map(|it| it.parse().unwrap()).collect();
    let description = NodeDescription { routes, ..description("w2") };
    w.apply(Command::DescribeNode { node: NodeId(2), description }).unwrap();
}

#[test]
fn hosts_come_and_go_with_their_containers_and_with_the_option() {
    let (mut w, blue) = world("10.20.0.0/24");
    let [first, second, _] = [2, 2, 3].map(|node| start(&mut w, node, blue));
    for (is_on, expected) in [(true, &[2, 3][..]), (false, &[]), (true, &[2, 3])] {
        w.apply(Command::SetHostAccess { network: blue, is_on }).unwrap();
        assert_eq!(members(&w, blue), expected);
    }
    remove(&mut w, first);
    assert_eq!(members(&w, blue), [2, 3]);
    remove(&mut w, second);
    assert_eq!(members(&w, blue), [3]);
}

#[test]
fn a_host_without_any_way_knows_the_subnet() {
    let (mut w, blue) = world("10.20.0.0/24");
    let counts =
        |w: &World| [1, 2, 3].map(|n| assignment(&w.state, NodeId(n)).unwrap().node.unwrap().out_of_reach.len());
    assert_eq!(counts(&w), [1, 1, 1]);
    start(&mut w, 3, blue);
    route(&mut w, &["10.20.0.0/16"]);
    assert_eq!(counts(&w), [1, 0, 0]);
    w.apply(Command::SetHostAccess { network: blue, is_on: false }).unwrap();
    assert_eq!(counts(&w), [0, 0, 0]);
}

#[test]
fn only_host_access_that_is_new_keeps_its_subnet_off_the_default_route() {
    let mut w = World::at(Level(7));
    let blue = w.network(spec("blue", "10.20.0.0/24"));
    let counts = |w: &World| [1, 2, 3].map(|n| assignment(&w.state, NodeId(n)).unwrap().node.unwrap().barriers.len());
    w.upgrade();
    w.apply(Command::SetHostAccess { network: blue, is_on: true }).unwrap();
    assert_eq!(counts(&w), [0, 0, 0]);
    for is_on in [false, true] {
        w.apply(Command::SetHostAccess { network: blue, is_on }).unwrap();
    }
    start(&mut w, 3, blue);
    assert_eq!(counts(&w), [1, 1, 1]);
    route(&mut w, &["10.20.0.0/16"]);
    w.network(spec("red", "10.21.0.0/24"));
    assert_eq!(counts(&w), [2, 1, 2]);
}

#[test]
fn a_host_waits_for_a_free_address_and_for_the_end_of_an_overlapping_route() {
    let (mut w, blue) = world("10.20.0.0/29");
    let [first, ..] = [3, 3, 3, 2].map(|node| start(&mut w, node, blue));
    let lacking = |w: &World| w.state.hosts_without_access(&w.state.networks[&blue]);
    assert_eq!(lacking(&w), [(NodeId(2), "no address is free".to_owned())]);
    remove(&mut w, first);
    assert_eq!(members(&w, blue), [2, 3]);
    route(&mut w, &["10.20.0.0/16"]);
    assert_eq!(members(&w, blue), [3]);
    assert!(lacking(&w)[0].1.contains("10.20.0.0/16, a route of host w2"));
    route(&mut w, &[]);
    assert_eq!(members(&w, blue), [2, 3]);
}

#[test]
fn no_host_gets_two_ways_to_one_address() {
    let (mut w, _) = world("10.20.0.0/24");
    route(&mut w, &["10.30.0.0/16"]);
    let bridge = Driver::Bridge(BridgeOptions::on(NodeId(3)));
    for (spec, why) in [
        (spec("n", "10.20.0.0/16"), "of network blue, which has host access"),
        (NetworkSpec { driver: bridge.clone(), host_access: false, ..spec("n", "10.20.0.0/25") }, "of network blue"),
        (spec("n", "10.30.1.0/24"), "a route of host w2"),
        (NetworkSpec { internal: true, ..spec("n", "10.40.0.0/24") }, "an internal network"),
        (NetworkSpec { driver: bridge, ..spec("n", "10.40.0.0/24") }, "only overlay networks"),
    ] {
        let refusal = w.apply(Command::CreateNetwork { spec }).unwrap_err().to_string();
        assert!(refusal.contains(why), "{refusal}");
    }
    let network = w.network(NetworkSpec { host_access: false, ..spec("closed", "10.20.0.0/24") });
    assert!(w.apply(Command::SetHostAccess { network, is_on: true }).is_err());
}

#[test]
fn a_stack_ends_the_access_that_it_has_asked_for_and_leaves_that_of_an_admin() {
    let (mut w, _) = world("10.20.0.0/24");
    let deploy = |w: &mut World, host_access| {
        let networks = vec![NetworkSpec { host_access, ..spec("shop_net", "10.21.0.0/24") }];
        let spec = Box::new(shoal_state::StackSpec { networks, ..Default::default() });
        w.apply(Command::DeployStack {
            name: "shop".parse().unwrap(),
            spec,
            prune: false,
            unnamed: None,
            commit: None,
        })
        .unwrap();
        w.state.find_network("shop_net", None).map(|it| (it.id, it.spec.host_access)).unwrap()
    };
    assert_eq!([true, false].map(|is_on| deploy(&mut w, is_on).1), [true, false]);
    let (network, _) = deploy(&mut w, false);
    w.apply(Command::SetHostAccess { network, is_on: true }).unwrap();
    assert!(deploy(&mut w, false).1);
}

#[test]
fn hosts_leave_the_low_addresses_to_containers() {
    let (mut w, blue) = world("10.20.0.0/24");
    start(&mut w, 2, blue);
    start(&mut w, 3, blue);
    assert_eq!(Vec::from_iter(w.state.hosts_of_network(blue).map(|(_, it)| it.v4.unwrap().octets()[3])), [254, 253]);
}
