//! Reloads of the hosts' firewalls, under load: nothing leaves in clear, and a saved rule set can be loaded.
//!
//! `SHOAL_TEST_RELOADS` sets the number of reloads.

use anyhow::ensure;
use shoal_tests::{Lab, Shape, eventually, in_lab};
use std::env;

use super::{SETTLE_TIMEOUT, answers};

/// The task is on w1, and m1 passes connections on to it.
const HOSTS: [&str; 2] = ["w1", "m1"];

/// A client that does not use the underlay, where its own packets would be in clear.
const CLIENT: &str = "ip netns add client; ip link add far type veth peer name eth0 netns client
ip address add 203.0.113.1/24 dev far; ip address add 2001:db8:c::1/64 dev far nodad; ip link set far up
ip -n client link set eth0 up
ip -n client address add 203.0.113.7/24 dev eth0; ip -n client address add 2001:db8:c::7/64 dev eth0 nodad";

/// Sends back what it gets. At port 8, it sends canaries unasked, so that a host without rules has answers to leak.
const ECHO: &str = r#"use IO::Socket::IP; $SIG{CHLD} = "IGNORE";
if (fork) {
    my $u = IO::Socket::IP->new(LocalHost => "::", LocalPort => 8, V6Only => 0, Proto => "udp", Blocking => 0) or die $@;
    for (my %to;; select undef, undef, undef, 0.005) {
        $to{$_} = 1 for $u->recv(my $asked, 9) // ();
        send $u, "CANARY", 0, $_ for keys %to;
    }
}
my $s = IO::Socket::IP->new(LocalHost => "::", LocalPort => 7, V6Only => 0, Listen => 512) or die $@;
while (my $c = $s->accept) { next if fork; syswrite $c, $_ while sysread $c, $_, 65536; exit }"#;

/// Arguments: an address, and a directory. Until `stop` exists there, one connection carries canaries both ways, and others come
/// and go. At a reload without our tables, they may fail.
const LOAD: &str = r#"import os, socket, sys, threading, time
to, directory = sys.argv[1:]
def echo(s):
    s.sendall(b"CANARY.." * 500)
    left = 4000
    while left:
        got = s.recv(left)
        assert got, "closed"
        left -= len(got)
def brief():
    while True:
        try:
            with socket.create_connection((to, 7000), 0.2) as s: echo(s)
        except (OSError, AssertionError): pass
        time.sleep(0.05)
threading.Thread(target=brief, daemon=True).start()
try:
    with socket.socket(socket.AF_INET6 if ":" in to else socket.AF_INET, socket.SOCK_DGRAM) as u:
        u.settimeout(10)
        u.sendto(b"go", (to, 7008))
        u.recv(9)
    s = socket.create_connection((to, 7000), 10)
    echo(s)
    open(f"{directory}/{to}.began", "w").close()
    while not os.path.exists(f"{directory}/stop"):
        echo(s)
        time.sleep(0.002)
    echo(s)
    result = "whole"
except (OSError, AssertionError) as error: result = repr(error)
with open(f"{directory}/{to}.ended", "w") as file: print(result, file=file)"#;

/// Debian's `/etc/nftables.conf`.
const RELOAD: &str = "nft 'flush ruleset; table inet filter { chain input { type filter hook input priority filter; }
    chain forward { type filter hook forward priority filter; }; chain output { type filter hook output priority filter; }; }'";

/// What Debian's `systemctl reload nftables` does with a rule set that was saved.
const SAVE: &str = "{ echo flush ruleset; nft list ruleset; } >/run/saved";
const LOAD_SAVED: &str = "nft -f /run/saved";

/// Records all but WireGuard, whose first byte is at most 4.
const CAPTURE: &str = "tcpdump -Z root -U --immediate-mode -ni eth0 -w /run/capture 'not (udp port 4789 and udp[8] <= 4)' >/run/tcpdump 2>&1 &";
const OF_MESH: &str = "net 248.0.0.0/5 or net fd73:686f:616c:1::/64";

fn sh(lab: &Lab, host: &str, script: &str) -> anyhow::Result<String> {
    lab.exec(host, ["sh", "-ec", script])?.success()
}

fn soon(lab: &Lab, host: &str, script: &str) -> anyhow::Result<String> {
    eventually(script, SETTLE_TIMEOUT, || sh(lab, host, script))
}

fn is_repaired(lab: &Lab, host: &str) -> anyhow::Result<()> {
    soon(lab, host, "nft list chain inet shoal pre | grep -q 7000").map(drop)
}

