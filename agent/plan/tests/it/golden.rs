//! Whole plans as text, so that a network engineer can review their order, and that no operation is superfluous.
//! `UPDATE_GOLDEN=1 cargo test --profile quick -p shoal-plan --test it golden::` writes the files again.

use crate::fixture::{
    cluster::{
        BLUE, BRIDGE, CLIENT, Cluster, LAN, Own, QUIET, RED, SEALED, TAGGED, TURN, WEB, WIRE, facts, key, published,
        task, tunnels, wanted,
    },
    model::Model,
    transport::{encrypted, with_duty},
};
use shoal_common::{
    NodeId, WorkloadId,
    assignment::{Assignment, IngressAssignment, IngressHost, NetworkKind, TunnelAssignment},
    container::Wanted,
    network::MacvlanMode,
    port::{IngressPort, Protocol},
    tunnel::{PublicKey, TunnelDuty, Turn},
};
use shoal_plan::{HostFacts, Ns, Op, World, desired, names, nft, plan};
use std::collections::BTreeSet;

fn indented(text: &str) -> String {
    // The map that adds a hop has 254 elements.
    let short = |line: &str| line.split_once(" 3 : 4, ").map_or(line.to_owned(), |(start, _)| format!("{start} … }}"));
    text.lines().map(|line| format!("    {}\n", short(line))).collect()
}

/// The lines of a plan, and below a table's line its text.
fn text(ops: &[Op]) -> String {
    let line = |op: &Op| match op {
        Op::ReplaceTable { family, chains, .. } => format!("{op}\n{}", indented(&nft::text(*family, chains))),
        Op::ChangeTable { come, .. } => {
            format!("{op}\n{}", come.iter().map(|chain| indented(&chain.to_string())).collect::<String>())
        }
        other => format!("{other}\n"),
    };
    ops.iter().map(line).collect()
}

#[allow(clippy::disallowed_methods, reason = "the test reads golden files, and UPDATE_GOLDEN lets it write them")]
fn check(name: &str, ops: &[Op]) {
    let path = format!("{}/testdata/{name}.txt", env!("CARGO_MANIFEST_DIR"));
    let got = text(ops);
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(&path, &got).unwrap();
    }
    let golden = std::fs::read_to_string(&path).unwrap_or_default();
    let first = got.lines().zip(golden.lines()).find(|(new, old)| new != old);
    let (new, old) = first.unwrap_or(("more or fewer lines", ""));
    assert!(got == golden, "the plan differs from {path}; UPDATE_GOLDEN=1 writes it again\n-{old}\n+{new}");
}

/// The plan of node 1 from `before` to `after`.
fn between(before: &World, after: &World) -> Vec<Op> {
    let mut kernel = Model::default();
    kernel.reach(before);
    let all = before.namespaces.keys().chain(after.namespaces.keys()).copied().collect();
    plan(after, &kernel.observe(&all), &all)
}

fn step(name: &str, before: &Cluster, after: &Cluster) {
    check(name, &between(&wanted(&before.assignment(1)), &wanted(&after.assignment(1))));
}

fn small() -> Cluster {
    Cluster::default().with(11, 1, CLIENT, &[BLUE])
}

/// Web on both hosts, and its client.
fn running() -> Cluster {
    small().with(12, 1, WEB, &[BLUE]).with(21, 2, WEB, &[BLUE])
}

#[test]
fn the_first_task_on_a_network() {
    step("first-task", &Cluster::default(), &small());
}

#[test]
fn the_first_task_on_an_internal_network() {
    step("first-task-internal", &Cluster::default(), &Cluster::default().with(11, 1, CLIENT, &[RED]));
}

#[test]
fn the_first_task_on_an_encrypted_network() {
    step(
        "encrypted",
        &Cluster::default(),
        &Cluster::default().with(11, 1, CLIENT, &[SEALED]).with(21, 2, WEB, &[SEALED]),
    );
}

#[test]
fn the_first_task_in_an_encrypted_cluster() {
    let clusters = [Cluster::default(), small().with(21, 2, WEB, &[BLUE])];
    let [before, after] = clusters.map(|cluster| wanted(&encrypted(cluster.assignment(1))));
    check("tunnel-first-task", &between(&before, &after));
}

#[test]
fn a_cluster_switches_from_its_trial_to_the_tunnel_and_back() {
    let plain = running().assignment(1);
    let trial = with_duty(plain.clone(), TunnelDuty::Trial([facts(2).vtep].into()));
    let [plain, trial, tunnel] = [&plain, &trial, &encrypted(plain.clone())].map(wanted);
    check("tunnel-trial", &between(&plain, &trial));
    check("tunnel-switch", &between(&trial, &tunnel));
    check("tunnel-switch-back", &between(&tunnel, &plain));
}

