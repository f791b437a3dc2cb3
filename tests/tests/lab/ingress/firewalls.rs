//! A published port admits the clients that a program of the host admits at the port beside it. The firewalls are the real ones.

use anyhow::{Context as _, ensure};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use shoal_tests::{Lab, Shape, eventually, in_lab};
use std::{collections::BTreeSet, time::Duration};

const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/lab/ingress/firewalls");
const PACKAGES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/firewalls");
const TIMEOUT: Duration = Duration::from_secs(40);
/// The addresses of the client w2, and those of m1 and w1. The task is on w1, so m1 leads there through the routing mesh.
const CLIENTS: [[&str; 2]; 2] = [["172.31.0.102", "172.31.0.202"], ["fd5a:10ab::66", "fd5a:10ab::ca"]];
const HOSTS: [[&str; 2]; 2] = [["172.31.0.11", "172.31.0.101"], ["fd5a:10ab::b", "fd5a:10ab::65"]];
/// Each client asks each host over both protocols.
const WAYS: usize = 16;
/// Shoal publishes the first port, and a program of each host has the second.
const PORTS: &str = "8080,8081";

fn sh(lab: &Lab, host: &str, script: &str) -> anyhow::Result<String> {
    lab.exec(host, ["sh", "-ec", script])?.success()
}

fn on_both(lab: &Lab, script: &str) -> anyhow::Result<()> {
    std::thread::scope(|scope| {
        let running = ["m1", "w1"].map(|host| scope.spawn(move || sh(lab, host, script)));
        running.into_iter().try_for_each(|it| it.join().expect("it does not panic").map(drop))
    })
}

/// The ways on which the published port answers, and those of the port beside it. Each server must see its client's address.
fn admitted(lab: &Lab) -> anyhow::Result<[BTreeSet<String>; 2]> {
    let pairs = CLIENTS.iter().zip(HOSTS).flat_map(|(from, to)| from.map(|from| to.map(|to| format!("'{from}>{to}'"))));
    let said =
        sh(lab, "w2", &format!("python3 {FILES}/peers.py ask {PORTS} {}", Vec::from_iter(pairs.flatten()).join(" ")))?;
    let mut all = [BTreeSet::new(), BTreeSet::new()];
    for line in said.lines().filter(|line| !line.ends_with(" -")) {
        let (port, (way, seen)) =
            line.split_once(' ').and_then(|(a, b)| Some((a, b.rsplit_once(' ')?))).context("a line")?;
        ensure!(way.starts_with(&format!("{seen}>")), "the server saw another address: {line}");
        all[usize::from(port != "8080")].insert(way.to_owned());
    }
    Ok(all)
}

/// Waits until both ports admit the same clients, on a number of ways that `fits`. Returns that number.
fn agree(lab: &Lab, rules: &str, fits: impl Fn(usize) -> bool) -> anyhow::Result<usize> {
    eventually(&format!("both ports admit the same clients after: {rules}"), TIMEOUT, || {
        let [published, beside] = admitted(lab)?;
        ensure!(published == beside && fits(beside.len()), "published: {published:?}\nbeside it: {beside:?}");
        Ok(beside.len())
    })
}

fn after(lab: &Lab, script: &str, ways: usize) -> anyhow::Result<()> {
    on_both(lab, script)?;
    agree(lab, script, |count| count == ways).map(drop)
}

/// A rule that names no match or some of them, each in the words of nftables and of iptables.
fn rule(random: &mut StdRng, is_v4: bool) -> [String; 2] {
    let (ip, protocol) = (if is_v4 { "ip" } else { "ip6" }, *["tcp", "udp"].choose(random).expect("some"));
    let from = *CLIENTS[usize::from(!is_v4)].choose(random).expect("some");
    let to = *HOSTS[usize::from(!is_v4)].choose(random).expect("some");
    let link = *["eth0", "eth1"].choose(random).expect("some");
    let matches = [
        [format!("iifname {link}"), format!("-i {link}")],
        [format!("{ip} saddr {from}"), format!("-s {from}")],
        [format!("{ip} daddr != {to}"), format!("! -d {to}")],
        ["fib daddr type local".to_owned(), "-m addrtype --dst-type LOCAL".to_owned()],
        ["ct state new".to_owned(), "-m conntrack --ctstate NEW".to_owned()],
    ];
    let mut chosen = Vec::from_iter(matches.into_iter().filter(|_| random.random_bool(0.35)));
    let ports =
        [["@ports", "-m multiport --dports 22,8080,8081"], ["8000-8081", "--dport 8000:8081"], ["80", "--dport 80"]];
    let [set, range] = ports.choose(random).expect("some");
    chosen.push([format!("{protocol} dport {set}"), format!("-p {protocol} {range}")]);
    let verdicts = [["accept", "-j ACCEPT"], ["accept", "-j ACCEPT"], ["drop", "-j DROP"], ["reject", "-j REJECT"]];
    chosen.push(verdicts.choose(random).expect("some").map(str::to_owned));
    [0, 1].map(|dialect| Vec::from_iter(chosen.iter().map(|words| &*words[dialect])).join(" "))
}

