//! An address has one holder where its packets are delivered.

use shoal_common::{
    Level, MacAddr, NetworkId, NodeId, WorkloadId,
    container::{Attachment, Networking, Phase, RunSpec},
    lan::LanReport,
    network::{BridgeOptions, Driver, MacvlanOptions, NetworkSpec},
    node::{Liveness, NodeDescription},
    task::TaskState,
};
use shoal_state::{Command, Rejection, TaskChange, assignment};

use crate::{
    containers::{create, report},
    world::{World, description, network, run, service},
};

const LAN: &str = "198.51.100.0/24";

/// node-1 has the address .4 of the LAN.
fn world(level: Level) -> World {
    let mut w = World::at(level);
    let description = NodeDescription { own: vec!["198.51.100.4".parse().unwrap()], ..description("m1") };
    w.apply(Command::DescribeNode { node: NodeId(1), description }).unwrap();
    w
}

fn macvlan(w: &mut World, name: &str, parent: &str, range: Option<&str>) -> NetworkId {
    let options = MacvlanOptions { parent: parent.parse().ok(), parents: [].into(), mode: Default::default() };
    let mut spec = NetworkSpec { driver: Driver::Macvlan(options), allow_overlap: true, ..network(name, &[LAN]) };
    spec.subnets[0].ip_range = range.map(|range| range.parse().unwrap());
    w.network(spec)
}

fn join(w: &mut World, wish: Attachment) -> Result<WorkloadId, Rejection> {
    create(w, 2, run(&format!("c{}", w.state.applied), vec![wish]))
}

/// The last byte of the workload's address.
fn last(w: &World, id: WorkloadId) -> u8 {
    w.state.endpoints().find(|(of, _)| *of == id).unwrap().1.v4.unwrap().octets()[3]
}

fn next(w: &mut World, lan: NetworkId) -> u8 {
    let id = join(w, Attachment::to(lan)).unwrap();
    last(w, id)
}

fn at(lan: NetworkId, last: u8) -> Attachment {
    Attachment { v4: Some([198, 51, 100, last].into()), ..Attachment::to(lan) }
}

fn refusal(w: &mut World, wish: Attachment) -> String {
    join(w, wish).unwrap_err().to_string()
}

#[test]
fn no_container_gets_an_address_of_a_host_or_of_another_network_on_its_lan() {
    let mut w = world(Level::KNOWN);
    let [a, b, vlan] =
        [("a", "eth0"), ("b", "eth0"), ("c", "eth0.7")].map(|(name, on)| macvlan(&mut w, name, on, None));
    assert_eq!([a, b, a, b, vlan].map(|lan| next(&mut w, lan)), [2, 3, 5, 6, 2]);
    assert!(refusal(&mut w, at(a, 4)).contains("in use by host m1"));
    assert!(refusal(&mut w, at(a, 3)).contains("on network b"));
}

#[test]
fn networks_without_a_common_host_avoid_each_others_addresses_unless_a_user_names_one() {
    let mut w = world(Level::KNOWN);
    let [a, b] = [("a", 2), ("b", 3)].map(|(name, node)| {
        let parents = [(NodeId(node), "eth0".parse().unwrap())].into();
        let driver = Driver::Macvlan(MacvlanOptions { parent: None, parents, mode: Default::default() });
        w.network(NetworkSpec { driver, allow_overlap: true, ..network(name, &[LAN]) })
    });
    assert_eq!(next(&mut w, a), 2);
    let automatic = create(&mut w, 3, run("automatic", vec![Attachment::to(b)])).unwrap();
    let named = create(&mut w, 3, run("named", vec![at(b, 2)])).unwrap();
    assert_eq!([automatic, named].map(|id| last(&w, id)), [3, 2]);
}

#[test]
fn an_earlier_level_allocates_as_it_did() {
    let mut w = world(Level(6));
    let lan = macvlan(&mut w, "a", "eth0", None);
    assert_eq!([(); 3].map(|()| next(&mut w, lan)), [2, 3, 4]);
}

