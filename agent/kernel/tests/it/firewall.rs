//! Hosts with the firewalls of other programs.

use crate::fixture::{
    Host,
    cluster::{BLUE, BRIDGE, CLIENT, Cluster, LAN, QUIET, WEB, converge, next_plan, published, task, v4_in, v6_in},
    eventually,
    traffic::{call, echo},
};
use shoal_common::{
    NodeId,
    assignment::{Assignment, IngressAssignment, IngressHost},
    port::{IngressPort, Protocol},
};
use shoal_plan::{
    Firewall, Namespace, Ns, Op, World,
    firewall::{Outside, cutting_off, dark_ports},
    plan,
};
use std::net::{IpAddr, Ipv4Addr};

const PORT: u16 = 80;
const HERE: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));
const THERE: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 2);
const VERSIONS: [&str; 2] = ["nft", "legacy"];

fn here6() -> IpAddr {
    "fd00:192::1".parse().unwrap()
}

/// 31 and 32 on the default bridge, 33 on one that the user named, 35 and 36 on an internal one, 41 on an overlay. Port
/// 8090 belongs to a service whose only task is on the other host.
fn cluster() -> Cluster {
    let tcp = |at| published("", at, PORT, Protocol::Tcp);
    let mut cluster = Cluster::default()
        .run_at(31, &[BRIDGE], &[tcp(8080)])
        .run_at(32, &[BRIDGE], &[])
        .run_at(33, &[LAN], &[tcp(8083)])
        .run_at(35, &[QUIET], &[])
        .run_at(36, &[QUIET], &[])
        .run_at(41, &[BLUE], &[tcp(9080)])
        .with(11, 1, CLIENT, &[BLUE]);
    let ports = vec![IngressPort { port: 8090, target: PORT, protocol: Protocol::Tcp, binding: None }];
    let hosts = [(NodeId(2), IngressHost { v4: Some(THERE), v6: None, tasks: 1, is_silent: false, mesh: None })].into();
    cluster.ingress.insert(
        WEB,
        IngressAssignment {
            routes: Default::default(),
            former: Default::default(),
            ports,
            hosts,
            encrypted: false,
            own: Default::default(),
        },
    );
    cluster
}

/// The second host can route to the containers of the first.
fn hosts() -> [Host; 2] {
    let [a, b] = Host::pair();
    for (host, last) in [(&a, 1), (&b, 2)] {
        host.run(Ns::Host, &format!("ip addr add fd00:192::{last}/64 dev wire0 nodad"));
    }
    b.run(Ns::Host, "ip route add 172.20.0.0/16 via 192.0.2.1");
    [a, b]
}

fn saved(host: &Host, version: &str) -> String {
    let save = format!("iptables-{version}-save -t filter; ip6tables-{version}-save -t filter");
    let all = host.run(Ns::Host, &format!("({save}) 2>/dev/null"));
    all.lines().filter(|line| !line.starts_with('#')).map(|line| line.split(" [").next().unwrap()).collect()
}

/// The firewalls that these operations change.
fn changes(ops: &[Op]) -> Vec<Firewall> {
    let firewall = |op: &Op| if let Op::SetFirewall { firewall, .. } = op { Some(*firewall) } else { None };
    ops.iter().filter_map(firewall).collect()
}

/// What Shoal says about the firewalls of a host. Empty if nothing is wrong.
async fn complaint(host: &Host, assignment: &Assignment) -> String {
    let (tables, wire) = (host.kernel.foreign_rules().await.unwrap(), "wire0".parse().unwrap());
    let outside = Outside { way_out: &wire, underlay: &wire };
    cutting_off(&tables, &crate::fixture::cluster::wanted(assignment), outside)
        .map(|found| found.message().to_owned())
        .unwrap_or_default()
}

