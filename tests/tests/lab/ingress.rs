//! Published ports of services: on every host of the cluster, or on the hosts of the tasks.

mod clients;
mod firewalls;
mod reloads;
mod routing;
mod taken;

use anyhow::{Context as _, ensure};
use serde_json::Value;
use shoal_tests::{Lab, Shape, eventually, in_lab, in_shared_lab, scenarios};
use std::{collections::BTreeSet, time::Duration};

const SETTLE_TIMEOUT: Duration = Duration::from_secs(15);
/// With this many requests, both of two tasks answer; the chance to miss one is 1 in 2^39.
const TRIES: usize = 40;
const HOSTS: [(&str, &str, &str); 3] = [
    ("m1", "172.31.0.11", "[fd5a:10ab::b]"),
    ("w1", "172.31.0.101", "[fd5a:10ab::65]"),
    ("w2", "172.31.0.102", "[fd5a:10ab::66]"),
];

fn ask(lab: &Lab, from: &str, url: &str) -> anyhow::Result<String> {
    let curl = ["curl", "-gsS", "--fail", "--max-time", "3", url];
    Ok(lab.exec(from, curl)?.success()?.trim().to_owned())
}

fn answers(lab: &Lab, from: &str, url: &str) -> anyhow::Result<String> {
    let mut answer = String::new();
    eventually(&format!("{url} answers {from}"), SETTLE_TIMEOUT, || {
        answer = ask(lab, from, url)?;
        Ok(())
    })?;
    Ok(answer)
}

fn closed(lab: &Lab, from: &str, url: &str) -> anyhow::Result<()> {
    eventually(&format!("{url} is closed"), SETTLE_TIMEOUT, || {
        let asked = lab.exec(from, ["curl", "-gsS", "--max-time", "1", url])?;
        ensure!(!asked.status.success(), "{asked}");
        Ok(())
    })
}

/// Everyone who answers at this URL.
fn everybody(lab: &Lab, from: &str, url: &str) -> anyhow::Result<BTreeSet<String>> {
    (0..TRIES).map(|_| ask(lab, from, url)).collect()
}

fn tasks(lab: &Lab, service: &str) -> anyhow::Result<Vec<Value>> {
    let all = lab.shoal("m1", ["service", "ps", "--format", "json", service])?.json::<Value>()?;
    Ok(all.into_iter().filter(|t| t["DesiredState"] == "Running").collect())
}

fn set<const N: usize>(names: [&str; N]) -> BTreeSet<String> {
    names.map(str::to_owned).into()
}

#[test]
fn ports_of_services_on_three_hosts() -> anyhow::Result<()> {
    in_shared_lab(
        Shape { managers: 1, workers: 2 },
        scenarios![
            a_services_port_answers_on_every_host_and_local_tasks_see_the_client,
            udp_clients_of_a_removed_task_move_to_another_one,
            a_port_in_host_mode_leads_to_the_hosts_only_task,
            a_port_at_one_address_answers_there_on_every_host_and_nowhere_else,
        ],
    )
}