#[test]
fn a_network_without_a_range_rotates_among_its_lowest_addresses() {
    for (range, highest, of_twenty) in [(None, 10, 29), (Some("198.51.100.0/27"), 31, 22)] {
        let mut w = world(Level::KNOWN);
        let lan = macvlan(&mut w, "a", "eth0", range);
        let lap = Vec::from_iter((2..=highest).filter(|it| *it != 4));
        for expected in lap.iter().cycle().take(lap.len() * 3) {
            let container = join(&mut w, Attachment::to(lan)).unwrap();
            assert_eq!(last(&w, container), *expected);
            w.apply(Command::RemoveContainer { container, force: true, volumes: true }).unwrap();
            crate::containers::report(&mut w, container, shoal_common::container::Phase::Removed);
        }
        assert_eq!((0..20).map(|_| next(&mut w, lan)).max(), Some(of_twenty), "the window grows with the containers");
    }
}

#[test]
fn no_two_endpoints_of_a_link_have_one_mac_address() {
    let mut w = world(Level::KNOWN);
    let (a, b) = (macvlan(&mut w, "a", "eth0", None), macvlan(&mut w, "b", "eth0", None));
    let with_mac_of =
        |lan, last| Attachment { mac: Some(MacAddr::of_v4([198, 51, 100, last].into())), ..Attachment::to(lan) };
    join(&mut w, with_mac_of(a, 3)).unwrap();
    // The invariants compare the MAC addresses after each command.
    assert_eq!(next(&mut w, b), 3);
    assert!(refusal(&mut w, with_mac_of(b, 3)).contains("in use"));
    assert!(refusal(&mut w, with_mac_of(b, 1)).contains("gateway"));
}

#[test]
fn a_silent_hosts_address_stays_taken_until_its_report_or_its_removal() {
    for is_removed in [false, true] {
        let mut w = world(Level::KNOWN);
        let lan = macvlan(&mut w, "a", "eth0", Some("198.51.100.8/32"));
        let web = w.service(service("web", 1, &[lan]));
        w.orchestrate(vec![w.create(web, 1, Some(3))]);
        let task = w.task(web, 1);
        w.report(3, task, TaskState::Running);
        w.apply(Command::SetLiveness { nodes: vec![(NodeId(3), Liveness::Down)] }).unwrap();
        assert_eq!(w.orchestrate(vec![TaskChange::Orphan { task }, TaskChange::Forget { task }]), 2);
        let released = assignment(&w.state, NodeId(3)).unwrap().node.unwrap().given_up;
        let report = |node| Command::ReportLan {
            node,
            report: LanReport { grown: [].into(), released: released.clone(), answered: [].into() },
        };
        w.apply(report(NodeId(2))).unwrap();
        for wish in [Attachment::to(lan), at(lan, 8)] {
            assert!(refusal(&mut w, wish).contains("task web.1, which may still run on w3"));
        }
        w.apply(if is_removed { Command::RemoveNode { node: NodeId(3), force: false } } else { report(NodeId(3)) })
            .unwrap();
        assert_eq!(next(&mut w, lan), 8);
    }
}

#[test]
fn an_automatic_address_makes_way_for_another_machine_and_the_pool_is_never_used_up() {
    let mut w = world(Level::KNOWN);
    let lan = macvlan(&mut w, "a", "eth0", Some("198.51.100.8/31"));
    let (fixed, automatic) = (join(&mut w, at(lan, 50)).unwrap(), join(&mut w, Attachment::to(lan)).unwrap());
    assert_eq!([fixed, automatic, automatic].map(|id| answer_for(&mut w, id)), [50, 9, 9]);
    assert_eq!(next(&mut w, lan), 8);
}

fn answer_for(w: &mut World, id: WorkloadId) -> u8 {
    let report = LanReport {
        grown: [].into(),
        released: [].into(),
        answered: [(id, [198, 51, 100, last(w, id)].into())].into(),
    };
    w.apply(Command::ReportLan { node: NodeId(2), report }).unwrap();
    last(w, id)
}

