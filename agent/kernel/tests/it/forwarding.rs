//! A host forwards for its containers, and otherwise stays what it was.

use crate::fixture::{
    Host,
    cluster::{BLUE, BRIDGE, Cluster, converge, next_plan, published, task, wanted},
    eventually,
    traffic::{call, echo},
};
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, SockaddrIn6, sendto, setsockopt, socket, sockopt,
};
use shoal_common::{
    NodeId,
    assignment::{Assignment, IngressAssignment, IngressHost},
    port::{IngressPort, Protocol},
};
use shoal_plan::{Ns, Op, nft::Family, plan};
use std::{
    net::{IpAddr, SocketAddrV6},
    os::fd::AsRawFd,
};

const PORT: u16 = 80;
const HERE: [&str; 2] = ["192.0.2.1", "fd00:192::1"];
const THERE: [&str; 2] = ["192.0.2.2", "fd00:192::2"];
const BEHIND: [&str; 2] = ["198.51.100.2", "fd00:198::2"];

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

fn containers() -> Assignment {
    let port = |at| [published("", at, PORT, Protocol::Tcp)];
    Cluster::default().run_at(31, &[BRIDGE], &port(8080)).run_at(41, &[BLUE], &port(9080)).assignment(1)
}

fn pair() -> [Host; 2] {
    let [a, b] = Host::pair();
    a.run(Ns::Host, "ip addr add fd00:192::1/64 dev wire0 nodad");
    b.run(Ns::Host, "ip addr add fd00:192::2/64 dev wire0 nodad");
    [a, b]
}

/// A machine on a second link of `host`, whose router is that host.
fn behind(host: &Host) -> Host {
    let far = Host::new();
    let path = format!("/proc/{}{}", std::process::id(), &far.kernel.netns_path(Ns::Host).to_str().unwrap()[10..]);
    host.run(Ns::Host, &format!("ip link add lan0 type veth peer name lan0 netns {path}"));
    for (host, last) in [(host, 1), (&far, 2)] {
        let up = "set -e; sysctl -qw net.ipv6.conf.lan0.accept_dad=0; ip link set lan0 up";
        host.run(
            Ns::Host,
            &format!("{up}; ip a add 198.51.100.{last}/24 dev lan0; ip a add fd00:198::{last}/64 dev lan0"),
        );
    }
    far.run(Ns::Host, "ip route add default via 198.51.100.1; ip route add default via fd00:198::1");
    far
}

/// Whether IPv4 and IPv6 from that machine get through its router. Counts packets, so that nothing has to time out.
fn is_routed(far: &Host, to: &Host) -> [bool; 2] {
    [0, 1].map(|family| {
        to.run(Ns::Host, "nft 'flush ruleset; table inet t { chain c { type filter hook input priority 0; udp dport 9 counter; }; }'");
        let (there, here) = (THERE[family], HERE[family]);
        // The router has handled the datagram when it answers the ping behind it.
        far.run(Ns::Host, &format!("ping -c 1 {here} && bash -c 'echo >/dev/udp/{there}/9' && ping -c 1 {here}"));
        !to.run(Ns::Host, "nft list ruleset").contains("packets 0 ")
    })
}

fn settings(host: &Host) -> String {
    host.run(Ns::Host, "cd /proc/sys/net; grep . ipv*/conf/*/forwarding ipv*/conf/*/accept_r[ae]*; nft list ruleset")
}

