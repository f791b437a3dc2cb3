//! What users do to the namespaces of their containers stays: with `NET_ADMIN`, or with `--sysctl`.

use crate::fixture::{
    Host,
    cluster::{BLUE, BRIDGE, Cluster, LAN, WIRE, converge, next_plan, task, v4_in, wanted},
    traffic::{call, echo},
};
use shoal_common::{NetworkId, WorkloadId, assignment::Assignment, service::ContainerSpec};
use shoal_plan::{Ns, SelfManaged, plan};
use std::sync::Arc;

const THERE: [u8; 4] = [192, 0, 2, 2];
const SHOW: &str = "ip -o addr show scope global; ip -o link | cut -d' ' -f2,4,5; ip route; sysctl net.ipv4.ip_forward";
const TUNNEL: &str = "ip link add tun0 up type bridge; ip route replace default dev tun0";

/// Container 31 on these networks.
fn with(networks: &[NetworkId], change: impl Fn(&mut ContainerSpec)) -> Assignment {
    let mut assignment = Cluster::default().run(31, 1, networks).assignment(1);
    change(&mut Arc::make_mut(assignment.containers.get_mut(&WorkloadId(31)).unwrap()).spec.container);
    assignment
}

fn admin(networks: &[NetworkId]) -> Assignment {
    with(networks, |spec| spec.privileges.cap_add = vec!["NET_ADMIN".to_owned()])
}

fn default_route(host: &Host) -> String {
    host.run(task(31), "ip -j route show default | jq -r '.[].dev'").trim().to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_container_with_net_admin_does_stays_also_under_a_new_daemon() {
    for network in [BRIDGE, BLUE, WIRE] {
        let [a, _b] = Host::pair();
        converge(&a, &admin(&[network])).await;
        assert!(a.run(task(31), SHOW).ends_with("ip_forward = 1\n"));
        for change in [
            "ip route add 198.51.100.0/24 dev eth0; ip addr add 10.99.0.2/24 dev eth0; ip link set eth0 mtu 1300",
            "ip route del default; ip link add eth7 type bridge; sysctl -qw net.ipv4.ip_forward=0",
            TUNNEL,
            "sysctl -qw net.ipv6.conf.all.disable_ipv6=1; ip addr flush eth0; ip link set eth0 down master eth7",
            "ip link set eth0 name wan0",
        ] {
            a.run(task(31), &format!("set -e; {change}"));
            let kernel = a.reopened();
            let all = kernel.namespaces().unwrap();
            assert_eq!(plan(&wanted(&admin(&[network])), &kernel.observe(&all).await.unwrap(), &all), [], "{change}");
        }
        // The container with the capability may have left the namespace since.
        assert_eq!(next_plan(&a, &with(&[network], |_| {})).await, []);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn its_networks_still_come_and_go_and_it_sends_from_no_other_address() {
    let [a, b] = Host::pair();
    echo(&b, Ns::Host, (THERE, 80));
    converge(&a, &admin(&[BRIDGE])).await;
    a.run(task(31), "ip route add 198.51.100.0/24 dev eth0");
    let mut both = admin(&[BRIDGE, LAN]);
    converge(&a, &both).await;
    assert!(a.run(task(31), "ip addr show eth1").contains(&v4_in(LAN, 31).to_string()));
    // Reorder the networks, as `--gw-priority` does.
    let mut turned = both.clone();
    Arc::make_mut(turned.containers.get_mut(&WorkloadId(31)).unwrap()).endpoints.reverse();
    converge(&a, &turned).await;
    assert_eq!(default_route(&a), "eth1");
    converge(&a, &admin(&[BRIDGE])).await;
    assert_eq!(default_route(&a), "eth0");
    assert!(a.run(task(31), "ip route").contains("198.51.100.0/24") && call(&a, task(31), (THERE, 80)).is_ok());

    let (gateway, other) = (v4_in(BRIDGE, 1), v4_in(BRIDGE, 99));
    a.run(task(31), &format!("ip addr add {other}/32 dev eth0"));
    converge(&a, &admin(&[BRIDGE])).await;
    let refused = a.attempt(task(31), &format!("ping -c 1 -W 0.2 -I {other} {gateway}"));
    assert!(String::from_utf8_lossy(&refused.stdout).contains("1 packets transmitted, 0 received"), "{refused:?}");

    // No network takes the default route from a tunnel.
    a.run(task(31), TUNNEL);
    Arc::make_mut(both.containers.get_mut(&WorkloadId(31)).unwrap()).endpoints.remove(0);
    for assignment in [turned, both] {
        converge(&a, &assignment).await;
        assert_eq!(default_route(&a), "tun0");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn its_namespace_is_repaired_once_after_each_end() {
    let [a, _b] = Host::pair();
    converge(&a, &admin(&[BRIDGE])).await;
    let fresh = a.run(task(31), SHOW);
    for (end, is_repaired) in [(5, true), (5, false), (6, true)] {
        a.run(task(31), "ip route flush default; ip link set eth0 mtu 1300; sysctl -qw net.ipv4.ip_forward=0");
        let (mut world, all) = (wanted(&admin(&[BRIDGE])), a.kernel.namespaces().unwrap());
        world.namespaces.get_mut(&task(31)).unwrap().self_managed = Some(SelfManaged { ended_at_ms: Some(end) });
        assert!(a.kernel.apply_all(&plan(&world, &a.kernel.observe(&all).await.unwrap(), &all)).await.is_empty());
        assert_eq!(a.run(task(31), SHOW) == fresh, is_repaired, "{end}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_accepted_sysctl_stays_and_the_others_are_repaired() {
    for (name, value) in [
        ("net.ipv6.conf.all.disable_ipv6", "1"),
        ("net.ipv6.conf.eth0.disable_ipv6", "1"),
        ("net.ipv6.conf.default.disable_ipv6", "1"),
        ("net.ipv6.conf.default.accept_ra", "1"),
        ("net.ipv4.ip_unprivileged_port_start", "1024"),
    ] {
        let a = Host::new();
        let assignment = with(&[BRIDGE], |spec| spec.tuning.sysctls = [(name.to_owned(), value.to_owned())].into());
        converge(&a, &assignment).await;
        // The runtime sets the first sysctl like this when the container starts.
        a.run(task(31), &format!("sysctl -qw {name}={value} net.ipv6.conf.all.accept_dad=1"));
        converge(&a, &assignment).await;
        assert_eq!(a.run(task(31), &format!("sysctl -n {name} net.ipv6.conf.all.accept_dad")), format!("{value}\n0\n"));
    }
}