fn drop_forwarded(host: &Host, version: &str) {
    host.run(Ns::Host, &format!("iptables-{version} -P FORWARD DROP; ip6tables-{version} -P FORWARD DROP"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_firewall_that_drops_by_default_lets_shoals_packets_pass_and_no_others() {
    for version in VERSIONS {
        let [a, b] = hosts();
        a.run(Ns::Host, "sysctl -qw net.ipv4.ip_forward=1");
        drop_forwarded(&a, version);
        let before = saved(&a, version);
        converge(&a, &cluster().assignment(1)).await;
        for (network, last) in [(BRIDGE, 31), (BRIDGE, 32), (LAN, 33), (QUIET, 36), (BLUE, 41)] {
            echo(&a, task(last), (v4_in(network, last), PORT));
        }
        echo(&a, task(31), (v6_in(BRIDGE, 31), PORT));
        echo(&b, Ns::Host, (THERE, PORT));
        echo(&b, Ns::Host, (THERE, 8090));
        for port in [8080, 8083, 9080] {
            assert!(call(&b, Ns::Host, (HERE, port)).is_ok(), "{version}: {port}");
        }
        assert!(call(&b, Ns::Host, (here6(), 8080)).is_ok(), "{version}");
        // The service of the other host is reachable.
        assert_eq!(call(&b, Ns::Host, (HERE, 8090)).unwrap(), (THERE.into(), HERE), "{version}");
        for last in [31, 33, 41] {
            assert!(call(&a, task(last), (THERE, PORT)).is_ok(), "{version}: {last}");
        }
        // Docker has frames that only cross a bridge pass the firewall too.
        a.run(Ns::Host, "sysctl -qw net.bridge.bridge-nf-call-iptables=1");
        assert!(call(&a, task(31), (v4_in(BRIDGE, 32), PORT)).is_ok(), "{version}");
        assert!(call(&a, task(35), (v4_in(QUIET, 36), PORT)).is_ok(), "{version}");

        // Shoal's own tables still decide.
        assert!(call(&b, Ns::Host, (v4_in(BRIDGE, 31), PORT)).is_err(), "{version}: a port that is not published");
        assert!(call(&a, task(35), (THERE, PORT)).is_err(), "{version}: out of an internal network");
        assert!(call(&b, Ns::Host, (v4_in(QUIET, 36), PORT)).is_err(), "{version}: into an internal network");
        // The firewall still drops what is not Shoal's.
        let add = "ip link add other type veth peer name far; sysctl -qw net.ipv6.conf.other.disable_ipv6=1; \
                   ip link set far up; ip link set other up; ip addr add 198.51.100.1/24 dev other; \
                   ip neigh add 198.51.100.2 lladdr 2:0:0:0:0:2 dev other";
        a.run(Ns::Host, add);
        b.run(Ns::Host, "ip route add 198.51.100.0/24 via 192.0.2.1");
        for (policy, passes) in [("DROP", false), ("ACCEPT", true), ("DROP", false)] {
            a.run(Ns::Host, &format!("iptables-{version} -P FORWARD {policy}"));
            let sent = || a.run(Ns::Host, "ip -j -s link show other | jq '.[0].stats64.tx.packets'");
            let before = sent();
            assert!(!b.attempt(Ns::Host, "ping -c 1 -W 1 198.51.100.2").status.success());
            assert_eq!(sent() != before, passes, "{version}: {policy}");
        }

        let all = a.kernel.namespaces().unwrap();
        let host = Namespace { loopback_up: true, ..Namespace::default() };
        let empty = World { namespaces: [(Ns::Host, host.into())].into() };
        let ops = plan(&empty, &a.kernel.observe(&all).await.unwrap(), &all);
        assert!(a.kernel.apply_all(&ops).await.is_empty());
        assert_eq!(saved(&a, version), before);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_hosts_are_left_alone() {
    let [a, _b] = hosts();
    converge(&a, &cluster().assignment(1)).await;
    assert_eq!(a.run(Ns::Host, "nft list tables ip; nft list tables ip6; cat /proc/net/ip*_tables_names"), "");
    for version in VERSIONS {
        a.run(Ns::Host, &format!("iptables-{version} -A FORWARD -i wire0 -j ACCEPT"));
        let before = saved(&a, version);
        assert_eq!(changes(&next_plan(&a, &cluster().assignment(1)).await), []);
        assert_eq!(saved(&a, version), before);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_rules_return_after_another_program_has_changed_the_firewall() {
    let [a, _b] = hosts();
    let assignment = cluster().assignment(1);
    converge(&a, &assignment).await;
    let mut news = a.kernel.changes();
    // Reports what `converge` has changed.
    while tokio::time::timeout(std::time::Duration::from_millis(300), news.next()).await.is_ok() {}
    for change in ["iptables-nft -A FORWARD -j REJECT", "iptables-nft -F; iptables-nft -P FORWARD DROP"] {
        a.run(Ns::Host, change);
        eventually(change, async || news.next().await.contains(&Ns::Host)).await;
        assert_eq!(changes(&converge(&a, &assignment).await), [Firewall::V4], "{change}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_firewall_that_cannot_be_changed_stops_nothing_else() {
    let [a, _b] = hosts();
    // `iptables` refuses a chain that it could not have written.
    let chain = "chain FORWARD { type filter hook forward priority 10; policy drop; };";
    a.run(Ns::Host, &format!("nft 'table ip filter {{ {chain} }};'"));
    let assignment = cluster().assignment(1);
    let failed = a.kernel.apply_all(&next_plan(&a, &assignment).await).await;
    let [(_, error)] = &failed[..] else { panic!("{failed:#?}") };
    assert!(matches!(error.op, Op::SetFirewall { firewall: Firewall::V4, .. }));
    assert!(error.op.concerns(&crate::fixture::cluster::wanted(&assignment)).is_empty());
    let why = std::error::Error::source(&error.cause).unwrap().to_string();
    assert!(why.starts_with("iptables-nft-restore: ") && why.len() > 40, "{why}");
    assert_eq!(next_plan(&a, &assignment).await.len(), 1);
    assert!(complaint(&a, &assignment).await.starts_with("the policy of chain FORWARD in table ip filter refuses"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shoals_rules_come_after_the_operators_and_before_a_final_reject() {
    // Oracle Cloud's images end the chain in the first way, and `ufw default reject routed` in the second.
    let endings = ["-A FORWARD -j REJECT\n", ":last -\n-A last -j REJECT\n-A FORWARD -j last\n"];
    for (version, ending) in VERSIONS.into_iter().flat_map(|version| endings.map(|ending| (version, ending))) {
        let [a, b] = hosts();
        let closed = "-A FORWARD -p tcp -m conntrack --ctorigdstport 8083 -j REJECT\n";
        a.run(Ns::Host, &format!("printf '*filter\n{closed}{ending}COMMIT\n' | iptables-{version}-restore"));
        let (before, assignment) = (saved(&a, version), cluster().assignment(1));
        converge(&a, &assignment).await;
        echo(&b, Ns::Host, (THERE, PORT));
        echo(&a, task(31), (v4_in(BRIDGE, 31), PORT));
        echo(&a, task(33), (v4_in(LAN, 33), PORT));
        let works = || [call(&a, task(41), (THERE, PORT)), call(&b, Ns::Host, (HERE, 8080))].map(|it| it.is_ok());
        assert_eq!(works(), [true; 2], "{version}: {ending}");
        assert!(call(&b, Ns::Host, (HERE, 8083)).is_err(), "{version}: {ending}");
        assert_eq!(complaint(&a, &assignment).await, "");

        // Some of Shoal's rules are now behind the end.
        a.run(Ns::Host, &format!("iptables-{version} -I FORWARD 3 -j REJECT"));
        assert!(complaint(&a, &assignment).await.starts_with("rule 3 of chain FORWARD in table "), "{version}");
        converge(&a, &assignment).await;
        assert_eq!(works(), [true; 2], "{version}: {ending}");
        a.run(Ns::Host, &format!("iptables-{version} -D FORWARD -j REJECT"));
        converge(&a, &Assignment::default()).await;
        assert_eq!(saved(&a, version), before);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rule_that_cuts_containers_off_is_named_and_no_other() {
    let [a, b] = hosts();
    let assignment = cluster().with(21, 2, WEB, &[BLUE]).assignment(1);
    converge(&a, &assignment).await;
    echo(&b, Ns::Host, (THERE, PORT));
    echo(&a, task(31), (v4_in(BRIDGE, 31), PORT));
    let nft = |hook: &str, rules: &str, more: &str| {
        format!("nft 'table inet mine {{ {more} chain c {{ type filter hook {hook} priority 5; {rules}; }}; }}'")
    };
    let forward = |rules: &str| nft("forward", rules, "");
    let own = r#"iifname { "shoal0", "shb*", "shx*", "br-lan" } accept"#;
    let back = "ct state vmap { established : accept, related : accept, invalid : drop }";
    let (out, into) = ("connections of containers", "connections to published ports");
    let mut cases = vec![
        (
            forward(r#"iifname "wg0" accept; ip daddr 10.0.0.0/8 accept; reject"#),
            "rule 3 of chain c in table inet mine",
            out,
        ),
        (forward(&format!("{back}; {own}; reject")), "rule 3 of chain c in table inet mine", into),
        (forward(&format!("{back}; {own}; ct status dnat accept; reject")), "", ""),
        (
            nft("forward", "jump deep", "chain deep { log; meta l4proto { tcp, udp } reject; };"),
            "rule 2 of chain deep",
            out,
        ),
        (nft("forward", "jump deep", "chain deep { meta length < 2000 return; reject; };"), "", ""),
        (forward("tcp dport 25 reject; ip saddr 198.51.100.0/24 reject; meta mark 7 reject"), "", ""),
        (forward("meta length < 2000 accept; reject"), "", ""),
        (nft("forward", "reject", "flags dormant;"), "", ""),
        (
            nft("input", &format!("policy drop; {back}; tcp dport 22 accept"), ""),
            "the policy of chain c",
            "open 4789/udp",
        ),
        (nft("input", &format!("policy drop; {back}; udp dport {{ 53, 4000-5000 }} accept"), ""), "", ""),
    ];
    for version in VERSIONS {
        let add = |rule: &str| format!("iptables-{version} -A FORWARD {rule}");
        cases.push((
            add("-m state --state NEW -m comment --comment 'a -j ACCEPT' -j REJECT"),
            "rule 1 of chain FORWARD",
            out,
        ));
        cases.push((
            add("-i wire0 ! -o wire0 -m conntrack ! --ctstate ESTABLISHED -j REJECT"),
            "rule 1 of chain FORWARD",
            into,
        ));
        cases.push((add("-p tcp -m multiport --dports 25,465 -j REJECT"), "", ""));
    }
    for (rules, place, what) in cases {
        a.run(Ns::Host, &rules);
        let said = complaint(&a, &assignment).await;
        assert!(
            said.starts_with(place) && said.contains(what) && said.is_empty() == place.is_empty(),
            "{rules}: {said}"
        );
        // The kernel agrees. It sends few ICMP errors per second, so only connections that must work are tried.
        assert!(what == out || call(&a, task(31), (THERE, PORT)).is_ok(), "{rules}");
        assert!(!what.is_empty() || call(&b, Ns::Host, (HERE, 8080)).is_ok(), "{rules}");
        a.run(Ns::Host, "nft delete table inet mine; iptables-nft -F; iptables-legacy -F");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rule_that_closes_a_published_port_to_every_client_is_named() {
    let [a, b] = hosts();
    let assignment = cluster().assignment(1);
    converge(&a, &assignment).await;
    echo(&a, task(31), (v4_in(BRIDGE, 31), PORT));
    let nft =
        |hook: &str, rule: &str| format!("nft 'table inet mine {{ chain c {{ type filter hook {hook}; {rule}; }}; }}'");
    let mut cases = vec![
        (nft("forward priority 0", "meta l4proto tcp ct original proto-dst 8080 drop"), Some(8080)),
        (nft("forward priority 0", "meta l4proto tcp ct original proto-dst 8090 drop"), Some(8090)),
        (nft("forward priority 0", "meta l4proto tcp ct original proto-dst 9000-9100 drop"), Some(9080)),
        (nft("forward priority 0", "meta l4proto tcp ct original proto-dst != 1-8999 drop"), Some(9080)),
        (nft("forward priority 0", "tcp dport 80 drop"), Some(8080)),
        (nft("prerouting priority raw", "iifname wire0 tcp dport 8080 drop"), Some(8080)),
        (nft("prerouting priority 0", "tcp dport 80 drop"), Some(8080)),
        // The port is translated by then.
        (nft("prerouting priority 0", "tcp dport 8080 drop"), None),
        (nft("forward priority 0", "tcp dport 8080 drop"), None),
        (nft("prerouting priority raw", "ip saddr 198.51.100.7 tcp dport 8080 drop"), None),
        (nft("prerouting priority raw", "udp dport 8080 drop"), None),
    ];
    for version in VERSIONS {
        let close =
            |ports: &str| format!("iptables-{version} -I FORWARD -p tcp -m conntrack --ctorigdstport {ports} -j DROP");
        cases.extend([(close("8079:8080"), Some(8080)), (close("8081"), None)]);
    }
    for (rule, dark) in cases {
        a.run(Ns::Host, &rule);
        let (tables, wire) = (a.kernel.foreign_rules().await.unwrap(), "wire0".parse().unwrap());
        let found = dark_ports(
            &tables,
            &crate::fixture::cluster::wanted(&assignment),
            Outside { way_out: &wire, underlay: &wire },
        );
        let said = found.as_ref().map_or("", |found| found.message());
        assert!(
            dark.map_or(said.is_empty(), |port| said.starts_with("rule 1 of") && said.contains(&format!("{port}/tcp"))),
            "{rule}: {said}"
        );
        assert!(dark == Some(8080) || call(&b, Ns::Host, (HERE, 8080)).is_ok(), "{rule}");
        a.run(Ns::Host, "nft delete table inet mine; iptables-nft -F; iptables-legacy -F");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn firewalld_is_asked_to_trust_those_links_of_shoal_that_are_in_no_zone() {
    let [a, _b] = hosts();
    let assignment = cluster().assignment(1);
    converge(&a, &assignment).await;
    // This is an outline of firewalld's table. The operations are not applied: they would reach this machine's
    // firewalld.
    let zones = r#"iifname "eth9" goto filter_FWD_trusted; iifname "shx*" goto filter_FWD_trusted;
        iifname "shoal0" goto filter_FWD_dmz; goto filter_FWD_public"#;
    let table = format!(
        "chain filter_FWD_trusted {{ accept; }}; chain filter_FWD_dmz {{ }}; chain filter_FWD_public {{ }}; \
         chain filter_FORWARD_ZONES {{ {zones}; }}; \
         chain filter_FORWARD {{ type filter hook forward priority 10; jump filter_FORWARD_ZONES; reject; }};"
    );
    a.run(Ns::Host, &format!("nft 'table inet firewalld {{ {table} }}'"));
    let asked = async |assignment: &Assignment| {
        let mut lines = crate::fixture::cluster::lines(&next_plan(&a, assignment).await);
        lines.retain(|line| line.starts_with("firewall-cmd"));
        lines
    };
    assert_eq!(asked(&assignment).await, ["firewall-cmd --zone=trusted --add-interface=br-lan --add-interface=shb+"]);
    a.run(Ns::Host, "nft insert rule inet firewalld filter_FORWARD_ZONES iifname br-lan goto filter_FWD_trusted");
    let leaving = ["firewall-cmd --zone=trusted --remove-interface=br-lan --remove-interface=shx+"];
    assert_eq!(asked(&Assignment::default()).await, leaving);
}
