//! The first packet of a connection on its way through the host's input rules.

use crate::fixture::{
    Host,
    cluster::{BRIDGE, Cluster, facts, published, task, v4_in, v6_in},
    traffic::{ask_at_length, call, echo, echo_datagrams, hold, lives},
};
use shoal_common::port::Protocol;
use shoal_plan::{
    HostFacts, Ns, desired,
    firewall::{ClosedPorts, closed_ports},
    nft::{Admission, Ip},
    plan,
};
use std::net::IpAddr;

fn addresses(last: u8) -> [IpAddr; 2] {
    [[192, 0, 2, last].into(), [0xfd00, 0x192, 0, 0, 0, 0, 0, last.into()].into()]
}

/// Returns once a further pass has nothing to do.
async fn converge(host: &Host, admission: Admission) {
    let ports = [(8080, Protocol::Tcp), (8081, Protocol::Tcp), (8080, Protocol::Udp)];
    let ports = ports.map(|(port, protocol)| published("", port, 80, protocol));
    let assignment = Cluster::default().run_at(31, &[BRIDGE], &ports).run_at(32, &[BRIDGE], &[]).assignment(1);
    let local = assignment.containers.keys().copied().collect();
    let world = desired(&assignment, &HostFacts { admission, ..facts(1) }, &local);
    let all = world.namespaces.keys().copied().collect();
    let next = async || plan(&world, &host.kernel.observe(&all).await.unwrap(), &all);
    for _ in 0..2 {
        let failed = host.kernel.apply_all(&next().await).await;
        assert!(failed.is_empty(), "{failed:#?}");
    }
    assert_eq!(next().await, []);
}

/// The first host has its addresses on a bridge whose frames pass its firewall, as with libvirt.
async fn hosts(admission: Admission) -> [Host; 2] {
    let [a, b] = Host::pair();
    a.run(Ns::Host, "sysctl -qw net.bridge.bridge-nf-call-iptables=1 net.bridge.bridge-nf-call-ip6tables=1");
    bridge(&a);
    b.run(Ns::Host, "ip address add fd00:192::2/64 dev wire0 nodad");
    converge(&a, admission).await;
    for at in [IpAddr::from(v4_in(BRIDGE, 31)), v6_in(BRIDGE, 31).into()] {
        echo(&a, task(31), (at, 80));
        echo_datagrams(&a, task(31), (at, 80));
    }
    [a, b]
}

