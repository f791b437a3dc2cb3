//! At no point of a plan does a table lead to a target that does not answer.
//!
//! The test finds what answers from the model's links, entries and rules, not from what `plan` uses.

use crate::fixture::{
    cluster::{BLUE, BRIDGE, CLIENT, Cluster, Member, Own, RED, Run, WEB, published, wanted},
    model::Model,
};
use proptest::{collection, prelude::*, sample};
use shoal_common::{
    LinkName, NodeId,
    assignment::{IngressAssignment, IngressHost},
    container::Wanted,
    port::{IngressPort, Protocol},
};
use shoal_plan::{
    Link, LinkKind, Namespace, Ns, Op, Shared, World, names,
    nft::{Action, Family, Match},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
};

/// The targets of the rules in a namespace's table, each with the original destination if its rule names one.
fn leads(namespace: &Namespace) -> Vec<(Option<IpAddr>, IpAddr, Option<u16>)> {
    let rules = namespace.tables.get(&Family::Inet).into_iter().flat_map(|t| &t.chains).flat_map(|c| &c.rules);
    let mut all = Vec::new();
    for rule in rules {
        let sent = rule.matches.iter().find_map(|m| match m {
            Match::To(ips) if ips.len() == 1 => ips.first().copied(),
            _ => None,
        });
        match &rule.action {
            Action::TranslateToOneOf(to) => all.extend(to.iter().map(|ip| (None, *ip, None))),
            Action::TranslateTo(ip, port) => all.push((sent, *ip, Some(*port))),
            Action::TranslateToEither(to) => all.extend(to.iter().map(|to| (sent, to.ip(), Some(to.port())))),
            Action::TranslateByPort(to) => all.extend(to.values().map(|to| (sent, to.ip(), Some(to.port())))),
            _ => {}
        }
    }
    all
}

fn is_up(world: &World, ns: Ns, link: &LinkName) -> bool {
    world.namespaces.get(&ns).and_then(|n| n.links.get(link)).is_some_and(|l| l.up)
}

/// Whether frames to this address reach the container behind this port.
fn port_answers(world: &World, ns: Ns, name: &LinkName, port: &Link, ip: IpAddr) -> bool {
    let LinkKind::Veth { peer: Some((task, eth)) } = &port.kind else { return false };
    let end = world.namespaces.get(task).and_then(|n| n.links.get(eth));
    let has_it = |end: &Shared<Link>| end.up && end.addresses.iter().any(|net| net.addr() == ip);
    let bridged = port.master.as_ref().is_some_and(|bridge| is_up(world, ns, bridge));
    let known = end.and_then(|end| end.mac).is_some_and(|mac| port.bridge_fdb.contains(&mac));
    is_up(world, ns, name) && bridged && known && end.is_some_and(has_it)
}

fn on_a_port(world: &World, ns: Ns, ip: IpAddr) -> bool {
    let links = world.namespaces.get(&ns).into_iter().flat_map(|n| &n.links);
    links.into_iter().any(|(name, link)| port_answers(world, ns, name, link, ip))
}

/// Over a local port, or over VXLAN.
fn answers_in_sandbox(world: &World, ns: Ns, ip: IpAddr) -> bool {
    let vxlan = world.namespaces.get(&ns).and_then(|n| n.links.get(&names::vxlan()));
    let elsewhere = vxlan.is_some_and(|vx| {
        let mac = vx.neighbours.iter().find(|n| n.ip == ip).map(|n| n.mac);
        vx.up && mac.is_some_and(|mac| vx.bridge_fdb.contains(&mac) && vx.fdb.iter().any(|fdb| fdb.mac == mac))
    });
    elsewhere || on_a_port(world, ns, ip)
}

