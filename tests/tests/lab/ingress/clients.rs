//! A client outside of the cluster keeps its address through every host, in a network that is as strict as a cloud's.

use anyhow::{Context as _, ensure};
use shoal_tests::{Lab, Shape, eventually, in_lab};

use super::{SETTLE_TIMEOUT, tasks};

/// The hosts of the cluster, with the ends of their addresses. The task is on the last one.
const HOSTS: [(&str, u8); 5] = [("m1", 11), ("w1", 101), ("w2", 102), ("w3", 103), ("w4", 104)];
const CLIENT: [&str; 2] = ["203.0.113.7", "2001:db8:c::7"];

/// Makes a host the router of a client. The way to the client is narrow, which only ICMP errors tell the task.
const ROUTER: &str = "ip netns add client
ip link add far type veth peer name eth0 netns client
ip address add 203.0.113.1/24 dev far; ip address add 2001:db8:c::1/64 dev far nodad; ip link set far up
sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1
ip route change 203.0.113.0/24 dev far mtu 1300; ip route add 2001:db8:c::7 dev far mtu lock 1300
ip -n client link set eth0 up
ip -n client address add 203.0.113.7/24 dev eth0; ip -n client address add 2001:db8:c::7/64 dev eth0 nodad
ip -n client route add default via 203.0.113.1; ip -n client route add ::/0 via 2001:db8:c::1";

/// A security group, and a check of source addresses. `$0` and `$1` are the host's addresses.
const CLOUD: &str = r#"ip route add 203.0.113.0/24 via 172.31.0.105; ip route add 2001:db8:c::/64 via fd5a:10ab::69
sysctl -qw net.ipv4.conf.all.rp_filter=1
nft "table inet cloud {
  chain group { type filter hook prerouting priority -500
    iifname != eth0 accept; meta l4proto { icmp, icmpv6 } accept
    tcp dport 2377 accept; tcp sport 2377 accept; udp dport 4789 accept
    ip saddr 172.31.0.0/24 drop; ip6 saddr fd5a:10ab::/64 drop
  }
  chain source { type filter hook postrouting priority 500
    oifname eth0 ip saddr != $0 drop; oifname eth0 ip6 saddr != { $1, fe80::/10 } drop
    oifname eth0 udp dport 4789 udp length > 1000 @th,64,8 8 counter
  }
}""#;