/// w1 has a task of `web`, on the network `blue`.
fn only_a_program_of_the_host_comes_from_the_gateway(lab: &Lab) -> anyhow::Result<()> {
    let blue = lab.shoal("m1", ["network", "inspect", "blue"])?.success()?;
    let is_gateway = |client: &str| blue.contains(&format!(r#""Gateway": "{client}""#));
    for own in ["127.0.0.1", "[::1]"] {
        let client = ask(lab, "w1", &format!("http://{own}:8080/cgi-bin/client"))?;
        ensure!(is_gateway(&client), "{own} is seen as {client}: {blue}");
    }
    // A program of w1 passes this connection on, for another machine.
    let listed = lab.exec("w1", "ip -6 -brief address show eth0 scope link".split(' '))?.success()?;
    let link_local = listed.split([' ', '/']).find(|word| word.starts_with("fe80:")).context("a link-local address")?;
    let client = ask(lab, "m1", &format!("http://[{link_local}%25eth0]:8080/cgi-bin/client"))?;
    ensure!(!is_gateway(&client), "a neighbour of the host is seen as the gateway {client}");
    lab.shoal("m1", ["network", "create", "-d", "overlay", "--attachable", "strangers"])?.success()?;
    let fetch = "run --rm --network strangers page wget -qO- http://172.31.0.101:8080/cgi-bin/client";
    let client = lab.shoal("w1", fetch.split(' '))?.success()?;
    ensure!(client.contains("240."), "a container of another network is seen as {client}");
    // The programs of a host enter an overlay from 247.255.255.253.
    lab.shoal("w1", "network create --subnet 247.255.255.248/29 forged".split(' '))?.success()?;
    for (ip, expected) in [("247.255.255.253", ""), ("247.255.255.252", "247.255.255.252")] {
        let fetch = "timeout 3 wget -qO- http://172.31.0.101:8080/cgi-bin/client; true";
        let run = ["run", "--rm", "--network", "forged", "--ip", ip, "page", "sh", "-c", fetch];
        let client = lab.shoal("w1", run)?.success()?;
        ensure!(client.trim() == expected, "{ip} is seen as {client}");
    }
    lab.shoal("w1", ["network", "rm", "forged"])?.success()?;
    lab.shoal("m1", "network create -d overlay --attachable --subnet 240.0.0.0/24 reserved".split(' '))?.success()?;
    lab.shoal("m1", "run -d --name reserved --network reserved -p 8079:80 page serve".split(' '))?.success()?;
    let client = answers(lab, "m1", "http://127.0.0.1:8079/cgi-bin/client")?;
    ensure!(client == "240.0.0.1", "on an overlay in 240.0.0.0/4, the host is seen as {client}");
    lab.shoal("m1", ["rm", "-f", "reserved"])?.success()?;
    Ok(())
}

fn a_services_port_answers_on_every_host_and_local_tasks_see_the_client(lab: &Lab) -> anyhow::Result<()> {
    lab.import("page")?;
    lab.shoal("m1", ["network", "create", "-d", "overlay", "--ipv6", "blue"])?.success()?;
    let create = ["service", "create", "--name", "web", "--replicas", "2", "--network", "blue", "-p", "8080:80"];
    let create = [&create[..], &["--constraint", "node.hostname!=m1", "page", "serve"]].concat();
    lab.shoal("m1", create)?.success()?;
    for (host, v4, v6) in HOSTS {
        for (from, _, _) in HOSTS {
            answers(lab, from, &format!("http://{v4}:8080/")).with_context(|| format!("{from} to {host}"))?;
            answers(lab, from, &format!("http://{v6}:8080/")).with_context(|| format!("{from} to {host}"))?;
        }
    }
    // m1 has no task and uses both. The other hosts use their own task, which sees the client's address.
    for ip in [HOSTS[0].1, HOSTS[0].2] {
        let met = everybody(lab, "w1", &format!("http://{ip}:8080/"))?;
        ensure!(met == set(["web-1", "web-2"]), "by m1: {met:?}");
    }
    let met = everybody(lab, "m1", "http://172.31.0.101:8080/")?;
    ensure!(met.len() == 1, "by w1: {met:?}");
    let client = ask(lab, "m1", "http://172.31.0.101:8080/cgi-bin/client")?;
    ensure!(client == "172.31.0.11", "{client}");
    let client = ask(lab, "m1", "http://[fd5a:10ab::65]:8080/cgi-bin/client")?;
    ensure!(client == "fd5a:10ab::b", "{client}");
    for (host, _, _) in HOSTS {
        // It works with and without a local task.
        ask(lab, host, "http://127.0.0.1:8080/")?;
        ask(lab, host, "http://[::1]:8080/")?;
    }
    only_a_program_of_the_host_comes_from_the_gateway(lab)?;
    // From a container, by its host's address.
    lab.shoal("m1", ["run", "-d", "--name", "by-hand", "page", "idle"])?.success()?;
    let fetched = lab.shoal("m1", ["exec", "by-hand", "wget", "-qO-", "http://172.31.0.11:8080/"])?.success()?;
    ensure!(fetched.starts_with("web-"), "{fetched}");
    let listed = lab.shoal("m1", ["service", "ls"])?.success()?;
    ensure!(listed.contains("*:8080->80/tcp"), "{listed}");

    // A port has one owner, a service or a container.
    let twin = ["service", "create", "--name", "twin", "-p", "8080:80", "page", "serve"];
    let twin = lab.shoal("m1", twin)?.failure(4)?;
    ensure!(twin.contains("service web"), "{twin}");
    let taken = lab.shoal("w2", ["run", "-d", "--name", "t", "-p", "8080:80", "page", "serve"])?;
    ensure!(!taken.status.success() && taken.stderr.contains("service web"), "{taken}");
    lab.shoal("w2", ["rm", "-f", "t"])?.success()?;

    // Publishing another port creates no new tasks. A task that was removed gets no more requests.
    let before = tasks(lab, "web")?;
    lab.shoal("m1", ["service", "update", "--publish-add", "8081:80", "web"])?.success()?;
    answers(lab, "w2", "http://172.31.0.11:8081/")?;
    lab.shoal("m1", ["service", "update", "--publish-rm", "8080:80", "web"])?.success()?;
    closed(lab, "w2", "http://172.31.0.11:8080/")?;
    closed(lab, "m1", "http://172.31.0.101:8080/")?;
    let after = tasks(lab, "web")?;
    ensure!(before.iter().map(|t| &t["ID"]).eq(after.iter().map(|t| &t["ID"])), "{before:?}, then {after:?}");
    lab.shoal("m1", ["service", "scale", "web=1"])?.success()?;
    for (_, ip, _) in HOSTS {
        eventually("web.1 alone answers", SETTLE_TIMEOUT, || {
            let met = everybody(lab, "m1", &format!("http://{ip}:8081/"))?;
            ensure!(met == set(["web-1"]), "{met:?}");
            Ok(())
        })?;
    }
    lab.shoal("m1", ["service", "rm", "web"])?.success()?;
    for (_, ip, _) in HOSTS {
        closed(lab, "w1", &format!("http://{ip}:8081/"))?;
    }
    lab.shoal("m1", ["network", "rm", "blue"])?.success().map(drop)
}

/// Answers each datagram with its own name and the client's address.
pub(super) const ANSWER: &str = r#"
    use IO::Socket::INET;
    my $s = IO::Socket::INET->new(LocalPort => 53, Proto => "udp") or die "no socket";
    while ($s->recv(my $asked, 512)) { $s->send("$ARGV[0] " . $s->peerhost) }
"#;

/// Sends a datagram to ADDRESS:5300 from the given port, and prints the answer if it comes within a second.
pub(super) const QUERY: &str = r#"
    use IO::Socket::INET;
    my $s = IO::Socket::INET->new(LocalPort => $ARGV[1], PeerAddr => $ARGV[0], PeerPort => 5300, Proto => "udp") or die;
    $SIG{ALRM} = sub { exit 1 };
    alarm 1;
    $s->send("?");
    defined $s->recv(my $answer, 512) or exit 1;
    print $answer;
"#;

fn query(lab: &Lab, from: &str, ip: &str, port: u16) -> anyhow::Result<(String, String)> {
    let answer = lab.exec(from, ["perl", "-e", QUERY, ip, &port.to_string()])?.success()?;
    answer
        .split_once(' ')
        .map(|(task, client)| (task.to_owned(), client.to_owned()))
        .context("the task's name and the client's address")
}

fn udp_clients_of_a_removed_task_move_to_another_one(lab: &Lab) -> anyhow::Result<()> {
    lab.import("page")?;
    lab.shoal("m1", ["network", "create", "-d", "overlay", "blue"])?.success()?;
    let create = ["service", "create", "--name", "names", "--replicas", "2", "--network", "blue"];
    let place = ["--publish", "published=5300,target=53,protocol=udp", "--constraint", "node.hostname!=m1"];
    let line = [&create[..], &place, &["-p", "8095:80", "page", "serve"]].concat();
    lab.shoal("m1", line)?.success()?;
    // Also over IPv6, although the network has none.
    for ((host, _, v6), from) in HOSTS.into_iter().zip(["w2", "m1", "w2"]) {
        for url in [format!("http://{v6}:8095/"), "http://[::1]:8095/".to_owned()] {
            let from = if url.contains("::1]") { host } else { from };
            answers(lab, from, &url).with_context(|| format!("{from} to {host}"))?;
        }
    }
    for task in tasks(lab, "names")? {
        let of = |key: &str| task[key].as_str().with_context(|| key.to_owned());
        let line = format!("perl -e '{ANSWER}' {} >/dev/null 2>&1 &", of("Name")?);
        lab.inside(of("Node")?, of("ID")?, ["sh", "-c", &line])?.success()?;
    }
    for (_, ip, _) in HOSTS {
        eventually("it answers", SETTLE_TIMEOUT, || query(lab, "m1", ip, 19_999))?;
    }
    // On a host with its own task, which sees the client's address.
    ensure!(query(lab, "w2", "172.31.0.101", 20_000)?.1 == "172.31.0.102", "w1's task sees w2");
    // Each source port is a flow of its own; some of them reach the second task.
    let mut flows = Vec::new();
    for port in 20_001..20_041 {
        flows.push((port, query(lab, "w1", "172.31.0.11", port)?.0));
    }
    let met: BTreeSet<_> = flows.iter().map(|(_, task)| task.clone()).collect();
    ensure!(met == set(["names.1", "names.2"]), "{met:?}");
    let again = flows.iter().find(|(_, task)| task == "names.2").map(|(port, _)| *port).context("a flow")?;
    ensure!(query(lab, "w1", "172.31.0.11", again)?.0 == "names.2", "a flow stays where it is");
    lab.shoal("m1", ["service", "scale", "names=1"])?.success()?;
    eventually("the flow moves to the remaining task", SETTLE_TIMEOUT, || {
        let met = query(lab, "w1", "172.31.0.11", again)?.0;
        ensure!(met == "names.1", "{met}");
        Ok(())
    })
}

#[test]
fn a_service_without_a_network_reaches_the_outside_and_publishes_ports() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        lab.import("page")?;
        let create = ["service", "create", "--name", "plain", "-p", "80", "--constraint", "node.hostname==w1"];
        lab.shoal("m1", [&create[..], &["page", "serve"]].concat())?.success()?;
        let shown = lab.shoal("m1", ["service", "inspect", "plain"])?.json::<Value>()?;
        let port = shown[0]["Endpoint"]["Ports"][0]["PublishedPort"].as_u64().context("a port")?;
        ensure!((30_000..=32_767).contains(&port), "{port}");
        for (_, ip, _) in &HOSTS[..2] {
            let answer = answers(lab, "m1", &format!("http://{ip}:{port}/"))?;
            ensure!(answer == "plain-1", "{answer}");
        }
        // The task reaches the outside through its host's default bridge.
        lab.shoal("m1", ["run", "-d", "--name", "far", "-p", "8000:80", "page", "serve"])?.success()?;
        answers(lab, "w1", "http://172.31.0.11:8000/")?;
        let id = tasks(lab, "plain")?[0]["ID"].as_str().context("an id")?.to_owned();
        let out =
            lab.inside("w1", &id, ["curl", "-sS", "--max-time", "3", "http://172.31.0.11:8000/cgi-bin/client"])?;
        ensure!(out.success()?.trim() == "172.31.0.101", "by its host's address");
        // It sees neighbours on that bridge with their own addresses.
        lab.shoal("w1", ["run", "-d", "--name", "near", "page", "idle"])?.success()?;
        let own = lab.shoal("w1", ["inspect", "-f", "{{.NetworkSettings.IPAddress}}", "near"])?.success()?;
        let by = |ip: &str| {
            let asking = ["exec", "near", "wget", "-qO-", &format!("http://{ip}:{port}/cgi-bin/client")];
            anyhow::Ok(lab.shoal("w1", asking)?.success()?.trim().to_owned())
        };
        let seen = by("172.31.0.101")?;
        ensure!(seen == own.trim(), "{own} is seen as {seen}");
        by("172.31.0.11")?;
        Ok(())
    })
}

