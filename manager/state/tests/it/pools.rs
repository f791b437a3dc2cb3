//! Changes of the cluster's address pools.

use ipnet::Ipv4Net;
use shoal_common::{
    Level, NodeId,
    network::{BridgeOptions, Driver, NetworkSpec},
    node::NodeDescription,
};
use shoal_state::{Command, Rejection, State, assignment, command::PoolsChange};

use crate::{
    rights::lacking,
    world::{World, description, network, service},
};

fn change(replace: &[&str], remove: &[&str], add: &[&str]) -> Command {
    let [replace, remove, add] = [replace, remove, add].map(|all| all.iter().map(|it| it.parse().unwrap()).collect());
    Command::ChangePools { change: PoolsChange { replace, remove, add } }
}

/// For the random histories. Its pools overlap each other, and those of the first networks.
pub(crate) fn random_change(state: &State, (a, b, n): (u64, u64, u32)) -> Command {
    let pool = |n: u64| ["10.0.0.0/22", "10.0.0.0/16", "10.9.0.0/23", "10.0.1.0/24", "172.18.0.0/23"][n as usize % 5];
    match n % 3 {
        _ if state.level < Level::V0_5 => Command::LimitHistory { tasks: 5 },
        0 => change(&[pool(a)], &[], &[]),
        1 => change(&[], &[pool(a)], &[pool(b)]),
        _ => change(&[], &[], &[pool(b)]),
    }
}

fn pools(w: &World) -> Vec<String> {
    w.state.cluster.as_ref().unwrap().settings.address_pools.iter().map(ToString::to_string).collect()
}

fn create(w: &mut World, name: &str) -> Result<String, Rejection> {
    w.apply(Command::CreateNetwork { spec: network(name, &[]) })?;
    let created = w.state.networks.values().find(|it| it.name().as_str() == name).unwrap();
    Ok(created.subnets().next().unwrap().net.to_string())
}

#[test]
fn pools_are_replaced_added_and_removed() {
    let mut w = World::three_nodes();
    for (command, expected) in [
        (change(&[], &[], &["10.20.0.0/16", "10.9.0.0/23"]), &["10.0.0.0/22", "10.9.0.0/23", "10.20.0.0/16"][..]),
        (change(&[], &["10.9.0.0/23"], &["10.9.0.0/16"]), &["10.0.0.0/22", "10.20.0.0/16", "10.9.0.0/16"]),
        (change(&["10.30.0.0/16"], &[], &[]), &["10.30.0.0/16"]),
    ] {
        assert_eq!(command.level(), Level::V0_5);
        w.apply(command).unwrap();
        assert_eq!(pools(&w), expected);
    }
}

#[test]
fn a_change_renumbers_nothing_and_hands_out_no_subnet_twice() {
    let mut w = World::three_nodes();
    let blue = w.network(network("blue", &[]));
    let web = w.service(service("web", 1, &[blue]));
    w.orchestrate(vec![w.create(web, 1, Some(2))]);
    let before = w.state.clone();
    w.apply(change(&["10.200.0.0/24"], &[], &[])).unwrap();
    assert!(w.state.networks == before.networks && w.state.tasks == before.tasks);
    let networks = |state| assignment(state, NodeId(2)).unwrap().networks;
    assert_eq!(networks(&w.state), networks(&before));
    assert_eq!(create(&mut w, "a").unwrap(), "10.200.0.0/24");
    // The pool returns, and blue still has its first subnet.
    w.apply(change(&["10.0.0.0/23", "10.200.0.0/23"], &[], &[])).unwrap();
    assert_eq!(["b", "c"].map(|name| create(&mut w, name).unwrap()), ["10.200.1.0/24", "10.0.1.0/24"]);
    assert!(create(&mut w, "d").is_err());
}

#[test]
fn full_pools_count_only_their_own_networks_and_name_a_way_out() {
    let mut w = World::three_nodes();
    w.apply(change(&["10.200.0.0/23"], &[], &[])).unwrap();
    w.network(NetworkSpec { driver: Driver::Bridge(BridgeOptions::on(NodeId(2))), ..network("local", &[]) });
    w.network(network("named", &["10.50.0.0/24"]));
    assert!(create(&mut w, "a").is_ok() && create(&mut w, "b").is_ok());
    let full = create(&mut w, "c").unwrap_err().to_string();
    for part in ["10.200.0.0/23 (networks in them: 2)", "--default-addr-pool-add", "ipam.config in a file"] {
        assert!(full.contains(part), "{full}");
    }
    w.apply(change(&[], &[], &["10.201.0.0/24"])).unwrap();
    assert_eq!(create(&mut w, "c").unwrap(), "10.201.0.0/24");
}