/// The script that loads a random firewall, and the one that removes it. It judges only the ports from 8000 on.
fn firewall(random: &mut StdRng, program: &str) -> [String; 2] {
    let rules = [true, false].map(|is_v4| Vec::from_iter((0..4).map(|_| rule(random, is_v4))));
    let is_closed = random.random_bool(0.6);
    if program == "nft" {
        let all = String::from_iter(rules.iter().flatten().map(|[rule, _]| format!("{rule}; ")));
        let end = if is_closed { "th dport 8000-8099 drop;" } else { "" };
        let (set, priority) =
            ("set ports { type inet_service; elements = { 8080, 8081 }; }", random.random_range(-9..300));
        let chain = format!(
            "chain input {{ type filter hook input priority {priority}; ct state established accept; {all}{end} }}"
        );
        return [format!("nft 'table inet mine {{ {set}; {chain}; }}'"), "nft delete table inet mine".to_owned()];
    }
    let programs = ["iptables", "ip6tables"].map(|name| format!("{name}-{program}"));
    let load = programs.iter().zip(rules).map(|(program, rules)| {
        let end =
            ["tcp", "udp"].map(|it| format!("-p {it} --dport 8000:8099 -j DROP")).into_iter().filter(|_| is_closed);
        let all =
            String::from_iter(rules.into_iter().map(|[_, rule]| rule).chain(end).map(|it| format!("-A INPUT {it}\n")));
        format!(
            "echo '*filter\n-A INPUT -m conntrack --ctstate ESTABLISHED -j ACCEPT\n{all}COMMIT' | {program}-restore\n"
        )
    });
    [load.collect(), programs.map(|program| format!("{program} -F INPUT\n")).concat()]
}

/// `SHOAL_SEED` chooses the rule sets, and `SHOAL_OPERATIONS` how many there are.
fn random_rule_sets(lab: &Lab) -> anyhow::Result<()> {
    let setting = |name, default| std::env::var(name).map_or(Ok(default), |it| it.parse());
    let (mut random, mut counts) = (StdRng::seed_from_u64(setting("SHOAL_SEED", 1)?), BTreeSet::new());
    for (_, program) in (0..setting("SHOAL_OPERATIONS", 12)?).zip(["nft", "nft", "legacy"].into_iter().cycle()) {
        let [load, remove] = firewall(&mut random, program);
        on_both(lab, &load)?;
        counts.insert(agree(lab, &load, |_| true)?);
        on_both(lab, &remove)?;
    }
    ensure!(counts.len() > 2, "the rule sets hardly differ: they admit {counts:?} ways");
    Ok(())
}

/// What a deploy of `web` says of the firewalls.
fn advice(lab: &Lab) -> anyhow::Result<String> {
    let said = lab.shoal("m1", ["service", "update", "web"])?;
    ensure!(said.status.success(), "{said}");
    Ok(said.stderr)
}

/// Waits until a deploy advises this command for the firewall, or none.
fn advises(lab: &Lab, command: Option<&str>) -> anyhow::Result<()> {
    eventually("the deploy knows the firewall", TIMEOUT, || {
        let said = advice(lab)?;
        ensure!(said.contains("firewall") == command.is_some() && said.contains(command.unwrap_or_default()), "{said}");
        Ok(())
    })
}

fn ufw(lab: &Lab) -> anyhow::Result<()> {
    let cluster = "ufw allow 2377/tcp; ufw allow 4789/udp; ufw allow 8080:8081/udp";
    after(
        lab,
        &format!(
            "{cluster}; ufw default deny outgoing; ufw allow out 2377/tcp; ufw allow out 4789/udp; ufw --force enable"
        ),
        WAYS / 2,
    )?;
    let said = advice(lab)?;
    let closes = "of m1, w1 closes port 8080/tcp of service web to unknown clients; to admit everybody, run there: ufw allow 8080/tcp\n";
    ensure!(said.contains(closes) && said.matches("firewall").count() == 1, "{said}");
    // The host's own containers are no other machines.
    sh(lab, "m1", "shoal run --rm page nc 172.31.0.11 8080 | grep .")?;
    after(lab, "ufw allow from 172.31.0.202 to any port 8080:8081 proto tcp", WAYS / 2 + 2)?;
    after(lab, "ufw allow 8080/tcp; ufw allow 8081/tcp; ufw reload", WAYS)?;
    advises(lab, None)?;
    after(lab, "ufw deny 8080/tcp; ufw deny 8081/tcp", WAYS / 2 + 2)?;
    let opening = "ufw prepend allow 8080/tcp && ufw allow 8080/tcp";
    advises(lab, Some(opening))?;
    after(lab, &format!("{opening}; ufw allow 8081/tcp"), WAYS)?;
    on_both(lab, "ufw disable")
}