/// Returns how the lasting connections have ended, unless all were whole: those of the client in both families, and that of m1.
fn under_load(lab: &Lab, work: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<Option<String>> {
    let start = r#"rm -rf /run/load; mkdir /run/load; exec >/dev/null 2>&1
        for to in 203.0.113.1 2001:db8:c::1; do ip netns exec client python3 -c "$0" $to /run/load & done
        python3 -c "$0" 172.31.0.11 /run/load &"#;
    lab.exec("m1", ["sh", "-ec", start, LOAD])?.success()?;
    soon(lab, "m1", "[ $(ls /run/load/*.began | wc -l) = 3 ]")?;
    work()?;
    soon(lab, "m1", "touch /run/load/stop; [ $(cat /run/load/*.ended | wc -l) = 3 ]")?;
    let ended = sh(lab, "m1", "grep . /run/load/*.ended")?;
    Ok((ended.matches(":whole").count() != 3).then_some(ended))
}

/// Sends a control in clear, and checks that the capture has nothing else of the kind before it.
fn nothing_has_leaked(lab: &Lab, host: &str) -> anyhow::Result<()> {
    soon(lab, host, "bash -c 'echo CONTROL >/dev/udp/172.31.0.1/9'; grep -aq CONTROL /run/capture")?;
    let canaries = sh(lab, host, "grep -ac CANARY /run/capture || true")?;
    let of_mesh = sh(lab, host, &format!("tcpdump -Z root -nr /run/capture -c 5 '{OF_MESH}' || true"))?;
    ensure!(canaries.trim() == "0" && of_mesh.is_empty(), "{host} has sent canaries in clear: {canaries}{of_mesh}");
    Ok(())
}

#[test]
fn a_reload_of_the_firewall_leaks_nothing_and_a_saved_one_loads() -> anyhow::Result<()> {
    let reloads: u32 = env::var("SHOAL_TEST_RELOADS").map_or(Ok(3), |n| n.parse())?;
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        lab.import("page")?;
        let create = "shoal network create -d overlay --ipv6 sealed
            shoal service create --name echo --network sealed -p 7000:7 -p 7008:8/udp -p 8080:80 --constraint node.hostname==w1 \
                --update-monitor 0s page serve";
        sh(lab, "m1", &format!("{CLIENT}; {create}"))?;
        let task = sh(lab, "m1", "shoal service ps -q --no-trunc echo")?;
        lab.inside("w1", task.trim(), ["sh", "-c", "perl -e \"$0\" >/dev/null 2>&1 &", ECHO])?.success()?;
        answers(lab, "m1", "http://172.31.0.11:8080/")?;
        soon(lab, "m1", "ip netns exec client bash -c 'echo >/dev/tcp/2001:db8:c::1/7000'")?;
        for host in HOSTS {
            sh(lab, host, &format!("ip -6 route replace default via fd5a:10ab::1; {CAPTURE}"))?;
            soon(lab, host, "grep -q listening /run/tcpdump")?;
        }
        let check = || HOSTS.into_iter().try_for_each(|host| nothing_has_leaked(lab, host));
        let on_all = |script: &str| HOSTS.into_iter().try_for_each(|host| sh(lab, host, script).map(drop));

        let broken = under_load(lab, || {
            on_all(SAVE)?;
            on_all(&format!("unshare -n {LOAD_SAVED}"))?;
            (0..reloads).try_for_each(|_| on_all(LOAD_SAVED))?;
            soon(lab, "w1", "ip rule del priority 74 table 7368")?;
            soon(lab, "w1", "ip rule | grep '^74:.*lookup 7368'").map(drop)
        })?;
        check()?;
        ensure!(broken.is_none(), "connections were lost: {}", broken.unwrap_or_default());

        under_load(lab, || {
            for _ in 0..reloads {
                on_all(RELOAD)?;
                HOSTS.into_iter().try_for_each(|host| is_repaired(lab, host))?;
            }
            Ok(())
        })?;
        check()?;

        under_load(lab, || {
            lab.lab(["kill", "m1", "w1"])?.success()?;
            (0..reloads).try_for_each(|_| on_all(RELOAD))
        })?;
        check()?;

        // No route of a link covers these addresses.
        sh(lab, "m1", "ip link del shxfff")?;
        for (host, to) in
            HOSTS.into_iter().flat_map(|host| ["252.9.96.1", "fd73:686f:616c:1::fc09:6001"].map(|to| (host, to)))
        {
            sh(lab, host, &format!("! bash -c 'echo CANARY >/dev/udp/{to}/9'"))?;
        }
        check()
    })
}
