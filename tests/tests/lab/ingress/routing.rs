//! Published ports on hosts whose routing and filters belong to other programs.

use anyhow::ensure;
use shoal_tests::{Lab, Shape, eventually, in_lab};
use std::time::Duration;

use super::{SETTLE_TIMEOUT, answers, ask};

/// The task is on w1, and m1 passes connections on to it. w2 is no part of the cluster: it is the client.
const URLS: [&str; 4] = [
    "http://172.31.0.11:8080/",
    "http://[fd5a:10ab::b]:8080/",
    "http://172.31.0.101:8080/",
    "http://[fd5a:10ab::65]:8080/",
];

/// What Tailscale and wg-quick set on a hardened host, and firewalld's check for IPv6.
const STRICT: &str = r#"sysctl -qw net.ipv4.conf.all.rp_filter=1 net.ipv4.conf.all.src_valid_mark=1
nft "table inet strict { chain pre { type filter hook prerouting priority 10
  icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } accept; meta nfproto ipv6 fib saddr . mark . iif oif missing drop
}; }""#;

/// The rules of wg-quick for a default route. They name no priority, so the kernel puts them first.
const VPN: &str = "for v in -4 -6; do ip $v route add blackhole default table 51820
ip $v rule add not fwmark 51820 table 51820; ip $v rule add table main suppress_prefixlength 0; done";

/// The rule of a Tailscale exit node, whose table has a default route, and leaves out the LAN.
const EXIT_NODE: &str = "ip route add default via 172.31.0.102 table 52; ip route add throw 172.31.0.0/24 table 52
ip rule add priority 5270 lookup 52; ip rule add priority 1000 lookup local";

/// A second link with a table of its own. The client 198.51.100.7 is behind it, and only that table leads there.
const SECOND_LINK: &str = "ip netns add far; ip link add eth1 type veth peer name eth0 netns far
ip address add 192.0.2.13/24 dev eth1; ip link set eth1 up
ip -n far address add 192.0.2.1/24 dev eth0; ip -n far address add 198.51.100.7/32 dev eth0; ip -n far link set eth0 up
ip route add default via 192.0.2.1 table 100; ip rule add from 192.0.2.13 lookup 100 priority 100";

fn sh(lab: &Lab, host: &str, script: &str) -> anyhow::Result<String> {
    lab.exec(host, ["sh", "-ec", script])?.success()
}

fn on_both(lab: &Lab, script: &str) -> anyhow::Result<()> {
    ["m1", "w1"].into_iter().try_for_each(|host| sh(lab, host, script).map(drop))
}

fn all_answer(lab: &Lab) -> anyhow::Result<()> {
    URLS.into_iter().try_for_each(|url| answers(lab, "w2", url).map(drop))
}

fn soon(lab: &Lab, host: &str, script: &str) -> anyhow::Result<()> {
    eventually(script, SETTLE_TIMEOUT, || sh(lab, host, script)).map(drop)
}

/// Waits until `doctor` has a finding with this code, or until it has none.
fn doctor(lab: &Lab, code: &str, is_found: bool) -> anyhow::Result<()> {
    eventually(&format!("doctor finds {code}: {is_found}"), Duration::from_secs(90), || {
        let said = sh(lab, "m1", "shoal doctor --format json || true")?;
        ensure!(said.contains(code) == is_found, "{said}");
        Ok(())
    })
}

fn with_a_service(test: impl FnOnce(&Lab) -> anyhow::Result<()>) -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 2 }, |lab| {
        lab.shoal("w2", ["leave"])?.success()?;
        lab.import("page")?;
        sh(lab, "m1", "shoal network create -d overlay --ipv6 --subnet 10.77.0.0/24 front")?;
        let place = "--constraint node.hostname==w1 --update-monitor 0s";
        sh(lab, "m1", &format!("shoal service create --name web --network front -p 8080:80 {place} page serve"))?;
        all_answer(lab)?;
        test(lab)
    })
}

fn a_client_in_the_subnet_of_the_overlay_is_answered(lab: &Lab) -> anyhow::Result<()> {
    sh(lab, "w2", "ip address add 10.77.0.77/32 dev eth0")?;
    on_both(lab, "ip route add 10.77.0.77 via 172.31.0.102")?;
    [URLS[0], URLS[2]]
        .iter()
        .try_for_each(|url| soon(lab, "w2", &format!("curl -sS -m 2 --interface 10.77.0.77 {url}")))
}

