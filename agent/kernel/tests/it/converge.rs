//! Applies an assignment to the kernel and reads it back: after a plan is applied, the observed state is the desired
//! one.

use crate::fixture::{
    Host,
    cluster::{BLUE, CLIENT, Cluster, DB, RED, WEB, converge, lines, next_plan, task, wanted},
};
use shoal_common::assignment::Assignment;
use shoal_plan::Ns;

const SANDBOX: Ns = Ns::Sandbox(BLUE);

/// Three tasks on node 1, others on nodes 2 and 3.
fn cluster() -> Cluster {
    Cluster::default()
        .with(11, 1, CLIENT, &[BLUE, RED])
        .with(12, 1, WEB, &[BLUE])
        .with(13, 1, DB, &[RED])
        .with(21, 2, WEB, &[BLUE])
        .with(22, 2, DB, &[RED])
        .with(31, 3, WEB, &[BLUE])
        .with(32, 3, DB, &[RED])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_pass_applies_an_assignment_and_the_next_finds_nothing_to_do() {
    let [a, _b] = Host::pair();
    let assignment = cluster().assignment(1);
    let ops = next_plan(&a, &assignment).await;
    let failed = a.kernel.apply_all(&ops).await;
    assert!(failed.is_empty(), "{failed:#?}");
    let left = next_plan(&a, &assignment).await;
    assert!(left.is_empty(), "{:#?}", lines(&left));
    // A daemon that starts afterwards finds nothing to do either.
    let world = wanted(&assignment);
    let all = world.namespaces.keys().copied().collect();
    let seen = a.reopened().observe(&all).await.unwrap();
    let left = shoal_plan::plan(&world, &seen, &all);
    assert!(left.is_empty(), "{:#?}", lines(&left));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_next_pass_repairs_whatever_somebody_changed() {
    let [a, _b] = Host::pair();
    let assignment = cluster().assignment(1);
    converge(&a, &assignment).await;
    for (ns, line) in [
        (SANDBOX, "ip link del t12"),
        (SANDBOX, "ip link del vx0"),
        (SANDBOX, "ip link del br0"),
        (SANDBOX, "ip link del up0"),
        (task(11), "ip link del eth1"),
        (Ns::Host, "ip link del $(ip -o link | grep -o 'shx[0-9a-f]*' | head -1)"),
        (SANDBOX, "ip link set vx0 down; ip link set br0 down; ip link set t12 down"),
        (task(12), "ip link set eth0 down; ip link set lo down"),
        (SANDBOX, "ip link set vx0 nomaster; ip link set t12 nomaster"),
        (SANDBOX, "ip link set t12 mtu 1300; ip link set br0 address 02:00:00:00:00:01"),
        (task(12), "ip link set eth0 down; ip link set eth0 address 02:00:00:00:00:02 up"),
        (SANDBOX, "bridge link set dev t12 hairpin off learning on flood off; bridge link set dev vx0 flood on"),
        (SANDBOX, "for m in $(bridge fdb show dev vx0 | grep dst | cut -d' ' -f1); do bridge fdb del $m dev vx0; done"),
        (SANDBOX, "bridge fdb del 02:42:0a:00:09:15 dev vx0 master; bridge fdb del 02:42:0a:00:09:0c dev t12 master"),
        (SANDBOX, "bridge fdb replace 02:42:0a:00:09:15 dev vx0 dst 192.0.2.9"),
        (SANDBOX, "bridge fdb add 02:42:0a:00:09:63 dev vx0 dst 192.0.2.9"),
        (SANDBOX, "ip neigh del 10.0.9.21 dev vx0; ip -6 neigh del fd00:9::15 dev vx0"),
        (SANDBOX, "ip neigh replace 10.0.9.21 lladdr 02:00:00:00:00:03 dev vx0 nud permanent"),
        (SANDBOX, "ip neigh add 10.0.9.99 lladdr 02:00:00:00:00:03 dev vx0 nud permanent"),
        (SANDBOX, "ip addr flush dev br0"),
        (SANDBOX, "ip addr add 10.0.9.99/32 dev br0"),
        (task(11), "ip addr flush dev eth0"),
        (task(11), "ip route del default; ip -6 route del default"),
        (task(11), "ip route replace default via 10.0.9.99"),
        (SANDBOX, "ip route flush table main proto static"),
        (SANDBOX, "nft delete table inet shoal"),
        (SANDBOX, "nft flush chain inet shoal pre"),
        (task(11), "nft flush ruleset"),
        (Ns::Host, "nft flush ruleset"),
        (SANDBOX, "sysctl -qw net.ipv4.ip_forward=0 net.bridge.bridge-nf-call-iptables=0"),
        (task(11), "sysctl -qw net.ipv6.conf.all.accept_dad=1"),
        (Ns::Host, "sysctl -qw net.ipv4.ip_forward=1 net.ipv4.ip_forward=0"),
        (Ns::Host, "sysctl -qw net.ipv6.conf.all.forwarding=0"),
        (SANDBOX, "sysctl -qw net.ipv6.conf.all.disable_ipv6=1"),
        (task(11), "sysctl -qw net.ipv6.conf.all.disable_ipv6=1"),
    ] {
        let _ = a.run(ns, line);
        let done = converge(&a, &assignment).await;
        assert!(!done.is_empty(), "not noticed: {line}");
    }
    // Somebody else deletes a namespace.
    let path = a.kernel.netns_path(task(12));
    a.run(Ns::Host, &format!("umount -l {}", path.display()));
    converge(&a, &assignment).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn assignment_changes_are_applied_and_an_empty_assignment_leaves_nothing() {
    let [a, _b] = Host::pair();
    // The host's own link-local address may stay tentative for a while.
    let dump = "ip -o link; ip addr | sed 's/ tentative//'; nft list ruleset";
    let before = a.run(Ns::Host, dump);
    let mut cluster = cluster();
    converge(&a, &cluster.assignment(1)).await;
    cluster.members.get_mut(&21).unwrap().node = 3;
    converge(&a, &cluster.assignment(1)).await;
    cluster.members.get_mut(&12).unwrap().serving = false;
    converge(&a, &cluster.assignment(1)).await;
    cluster.members.remove(&13);
    converge(&a, &cluster.assignment(1)).await;
    cluster.members.remove(&11);
    converge(&a, &cluster.assignment(1)).await;
    assert!(!a.kernel.namespaces().unwrap().contains(&Ns::Sandbox(RED)));
    let empty = Assignment { node: cluster.assignment(1).node, ..Assignment::default() };
    converge(&a, &empty).await;
    assert_eq!(a.kernel.namespaces().unwrap(), [Ns::Host].into());
    assert_eq!(a.run(Ns::Host, dump), before);
    assert_eq!(std::fs::read_dir(a.run_dir().join("netns")).unwrap().count(), 0);
    assert_eq!(std::fs::read_dir(a.run_dir().join("nft")).unwrap().count(), 1, "the record of the host's tables");
    // A node that left the cluster has an empty assignment, without a node ID.
    converge(&a, &cluster.assignment(1)).await;
    converge(&a, &Assignment::default()).await;
    assert_eq!(a.kernel.namespaces().unwrap(), [Ns::Host].into());
}
