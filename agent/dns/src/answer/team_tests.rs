//! Whose names a container finds, when several stacks share its networks.

use hickory_proto::rr::RecordType;
use proptest::prelude::*;
use shoal_common::{
    NetworkId, NodeId, ServiceId, WorkloadId,
    assignment::{Assignment, EndpointAssignment, NetworkKind, ServiceAssignment},
    network::BridgeOptions,
    owner::Owner,
};

use super::tests::told;
use crate::{
    Scope, Zone,
    fixture::{BLUE, GREEN, VAULT, assignment, endpoint, put},
};

/// Blue is a proxy's network, green is bank's own, and this one is the host's default bridge.
const BRIDGE: NetworkId = VAULT;
const NETWORKS: [NetworkId; 3] = [BLUE, BRIDGE, GREEN];

fn team(stack: &str) -> Option<Owner> {
    Some(Owner { stack: stack.parse().unwrap(), is_team: true })
}

/// Adds a standalone container, whose address ends with its id.
fn run(to: &mut Assignment, id: u64, owner: Option<Owner>, network: NetworkId, alias: &str) {
    let row = endpoint(network, 0, &format!("c{id}"), &format!("10.0.{}.{id}", network.0), true);
    put(to, id, EndpointAssignment { service: None, aliases: vec![alias.to_owned()], owner, ..row });
}

/// Container 100 is bank's and 101 is root's; both are on all networks. Bank's `db` and root's `log` are on green.
fn teams() -> Assignment {
    let mut all = assignment();
    all.services.retain(|key, _| *key == (BLUE, ServiceId(1)));
    all.endpoints.clear();
    all.networks.get_mut(&BRIDGE).unwrap().kind =
        NetworkKind::Bridge(BridgeOptions { is_default: true, ..BridgeOptions::on(NodeId(1)) });
    for network in NETWORKS {
        run(&mut all, 100, team("bank"), network, "asker");
        run(&mut all, 101, None, network, "monitor");
    }
    run(&mut all, 102, team("bank"), GREEN, "db");
    run(&mut all, 103, None, GREEN, "log");
    all
}

fn ask(of: &Assignment, asker: u64, name: &str, wanted: RecordType) -> String {
    let zone = Zone::of(of).with_views("kubernetes,mesos".parse().unwrap());
    let scope = Scope { task: Some(WorkloadId(asker)), networks: NETWORKS.into(), ..Scope::default() };
    let Some((_, records)) = told(&zone, name, wanted, &scope) else { return "forward".to_owned() };
    records.iter().filter_map(|record| record.rsplit(' ').next()).collect::<Vec<_>>().join(" ")
}

fn stop(all: &mut Assignment, id: u64, network: NetworkId) {
    let row = EndpointAssignment::clone(&all.endpoints[&network][&WorkloadId(id)]);
    put(all, id, EndpointAssignment { serving: false, ..row });
}

#[test]
fn a_stopped_container_hides_nothing_of_its_own_stack_and_passes_no_name_to_another() {
    for network in [GREEN, BLUE] {
        let mut all = teams();
        run(&mut all, 110, team("shop"), network, "c102");
        run(&mut all, 111, team("shop"), network, "c103");
        run(&mut all, 112, None, GREEN, "pay.example.com");
        [102, 103, 112].into_iter().for_each(|id| stop(&mut all, id, GREEN));
        let found = |all: &Assignment| [(100, "c102"), (101, "c103")].map(|(id, it)| ask(all, id, it, RecordType::A));
        assert_eq!(found(&all), ["", ""]);
        assert_eq!(ask(&all, 101, "pay.example.com", RecordType::A), "forward");
        run(&mut all, 113, team("bank"), network, "c102");
        run(&mut all, 114, None, network, "c103");
        assert_eq!(found(&all), [113, 114].map(|id| format!("10.0.{}.{id}", network.0)));
    }
}

