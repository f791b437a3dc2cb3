//! The properties of plan and apply, on a model of the kernel and with random clusters.

use crate::fixture::{
    cluster::{
        BLUE, BRIDGE, CLIENT, Cluster, DB, LAN, Member, Own, QUIET, RED, Run, SEALED, TAGGED, WEB, WIRE, facts,
        published, wanted, wanted_after,
    },
    model::Model,
    transport::{encrypted, plain, with_duty, with_nat},
};
use proptest::{collection, prelude::*, sample};
use shoal_common::{
    NodeId, ServiceId,
    assignment::{Assignment, IngressAssignment, IngressHost},
    container::Wanted,
    port::{IngressPort, Protocol},
    task::{DesiredState, TaskState},
    tunnel::TunnelDuty,
};
use shoal_plan::{Desired, LinkKind, Ns, Op, World, is_same_network, names};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Any damage is repaired after this many rounds. In the first one, a change may remove more than was planned: deleting
/// an address also deletes the routes that need it.
const ROUNDS: usize = 2;

fn member() -> impl Strategy<Value = Member> {
    let service = sample::select(vec![WEB, CLIENT, DB]);
    let networks = sample::subsequence(vec![BLUE, RED, SEALED], 0..=2).prop_shuffle();
    (1u64..4, service, networks, any::<bool>()).prop_map(|(node, service, networks, serving)| Member {
        node,
        service,
        networks,
        serving,
    })
}

/// Standalone containers.
fn run() -> impl Strategy<Value = Run> {
    let networks = sample::subsequence(vec![BLUE, RED, BRIDGE, LAN, QUIET, WIRE, TAGGED], 0..=5).prop_shuffle();
    let stack = prop_oneof![
        4 => networks.prop_map(Own::Networks),
        1 => Just(Own::Loopback),
        1 => Just(Own::Host),
    ];
    let wanted = sample::select(vec![Wanted::Created, Wanted::Running, Wanted::Stopped]);
    let all = ["", "192.0.2.1", "127.0.0.1", "::"].map(|ip| published(ip, 8080, 80, Protocol::Tcp));
    let ports = sample::subsequence([all.to_vec(), vec![published("", 53, 53, Protocol::Udp)]].concat(), 0..3);
    (1u64..3, stack, ports, wanted).prop_map(|(node, stack, ports, wanted)| Run { node, stack, ports, wanted })
}

fn ingress() -> impl Strategy<Value = BTreeMap<ServiceId, IngressAssignment>> {
    let host = |(node, tasks)| {
        (
            NodeId(node),
            IngressHost { v4: Some([192, 0, 2, node as u8].into()), v6: None, tasks, is_silent: false, mesh: None },
        )
    };
    let hosts = collection::vec((1u64..4, 1u32..3).prop_map(host), 0..3);
    let ports = vec![IngressPort { port: 9090, target: 80, protocol: Protocol::Tcp, binding: None }];
    let one = (hosts, any::<bool>()).prop_map(move |(hosts, encrypted)| IngressAssignment {
        routes: Default::default(),
        former: Default::default(),
        ports: ports.clone(),
        hosts: hosts.into_iter().collect(),
        encrypted,
        own: Default::default(),
    });
    collection::btree_map(sample::select(vec![WEB, DB]), one, 0..2)
}

fn workloads() -> impl Strategy<Value = Cluster> {
    let (members, runs) =
        (collection::btree_map(10u16..18, member(), 0..8), collection::btree_map(30u16..36, run(), 0..6));
    let bridges = collection::btree_set(sample::select(vec![BRIDGE, LAN, QUIET]), 0..3);
    let policy = proptest::option::weighted(0.3, crate::policy::rules());
    (members, runs, bridges, ingress(), any::<bool>(), policy).prop_map(
        |(members, runs, bridges, ingress, is_in_mesh, policy)| Cluster {
            members,
            runs,
            bridges,
            ingress,
            is_in_mesh,
            policy,
        },
    )
}

