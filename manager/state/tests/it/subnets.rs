//! Which subnets a new network gets, and which it is refused.

use shoal_common::{
    Level, NodeId,
    network::{BridgeOptions, Driver, NetworkSpec},
    node::NodeDescription,
};
use shoal_state::{Command, Rejection, Reply};

use crate::world::{World, description, network, service};

#[test]
fn subnets_come_from_the_pools_next_fit_and_avoid_hosts_links() {
    let mut w = World::three_nodes();
    let v4 = |w: &World, id| w.state.networks[&id].pools[0].subnet().net.to_string();
    let a = w.network(network("a", &[]));
    let b = w.network(network("b", &[]));
    // 10.0.2.0/24 is on a host's link.
    let c = w.network(network("c", &[]));
    assert_eq!([v4(&w, a), v4(&w, b), v4(&w, c)], ["10.0.0.0/24", "10.0.1.0/24", "10.0.3.0/24"]);
    assert_eq!(w.apply(Command::RemoveNetwork { network: a }), Ok(Reply::Done));
    let d = w.network(network("d", &[]));
    let e = w.network(network("e", &[]));
    let f = w.network(network("f", &[]));
    assert_eq!([v4(&w, d), v4(&w, e), v4(&w, f)], ["10.9.0.0/24", "10.9.1.0/24", "10.0.0.0/24"]);
    let full = w.apply(Command::CreateNetwork { spec: network("g", &[]) }).unwrap_err();
    assert_eq!(full, Rejection::PoolsFull { pools: "10.0.0.0/22, 10.9.0.0/23".into(), networks: 5 });
    let vnis: Vec<u32> = w.state.networks.values().map(|n| n.vni.unwrap().get()).collect();
    assert_eq!(vnis, [4097, 4098, 4099, 4100, 4101], "a removed network's VNI rests");
}

#[test]
fn chosen_subnets_avoid_the_routes_of_hosts_while_there_are_others() {
    let mut w = World::three_nodes();
    let mut subnet = |routes: &[&str], spec: NetworkSpec| {
        let routes = routes.iter().map(|route| route.parse().unwrap()).collect();
        let description = NodeDescription { routes, ..description("w2") };
        w.apply(Command::DescribeNode { node: NodeId(2), description }).unwrap();
        let id = w.network(spec);
        w.state.networks.get(&id).unwrap().subnets().next().unwrap().net.to_string()
    };
    let private = ["10.0.0.0/23", "10.0.2.128/25", "172.16.0.0/14", "fd00::/64"];
    assert_eq!(subnet(&private, network("chosen", &[])), "10.0.3.0/24");
    assert_eq!(subnet(&private, network("named", &["10.0.1.0/24"])), "10.0.1.0/24");
    let bridge =
        |name, node| NetworkSpec { driver: Driver::Bridge(BridgeOptions::on(NodeId(node))), ..network(name, &[]) };
    assert_eq!(subnet(&private, bridge("here", 2)), "172.20.0.0/16");
    assert_eq!(subnet(&private, bridge("elsewhere", 3)), "172.17.0.0/16");
    assert_eq!(subnet(&["10.0.0.0/9", "10.128.0.0/9"], network("last", &[])), "10.9.0.0/24");
}

#[test]
fn subnets_of_the_default_pool_avoid_the_surroundings_of_hosts_while_there_are_others() {
    let subnet = |level, pools: &[&str], links: &[&str], routes: &[&str], spec: NetworkSpec| {
        let mut w = World::at(level);
        let nets = |all: &[&str]| all.iter().map(|net| net.parse().unwrap()).collect();
        let description = NodeDescription { underlay: nets(links), routes: nets(routes), ..description("w2") };
        w.apply(Command::DescribeNode { node: NodeId(2), description }).unwrap();
        std::sync::Arc::make_mut(w.state.cluster.as_mut().unwrap()).settings.address_pools =
            pools.iter().map(|it| it.parse().unwrap()).collect();
        let id = w.network(spec);
        w.state.networks.get(&id).unwrap().subnets().next().unwrap().net.to_string()
    };
    // The other hosts have 10.0.2.128/25.
    let (now, default, link) = (Level::KNOWN, &["10.0.0.0/8"][..], &["10.171.200.0/24"][..]);
    for (level, pools, routes, expected) in [
        (now, default, &[][..], "10.172.0.0/24"),
        (now, default, &["10.172.0.0/23"], "10.172.16.0/24"),
        (
            now,
            default,
            &[
                "10.0.0.0/24",
                "10.1.0.0/16",
                "10.2.0.0/15",
                "10.4.0.0/14",
                "10.8.0.0/13",
                "10.16.0.0/12",
                "10.32.0.0/11",
                "10.64.0.0/10",
                "10.128.0.0/9",
            ],
            "10.0.16.0/24",
        ),
        (now, &["10.0.0.0/16", "10.9.0.0/16"], &[], "10.0.16.0/24"),
        (Level(7), default, &[], "10.0.0.0/24"),
    ] {
        assert_eq!(subnet(level, pools, link, routes, network("blue", &[])), expected, "{level} {pools:?} {routes:?}");
    }
    let bridge = NetworkSpec { driver: Driver::Bridge(BridgeOptions::on(NodeId(2))), ..network("here", &[]) };
    assert_eq!(subnet(now, default, &["192.168.1.0/24"], &["172.16.0.0/12"], bridge), "10.128.0.0/20");
}