#[test]
fn a_host_that_has_joined_again_is_one_peer_with_its_new_key() {
    let cluster = Cluster::default().with(11, 1, CLIENT, &[SEALED]).with(21, 2, WEB, &[SEALED]);
    let mut assignment = cluster.assignment(1);
    let again = TunnelAssignment { vtep: facts(2).vtep, keys: [(TURN, key(9, TURN))].into() };
    assignment.tunnels.insert(NodeId(9), again.into());
    let world = wanted(&assignment);
    let peers = &world.namespaces[&Ns::Tunnel].links[&names::tunnel_of(TURN)].peers;
    assert_eq!(peers.iter().map(|peer| peer.key).collect::<Vec<_>>(), [key(9, TURN)]);
}

#[test]
fn hosts_change_their_keys_and_packets_take_the_old_link_until_the_new_one_answers() {
    let cluster = Cluster::default().with(11, 1, CLIENT, &[SEALED]).with(21, 2, WEB, &[SEALED]);
    let world = |turn: Turn, answering: &[PublicKey]| {
        let mut assignment = cluster.assignment(1);
        assignment.tunnels = tunnels(turn);
        assignment.node.as_mut().unwrap().key_turn = Some(turn);
        let facts = HostFacts { answering: answering.iter().copied().collect(), ..facts(1) };
        desired(&assignment, &facts, &[WorkloadId(11)].into())
    };
    let (old, new) = (key(2, TURN), key(2, Turn(4)));
    let (before, turned, done) = (world(TURN, &[old]), world(Turn(4), &[old]), world(Turn(4), &[old, new]));
    check("keys-turn", &between(&before, &turned));
    check("keys-turned", &between(&turned, &done));
}

#[test]
fn a_second_task_on_a_network() {
    step("second-task", &small(), &small().with(12, 1, WEB, &[BLUE]));
}

#[test]
fn an_endpoint_on_another_host() {
    step("remote-endpoint", &small(), &small().with(21, 2, WEB, &[BLUE]));
}

#[test]
fn an_endpoint_that_moved_to_another_host() {
    let mut moved = running();
    moved.members.get_mut(&21).unwrap().node = 3;
    step("endpoint-moved", &running(), &moved);
}

#[test]
fn a_backend_that_leaves_its_vip() {
    let mut leaving = running();
    leaving.members.get_mut(&21).unwrap().serving = false;
    step("backend-leaves", &running(), &leaving);
}

#[test]
fn a_task_that_ended() {
    let mut ended = running();
    ended.members.remove(&12);
    step("task-ended", &running(), &ended);
}

#[test]
fn the_last_task_of_a_network() {
    let node = running().assignment(1).node;
    let empty = Assignment { node, ..Assignment::default() };
    check("network-gone", &between(&wanted(&running().assignment(1)), &wanted(&empty)));
}

#[test]
fn a_daemon_that_starts_again_does_nothing() {
    let world = wanted(&running().assignment(1));
    assert_eq!(text(&between(&world, &world)), "");
}

#[test]
fn a_container_is_wired_as_a_task_is() {
    let of = |cluster: Cluster| {
        let mut assignment = cluster.assignment(1);
        assignment.services.clear();
        let mut world = wanted(&assignment);
        // With standalone containers, the host's table also covers connections over uplinks.
        world
            .namespaces
            .get_mut(&Ns::Host)
            .unwrap()
            .tables
            .values_mut()
            .for_each(|table| table.flows = Default::default());
        world
    };
    let both = [BLUE, RED];
    assert_eq!(of(Cluster::default().run(11, 1, &both)), of(Cluster::default().with(11, 1, WEB, &both)));
}

#[test]
fn the_default_bridge_exists_without_containers() {
    step("bridge-alone", &Cluster::default(), &Cluster::default().bridge(BRIDGE));
}

#[test]
fn the_first_container_on_a_bridge() {
    step("bridge-first", &Cluster::default().bridge(BRIDGE), &Cluster::default().run(31, 1, &[BRIDGE]));
}

#[test]
fn bridges_of_every_kind() {
    let all = small().run(31, 1, &[BRIDGE, QUIET]).run(32, 1, &[LAN]).run(33, 1, &[LAN]);
    step("bridges", &Cluster::default(), &all);
    let mut less = all.clone();
    less.runs.remove(&33);
    step("bridge-container-gone", &all, &less);
}