/// Sends back what it gets by TCP, after a line with the client's address. By UDP, the address and the datagram.
const ECHO: &str = r#"use IO::Socket::IP; $SIG{CHLD} = "IGNORE";
sub at { IO::Socket::IP->new(LocalHost => "::", LocalPort => 7, V6Only => 0, @_) or die $@ }
sub peer { $_[0]->peerhost =~ s/^::ffff://r }
if (fork) { my $s = at(Proto => "udp"); while (defined $s->recv(my $got, 9000)) { $s->send(peer($s) . "\n" . $got) } }
my $s = at(Listen => 64);
while (my $c = $s->accept) { next if fork; print $c peer($c), "\n"; print $c $_ while sysread $c, $_, 65536; exit }"#;

/// Arguments: address, protocol, bytes, the client's port. Prints the client's address if all bytes came back.
const ASK: &str = r#"use IO::Socket::IP; alarm 20; my ($to, $proto, $bytes, $port) = @ARGV; my $sent = "x" x $bytes;
my $s = IO::Socket::IP->new(PeerHost => $to, PeerPort => 7000, Proto => $proto, LocalPort => $port, ReuseAddr => 1, Timeout => 2) or die $@;
my $got;
if ($proto eq "udp") { alarm 1; $s->send($sent); $s->recv($got, 9000) }
elsif (fork) { local $/; $got = <$s> }
else { print $s $sent; shutdown $s, 1; exit }
my ($client, $back) = split /\n/, $got, 2; $back eq $sent or die length $back; print $client"#;

fn addresses(last: u8) -> [String; 2] {
    [format!("172.31.0.{last}"), format!("fd5a:10ab::{last:x}")]
}

fn sees_the_client(lab: &Lab, to: &str, protocol: &str, bytes: usize) -> anyhow::Result<()> {
    sees(lab, CLIENT[usize::from(to.contains(':'))], to, protocol, bytes)
}

fn sees(lab: &Lab, client: &str, to: &str, protocol: &str, bytes: usize) -> anyhow::Result<()> {
    // One port for all hosts, so that the task's host has to tell the ingress nodes apart.
    let (bytes, port) = (bytes.to_string(), if protocol == "udp" { "4000" } else { "0" });
    eventually(&format!("{bytes} bytes of {protocol} pass {to}"), SETTLE_TIMEOUT, || {
        let seen = lab.exec("w5", ["ip", "netns", "exec", "client", "perl", "-e", ASK, to, protocol, &bytes, port])?;
        let seen = seen.success()?;
        ensure!(seen == client, "the task sees {seen}");
        Ok(())
    })
}

/// The large packets that hosts have sent each other in clear. VXLAN begins with the byte 8, and WireGuard with at most 4.
fn in_clear(lab: &Lab) -> anyhow::Result<u64> {
    let of = |(host, _): (&str, u8)| {
        let rules = lab.exec(host, ["nft", "list", "chain", "inet", "cloud", "source"])?.success()?;
        let packets = rules.split_once("packets ").and_then(|(_, rest)| rest.split(' ').next());
        anyhow::Ok(packets.context("a counter")?.parse::<u64>()?)
    };
    HOSTS.into_iter().map(of).sum()
}

fn an_ipv6_client_of_an_ipv4_task_does_not_look_private(lab: &Lab) -> anyhow::Result<()> {
    let shoal = |line: &str| lab.shoal("m1", line.split(' '))?.success();
    shoal(
        "service create --name echo -p 7000:7 -p 7000:7/udp --constraint node.hostname==w4 --update-monitor 0s page idle",
    )?;
    let task = tasks(lab, "echo")?[0]["ID"].as_str().context("an id")?.to_owned();
    lab.inside("w4", &task, ["sh", "-c", "perl -e \"$0\" >/dev/null 2>&1 &", ECHO])?.success()?;
    for (last, protocol) in [(104, "tcp"), (104, "udp"), (102, "tcp")] {
        sees(lab, "192.88.99.254", &addresses(last)[1], protocol, 100)?;
    }
    shoal("service rm echo").map(drop)
}

/// Between a host and its overlay, a route has the number of its port plus 2^15. Only the route comes from the gateway.
fn a_udp_port_with_the_number_of_a_route_shows_its_client(lab: &Lab) -> anyhow::Result<()> {
    let shoal = |line: &str| lab.shoal("m1", line.split(' '))?.success();
    let routed = 7 + (1 << 15);
    let ports = format!("-p 0.0.0.0:7000:7/udp --route echo.test:{routed} --constraint node.hostname==w4");
    shoal(&format!("service create --name echo --network clear {ports} page serve {routed}"))?;
    let task = tasks(lab, "echo")?[0]["ID"].as_str().context("an id")?.to_owned();
    lab.inside("w4", &task, ["sh", "-c", "perl -e \"$0\" >/dev/null 2>&1 &", ECHO])?.success()?;
    sees_the_client(lab, &addresses(104)[0], "udp", 100)?;
    shoal("service rm echo").map(drop)
}

#[test]
fn a_client_keeps_its_address_through_every_host() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 5 }, |lab| {
        let shoal = |line: &str| lab.shoal("m1", line.split(' '))?.success();
        lab.shoal("w5", ["leave"])?.success()?;
        lab.exec("w5", ["sh", "-ec", ROUTER])?.success()?;
        for (host, last) in HOSTS {
            let [v4, v6] = addresses(last);
            lab.exec(host, ["sh", "-ec", CLOUD, &v4, &v6])?.success()?;
        }
        lab.import("page")?;
        for network in ["sealed", "clear"] {
            shoal(&format!("cluster update --encrypted={}", network == "sealed"))?;
            shoal(&format!("network create -d overlay --ipv6 {network}"))?;
            let ports = "-p 7000:7 -p 7000:7/udp --constraint node.hostname==w4 --update-monitor 0s";
            shoal(&format!("service create --name echo --network {network} {ports} page idle"))?;
            let task = tasks(lab, "echo")?[0]["ID"].as_str().context("an id")?.to_owned();
            lab.inside("w4", &task, ["sh", "-c", "perl -e \"$0\" >/dev/null 2>&1 &", ECHO])?.success()?;
            let before = in_clear(lab)?;
            for (host, last) in HOSTS {
                for to in addresses(last) {
                    sees_the_client(lab, &to, "udp", 100)?;
                    sees_the_client(lab, &to, "tcp", if host == "w1" { 10 << 20 } else { 100_000 })?;
                }
            }
            // In fragments. The shorter answer would fit every link but the client's.
            for to in addresses(102) {
                sees_the_client(lab, &to, "udp", 1300)?;
                sees_the_client(lab, &to, "udp", 4000)?;
            }
            let sent = in_clear(lab)? - before;
            ensure!((sent > 0) == (network == "clear"), "{sent} packets in clear on {network}");

            // What others delete comes back, and the task's host needs no way of its own to the client.
            let damage = "ip rule del priority 74 table 7368; ip route del 203.0.113.0/24; ip route del default";
            lab.exec("w4", ["sh", "-ec", damage])?.success()?;
            lab.exec("w1", ["ip", "link", "del", "shxfff"])?.success()?;
            sees_the_client(lab, "172.31.0.101", "tcp", 100)?;
            let undo = "ip route add default via 172.31.0.1; ip route add 203.0.113.0/24 via 172.31.0.105";
            lab.exec("w4", ["sh", "-ec", undo])?.success()?;
            shoal("service rm echo")?;
        }
        an_ipv6_client_of_an_ipv4_task_does_not_look_private(lab)?;
        a_udp_port_with_the_number_of_a_route_shows_its_client(lab)?;
        eventually("nothing of the routing mesh is left", SETTLE_TIMEOUT, || {
            let left = lab.exec("w4", ["sh", "-c", "ip rule; ip -6 rule; ip link"])?.success()?;
            ensure!(!left.contains("fwmark") && !left.contains("shxfff"), "{left}");
            Ok(())
        })
    })
}