fn fail2ban(lab: &Lab) -> anyhow::Result<()> {
    after(
        lab,
        "fail2ban-client start </dev/null >/dev/null 2>&1; fail2ban-client set sshd banip 172.31.0.202 fd5a:10ab::66",
        WAYS - 4,
    )?;
    after(lab, "fail2ban-client stop", WAYS)
}

/// The workstation example of Debian's package, with the cluster's ports.
fn nftables_conf(lab: &Lab) -> anyhow::Result<()> {
    let open = "tcp dport 2377 accept; udp dport { 4789, 8080, 8081 } accept";
    let example = format!("sed 's/^\\s*#tcp dport.*/{open}/' /usr/share/doc/nftables/examples/workstation.nft");
    after(lab, &format!("{example} | nft -f -"), WAYS / 2)?;
    let line = "nft insert rule inet filter input tcp dport 8080 accept";
    advises(lab, Some(line))?;
    after(lab, &format!("{line}; {}", line.replace("8080", "8081")), WAYS)?;
    after(lab, "nft list ruleset >/run/saved; nft flush ruleset; nft -f /run/saved", WAYS)?;
    after(lab, "nft -f /etc/nftables.conf", WAYS)
}

fn firewalld(lab: &Lab) -> anyhow::Result<()> {
    let start = "firewall-offline-cmd --add-port=2377/tcp --add-port=4789/udp --add-port=8080-8081/udp
        dbus-daemon --system </dev/null >/dev/null 2>&1; firewalld </dev/null >/dev/null 2>&1";
    on_both(lab, start)?;
    eventually("firewalld runs", TIMEOUT, || on_both(lab, "firewall-cmd --state"))?;
    agree(lab, start, |count| count == WAYS / 2)?;
    let line = "firewall-cmd --add-port=8080/tcp && firewall-cmd --permanent --add-port=8080/tcp";
    advises(lab, Some(line))?;
    after(lab, &format!("{line}; firewall-cmd --add-port=8081/tcp"), WAYS)?;
    after(lab, "firewall-cmd --add-rich-rule='rule family=ipv6 source address=fd5a:10ab::ca drop'", WAYS - 4)
}

fn a_forward_rule_still_sees_the_link_of_the_client(lab: &Lab) -> anyhow::Result<()> {
    let chain = |hook, rule| format!("chain {hook} {{ type filter hook {hook} priority 0; {rule}; }}");
    on_both(
        lab,
        &format!(
            "nft 'table inet mine {{ {}; {}; }}'",
            chain("input", "tcp dport 25 drop"),
            chain("forward", "iifname eth0 drop")
        ),
    )?;
    eventually("only the forward rule refuses", TIMEOUT, || {
        on_both(lab, "nft list table ip shoal_admit")?;
        let [published, beside] = admitted(lab)?;
        ensure!(published.is_empty() && beside.len() == WAYS, "published: {published:?}\nbeside it: {beside:?}");
        Ok(())
    })?;
    on_both(lab, "nft delete table inet mine")?;
    eventually("a host without rules has no filter", TIMEOUT, || {
        on_both(lab, "! tc qdisc show dev lo | grep clsact && ! nft list tables | grep shoal_admit")
    })
}

#[test]
fn a_published_port_admits_the_clients_of_a_listener_beside_it() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 2 }, |lab| {
        lab.shoal("w2", ["leave"])?.success()?;
        sh(lab, "w2", "ip address add 172.31.0.202/24 dev eth0; ip address add fd5a:10ab::ca/64 dev eth0 nodad")?;
        lab.import("page")?;
        sh(lab, "m1", "shoal network create -d overlay --ipv6 front")?;
        let place = "--network front --constraint node.hostname==w1 --update-monitor 0s";
        sh(lab, "m1", &format!("shoal service create --name web -p 8080:80 -p 8080:80/udp {place} page idle"))?;
        let serve = |port| format!("python3 {FILES}/peers.py serve {port} </dev/null >/dev/null 2>&1 &");
        let task = sh(lab, "m1", "shoal service ps -q web")?;
        sh(lab, "w1", &format!("nsenter --net=/run/shoal/netns/{} {}", task.trim(), serve(80)))?;
        after(lab, &serve(8081), WAYS)?;
        a_forward_rule_still_sees_the_link_of_the_client(lab)?;
        random_rule_sets(lab)?;
        on_both(lab, &format!("sh {FILES}/install.sh {PACKAGES}"))?;
        fail2ban(lab)?;
        ufw(lab)?;
        nftables_conf(lab)?;
        firewalld(lab)
    })
}