fn a_ban_by_port_holds_on_each_host(lab: &Lab) -> anyhow::Result<()> {
    let ban = "FORWARD -s 172.31.0.102 -p tcp -m conntrack --ctorigdstport 8080 -j REJECT";
    on_both(lab, &format!("iptables -I {ban}"))?;
    ensure!(ask(lab, "w2", URLS[0]).is_err() && ask(lab, "w2", URLS[2]).is_err(), "a banned client is answered");
    on_both(lab, &format!("iptables -D {ban}"))
}

/// The firewall drops by a mark that it compares whole. w1 has the routing rules that hold packets back.
fn a_mark_of_the_firewall_stays_as_it_is(lab: &Lab) -> anyhow::Result<()> {
    let chain = |hook, rule| format!("chain {hook} {{ type filter hook {hook} priority mangle; {rule}; }}");
    let (mark, judge) = (chain("prerouting", "tcp dport 8080 meta mark set 1"), chain("forward", "meta mark 1 drop"));
    sh(lab, "w1", &format!("ip rule | grep -q blackhole; nft 'table inet marks {{ {mark}; {judge}; }}'"))?;
    ensure!(ask(lab, "w2", URLS[2]).is_err(), "a marked client is answered");
    sh(lab, "w1", "nft flush chain inet marks forward")?;
    ask(lab, "w2", URLS[2])?;
    sh(lab, "w1", "nft delete table inet marks").map(drop)
}

/// The server never closes. So the container's FIN comes when the host has forgotten the connection.
fn no_packet_leaves_with_the_address_of_a_container(lab: &Lab) -> anyhow::Result<()> {
    let count =
        "table ip count { chain pre { type filter hook prerouting priority -500; ip saddr 172.17.0.0/16 counter; }; }";
    let server = "use IO::Socket; $s = IO::Socket::INET->new(LocalPort => 99, Listen => 1); $c = $s->accept; sleep 300";
    sh(lab, "w2", &format!("nft '{count}'; perl -e '{server}' >/dev/null 2>&1 &"))?;
    sh(lab, "m1", "shoal run -d --name closing page sh -c 'until sleep 300 | nc 172.31.0.102 99; do :; done'")?;
    soon(lab, "m1", "conntrack -D -p tcp --dport 99 --state ESTABLISHED")?;
    sh(lab, "m1", "shoal exec closing killall -9 nc")?;
    soon(lab, "m1", "nft list chain inet shoal forward | grep 'invalid counter packets [1-9]'")?;
    sh(lab, "w2", "nft list table ip count | grep 'packets 0 '").map(drop)
}

fn answers_leave_over_the_link_that_was_asked(lab: &Lab) -> anyhow::Result<()> {
    on_both(lab, SECOND_LINK)?;
    doctor(lab, "eth1/rp_filter=2", true)?;
    on_both(lab, "sysctl -qw net.ipv4.conf.eth1.rp_filter=2")?;
    for host in ["m1", "w1"] {
        soon(lab, host, "ip netns exec far curl -sS -m 2 --interface 198.51.100.7 http://192.0.2.13:8080/")?;
    }
    // That table has no route to a container.
    soon(lab, "m1", "shoal run --rm page timeout 3 wget -qO- http://192.0.2.13:8080/")?;
    doctor(lab, "RoutingBlocks", false)
}

