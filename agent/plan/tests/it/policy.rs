//! The tables of random policies decide about each connection as the rules say.

use crate::fixture::cluster::{BLUE, CLIENT, Cluster, DB, WEB, v4, v6, wanted};
use proptest::{collection, prelude::*, sample};
use shoal_common::{
    ServiceId,
    policy::Allowed,
    port::{ExposedPort, Protocol},
};
use shoal_plan::{
    Ns, Table, World,
    nft::{Action, End, Family, Match},
};
use std::{collections::BTreeMap, net::IpAddr};

const SERVICES: [(ServiceId, &str); 3] = [(WEB, "web"), (CLIENT, "client"), (DB, "db")];
const OUTSIDE: [&str; 4] = ["203.0.113.7", "203.0.113.200", "198.51.100.1", "2001:db8::1"];

pub(crate) fn rules() -> impl Strategy<Value = BTreeMap<ServiceId, Allowed>> {
    let with_port = |peers: &[&'static str]| {
        let port = sample::select(vec!["", ":80", ":53/udp", ":53"]);
        collection::vec((sample::select(peers.to_vec()), port).prop_map(|(peer, port)| format!("{peer}{port}")), 0..4)
    };
    let from = with_port(&["web", "client", "db", "gone"]);
    let to = with_port(&["0.0.0.0/0", "::/0", "10.0.0.0/8", "203.0.113.0/25", "203.0.113.200", "2001:db8::/32"]);
    let allowed = (from, to).prop_map(|(from, to)| Allowed {
        from: from.iter().map(|rule| rule.parse().unwrap()).collect(),
        to: to.iter().map(|rule| rule.parse().unwrap()).collect(),
    });
    collection::btree_map(sample::select(SERVICES.map(|(id, _)| id).to_vec()), allowed, 0..=3)
}

#[derive(Debug, Clone, Copy)]
struct Packet {
    client: IpAddr,
    server: IpAddr,
    port: Option<ExposedPort>,
    is_on_uplink: bool,
}

/// What the kernel does with a packet from this chain on.
fn passes(table: &Table, chain: &str, packet: Packet) -> bool {
    let address = |end: &End| if *end == End::Client { packet.client } else { packet.server };
    let holds = |matched: &Match| match matched {
        Match::In(_) | Match::Out(_) => packet.is_on_uplink,
        Match::Translated | Match::FindsNeighbours => false,
        Match::Among(end, these) => these.iter().any(|net| net.contains(&address(end))),
        Match::AmongAt(end, protocol, these) => these.iter().any(|(net, number)| {
            net.contains(&address(end)) && packet.port == Some(ExposedPort { number: *number, protocol: *protocol })
        }),
        other => panic!("{other}"),
    };
    let rules = &table.chains.iter().find(|it| it.name == chain).unwrap().rules;
    let verdict = rules.iter().filter(|rule| rule.matches.iter().all(holds)).find_map(|rule| match &rule.action {
        Action::Accept => Some(true),
        Action::DropAndLog => Some(false),
        Action::Goto(next) => Some(passes(table, next, packet)),
        Action::GotoFor(end, chains) => chains.get(&address(end)).map(|next| passes(table, next, packet)),
        other => panic!("{other}"),
    });
    verdict.unwrap_or(true)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, ..ProptestConfig::default() })]

    #[test]
    fn each_host_of_a_connection_decides_as_the_rules_say(
        rules in rules(),
        tasks in collection::btree_map(10u16..18, (1u64..3, sample::select(SERVICES.to_vec())), 1..6),
    ) {
        let empty = Cluster { policy: Some(rules.clone()), ..Cluster::default() }.run(30, 1, &[BLUE]).run(31, 2, &[BLUE]);
        let cluster = tasks.iter().fold(empty, |cluster, (last, (node, (id, _)))| cluster.with(*last, *node, *id, &[BLUE]));
        let worlds: BTreeMap<u64, World> = [1, 2].map(|node| (node, wanted(&cluster.assignment(node)))).into();
        let decides = |node, packet| passes(&worlds[&node].namespaces[&Ns::Sandbox(BLUE)].tables[&Family::Policy], "forward", packet);
        // With a standalone container, and an address that nobody has.
        let ends = tasks.iter().map(|(last, (node, service))| (*last, *node, Some(*service)));
        let ends: Vec<_> = ends.chain([(30, 1, None), (99, 2, None)]).collect();
        let allowed = |service: Option<(ServiceId, &str)>| rules.get(&service?.0);
        let port = |number, protocol| Some(ExposedPort { number, protocol });
        for port in [None, port(80, Protocol::Tcp), port(53, Protocol::Tcp), port(53, Protocol::Udp), port(80, Protocol::Udp)] {
            for (from, here, client) in ends.iter().copied() {
                for (to, there, server) in ends.iter().copied() {
                    let is_allowed = allowed(server).zip(client).is_some_and(|(of, (_, name))| of.admits(&name.parse().unwrap(), port));
                    for (client, server) in [(v4(from).into(), v4(to).into()), (v6(from).into(), v6(to).into())] {
                        let packet = Packet { client, server, port, is_on_uplink: false };
                        prop_assert_eq!([here, there].map(|node| decides(node, packet)), [is_allowed; 2], "{:?}", packet);
                    }
                }
                for server in OUTSIDE.map(|ip| ip.parse::<IpAddr>().unwrap()) {
                    let is_allowed = allowed(client).is_some_and(|of| of.reaches(server, port));
                    let client = if server.is_ipv4() { v4(from).into() } else { v6(from).into() };
                    let packet = Packet { client, server, port, is_on_uplink: true };
                    prop_assert_eq!(decides(here, packet), is_allowed, "{:?}", packet);
                    let on_the_bridge = Packet { is_on_uplink: false, ..packet };
                    prop_assert!(!decides(here, on_the_bridge), "{:?}", on_the_bridge);
                }
            }
        }
    }
}