#[test]
fn a_name_leads_to_a_silent_host_only_if_it_has_no_other_address() {
    let mut all = teams();
    [110, 111].into_iter().for_each(|id| run(&mut all, id, None, BLUE, "app"));
    for (id, found) in [(110, "10.0.1.111"), (111, "10.0.1.110 10.0.1.111")] {
        let row = EndpointAssignment::clone(&all.endpoints[&BLUE][&WorkloadId(id)]);
        put(&mut all, id, EndpointAssignment { serving: false, keeps_name: true, ..row });
        for name in ["app", "app.blue", "app.shoal.mesos"] {
            let answer = ask(&all, 101, name, RecordType::A);
            let mut addresses = Vec::from_iter(answer.split(' '));
            addresses.sort_unstable();
            assert_eq!(addresses.join(" "), found, "{name}");
        }
        assert_eq!(ask(&all, 101, "c110", RecordType::A), "10.0.1.110");
    }
}

#[test]
fn a_service_without_tasks_keeps_its_own_name_and_leaves_a_shared_one() {
    let mut all = assignment();
    all.services.get_mut(&(BLUE, ServiceId(3))).unwrap().aliases = vec!["www".parse().unwrap()];
    assert_eq!(["www", "idle"].map(|name| ask(&all, 21, name, RecordType::A)), ["10.0.1.2", "10.0.1.3"]);
}

#[test]
fn a_service_whose_tasks_lack_ipv6_is_not_announced_over_it() {
    let mut all = assignment();
    assert_eq!(ask(&all, 21, "web", RecordType::AAAA), "fd00:1::2");
    (1..=2).for_each(|n| put(&mut all, 10 + n, endpoint(BLUE, 1, &format!("web.{n}"), &format!("10.0.1.1{n}"), true)));
    assert_eq!(ask(&all, 21, "web", RecordType::AAAA), "");
}

#[test]
fn on_the_default_bridge_a_container_finds_only_its_own_team() {
    let mut all = teams();
    for (id, owner, alias) in [(110, team("bank"), "till"), (111, team("shop"), "cart"), (112, None, "cron")] {
        run(&mut all, id, owner, BRIDGE, alias);
    }
    for (asker, found) in [(100, [true, false, false]), (101, [false, false, true])] {
        assert_eq!(["till.", "cart.", "cron."].map(|name| !ask(&all, asker, name, RecordType::A).is_empty()), found);
        let reverse = |id| ask(&all, asker, &format!("{id}.3.0.10.in-addr.arpa."), RecordType::PTR);
        assert_eq!([110, 111, 112].map(|id| reverse(id).starts_with(&format!("c{id}."))), found);
    }
}

#[test]
fn another_teams_name_is_found_where_it_hides_nothing() {
    let mut all = teams();
    run(&mut all, 111, team("shop"), BLUE, "cart");
    run(&mut all, 112, team("shop"), BLUE, "shop.example.com");
    assert_eq!(ask(&all, 100, "cart.", RecordType::A), "10.0.1.111");
    assert_eq!(ask(&all, 101, "shop.example.com.", RecordType::A), "10.0.1.112");
    assert_eq!(ask(&all, 100, "shop.example.com.", RecordType::A), "forward");
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn no_name_of_another_team_changes_an_answer(
        names in proptest::collection::vec((0usize..5, 0usize..3, any::<bool>()), 1..8)
    ) {
        const NAMES: [&str; 5] = ["db", "log", "c102", "db.green", "pay.example.com"];
        let (before, mut after) = (teams(), teams());
        for (id, (name, network, is_service)) in (200..).zip(names) {
            let (name, network) = (NAMES[name], NETWORKS[network]);
            if is_service && network != BRIDGE {
                let (aliases, other) = (vec![name.parse().unwrap()], before.services[&(BLUE, ServiceId(1))].clone());
                let row = ServiceAssignment { name: "shop_x".parse().unwrap(), aliases, owner: team("shop"), ..other };
                after.services.insert((network, ServiceId(id)), row);
            } else {
                run(&mut after, id, team("shop"), network, name);
            }
        }
        let viewed = ["db.default.svc.cluster.local", "db.shoal.mesos"];
        for name in NAMES.into_iter().chain(viewed).map(|name| format!("{name}.")) {
            for wanted in [RecordType::A, RecordType::AAAA] {
                prop_assert_eq!(ask(&after, 100, &name, wanted), ask(&before, 100, &name, wanted), "{}", name);
            }
        }
    }
}