/// A host's part in the transport of its cluster.
#[derive(Debug, Clone, Copy)]
enum Duty {
    /// The cluster has no transport, and networks that ask have the links of turns.
    Turns,
    Trial,
    Plain,
    Encrypted,
    /// The cluster is encrypted, and this node is behind NAT.
    Nat(u64),
    Withdrawn,
}

const ENCRYPTING: [Duty; 4] = [Duty::Encrypted, Duty::Nat(1), Duty::Nat(2), Duty::Withdrawn];

#[derive(Debug, Clone)]
struct Case(Cluster, Duty);

impl Case {
    fn assignment(&self, node: u64) -> Assignment {
        let all = self.0.assignment(node);
        match self.1 {
            Duty::Turns => all,
            Duty::Trial => with_duty(all, TunnelDuty::Trial([2, 3].map(|other| facts(other).vtep).into())),
            Duty::Plain => plain(all),
            Duty::Encrypted => encrypted(all),
            Duty::Nat(hidden) => with_nat(all, hidden),
            Duty::Withdrawn => with_duty(encrypted(all), TunnelDuty::Withdrawn),
        }
    }
}

fn cluster() -> impl Strategy<Value = Case> {
    let duties = [&[Duty::Turns, Duty::Turns, Duty::Trial, Duty::Plain][..], &ENCRYPTING[..]].concat();
    (workloads(), sample::select(duties)).prop_map(|(cluster, duty)| Case(cluster, duty))
}

/// What node 1 should be like.
fn desired(cluster: &Case) -> World {
    wanted(&cluster.assignment(1))
}

/// What others may do to a host. The numbers choose a namespace or a link, modulo how many there are.
#[derive(Debug, Clone)]
enum Damage {
    /// The first operations of a plan that removes everything.
    TakeAway(usize),
    DelLink(usize, usize),
    Down(usize, usize),
    NoMaster(usize, usize),
    Foreign(usize, usize),
    Flags(usize, usize),
    Unmark,
    ForgetTables(usize),
    ForgetSysctls(usize),
    ForgetRoutes(usize),
    ForgetEntries(usize, usize),
    DelNetns(usize),
}

fn damage() -> impl Strategy<Value = Damage> {
    let n = 0usize..64;
    prop_oneof![
        n.clone().prop_map(Damage::TakeAway),
        (n.clone(), n.clone()).prop_map(|(a, b)| Damage::DelLink(a, b)),
        (n.clone(), n.clone()).prop_map(|(a, b)| Damage::Down(a, b)),
        (n.clone(), n.clone()).prop_map(|(a, b)| Damage::NoMaster(a, b)),
        (n.clone(), n.clone()).prop_map(|(a, b)| Damage::Foreign(a, b)),
        (n.clone(), n.clone()).prop_map(|(a, b)| Damage::Flags(a, b)),
        Just(Damage::Unmark),
        n.clone().prop_map(Damage::ForgetTables),
        n.clone().prop_map(Damage::ForgetSysctls),
        n.clone().prop_map(Damage::ForgetRoutes),
        (n.clone(), n.clone()).prop_map(|(a, b)| Damage::ForgetEntries(a, b)),
        n.prop_map(Damage::DelNetns),
    ]
}