/// As `wakeonlan` sends it, from a socket that is bound to no link.
fn the_host_can_broadcast(lab: &Lab) -> anyhow::Result<()> {
    let send = "from socket import *; s = socket(AF_INET, SOCK_DGRAM); s.setsockopt(SOL_SOCKET, SO_BROADCAST, 1)
s.sendto(bytes(1), (\"255.255.255.255\", 9))";
    on_both(lab, &format!("ip route | grep -q blackhole; python3 -c '{send}'"))
}

fn a_connection_from_a_port_does_not_take_it(lab: &Lab) -> anyhow::Result<()> {
    let hold =
        "import socket, time; s = socket.create_connection((\"172.31.0.101\", 8080), 9, (\"\", 50000)); time.sleep(99)";
    sh(lab, "m1", &format!("python3 -c '{hold}' >/dev/null 2>&1 &"))?;
    soon(lab, "m1", "ss -Htn 'sport = :50000' | grep .")?;
    sh(lab, "m1", "shoal run -d --name late -p 50000:80 page serve")?;
    answers(lab, "w2", "http://172.31.0.11:50000/").map(drop)
}

/// The new firewall tracks connections, and translates none.
fn a_flow_that_begins_during_a_reload_is_translated_after_it(lab: &Lab) -> anyhow::Result<()> {
    let count = "table ip seen { chain pre { type filter hook prerouting priority -500; ip saddr 172.31.0.11 udp dport 97 counter; }; }";
    sh(lab, "w2", &format!("nft '{count}'"))?;
    let id = sh(lab, "m1", "shoal run -d page idle")?;
    let send = "use IO::Socket; $s = IO::Socket::INET->new(PeerAddr => q(172.31.0.102:97), Proto => q(udp));
        for (1..600) { $s->send(1); select undef, undef, undef, 0.1 }";
    lab.lab(["kill", "m1"])?.success()?;
    sh(
        lab,
        "m1",
        "nft 'flush ruleset; table inet filter { chain input { type filter hook input priority 0; ct state new accept; }; }'",
    )?;
    sh(lab, "m1", &format!("nsenter --net=/run/shoal/netns/{} perl -e '{send}' >/dev/null 2>&1 &", id.trim()))?;
    soon(lab, "m1", "conntrack -L -p udp --dport 97 | grep UNREPLIED")?;
    lab.lab(["start", "m1"])?.success()?;
    soon(lab, "w2", "nft list table ip seen | grep 'packets [1-9]'")
}

fn containers_are_answered_beside_an_exit_node(lab: &Lab) -> anyhow::Result<()> {
    sh(lab, "w2", "python3 -m http.server -d /run 98 >/dev/null 2>&1 &")?;
    on_both(lab, EXIT_NODE)?;
    let fetch = "timeout 3 wget -qO- http://172.31.0.102:98/";
    soon(lab, "m1", &format!("shoal run --rm page {fetch}"))?;
    soon(lab, "m1", &format!("shoal exec web.1 {fetch}"))?;
    on_both(lab, "ip rule del priority 5270; ip rule del priority 1000")?;
    soon(lab, "m1", "! ip rule | grep 172.17")
}

#[test]
fn ports_answer_beside_filters_vpns_and_tables_of_others() -> anyhow::Result<()> {
    with_a_service(|lab| {
        the_host_can_broadcast(lab)?;
        a_connection_from_a_port_does_not_take_it(lab)?;
        a_ban_by_port_holds_on_each_host(lab)?;
        a_mark_of_the_firewall_stays_as_it_is(lab)?;
        no_packet_leaves_with_the_address_of_a_container(lab)?;
        containers_are_answered_beside_an_exit_node(lab)?;
        a_flow_that_begins_during_a_reload_is_translated_after_it(lab)?;
        on_both(lab, STRICT)?;
        all_answer(lab)?;
        a_client_in_the_subnet_of_the_overlay_is_answered(lab)?;
        answers_leave_over_the_link_that_was_asked(lab)?;
        on_both(lab, VPN)?;
        all_answer(lab)
    })
}

#[test]
fn slow_doctor_names_a_narrow_path_of_the_mesh_and_an_mtu_that_mends_it() -> anyhow::Result<()> {
    with_a_service(|lab| {
        let tasks = || sh(lab, "m1", "shoal service ps -q web");
        let (before, fetch) = (tasks()?, "curl -fsS -m 3 -o /dev/null http://172.31.0.11:8080/large");
        sh(lab, "w1", &format!("shoal exec {} cp /bin/busybox /www/large", before.trim()))?;
        // A veth link would pass many segments as one packet. WireGuard pads to 16 bytes, which fills this limit exactly.
        on_both(
            lab,
            "ethtool -K eth0 tx off
            nft 'table inet narrow { chain pre { type filter hook prerouting priority -500; iifname eth0 udp length > 1400 drop; }; }'",
        )?;
        ensure!(sh(lab, "w2", fetch).is_err(), "the path is not narrow");
        doctor(lab, "an MTU of 1420 fits", true)?;
        on_both(lab, "ip link set eth0 mtu 1420")?;
        soon(lab, "w2", fetch)?;
        doctor(lab, "PathNarrow", false)?;
        ensure!(tasks()? == before, "a task was replaced");
        Ok(())
    })
}

#[test]
fn slow_doctor_names_a_port_whose_answers_are_lost() -> anyhow::Result<()> {
    with_a_service(|lab| {
        sh(
            lab,
            "w1",
            "nft 'table inet lossy { chain out { type filter hook postrouting priority 500; oifname shxfff drop; }; }'",
        )?;
        doctor(lab, "PortDark", true)?;
        sh(lab, "w1", "nft delete table inet lossy")?;
        doctor(lab, "PortDark", false)
    })
}