#[test]
fn subnets_that_users_name_are_checked() {
    let mut w = World::three_nodes();
    w.network(network("blue", &["10.50.0.0/24"]));
    let create = |spec| Command::CreateNetwork { spec };
    let overlap = w.apply(create(network("red", &["10.50.0.128/25"]))).unwrap_err();
    assert_eq!(
        overlap.to_string(),
        "subnet 10.50.0.128/25 overlaps 10.50.0.0/24 of network blue; choose another subnet, or use 'shoal network create --allow-overlap' \
         (a file then names that network with 'external: true')"
    );
    let underlay = |mut spec: shoal_common::network::NetworkSpec| {
        spec.allow_overlap = true;
        create(spec)
    };
    assert!(matches!(w.apply(underlay(network("red", &["192.168.0.0/16"]))), Err(Rejection::UnderlayOverlap { .. })));
    assert!(w.apply(underlay(network("red", &["10.50.0.0/24"]))).is_ok());
    assert!(matches!(w.apply(create(network("x", &["10.60.0.0/24", "10.61.0.0/24"]))), Err(Rejection::Invalid(_))));
    assert!(matches!(w.apply(create(network("x", &["10.60.0.7/24"]))), Err(Rejection::Invalid(_))));
    let (blue, red) = (w.state.find_network("blue", None).unwrap().id, w.state.find_network("red", None).unwrap().id);
    let both = w.apply(Command::CreateService { spec: Box::new(service("web", 1, &[blue, red])) });
    assert!(matches!(both, Err(Rejection::OverlapInService { .. })), "{both:?}");
}

/// A VPN with a large subnet, or a host that reports false links.
#[test]
fn links_of_hosts_block_at_most_half_of_each_pool() {
    let mut w = World::three_nodes();
    let describe = |node, links: &[&str]| {
        let underlay = links.iter().map(|l| l.parse().unwrap()).collect();
        let description = shoal_common::node::NodeDescription { underlay, ..description("w") };
        Command::DescribeNode { node: NodeId(node), description }
    };
    w.apply(describe(2, &["10.0.0.0/8", "0.0.0.0/0", "fd5a:1:2::/47"])).unwrap();
    w.apply(describe(3, &["10.0.0.0/24", "10.0.1.0/24", "10.0.2.0/24"])).unwrap();
    let overlapped: Vec<_> = w.state.overlapped_links().iter().map(|(n, l)| format!("{n} {l}")).collect();
    assert_eq!(
        overlapped,
        ["node-2 fd5a:1:2::/47", "node-3 10.0.1.0/24", "node-3 10.0.2.0/24", "node-2 10.0.0.0/8", "node-2 0.0.0.0/0"]
    );
    // Half of 10.0.0.0/22 stays available. 10.0.2.128/25 of node-1 and 10.0.0.0/24 are avoided.
    let blue = w.network(network("blue", &[]));
    let subnet = w.state.networks.get(&blue).unwrap().subnets().next().unwrap().net;
    assert!(["10.0.1.0/24", "10.0.3.0/24"].contains(&subnet.to_string().as_str()), "{subnet}");
    let named = w.apply(Command::CreateNetwork { spec: network("red", &["10.0.0.0/24"]) });
    assert!(matches!(named, Err(Rejection::UnderlayOverlap { .. })), "{named:?}");
    let mut spec = network("green", &[]);
    spec.ipv6 = true;
    w.network(spec);
}

#[test]
fn every_network_has_v4_and_v6_is_added_when_wanted() {
    let mut w = World::three_nodes();
    let nets = |w: &World, id| w.state.networks[&id].subnets().map(|s| s.net.to_string()).collect::<Vec<_>>().join(" ");
    let six = w.network(network("six", &["fd00:7::/64"]));
    assert_eq!(nets(&w, six), "10.0.0.0/24 fd00:7::/64");
    let mut spec = network("dual", &["10.50.0.0/24"]);
    spec.ipv6 = true;
    let dual = w.network(spec.clone());
    assert_eq!(nets(&w, dual), "10.50.0.0/24 fd5a:1:2::/64");
    (spec.name, spec.subnets) = ("next".parse().unwrap(), vec![]);
    let next = w.network(spec);
    assert_eq!(nets(&w, next), "10.0.1.0/24 fd5a:1:2:1::/64");
    let web = w.service(service("web", 1, &[dual]));
    w.orchestrate(vec![w.create(web, 1, Some(2))]);
    let task = w.task(web, 1);
    assert_eq!(w.address(task), "10.50.0.3 fd5a:1:2::3");
    assert_eq!(w.state.tasks[&task].endpoints[0].mac.to_string(), "02:42:0a:32:00:03");
}