#[test]
fn the_last_release_stores_its_own_answer_for_full_pools() {
    let mut w = World::at(Level(8));
    w.network(network("named", &["10.50.0.0/24"]));
    let full = (0..10).find_map(|n| create(&mut w, &format!("n{n}")).err()).unwrap();
    assert_eq!(full, Rejection::PoolExhausted { pool: "10.0.0.0/22, 10.9.0.0/23".into(), used: 6 });
}

#[test]
fn unusable_pools_are_refused() {
    let mut w = World::three_nodes();
    let many = (0..=255).map(|n| Ipv4Net::new([10, 77, n, 0].into(), 24).unwrap()).collect();
    for (command, why) in [
        (change(&[], &[], &["10.9.0.0/16"]), "pools that do not overlap"),
        (change(&[], &[], &["10.20.0.1/16"]), "a base address"),
        (change(&[], &[], &["10.20.0.0/25"]), "/1 to /24"),
        (change(&[], &[], &["127.0.0.0/16"]), "loopback"),
        (change(&["192.0.0.0/2"], &[], &[]), "multicast"),
        (change(&[], &[], &["248.0.0.0/16"]), "Shoal's own links"),
        (change(&[], &["10.9.0.0/24"], &[]), "the pools are 10.0.0.0/22, 10.9.0.0/23"),
        (change(&[], &["10.0.0.0/22", "10.9.0.0/23"], &[]), "the last pool"),
        (change(&["192.168.7.0/24"], &[], &[]), "such as 192.168.7.0/24 of node"),
        (Command::ChangePools { change: PoolsChange { add: many, ..PoolsChange::default() } }, "at most 256 pools"),
    ] {
        let said = w.apply(command).unwrap_err().to_string();
        assert!(said.contains(why), "{said}");
        assert_eq!(pools(&w), ["10.0.0.0/22", "10.9.0.0/23"]);
    }
}

#[test]
fn the_default_pool_avoids_the_surroundings_of_hosts_beside_an_added_pool() {
    let mut w = World::three_nodes();
    let underlay = ["10.171.2.0/24", "172.30.9.0/24"].map(|it| it.parse().unwrap()).into();
    let description = NodeDescription { underlay, ..description("w2") };
    w.apply(Command::DescribeNode { node: NodeId(2), description }).unwrap();
    w.apply(change(&["172.30.0.0/24", "10.0.0.0/8"], &[], &[])).unwrap();
    assert_eq!(["a", "b"].map(|name| create(&mut w, name).unwrap()), ["172.30.0.0/24", "10.172.0.0/24"]);
}

#[test]
fn only_an_admin_changes_the_pools_and_a_team_has_its_share_of_the_present_ones() {
    let mut w = World::three_nodes();
    let ana = w.user("ana", &["deploy:shop"]);
    assert_eq!(lacking(w.by(ana, None, change(&[], &[], &["10.20.0.0/16"]))).as_deref(), Some("admin"));
    let mut names = (0..).map(|n| format!("shop_{n}"));
    let mut further = |w: &mut World| {
        let specs = names.by_ref().map(|name| network(&name, &[]));
        let mut outcomes = specs.map(|spec| w.by(ana, None, Command::CreateNetwork { spec })).enumerate();
        let (created, refused) = outcomes.find(|(_, outcome)| outcome.is_err()).unwrap();
        assert_eq!(lacking(refused).as_deref(), Some("host:shop"));
        created
    };
    assert_eq!(further(&mut w), 2);
    w.apply(change(&[], &[], &["10.20.0.0/19"])).unwrap();
    assert_eq!(further(&mut w), 2, "an eighth of 38 subnets is 4");
    w.apply(change(&[], &["10.20.0.0/19"], &[])).unwrap();
    assert_eq!(further(&mut w), 0);
}