#[test]
fn a_second_container_on_a_bridge_needs_no_observation() {
    let one = Cluster::default().run(31, 1, &[BRIDGE]).run(32, 1, &[BRIDGE]);
    let mut other = Cluster::default().run(31, 1, &[BRIDGE]).run(33, 1, &[BRIDGE]);
    other.runs.get_mut(&31).unwrap().ports = vec![published("", 8080, 80, Protocol::Tcp)];
    let (before, after) = (wanted(&one.assignment(1)), wanted(&other.assignment(1)));
    let all = before.namespaces.keys().chain(after.namespaces.keys()).copied().collect();
    check("bridge-second-without-a-look", &plan(&after, &before, &all));
}

#[test]
fn a_foreign_link_with_the_name_that_our_bridge_needs() {
    let after = small().run(31, 1, &[BRIDGE]).run(32, 1, &[LAN]);
    let mut kernel = Model::default();
    let host = kernel.world.namespaces.get_mut(&Ns::Host).unwrap();
    host.foreign.insert("br-lan".parse().unwrap(), BTreeSet::new());
    let ops = kernel.plan(&wanted(&after.assignment(1)));
    let touching = ops.iter().filter(|op| text(std::slice::from_ref(op)).contains("br-lan"));
    assert_eq!(
        text(&touching.cloned().collect::<Vec<_>>()),
        "ip -n host link add br-lan # but this host has a link br-lan that is not shoal's: give the network's bridge another \
         name, or remove or rename the link\n"
    );
    let refused = kernel.apply_all(&ops);
    assert!(matches!(&refused[..], [(Op::Impossible { .. }, _)]), "{refused:#?}");
    assert_eq!(kernel.plan(&wanted(&after.assignment(1))).len(), 1);
}

#[test]
fn a_failure_on_the_host_concerns_only_the_namespaces_that_need_the_link() {
    let world = wanted(&small().run(31, 1, &[BRIDGE]).run(32, 1, &[LAN, TAGGED]).bridge(QUIET).assignment(1));
    let mut kernel = Model::default();
    kernel.world.namespaces.get_mut(&Ns::Host).unwrap().foreign.insert("shb9".parse().unwrap(), BTreeSet::new());
    for op in kernel.plan(&world) {
        let concerned: Vec<Ns> = op.concerns(&world).into_iter().collect();
        match (op.ns(), op.link()) {
            (Ns::Host, Some("shoal0" | "shpv-0")) => assert_eq!(concerned, [task(31)], "{op}"),
            (Ns::Host, Some("br-lan" | "shpw-0" | "wire0.50")) => assert_eq!(concerned, [task(32)], "{op}"),
            (Ns::Host, Some("shx1005")) => assert_eq!(concerned, [Ns::Sandbox(BLUE)], "{op}"),
            // No container is on it.
            (Ns::Host, Some("shb9")) => assert!(concerned.is_empty() && matches!(op, Op::Impossible { .. }), "{op}"),
            (Ns::Host, other) => assert!(concerned == [Ns::Host] && other.is_none(), "{op}"),
            (ns, _) => assert!(concerned.contains(&ns), "{op}"),
        }
    }
}

#[test]
fn ports_of_containers_on_bridges_and_on_overlays() {
    let tcp = |ip: &str, at| published(ip, at, 80, Protocol::Tcp);
    let before = small().run(31, 1, &[BRIDGE]).run(32, 1, &[BLUE, QUIET]);
    let after = small()
        .run_at(31, &[BRIDGE], &[tcp("", 8080), tcp("127.0.0.1", 8081), published("", 53, 5353, Protocol::Udp)])
        .run_at(32, &[BLUE, QUIET], &[tcp("192.0.2.1", 8082), tcp("::", 8082), published("", 99, 9, Protocol::Sctp)])
        .run_at(33, &[BLUE], &[tcp("192.0.2.9", 8082)])
        // Not published, because its network is internal.
        .run_at(34, &[QUIET], &[tcp("", 8084)]);
    step("ports", &before, &after);
    let mut stopped = after.clone();
    stopped.runs.get_mut(&31).unwrap().wanted = Wanted::Stopped;
    step("ports-stopped", &after, &stopped);
}