fn bridge(host: &Host) {
    host.run(
        Ns::Host,
        "set -e; ip address flush dev wire0; ip link add lan0 address 02:00:00:00:00:01 up type bridge
        ip link set wire0 master lan0; ip address add 192.0.2.1/24 dev lan0; ip address add fd00:192::1/64 dev lan0 nodad",
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn input_rules_judge_each_new_connection_of_another_machine_once() {
    let [a, b] = hosts(Admission::ByInputRules).await;
    a.kernel.readmits().await.unwrap();
    let mut held = hold(&b, Ns::Host, (addresses(1)[0], 8081)).unwrap().0;
    let rules = "tcp dport 8081 reject with tcp reset; tcp dport 8080 counter";
    a.run(Ns::Host, &format!("nft 'table inet mine {{ chain c {{ type filter hook input priority 0; {rules}; }}; }}'"));
    for (here, there) in addresses(1).into_iter().zip(addresses(2)) {
        assert_eq!(call(&b, Ns::Host, (here, 8080)).unwrap().1, there);
        assert!(call(&b, Ns::Host, (here, 8081)).is_err());
        assert_eq!(ask_at_length(&b, Ns::Host, (here, 8080), 4000).unwrap().1, there, "a datagram in fragments");
        for own in [Ns::Host, task(32)] {
            call(&a, own, (here, 8081)).unwrap();
        }
    }
    assert!(a.run(Ns::Host, "nft list table inet mine").contains("packets 2 "));
    lives(&mut held).unwrap();

    // A router's datagram has no flag "don't fragment", and an overlay is narrower than the host's link.
    a.run(Ns::Host, "ip link set shoal0 mtu 1300");
    b.run(Ns::Host, "ip route add 192.0.2.1 dev wire0 mtu lock 1500");
    ask_at_length(&b, Ns::Host, (addresses(1)[0], 8080), 1400).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_outlasts_the_marks_of_output_rules_and_never_circles_for_ever() {
    let [a, b] = hosts(Admission::ByInputRules).await;
    a.run(
        Ns::Host,
        "nft 'table inet vpn { chain c { type route hook output priority mangle; th dport 8080 mark set 1; }; }'",
    );
    for here in addresses(1) {
        call(&b, Ns::Host, (here, 8080)).unwrap();
        ask_at_length(&b, Ns::Host, (here, 8080), 4000).unwrap();
    }
    let rule = r#"iifname lan0 tcp dport 8081 counter meta priority set "1:10""#;
    a.run(
        Ns::Host,
        &format!("nft 'table inet qos {{ chain c {{ type filter hook prerouting priority mangle; {rule}; }}; }}'"),
    );
    addresses(1).into_iter().for_each(|here| drop(call(&b, Ns::Host, (here, 8081))));
    let table = a.run(Ns::Host, "nft list table inet qos");
    let rounds: u32 = table.split("packets ").nth(1).and_then(|it| it.split(' ').next()).unwrap().parse().unwrap();
    assert!(rounds < 1000, "{table}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn output_rules_for_some_users_are_named_exactly_if_they_close_a_port() {
    let [a, b] = hosts(Admission::ByInputRules).await;
    let (inlets, port) = (a.kernel.inlets().await.unwrap(), (Ip::V4, Protocol::Tcp, None, 8080));
    let nft =
        |rules| format!("nft 'table inet mine {{ chain c {{ type filter hook output priority 0; {rules}; }}; }}'");
    let mut cases = vec![(nft("meta skuid 0 accept; tcp dport 8080 drop"), true), (nft("meta skuid != 0 drop"), false)];
    for program in ["iptables-nft", "iptables-legacy"] {
        let owner = |test| format!("{program} -A OUTPUT -p tcp -m owner {test} 0 -j DROP");
        cases.extend([(owner("! --uid-owner"), true), (owner("--uid-owner"), false)]);
    }
    for (rules, closes) in cases {
        a.run(Ns::Host, &rules);
        let closed = closed_ports(&a.kernel.foreign_rules().await.unwrap(), [port], &inlets, true);
        let is_closed = call(&b, Ns::Host, (addresses(1)[0], 8080)).is_err();
        assert_eq!((!closed.is_empty(), is_closed), (closes, closes), "{rules}");
        a.run(Ns::Host, "nft delete table inet mine; iptables-nft -F; iptables-legacy -F");
    }
}

#[tokio::test]
async fn each_table_of_iptables_that_can_refuse_a_client_counts() {
    let [a, _peer] = Host::pair();
    let inlets = a.kernel.inlets().await.unwrap();
    let rules = "iptables-legacy -t mangle -A INPUT -p udp --dport 53 -j DROP
        iptables-nft -A INPUT -p udp --sport 67 --dport 68 -j ACCEPT; iptables-nft -P INPUT DROP";
    a.run(Ns::Host, &format!("set -e; {rules}"));
    let (tables, port) = (a.kernel.foreign_rules().await.unwrap(), (Ip::V4, Protocol::Udp, None, 53));
    let open = |program| format!("{program} -I INPUT -p udp --dport 53 -j ACCEPT");
    assert_eq!(
        Vec::from_iter(closed_ports(&tables, [port], &inlets, true).iter().map(ClosedPorts::opening)),
        ["iptables", "iptables-legacy -t mangle"].map(open)
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_port_is_closed_until_its_filter_is_repaired_and_other_filters_stay() {
    let [a, b] = hosts(Admission::ByInputRules).await;
    let to = (addresses(1)[0], 8080);
    echo(&a, Ns::Host, to);
    a.run(Ns::Host, "tc qdisc del dev lo clsact");
    assert!(call(&b, Ns::Host, to).is_err(), "the host's own listener got the copy");
    // Another program's qdisc takes the place of ours.
    a.run(
        Ns::Host,
        "tc qdisc add dev lo ingress; tc filter add dev lo ingress u32 match ip dport 9 0xffff classid 1:1",
    );
    a.run(Ns::Host, "ip link del lan0");
    bridge(&a);
    converge(&a, Admission::ByInputRules).await;
    assert_eq!(call(&b, Ns::Host, to).unwrap().0, v4_in(BRIDGE, 31));
    converge(&a, Admission::Everybody).await;
    let left = a.run(Ns::Host, "tc filter show dev lo ingress; nft list tables");
    assert!(left.contains("u32") && !left.contains("bpf") && !left.contains("admit"), "{left}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_kernel_that_cannot_readmit_closes_the_refused_ports_to_other_machines() {
    let closed = [("lan0", 8081), ("lan1", 8080)]
        .map(|(link, port)| (link.parse().unwrap(), [(Ip::V4, Protocol::Tcp, port)].into()));
    let [a, b] = hosts(Admission::Except(closed.into())).await;
    let [v4, v6] = addresses(1);
    assert_eq!([(v4, 8080), (v4, 8081), (v6, 8081)].map(|to| call(&b, Ns::Host, to).is_ok()), [true, false, true]);
    call(&a, task(32), (v4, 8081)).unwrap();
}