/// Sends a router advertisement (RFC 4861 §4.2) for 30 minutes, once the link has an address to send from.
async fn advertise(router: &Host, link: &str) {
    let index = router.run(Ns::Host, &format!("ip -j link show {link} | jq '.[0].ifindex'")).trim().parse().unwrap();
    let send = move || {
        let raw = socket(AddressFamily::Inet6, SockType::Raw, SockFlag::SOCK_CLOEXEC, SockProtocol::IcmpV6)?;
        setsockopt(&raw, sockopt::Ipv6MulticastHops, &255)?;
        let all = SockaddrIn6::from(SocketAddrV6::new("ff02::1".parse().unwrap(), 0, 0, index));
        sendto(raw.as_raw_fd(), &[134, 0, 0, 0, 64, 0, 7, 8, 0, 0, 0, 0, 0, 0, 0, 0], &all, MsgFlags::empty())
    };
    let ready = format!("ip -6 addr show {link} scope link -tentative");
    eventually("a link-local address", async || !router.run(Ns::Host, &ready).is_empty()).await;
    router.inside(Ns::Host, send).join().unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_host_forwards_for_its_containers_only() {
    let [a, b] = pair();
    let far = behind(&a);
    let before = settings(&a);
    converge(&a, &containers()).await;
    for family in [0, 1] {
        echo(&b, Ns::Host, (ip(THERE[family]), PORT));
        echo(&far, Ns::Host, (ip(BEHIND[family]), PORT));
        for (last, to) in [(31, THERE), (31, BEHIND), (41, THERE), (41, BEHIND)] {
            assert!(call(&a, task(last), (ip(to[family]), PORT)).is_ok(), "{last} to {}", to[family]);
        }
    }
    assert_eq!(is_routed(&far, &b), [false; 2]);
    assert_eq!(a.run(Ns::Host, "sysctl -n net.ipv4.ip_forward"), "0\n");

    // A new daemon, which knows nothing of the old one, finds the rules flushed.
    a.run(Ns::Host, &format!("nft flush ruleset; rm {}/nft/host", a.run_dir().display()));
    assert_eq!(is_routed(&far, &b), [true; 2]);
    let (kernel, host) = (a.reopened(), [Ns::Host].into());
    let ops = plan(&wanted(&containers()), &kernel.observe(&host).await.unwrap(), &host);
    assert!(kernel.apply_all(&ops).await.is_empty());
    assert_eq!(is_routed(&far, &b), [false; 2]);

    converge(&a, &Assignment::default()).await;
    assert_eq!(settings(&a), before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_host_is_a_router_if_somebody_else_says_so_before_or_after_shoal() {
    let router = "sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1";
    let one_link = "sysctl -qw net.ipv4.conf.lan0.forwarding=1";
    for (earlier, later, routed) in
        [(router, "true", [true; 2]), ("true", router, [true; 2]), (one_link, "true", [true, false])]
    {
        let [a, b] = pair();
        let far = behind(&a);
        a.run(Ns::Host, earlier);
        converge(&a, &containers()).await;
        a.run(Ns::Host, later);
        for assignment in [containers(), Assignment::default()] {
            converge(&a, &assignment).await;
            // With the neighbours known, the router passes a packet on at once.
            a.run(Ns::Host, &THERE.map(|there| format!("ping -c 1 {there}")).join(" && "));
            assert_eq!(is_routed(&far, &b), routed, "{earlier}; {later}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn frames_that_cross_a_bridge_of_another_program_pass() {
    let [a, b] = pair();
    let far = behind(&a);
    let bridge = "set -e; ip link add br0 type bridge; ip link set br0 up; ip link set lan0 master br0";
    a.run(
        Ns::Host,
        &format!("{bridge}; ip link set wire0 master br0; sysctl -qw net.bridge.bridge-nf-call-iptables=1"),
    );
    far.run(Ns::Host, "ip addr add 192.0.2.3/24 dev lan0");
    converge(&a, &containers()).await;
    echo(&b, Ns::Host, (ip(THERE[0]), PORT));
    assert!(call(&far, Ns::Host, (ip(THERE[0]), PORT)).is_ok());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forwarding_stays_off_if_its_table_cannot_be_written() {
    let [a, _b] = pair();
    let mut ops = next_plan(&a, &containers()).await;
    ops.retain(Op::has_needs);
    let [Op::ReplaceTable { family: Family::Forward, chains, .. }, _, _] = &mut ops[..] else { panic!("{ops:#?}") };
    // The kernel refuses a chain whose name is this long.
    chains[0].name = "x".repeat(300);
    let before = settings(&a);
    assert_eq!(a.kernel.apply_all(&ops).await.len(), 3);
    assert_eq!(settings(&a), before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn advertised_routes_stay_also_on_a_link_that_comes_later() {
    let [a, b] = pair();
    let has_route = |link: &str| !a.run(Ns::Host, &format!("ip -6 route show default proto ra dev {link}")).is_empty();
    advertise(&b, "wire0").await;
    eventually("the first route", async || has_route("wire0")).await;
    converge(&a, &containers()).await;
    assert_ne!(a.run(Ns::Host, "sysctl -n net.ipv6.conf.all.forwarding"), "0\n");
    assert!(has_route("wire0"));
    // No pass runs in between, as if the daemon were down.
    let far = behind(&a);
    advertise(&far, "lan0").await;
    eventually("the second route", async || has_route("lan0")).await;
    for assignment in [containers(), Assignment::default()] {
        converge(&a, &assignment).await;
        assert!(has_route("wire0") && has_route("lan0"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_host_of_an_ipv4_cluster_forwards_no_ipv6_for_a_published_port() {
    let [a, _b] = pair();
    let mut cluster = Cluster::default();
    let ports = vec![IngressPort { port: 8090, target: PORT, protocol: Protocol::Tcp, binding: None }];
    let other =
        IngressHost { v4: THERE[0].parse().ok(), v6: THERE[1].parse().ok(), tasks: 1, is_silent: false, mesh: None };
    cluster.ingress.insert(
        crate::fixture::cluster::WEB,
        IngressAssignment {
            routes: Default::default(),
            former: Default::default(),
            ports,
            hosts: [(NodeId(2), other)].into(),
            encrypted: false,
            own: Default::default(),
        },
    );
    converge(&a, &cluster.assignment(1)).await;
    let switches = a.run(Ns::Host, "sysctl -n net.ipv4.conf.wire0.forwarding net.ipv6.conf.all.forwarding");
    assert_eq!(switches, format!("{}\n0\n", shoal_plan::forwarding::SWITCHED));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_way_out_of_an_overlay_is_one_hop_like_that_of_a_bridge() {
    let [a, b] = pair();
    converge(&a, &containers()).await;
    b.run(Ns::Host, "sysctl -qw net.ipv4.ip_default_ttl=2 net.ipv6.conf.wire0.hop_limit=2");
    for there in THERE {
        echo(&b, Ns::Host, (ip(there), PORT));
        for last in [31, 41] {
            assert!(call(&a, task(last), (ip(there), PORT)).is_ok(), "{last} to {there}");
            assert!(a.run(task(last), &format!("ping -c 1 -t 2 {there}")).contains("ttl=1 "), "{last} to {there}");
        }
    }
    // Neither does a packet get further than it may.
    let counted = "ip ttl 63 counter; ip6 hoplimit 63 counter";
    b.run(Ns::Host, &format!("nft 'table inet t {{ chain c {{ type filter hook input priority 0; {counted}; }}; }}'"));
    a.run(task(41), &THERE.map(|there| format!("ping -c 1 -t 64 {there}")).join(" && "));
    assert_eq!(b.run(Ns::Host, "nft list ruleset").matches("packets 0 ").count(), 0);
    assert!(a.run(Ns::Sandbox(BLUE), "nft list ruleset").contains("shoal_hops"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn udev_has_no_reason_to_change_the_address_of_an_uplink() {
    let [a, _b] = pair();
    converge(&a, &containers()).await;
    // NET_ADDR_SET. udev replaces NET_ADDR_RANDOM.
    let read = "unshare -m sh -c 'mount -t sysfs sysfs /sys && cat /sys/class/net/shx*/addr_assign_type'";
    assert_eq!(a.run(Ns::Host, read), "3\n");
}