#[test]
fn ports_of_services_prefer_tasks_of_this_host() {
    let ports = vec![IngressPort { port: 8080, target: 80, protocol: Protocol::Tcp, binding: None }];
    let host = |last: u8, tasks| {
        let (v4, v6) = ([192, 0, 2, last].into(), format!("2001:db8::{last:x}").parse().unwrap());
        (NodeId(last.into()), IngressHost { v4: Some(v4), v6: Some(v6), tasks, is_silent: false, mesh: None })
    };
    let mut far = Cluster::default();
    far.ingress.insert(
        WEB,
        IngressAssignment {
            routes: Default::default(),
            former: Default::default(),
            ports: ports.clone(),
            hosts: [host(2, 2), host(3, 1)].into(),
            encrypted: false,
            own: Default::default(),
        },
    );
    step("ingress-elsewhere", &Cluster::default(), &far);
    let mut near = Cluster::default().with(11, 1, WEB, &[BLUE]).with(12, 1, WEB, &[BLUE]).with(13, 1, WEB, &[BRIDGE]);
    near.ingress.insert(
        WEB,
        IngressAssignment {
            routes: Default::default(),
            former: Default::default(),
            ports,
            hosts: [host(1, 3), host(2, 2)].into(),
            encrypted: false,
            own: Default::default(),
        },
    );
    step("ingress-here", &far, &near);
    // Tasks that do not serve yet, or no longer serve, get no connections.
    near.members.get_mut(&11).unwrap().serving = false;
    near.members.get_mut(&13).unwrap().serving = false;
    step("ingress-one", &far, &near);
}

#[test]
fn containers_on_macvlan_networks() {
    let ports = [published("", 8080, 80, Protocol::Tcp)];
    let both = Cluster::default().run_at(31, &[WIRE, TAGGED], &ports).run(32, 1, &[TAGGED]);
    step("macvlan", &Cluster::default(), &both);
    step("macvlan-gone", &both, &Cluster::default().run_at(31, &[WIRE], &ports));
}

#[test]
fn an_existing_vlan_link_is_used_and_left_alone() {
    let mut kernel = Model::default();
    let host = kernel.world.namespaces.get_mut(&Ns::Host).unwrap();
    host.foreign.insert("wire0.50".parse().unwrap(), BTreeSet::new());
    let world = wanted(&Cluster::default().run(32, 1, &[TAGGED]).assignment(1));
    let ops = kernel.plan(&world);
    assert!(ops.iter().all(|op| op.ns() != Ns::Host), "{}", text(&ops));
    assert!(kernel.apply_all(&ops).is_empty() && kernel.plan(&world).is_empty());
    assert!(kernel.world.namespaces[&task(32)].links.contains_key(&names::eth(0)));
}

#[test]
fn passthru_is_refused_for_a_link_with_the_hosts_addresses() {
    let mut assignment = Cluster::default().run(31, 1, &[BRIDGE, WIRE]).assignment(1);
    let parent = "wire0".parse().unwrap();
    assignment.networks.get_mut(&WIRE).unwrap().kind = NetworkKind::Macvlan { parent, mode: MacvlanMode::Passthru };
    let world = wanted(&assignment);
    let mut kernel = Model::default();
    let addresses = |kernel: &mut Model, all: &[&str]| {
        let all = all.iter().map(|ip| ip.parse().unwrap()).collect();
        kernel.world.namespaces.get_mut(&Ns::Host).unwrap().foreign.insert("wire0".parse().unwrap(), all);
    };
    addresses(&mut kernel, &["192.0.2.1/24", "2001:db8::1/64"]);
    let refused = kernel.plan(&world);
    assert!(!refused.iter().any(|op| matches!(op, Op::AddMacvlan { .. })), "{}", text(&refused));
    let failed = kernel.apply_all(&refused);
    assert!(matches!(&failed[..], [(Op::Impossible { .. }, _)]), "{failed:#?}");
    assert_eq!(
        text(&kernel.plan(&world)),
        "ip -n task-31 link add eth1 # but link wire0 has addresses of this host (192.0.2.1, 2001:db8::1), and \
         macvlan_mode passthru would give all frames for them to the container: use a parent link without addresses, \
         or macvlan_mode bridge\n"
    );
    // A plan without the container's namespace does not contain its link.
    let host = [Ns::Host].into();
    assert!(plan(&world, &kernel.observe(&host), &host).is_empty());
    addresses(&mut kernel, &[]);
    kernel.reach(&world);
    // The container already has the link, so it keeps it.
    addresses(&mut kernel, &["192.0.2.1/24"]);
    assert!(kernel.plan(&world).is_empty());
}

#[test]
fn a_container_without_networks() {
    step("loopback-only", &Cluster::default(), &Cluster::default().run_with(31, 1, Own::Loopback, &[]));
    let on_the_host = wanted(&Cluster::default().run_with(31, 1, Own::Host, &[]).assignment(1));
    assert!(!on_the_host.namespaces.contains_key(&task(31)));
}