impl Damage {
    fn inflict(&self, model: &mut Model) {
        let namespaces: Vec<Ns> = model.world.namespaces.keys().copied().collect();
        let ns = |n: usize| namespaces[n % namespaces.len()];
        let link = |model: &Model, n: usize, l: usize| {
            let links: Vec<_> = model.world.namespaces[&ns(n)].links.keys().cloned().collect();
            (!links.is_empty()).then(|| links[l % links.len()].clone())
        };
        let at = |model: &mut Model, n: usize, op: &dyn Fn(Ns) -> Op| {
            let _ = model.apply(&op(ns(n)));
        };
        match *self {
            Damage::TakeAway(n) => {
                let ops = model.plan(&desired(&Case(Cluster::default(), Duty::Turns)));
                model.apply_all(&ops[..n.min(ops.len())]);
            }
            Damage::DelLink(n, l) => {
                if let Some(link) = link(model, n, l) {
                    at(model, n, &|ns| Op::DelLink { ns, link: link.clone() });
                }
            }
            Damage::Down(n, l) => {
                if let Some(link) = link(model, n, l) {
                    at(model, n, &|ns| Op::SetUp { ns, link: link.clone(), up: false });
                }
            }
            Damage::NoMaster(n, l) => {
                if let Some(link) = link(model, n, l) {
                    at(model, n, &|ns| Op::SetMaster { ns, link: link.clone(), master: None });
                }
            }
            Damage::Foreign(n, l) => {
                // Something else with one of our names.
                if let Some(link) = link(model, n, l) {
                    let _ = model.apply(&Op::DelLink { ns: ns(n), link: link.clone() });
                    let _ = model.apply(&Op::AddBridge {
                        ns: ns(n),
                        link: link.clone(),
                        mac: None,
                        mtu: 1400.try_into().unwrap(),
                        marked: ns(n) == Ns::Host,
                    });
                    let kind = LinkKind::Other("ifb".to_owned());
                    model.world.namespaces.get_mut(&ns(n)).unwrap().links.get_mut(&link).unwrap().kind = kind;
                }
            }
            Damage::Flags(n, l) => {
                if let Some(name) = link(model, n, l) {
                    let link = model.world.namespaces.get_mut(&ns(n)).unwrap().links.get_mut(&name).unwrap();
                    link.mtu = 1300.try_into().unwrap();
                    link.mac = Some("02:00:00:00:00:99".parse().unwrap());
                    link.addresses.insert("10.99.0.1/24".parse().unwrap());
                    if link.master.is_some() {
                        link.port.flood ^= true;
                        link.bridge_fdb.insert("02:00:00:00:00:98".parse().unwrap());
                    }
                }
            }
            Damage::Unmark => {
                // Only for links with our names. Any other link without the mark would not be ours any more.
                let links = &mut model.world.namespaces.get_mut(&Ns::Host).unwrap().links;
                links.iter_mut().filter(|(name, _)| names::is_ours(name)).for_each(|(_, link)| link.marked = false);
            }
            Damage::ForgetTables(n) => model.world.namespaces.get_mut(&ns(n)).unwrap().tables.clear(),
            Damage::ForgetSysctls(n) => model.world.namespaces.get_mut(&ns(n)).unwrap().sysctls.clear(),
            Damage::ForgetRoutes(n) => {
                let namespace = model.world.namespaces.get_mut(&ns(n)).unwrap();
                namespace.routes.clear();
                namespace.routing.pop_last();
            }
            Damage::ForgetEntries(n, l) => {
                if let Some(name) = link(model, n, l) {
                    let link = model.world.namespaces.get_mut(&ns(n)).unwrap().links.get_mut(&name).unwrap();
                    link.fdb.clear();
                    link.bridge_fdb.clear();
                    link.neighbours.clear();
                    link.peers.clear();
                }
            }
            Damage::DelNetns(n) => {
                if ns(n) != Ns::Host {
                    at(model, n, &|ns| Op::DelNetns { ns });
                }
            }
        }
    }
}