fn answers_from_host(world: &World, to: SocketAddr) -> bool {
    if matches!(to.ip(), IpAddr::V4(ip) if ip.octets()[..3] == [192, 0, 2]) {
        return true;
    }
    let sandbox = world.namespaces.iter().find(|(ns, n)| {
        let at = |link: &Shared<Link>| link.up && link.addresses.iter().any(|net| net.addr() == to.ip());
        matches!(ns, Ns::Sandbox(_)) && n.links.get(&names::uplink()).is_some_and(at)
    });
    match sandbox {
        Some((ns, inside)) => {
            let rules = inside.tables.get(&Family::Inet).into_iter().flat_map(|t| &t.chains).flat_map(|c| &c.rules);
            let led = rules.filter(|rule| rule.matches.contains(&Match::To([to.ip()].into()))).find_map(|rule| {
                let Action::TranslateByPort(by_port) = &rule.action else { return None };
                by_port.iter().find(|((_, port), _)| *port == to.port()).map(|(_, to)| *to)
            });
            led.is_some_and(|led| answers_in_sandbox(world, *ns, led.ip()))
        }
        None => on_a_port(world, Ns::Host, to.ip()),
    }
}

/// A gateway leads to the host's end of the uplink. The host is no workload: it neither starts nor stops.
fn is_of_host(ip: IpAddr) -> bool {
    ["240.0.0.0/5", "fd73:686f:616c::/64"].iter().any(|net| net.parse::<ipnet::IpNet>().unwrap().contains(&ip))
}

/// Rules that lead to a target that does not answer.
fn astray(world: &World) -> Vec<String> {
    let mut found = Vec::new();
    for (ns, namespace) in &world.namespaces {
        for (_, ip, port) in leads(namespace) {
            let answers = match ns {
                Ns::Host => answers_from_host(world, SocketAddr::new(ip, port.unwrap_or(0))),
                Ns::Sandbox(_) => answers_in_sandbox(world, *ns, ip) || is_of_host(ip),
                // It leads to the resolver's socket, which the model does not have.
                Ns::Tunnel | Ns::Mesh | Ns::Trial | Ns::Task(_) | Ns::Guest(_) => true,
            };
            if !answers {
                found.push(format!("{ns} leads to {ip} {port:?}"));
            }
        }
    }
    found
}

fn member() -> impl Strategy<Value = (Member, [Option<bool>; 2])> {
    let networks = sample::subsequence(vec![BLUE, RED], 1..=2).prop_shuffle();
    let place = || proptest::option::of(any::<bool>());
    let service = sample::select(vec![WEB, CLIENT]);
    (1u64..3, service, networks, place(), place()).prop_map(|(node, service, networks, before, after)| {
        (Member { node, service, networks, serving: true }, [before, after])
    })
}

fn run() -> impl Strategy<Value = (Run, [Option<Wanted>; 2])> {
    let networks = sample::subsequence(vec![BLUE, BRIDGE], 1..=2).prop_shuffle();
    let place = || proptest::option::of(sample::select(vec![Wanted::Running, Wanted::Stopped]));
    let ports = vec![published("", 8080, 80, Protocol::Tcp), published("", 53, 53, Protocol::Udp)];
    (networks, place(), place()).prop_map(move |(networks, before, after)| {
        let stack = Own::Networks(networks);
        (Run { node: 1, stack, ports: ports.clone(), wanted: Wanted::Running }, [before, after])
    })
}

type Members = BTreeMap<u16, (Member, [Option<bool>; 2])>;
type Runs = BTreeMap<u16, (Run, [Option<Wanted>; 2])>;