fn a_port_in_host_mode_leads_to_the_hosts_only_task(lab: &Lab) -> anyhow::Result<()> {
    lab.import("page")?;
    let publish = "published=8090,target=80,mode=host";
    let create = ["service", "create", "--name", "own", "--replicas", "4", "--detach", "--publish", publish];
    lab.shoal("m1", [&create[..], &["page", "serve"]].concat())?.success()?;
    let mut met = BTreeSet::new();
    for (host, v4, v6) in HOSTS {
        let from = if host == "m1" { "w1" } else { "m1" };
        let answer = answers(lab, from, &format!("http://{v4}:8090/"))?;
        ensure!(everybody(lab, from, &format!("http://{v4}:8090/"))?.len() == 1, "one task at {host}");
        // The host has IPv6, although the default bridge has none by default.
        ensure!(ask(lab, from, &format!("http://{v6}:8090/"))? == answer, "{host} over IPv6");
        met.insert(answer);
    }
    ensure!(met.len() == 3, "{met:?}");
    let waiting: Vec<Value> = tasks(lab, "own")?.into_iter().filter(|t| t["State"] == "pending").collect();
    ensure!(waiting.len() == 1 && waiting[0].to_string().contains("port 8090/tcp"), "{waiting:?}");
    let shown = lab.shoal("m1", ["service", "ps", "own"])?.success()?;
    ensure!(shown.contains("*:8090->80/tcp"), "{shown}");
    // Neither a service nor a container can get a port that is in use.
    let over = ["service", "create", "--name", "over", "-p", "8090:80", "page", "serve"];
    let over = lab.shoal("m1", over)?.failure(4)?;
    ensure!(over.contains("service own"), "{over}");
    Ok(())
}