#[test]
fn an_old_answer_keeps_no_container_from_an_address() {
    let mut w = world(Level::KNOWN);
    let lan = macvlan(&mut w, "a", "eth0", Some("198.51.100.8/31"));
    let waiting = join(&mut w, Attachment::to(lan)).unwrap();
    assert_eq!([(); 3].map(|()| answer_for(&mut w, waiting)), [9, 9, 9]);
    // Each entry takes a second.
    w.state.applied.0 += 301;
    assert_eq!([(); 3].map(|()| answer_for(&mut w, waiting)), [8, 8, 8]);
}

#[test]
fn a_running_task_whose_address_another_machine_has_taken_fails() {
    let mut w = world(Level::KNOWN);
    let lan = macvlan(&mut w, "a", "eth0", None);
    let web = w.service(service("web", 1, &[lan]));
    w.orchestrate(vec![w.create(web, 1, Some(2))]);
    let task = w.task(web, 1);
    w.report(2, task, TaskState::Running);
    assert_eq!(answer_for(&mut w, task), 2);
    assert_eq!(w.state.tasks[&task].status.state, TaskState::Unhealthy);
}

#[test]
fn a_running_container_stops_for_a_lost_address_but_not_for_one_that_it_has_just_been_given() {
    let mut w = world(Level::KNOWN);
    let lan = macvlan(&mut w, "a", "eth0", None);
    let own = w.network(NetworkSpec { attachable: true, ..network("own", &["10.9.0.0/24"]) });
    let [early, late] = [lan, own].map(|network| join(&mut w, Attachment::to(network)).unwrap());
    for container in [early, late] {
        w.apply(Command::StartContainer { container, again: false }).unwrap();
        report(&mut w, container, Phase::Running);
    }
    w.apply(Command::ConnectContainer { container: late, attachment: Attachment::to(lan) }).unwrap();
    let answered = [early, late].map(|id| (id, w.state.containers[&id].endpoints.last().unwrap().v4.unwrap().into()));
    w.apply(Command::ReportLan {
        node: NodeId(2),
        report: LanReport { grown: [].into(), released: [].into(), answered: answered.into() },
    })
    .unwrap();
    assert_eq!([early, late].map(|id| w.state.containers[&id].is_serving()), [false, true]);
}

#[test]
fn two_bridges_of_one_host_never_share_a_subnet_that_the_host_forwards_to() {
    let bridge = |name, node, internal| NetworkSpec {
        driver: Driver::Bridge(BridgeOptions::on(NodeId(node))),
        allow_overlap: true,
        internal,
        ..network(name, &["10.50.0.0/24"])
    };
    for (level, node, internal, is_accepted) in [
        (Level::KNOWN, 2, false, false),
        (Level::KNOWN, 3, false, true),
        (Level::KNOWN, 2, true, true),
        (Level(6), 2, false, true),
    ] {
        let mut w = world(level);
        w.network(bridge("prod", 2, internal));
        let outcome = w.apply(Command::CreateNetwork { spec: bridge("test", node, internal) });
        assert_eq!(outcome.is_ok(), is_accepted);
        assert!(!outcome.is_err_and(|why| why.to_string().contains("--allow-overlap")));
    }
}

#[test]
fn a_container_that_switches_ipv6_off_has_no_such_address_from_level_7_on() {
    for level in [Level(6), Level::KNOWN] {
        let mut w = world(level);
        let both = w.network(NetworkSpec { ipv6: true, attachable: true, ..network("both", &[]) });
        let mut spec = run("old", vec![Attachment::to(both)]);
        spec.container.tuning.sysctls.insert("net.ipv6.conf.all.disable_ipv6".to_owned(), "1".to_owned());
        let pod = create(&mut w, 2, run("pod", vec![Attachment::to(both)])).unwrap();
        let member = RunSpec { name: "member".parse().unwrap(), networking: Networking::Of(pod), ..spec.clone() };
        create(&mut w, 2, member).unwrap();
        let ids = [create(&mut w, 2, spec).unwrap(), pod];
        let have_v6 = |w: &World| ids.map(|id| w.state.containers[&id].endpoints[0].v6.is_some());
        assert_eq!(have_v6(&w), [level == Level(6); 2]);
        w.upgrade();
        assert_eq!(have_v6(&w), [false; 2]);
    }
}