/// The cluster before and after. A container that stays keeps its addresses.
fn clusters() -> impl Strategy<Value = [Cluster; 2]> {
    let host = |(node, tasks)| {
        (
            NodeId(node),
            IngressHost { v4: Some([192, 0, 2, node as u8].into()), v6: None, tasks, is_silent: false, mesh: None },
        )
    };
    let hosts = || collection::btree_map(2u64..4, 0u32..3, 0..3);
    let ingress = move |hosts: BTreeMap<u64, u32>| {
        let ports = vec![IngressPort { port: 9090, target: 80, protocol: Protocol::Tcp, binding: None }];
        [(
            WEB,
            IngressAssignment {
                routes: Default::default(),
                former: Default::default(),
                ports,
                hosts: hosts.into_iter().map(host).collect(),
                encrypted: false,
                own: Default::default(),
            },
        )]
        .into()
    };
    let (members, runs) =
        (collection::btree_map(10u16..18, member(), 0..8), collection::btree_map(30u16..33, run(), 0..3));
    (members, runs, hosts(), hosts()).prop_map(move |(members, runs, before, after): (Members, Runs, _, _)| {
        [(0, before), (1, after)].map(|(nth, hosts): (usize, BTreeMap<u64, u32>)| Cluster {
            members: members
                .iter()
                .filter_map(|(last, (m, there))| Some((*last, Member { serving: there[nth]?, ..m.clone() })))
                .collect(),
            runs: runs
                .iter()
                .filter_map(|(last, (r, there))| Some((*last, Run { wanted: there[nth]?, ..r.clone() })))
                .collect(),
            bridges: BTreeSet::new(),
            ingress: ingress(hosts),
            is_in_mesh: Default::default(),
            policy: Default::default(),
        })
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

    #[test]
    fn no_rule_leads_to_a_target_before_it_answers_or_after_it_stops([before, after] in clusters(), remembers: bool) {
        let mut model = Model::default();
        let known = if remembers { wanted(&before.assignment(1)) } else { World::default() };
        for cluster in [before, after] {
            let world = wanted(&cluster.assignment(1));
            let ops = model.plan_after(&known, &world);
            for (nth, op) in ops.iter().enumerate() {
                prop_assert!(model.apply(op).is_ok(), "{op}");
                let astray = astray(&model.world);
                let done: Vec<String> = ops[..=nth].iter().map(Op::to_string).collect();
                prop_assert!(astray.is_empty(), "{astray:#?} after {done:#?}");
            }
            prop_assert!(model.plan(&world).is_empty());
        }
    }
}

#[test]
fn a_port_and_a_vip_have_a_target_at_every_step_from_one_to_another() {
    let published = |cluster: Cluster, is_in_mesh| {
        let ports = vec![IngressPort { port: 9090, target: 80, protocol: Protocol::Tcp, binding: None }];
        let host = IngressHost { v4: Some([192, 0, 2, 2].into()), v6: None, tasks: 1, is_silent: false, mesh: None };
        let row = IngressAssignment { ports, hosts: [(NodeId(2), host)].into(), ..Default::default() };
        wanted(&Cluster { ingress: [(WEB, row)].into(), is_in_mesh, ..cluster }.assignment(1))
    };
    let web = |node| Cluster::default().with(11, node, WEB, &[BLUE]);
    let mut moved = web(1).with(12, 2, WEB, &[BLUE]);
    moved.members.get_mut(&11).unwrap().serving = false;
    for (before, after) in [
        // The routing mesh gets its links.
        (published(web(2), false), published(web(2), true)),
        // One task takes over from another, while a third is gone.
        (published(web(1).with(13, 1, WEB, &[BLUE]), false), published(moved, false)),
    ] {
        let mut model = Model::default();
        model.reach(&before);
        for op in model.plan_after(&before, &after) {
            model.apply(&op).unwrap();
            assert!(!leads(&model.world.namespaces[&Ns::Host]).is_empty(), "no port after {op}");
            let sandbox = model.world.namespaces.get(&Ns::Sandbox(BLUE));
            assert!(sandbox.is_none_or(|it| leads(it).iter().any(|(.., port)| port.is_none())), "no VIP after {op}");
        }
        assert!(model.plan(&after).is_empty());
    }
}

#[test]
fn the_law_notices_a_missing_namespace() {
    let web = |last| Cluster::default().with(last, 1, WEB, &[BLUE]);
    let ports = vec![IngressPort { port: 9090, target: 80, protocol: Protocol::Tcp, binding: None }];
    let ingress = IngressAssignment {
        routes: Default::default(),
        former: Default::default(),
        ports,
        hosts: BTreeMap::new(),
        encrypted: false,
        own: Default::default(),
    };
    let cluster = Cluster { ingress: [(WEB, ingress)].into(), ..web(12) };
    let mut model = Model::default();
    model.reach(&wanted(&cluster.assignment(1)));
    // For both address families: the VIP, and the translation from the uplink; and that of the host.
    let count: usize =
        model.world.namespaces.iter().filter(|(ns, _)| !matches!(ns, Ns::Task(_))).map(|(_, n)| leads(n).len()).sum();
    assert!(count >= 6, "{count}");
    assert_eq!(astray(&model.world), Vec::<String>::new());
    for ns in [Ns::Sandbox(BLUE), Ns::Task(shoal_common::WorkloadId(12))] {
        let mut broken = model.clone();
        broken.apply(&Op::DelNetns { ns }).unwrap();
        assert!(!astray(&broken.world).is_empty(), "{ns} is gone");
    }
}