/// Connects to all hosts in turn, with a new connection each time, and prints a line for each failure: time, host and
/// reason.
const HAMMER: &str = r#"use IO::Socket::INET; use Time::HiRes "time"; $| = 1; my $n = 0; my $end = time + shift @ARGV;
while (time < $end) {
    for my $host (@ARGV) {
        my $why;
        my $socket = IO::Socket::INET->new(PeerAddr => $host, PeerPort => 8080, Proto => "tcp", Timeout => 3);
        if ($socket) {
            print $socket "GET / HTTP/1.0\r\n\r\n";
            my $line = <$socket> // "";
            $why = "answered: $line" unless $line =~ /200/;
        } else { $why = "$@" }
        $n++;
        printf "%.3f %s %s\n", time, $host, $why if $why;
    }
}
print "asked $n\n";"#;

#[test]
fn no_connection_is_refused_during_an_update_or_scaling() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 2 }, |lab| {
        lab.import("page")?;
        lab.shoal("m1", ["network", "create", "-d", "overlay", "blue"])?.success()?;
        let create = ["service", "create", "--name", "web", "--network", "blue", "-p", "8080:80"];
        // Without a health check, a task gets clients as soon as its program has started, which is before it listens.
        let check =
            ["--health-cmd=wget -qO- http://127.0.0.1/", "--health-start-period=1m", "--health-start-interval=200ms"];
        lab.shoal("m1", [&create[..], &check, &["--update-parallelism", "1", "page", "serve"]].concat())?.success()?;
        for (_, ip, _) in HOSTS {
            answers(lab, "m1", &format!("http://{ip}:8080/"))?;
        }
        let hammer = |from: &'static str| {
            std::thread::scope(|scope| {
                let line = [&["perl", "-e", HAMMER, "20"][..], &HOSTS.map(|(_, ip, _)| ip)].concat();
                let asking = scope.spawn(move || lab.exec(from, line));
                for change in [
                    &["service", "scale", "web=4"][..],
                    &["service", "update", "--env-add", "ROUND=1", "web"],
                    &["service", "scale", "web=2"],
                    &["service", "scale", "web=5"],
                    &["service", "scale", "web=1"],
                ] {
                    lab.shoal("m1", change)?.success()?;
                }
                asking.join().map_err(|_| anyhow::anyhow!("the client's thread has panicked"))?
            })
        };
        let told = hammer("w2")?.success()?;
        let asked = told.lines().last().and_then(|l| l.strip_prefix("asked ")).context("how many were asked")?;
        eprintln!("{asked} asked");
        ensure!(asked.parse::<usize>()? > 100, "too few to tell: {told}");
        ensure!(told.lines().count() == 1, "refused or lost:\n{told}");
        Ok(())
    })
}