/// Observes, plans and applies. No planned operation may be refused.
fn converge(model: &mut Model, desired: &World) -> Result<(), TestCaseError> {
    for _ in 0..ROUNDS {
        let ops = model.plan(desired);
        let refused = model.apply_all(&ops);
        prop_assert!(refused.is_empty(), "{refused:#?}\nof {ops:#?}");
        prop_assert!(model.is_sound());
    }
    let differences = model.differences(desired);
    prop_assert!(differences.is_empty(), "{differences:#?}");
    let left = model.plan(desired);
    prop_assert!(left.is_empty(), "still to do: {left:#?}");
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

    /// The host may have had any transport before.
    #[test]
    fn in_an_encrypted_cluster_no_vxlan_link_goes_through_the_hosts_namespace(
        before in cluster(),
        after in workloads(),
        duty in sample::select(ENCRYPTING.to_vec()),
    ) {
        let (world, mut model) = (desired(&Case(after, duty)), Model::default());
        model.reach(&desired(&before));
        model.reach(&world);
        let is_in_clear = model.has(|it| matches!(it, LinkKind::Vxlan { through, .. } if *through != Ns::Tunnel));
        prop_assert!(!is_in_clear);
        // The tunnel is the only way out of its namespace, and leads to the hosts that VXLAN sends to.
        let links = || model.world.namespaces.values().flat_map(|namespace| namespace.links.values());
        let hosts = BTreeSet::from_iter(links().flat_map(|link| link.fdb.iter().map(|entry| entry.dst)));
        let peers = BTreeSet::from_iter(links().flat_map(|link| link.peers.iter().map(|peer| peer.ip)));
        prop_assert_eq!(&peers, &if matches!(duty, Duty::Withdrawn) { BTreeSet::new() } else { hosts });
        let inside = model.world.namespaces.get(&Ns::Tunnel).into_iter().flat_map(|it| it.links.keys().cloned());
        prop_assert_eq!(Vec::from_iter(inside), Vec::from_iter((!peers.is_empty()).then(names::tunnel)));
    }

    /// Otherwise a wanted sysctl would be set again in each round.
    #[test]
    fn every_wanted_sysctl_is_observed(cluster in cluster()) {
        let is_read_of_link = |path: &str| {
            let is_known = |link: &str| {
                names::LINK_SYSCTLS.iter().any(|(before, after)| path == format!("{before}{link}{after}"))
                    && !link.parse().is_ok_and(|link| names::is_host_port(&link))
            };
            names::sysctl_link(path).is_some_and(is_known)
        };
        for (ns, namespace) in &desired(&cluster).namespaces {
            for path in namespace.sysctls.keys() {
                let is_read = names::sysctls(*ns).contains(&path.as_str());
                prop_assert!(is_read || *ns == Ns::Host && is_read_of_link(path), "{} of {}", path, ns);
            }
        }
    }

    #[test]
    fn a_plan_reaches_what_is_desired_and_then_there_is_nothing_to_do(before in cluster(), after in cluster()) {
        let (before, after) = (desired(&before), desired(&after));
        let mut model = Model::default();
        for world in [before, after] {
            let ops = model.plan(&world);
            let refused = model.apply_all(&ops);
            prop_assert!(refused.is_empty(), "{refused:#?}");
            // If nobody else has changed anything, one round is enough.
            prop_assert_eq!(model.differences(&world), Vec::<String>::new());
            let left = model.plan(&world);
            prop_assert!(left.is_empty(), "still to do: {left:#?}");
        }
    }

    /// If nobody else has changed anything, a plan needs no observation of what we created ourselves.
    #[test]
    fn a_plan_from_the_expected_state_works_like_one_from_an_observation(
        before in cluster(),
        after in cluster(),
        has_vlan in any::<bool>(),
    ) {
        let (before, after) = (desired(&before), desired(&after));
        let mut model = Model::default();
        if has_vlan {
            // A link that is not ours, but that our links use.
            let host = model.world.namespaces.get_mut(&Ns::Host).unwrap();
            host.foreign.insert("wire0.50".parse().unwrap(), BTreeSet::new());
        }
        model.reach(&before);
        let all = model.everything(&after);
        // An observation recognises our own tables, so that they can be changed and need not be replaced.
        let mut seen = model.observe(&all);
        shoal_plan::recognise(&mut seen, &before);
        for (ns, had) in &before.namespaces {
            prop_assert_eq!(&seen.namespaces[ns].tables, &had.tables);
        }
        let expected = shoal_plan::expected(&before, &after, &all, &all);
        let unseen = all.iter().filter(|ns| !expected.namespaces.contains_key(ns)).copied().collect();
        let mut actual = model.observe(&unseen);
        actual.namespaces.extend(expected.namespaces);
        let ops = shoal_plan::plan(&after, &actual, &all);
        let takes = |op: &Op| matches!(op, Op::DelLink { ns: Ns::Host, link } if link.as_str() == "wire0.50");
        prop_assert!(!has_vlan || !ops.iter().any(takes), "{ops:#?}");
        let refused = model.apply_all(&ops);
        prop_assert!(refused.is_empty(), "{refused:#?}");
        let left = model.plan(&after);
        prop_assert!(left.is_empty(), "still to do: {left:#?}");
    }

    #[test]
    fn a_world_does_not_depend_on_the_worlds_before_it(clusters in collection::vec(cluster(), 2..5)) {
        let mut worlds = Desired::default();
        for cluster in &clusters {
            let assignment = cluster.assignment(1);
            prop_assert_eq!(wanted_after(&mut worlds, &assignment), wanted(&assignment));
        }
    }

    /// For an assignment that needs the same network, the agent computes no new world.
    #[test]
    fn assignments_with_the_same_network_give_the_same_world(
        cluster in cluster(),
        known in sample::select(vec![TaskState::Preparing, TaskState::Starting, TaskState::Running]),
        to_be in sample::select(vec![DesiredState::Running, DesiredState::Shutdown]),
        run in sample::select(vec![Wanted::Created, Wanted::Running]),
        restarts in 0u32..2,
    ) {
        let before = cluster.assignment(1);
        let mut after = before.clone();
        if let Some(task) = after.tasks.values_mut().next() {
            let task = Arc::make_mut(task);
            (task.known, task.desired) = (known, to_be);
        }
        if let Some(container) = after.containers.values_mut().next() {
            let container = Arc::make_mut(container);
            (container.wanted, container.known.restarts) = (run, restarts);
        }
        if is_same_network(&before, &after) {
            prop_assert_eq!(wanted(&before), wanted(&after));
        }
        let mut after = before.clone();
        after.containers.values_mut().for_each(|container| Arc::make_mut(container).known.restarts += 1);
        prop_assert!(is_same_network(&before, &after));
    }

    #[test]
    fn any_damage_is_repaired(
        cluster in cluster(),
        damages in collection::vec(damage(), 0..6),
    ) {
        let world = desired(&cluster);
        let mut model = Model::default();
        model.reach(&world);
        for damage in &damages {
            damage.inflict(&mut model);
        }
        converge(&mut model, &world)?;
    }

    #[test]
    fn any_prefix_of_a_plan_can_be_abandoned_for_another_plan(
        before in cluster(),
        abandoned in cluster(),
        after in cluster(),
        damages in collection::vec(damage(), 0..2),
        part in any::<sample::Index>(),
    ) {
        let mut model = Model::default();
        model.reach(&desired(&before));
        for damage in &damages {
            damage.inflict(&mut model);
        }
        let ops = model.plan(&desired(&abandoned));
        let (done, _never) = ops.split_at(part.index(ops.len() + 1));
        let refused = model.apply_all(done);
        prop_assert!(refused.is_empty(), "{refused:#?}");
        // What was done is not planned a second time.
        let again = model.plan(&desired(&abandoned));
        prop_assert!(again.len() <= ops.len() - done.len() || !damages.is_empty(), "{again:#?}");
        converge(&mut model, &desired(&after))?;
    }

    #[test]
    fn a_plan_concerns_only_observed_namespaces(
        before in cluster(),
        after in cluster(),
        part in collection::vec(any::<sample::Index>(), 1..4),
    ) {
        let mut model = Model::default();
        model.reach(&desired(&before));
        let world = desired(&after);
        let all: Vec<Ns> = model.everything(&world).into_iter().collect();
        let observed = part.iter().map(|index| all[index.index(all.len())]).collect();
        for op in shoal_plan::plan(&world, &model.observe(&observed), &observed) {
            prop_assert!(observed.contains(&op.ns()), "{op}");
        }
    }
}
