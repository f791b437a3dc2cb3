use hickory_proto::{
    op::{Message, MessageType, OpCode, Query, ResponseCode},
    rr::{Name, RecordType},
};
use proptest::prelude::*;
use shoal_common::{
    NetworkId, NodeId, ServiceId,
    assignment::{Assignment, NodeAssignment},
    node::Role,
    service::{NamedPort, Protocol},
};

use crate::{
    Outcome, Scope, Transport, Zone, answer,
    fixture::{BLUE, GREEN, assignment, endpoint, put},
};

/// The fixture's host, and besides: `db` has ports `pg` and `stats`, and its third task the host name `primary`; a
/// standalone container `box` on blue and green; two managers.
pub(super) fn host() -> Assignment {
    let mut host = assignment();
    let port = |name: &str, port, protocol| NamedPort { name: name.parse().unwrap(), port, protocol };
    let db = host.services.get_mut(&(BLUE, ServiceId(2))).unwrap();
    db.ports = vec![port("pg", 5432, Protocol::Tcp), port("stats", 9000, Protocol::Udp)];
    let mut third = endpoint(BLUE, 2, "db.3", "10.0.1.23", true);
    third.aliases = vec!["Primary".to_owned()];
    put(&mut host, 23, third);
    let mut container = endpoint(BLUE, 0, "box", "10.0.1.70", true);
    (container.service, container.node, container.vtep) = (None, NodeId(2), [192, 0, 2, 2].into());
    let mut on_green = container.clone();
    on_green.endpoint = endpoint(GREEN, 0, "box", "10.0.2.70", true).endpoint;
    put(&mut host, 70, container);
    put(&mut host, 70, on_green);
    let managers = [1, 2].map(|n| (NodeId(n.into()), ([192, 0, 2, n], 2377).into()));
    host.node = Some(NodeAssignment {
        proxy: Default::default(),
        claimed: Default::default(),
        snapshots: Default::default(),
        id: NodeId(1),
        role: Role::Worker,
        data_path_port: 4789,
        managers: managers.into(),
        tunnel: Default::default(),
        key_turn: None,
        trust: Default::default(),
        reports_mounts: false,
        out_of_reach: Default::default(),
        barriers: Default::default(),
        cut_off: Default::default(),
        keeps_logs: Default::default(),
        copies: Default::default(),
        timeline: None,
        given_up: Default::default(),
        views: Default::default(),
        hostname: String::new(),
        labels: Default::default(),
        floating: Default::default(),
        mesh: None,
    });
    host
}

pub(super) fn zone() -> Zone {
    Zone::of(&host()).with_views("kubernetes,mesos".parse().unwrap())
}

pub(super) fn scope(networks: &[NetworkId]) -> Scope {
    Scope { task: None, networks: networks.to_vec(), servers: vec![], only_ours: false }
}

/// The reply in short: its sorted record data, or `NODATA` or `NXDOMAIN` and the owner of the SOA record.
pub(super) fn ask(zone: &Zone, scope: &Scope, name: &str, wanted: RecordType) -> String {
    let mut message = Message::new(1, MessageType::Query, OpCode::Query);
    message.add_query(Query::query(Name::from_ascii(name).unwrap(), wanted));
    let reply = match answer(&message.to_vec().unwrap(), Transport::Tcp, scope, zone, 7) {
        Outcome::Reply(bytes) => Message::from_vec(&bytes).unwrap(),
        Outcome::Forward => return "forward".into(),
        Outcome::Drop => panic!("dropped: {message}"),
    };
    assert!(reply.authoritative);
    let mut data: Vec<String> = reply.answers.iter().map(|r| r.data.to_string()).collect();
    data.sort();
    let denied = match reply.response_code {
        ResponseCode::NoError if data.is_empty() => "NODATA",
        ResponseCode::NoError => return data.join(" "),
        ResponseCode::NXDomain => "NXDOMAIN",
        other => panic!("{other}: {reply}"),
    };
    assert!(data.is_empty() && reply.authorities[0].record_type() == RecordType::SOA);
    format!("{denied} {}", reply.authorities[0].name)
}

#[test]
fn a_view_that_is_off_answers_nothing() {
    let blue = scope(&[BLUE]);
    let names = ["web.blue.svc.cluster.local.", "web.shoal.mesos."];
    for (views, answers) in [
        ("", ["forward", "forward"]),
        ("kubernetes", ["10.0.1.2", "forward"]),
        ("mesos", ["forward", "10.0.1.11 10.0.1.12"]),
        ("kubernetes=k8s,mesos=dcos", ["forward", "forward"]),
    ] {
        let zone = Zone::of(&host()).with_views(views.parse().unwrap());
        assert_eq!(names.map(|name| ask(&zone, &blue, name, RecordType::A)), answers, "{views}");
        let later = zone.after(&host());
        assert_eq!(names.map(|name| ask(&later, &blue, name, RecordType::A)), answers, "{views}, in the next zone");
    }
}

#[test]
fn a_container_with_the_name_of_a_view_keeps_it() {
    let mut host = host();
    let mut container = endpoint(BLUE, 0, "mesos", "10.0.1.71", true);
    container.service = None;
    put(&mut host, 71, container);
    let zone = Zone::of(&host).with_views("mesos".parse().unwrap());
    assert_eq!(ask(&zone, &scope(&[BLUE]), "mesos.", RecordType::A), "10.0.1.71");
    assert_eq!(ask(&zone, &scope(&[BLUE]), "box.shoal.mesos.", RecordType::A), "10.0.1.70");
    assert_eq!(ask(&zone, &scope(&[BLUE]), "_leader._tcp.mesos.", RecordType::A), "NODATA mesos.");
}

fn labels() -> impl Strategy<Value = Vec<&'static str>> {
    let known = [
        "web",
        "www",
        "db",
        "gone",
        "idle",
        "box",
        "frontend",
        "primary",
        "blue",
        "green",
        "default",
        "svc",
        "pod",
        "web-1",
        "web-3",
        "db-2",
        "node-7",
        "10-0-1-11",
        "10-0-1-2",
        "tasks",
        "_http",
        "_pg",
        "_web",
        "_db",
        "_tcp",
        "_udp",
        "shoal",
        "slave",
        "leader",
        "master",
        "master1",
        "web-11-s1",
        "_leader",
        "_framework",
        "ns1",
        "x",
    ];
    proptest::collection::vec(proptest::sample::select(known.to_vec()), 0..6)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1024, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_name_that_exists_has_parents_that_exist(labels in labels(), place in 0usize..4, wanted in any::<u16>()) {
        // The last labels make names that exist likely.
        let ends = [&["blue", "svc", "cluster", "local"][..], &["cluster", "local"], &["shoal", "mesos"], &["mesos"]];
        let labels = [&labels, ends[place]].concat();
        let (zone, scope) = (zone(), scope(&[BLUE, GREEN]));
        let domain = if place < 2 { 2 } else { 1 };
        let mut below_exists = false;
        for from in 0..=labels.len() - domain {
            let name = labels[from..].join(".") + ".";
            let answer = ask(&zone, &scope, &name, RecordType::from(wanted));
            prop_assert_ne!(&answer, "forward");
            let exists = !answer.starts_with("NXDOMAIN");
            prop_assert!(exists || !below_exists, "{} does not exist, but a name below it does", name);
            below_exists = exists;
        }
    }
}