fn a_port_at_one_address_answers_there_on_every_host_and_nowhere_else(lab: &Lab) -> anyhow::Result<()> {
    lab.import("page")?;
    let run = |host, line: &str| lab.shoal(host, line.split_whitespace())?.success();
    run("m1", "network create -d overlay blue")?;
    let ports = "-p 127.0.0.1:8080:80 -p 172.31.0.102:8081:80 -p published=8082,target=80,mode=host,host_ip=127.0.0.1";
    run("m1", &format!("service create --name web --network blue {ports} --constraint node.hostname==w1 page serve"))?;
    ensure!(run("m1", "service ls")?.contains("127.0.0.1:8080->80/tcp"));
    for (host, ..) in HOSTS {
        ensure!(answers(lab, host, "http://127.0.0.1:8080/")? == "web-1");
        ensure!(answers(lab, host, "http://172.31.0.102:8081/")? == "web-1");
    }
    answers(lab, "w1", "http://127.0.0.1:8082/")?;
    for (_, v4, v6) in HOSTS {
        for (ip, port) in [(v4, 8080), (v6, 8080), (v4, 8082), (v6, 8081)] {
            closed(lab, "m1", &format!("http://{ip}:{port}/"))?;
        }
    }
    closed(lab, "m1", "http://172.31.0.101:8081/")?;

    // The port inside the routing mesh is open neither on the hosts, nor to their containers.
    let port = "{{(index .Endpoint.Ports 0).RelayPort}}";
    let port = lab.shoal("m1", ["service", "inspect", "-f", port, "web"])?.success()?;
    closed(lab, "w2", &format!("http://172.31.0.101:{}/", port.trim()))?;
    let others = lab.exec("w2", ["ip", "-4", "neighbour", "show", "dev", "shxfff"])?.success()?;
    let url = format!("http://{}:{}/", others.split(' ').next().context("a serving host")?, port.trim());
    answers(lab, "w2", &url)?;
    // As the first process, wget would ignore the signal of `timeout`.
    let inside = lab.shoal("w2", ["run", "--rm", "--init", "page", "timeout", "2", "wget", "-O-", &url])?;
    ensure!(matches!(inside.status.code(), Some(1 | 143)) && !inside.stdout.contains("web-1"), "{inside}");
    Ok(())
}
