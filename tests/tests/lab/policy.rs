//! Who reaches whom on a network with a policy.

mod order;

use anyhow::{Context as _, ensure};
use serde_json::Value;
use shoal_tests::{Lab, Shape, eventually, in_lab};
use std::{collections::BTreeSet, fs, time::Duration};

const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
/// A program of m1, outside of all networks.
const OUTSIDE: &str = "172.31.0.11:2377";

/// Answers at TCP ports 80 and 81.
const SERVER: &str =
    "trap 'exit 0' TERM; echo here > /www/index.html; httpd -p 80 -h /www; httpd -p 81 -h /www; sleep 86400 & wait";

fn shoal(lab: &Lab, line: &str) -> anyhow::Result<String> {
    lab.shoal("m1", line.split(' '))?.success()
}

fn warnings(lab: &Lab, line: &str) -> anyhow::Result<String> {
    let output = lab.shoal("m1", line.split(' '))?;
    ensure!(output.status.success(), "{output}");
    Ok(output.stderr)
}

fn has(text: &str, part: &str) -> anyhow::Result<()> {
    ensure!(text.contains(part), "expected {part:?} in: {text}");
    Ok(())
}

fn serve(lab: &Lab, name: &str, host: &str, flags: &str) -> anyhow::Result<()> {
    let line = format!(
        "service create -d --name {name} --network back --constraint node.hostname=={host} --update-monitor 0s {flags} page sh -c"
    );
    lab.shoal("m1", line.split_whitespace().chain([SERVER]))?.success().map(drop)
}

/// The running task of a service with one replica.
#[derive(Debug, Clone, PartialEq)]
struct Task {
    id: String,
    host: String,
}

impl Task {
    fn of(lab: &Lab, service: &str) -> anyhow::Result<Self> {
        eventually(&format!("{service} runs"), SETTLE_TIMEOUT, || {
            let listed = shoal(
                lab,
                &format!(
                    "service ps -f desired-state=running --format {{{{.ID}}}},{{{{.Node}}}},{{{{.State}}}} {service}"
                ),
            )?;
            let [id, host, "running"] = listed.trim().split(',').collect::<Vec<_>>()[..] else {
                anyhow::bail!("{listed}")
            };
            Ok(Self { id: id.to_owned(), host: host.to_owned() })
        })
    }

    /// Its IPv4, global IPv6 and link-local address. The last one is valid in any task.
    fn addresses(&self, lab: &Lab) -> anyhow::Result<[String; 3]> {
        let links: Value =
            serde_json::from_str(&lab.inside(&self.host, &self.id, ["ip", "-j", "addr", "show", "eth0"])?.success()?)?;
        let find = |family: &str, scope: &str| {
            let mut all = links[0]["addr_info"].as_array().into_iter().flatten();
            let found =
                all.find(|it| it["family"] == family && it["scope"] == scope).and_then(|it| it["local"].as_str());
            found.map(str::to_owned).with_context(|| format!("{family} {scope} in {links}"))
        };
        Ok([find("inet", "global")?, find("inet6", "global")?, find("inet6", "link")? + "%eth0"])
    }

    /// Those of the attempts that get through, each as `tcp/ADDRESS/PORT` or `udp/ADDRESS/PORT`. Nothing listens at ports of UDP,
    /// so the kernel's refusal shows that a datagram has arrived.
    fn reaches(&self, lab: &Lab, attempts: &[String]) -> anyhow::Result<BTreeSet<String>> {
        const TRY: &str = r#"for to; do
            (said=$(LC_ALL=C timeout 2.5 bash -c 'exec 3<>/dev/$0; case $0 in tcp*) echo open;; *) echo >&3; read -ru 3;; esac' "$to" 2>&1)
            case $to:$said in tcp*:open | udp*refused*) echo "$to";; esac) &
        done; wait"#;
        let command = ["bash", "-c", TRY, "bash"].into_iter().chain(attempts.iter().map(String::as_str));
        Ok(lab.inside(&self.host, &self.id, command)?.success()?.lines().map(str::to_owned).collect())
    }

    fn sh(&self, lab: &Lab, script: &str) -> anyhow::Result<String> {
        lab.shoal(&self.host, ["exec", &self.id, "sh", "-c", script])?.success()
    }
}

fn vips(lab: &Lab, service: &str) -> anyhow::Result<[String; 2]> {
    let network: Value = shoal(lab, "network inspect --format json back")?.parse()?;
    let vip = |family: &str| network["Services"][service][family].as_str().map(str::to_owned).context("a VIP");
    Ok([vip("VIPv4")?, vip("VIPv6")?])
}

/// Waits until exactly these connections between the services pass, each as `CLIENT SERVER PROTOCOL/PORT`: by each VIP and each
/// address of the task, and never by its link-local one.
fn matrix_is(lab: &Lab, services: &[&str], allowed: &[&str]) -> anyhow::Result<()> {
    let mut tasks = Vec::new();
    for service in services {
        let task = Task::of(lab, service)?;
        let addresses: Vec<String> = vips(lab, service)?.into_iter().chain(task.addresses(lab)?).collect();
        tasks.push((*service, task, addresses));
    }
    let row = |client: &str, task: &Task| {
        let (mut attempts, mut expected) = (Vec::new(), BTreeSet::new());
        for (server, _, addresses) in tasks.iter().filter(|(server, ..)| *server != client) {
            for (protocol, port) in [("tcp", 80), ("tcp", 81), ("udp", 80), ("udp", 81)] {
                let is_allowed = allowed.contains(&&*format!("{client} {server} {protocol}/{port}"));
                for address in addresses {
                    let attempt = format!("{protocol}/{address}/{port}");
                    expected.extend((is_allowed && !address.contains('%')).then(|| attempt.clone()));
                    attempts.push(attempt);
                }
            }
        }
        eventually(&format!("{client} reaches what the rules say"), SETTLE_TIMEOUT, || {
            let reached = task.reaches(lab, &attempts)?;
            let (more, less) = (&reached - &expected, &expected - &reached);
            ensure!(reached == expected, "passed: {more:?}; did not pass: {less:?}; of {tasks:?}");
            Ok(())
        })
    };
    std::thread::scope(|scope| {
        let rows: Vec<_> = tasks.iter().map(|(client, task, _)| scope.spawn(|| row(client, task))).collect();
        rows.into_iter().try_for_each(|row| row.join().expect("a row does not panic"))
    })
}

/// Waits for a trace with this code, and returns its message.
fn traces(lab: &Lab, ends: &str, code: &str) -> anyhow::Result<String> {
    eventually(&format!("trace {ends} says {code:?}"), SETTLE_TIMEOUT, || {
        let output = lab.shoal("m1", format!("trace --format json {ends}").split(' '))?;
        let trace: Value = output.stdout.parse().with_context(|| output.to_string())?;
        ensure!(trace["Code"] == code, "{trace:#}");
        Ok(trace["Message"].as_str().unwrap_or_default().to_owned())
    })
}

#[test]
fn connections_equal_the_rules_also_after_updates_and_for_a_reused_address() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        lab.import("page")?;
        // So few addresses that new tasks get those of old ones.
        shoal(lab, "network create -d overlay --ipv6 --attachable --subnet 10.9.0.0/28 back")?;
        shoal(lab, "network update --policy enforce back")?;
        serve(lab, "web", "m1", "--update-order start-first --allow-from job")?;
        serve(lab, "db", "w1", "--update-order start-first --allow-from web:80 --allow-from job:81/udp -p 8080:81")?;
        serve(lab, "job", "w1", "")?;
        let all = ["web", "db", "job"];
        let allowed =
            ["web db tcp/80", "job db udp/81", "job web tcp/80", "job web tcp/81", "job web udp/80", "job web udp/81"];
        matrix_is(lab, &all, &allowed)?;
        for host in ["172.31.0.11", "172.31.0.101"] {
            eventually("a published port passes", SETTLE_TIMEOUT, || {
                lab.exec("m1", ["timeout", "3", "bash", "-c", &format!("exec 3<>/dev/tcp/{host}/8080")])?.success()
            })?;
        }

        // Each task of web tries a port that it may use, and one that it may not, for as long as it lives.
        let client = "(until wget -qO- db:80 >/dev/null; do :; done; (while :; do nc -w 1 db 81 -e true && echo hole; done) & \
                      while timeout 20 wget -qO- db:80; do sleep 0.05; done; echo lost) 2>/dev/null &";
        let args = format!("sh -c \"{client} {SERVER}\"");
        lab.shoal("m1", ["service", "update", "--args", &args, "web"])?.success()?;
        let asks = || has(&shoal(lab, "service logs --raw web")?, "here");
        eventually("web asks db", SETTLE_TIMEOUT, asks)?;
        let old = Task::of(lab, "web")?.addresses(lab)?[0].clone();
        for service in ["db", "web", "db"] {
            shoal(lab, &format!("service update --force {service}"))?;
        }
        let log = shoal(lab, "logs web.1")?;
        ensure!(log.lines().all(|line| line == "here"), "{log}");
        matrix_is(lab, &all, &allowed)?;

        // A slot gives up its address only if its next task starts first.
        shoal(lab, "service update --force --update-order start-first web")?;
        let heir = eventually("a task of job has an old address of web", SETTLE_TIMEOUT * 2, || {
            let task = Task::of(lab, "job")?;
            if task.addresses(lab)?[0] != old {
                shoal(lab, "service update --force --update-order start-first --quiet job")?;
                anyhow::bail!("it has another one");
            }
            Ok(task)
        })?;
        let db = Task::of(lab, "db")?;
        let [tcp, udp] = [("tcp", 80), ("udp", 81)]
            .map(|(protocol, port)| Ok::<_, anyhow::Error>(format!("{protocol}/{}/{port}", db.addresses(lab)?[0])));
        let attempts = [tcp?, udp?];
        eventually("it has its own rights", SETTLE_TIMEOUT, || {
            let reached = heir.reaches(lab, &attempts)?;
            assert!(!reached.contains(&attempts[0]), "it has the rights of web");
            ensure!(reached.contains(&attempts[1]));
            Ok(())
        })?;

        // A connection ends with its rule, and no task restarts for it.
        shoal(lab, "service update --allow-from job:7000 db")?;
        db.sh(lab, "nc -l -p 7000 -e sh -c 'cat >/tmp/heard' </dev/null >/dev/null 2>&1 &")?;
        heir.sh(
            lab,
            "(while echo tick; do sleep 0.1; done | until nc db 7000; do :; done) </dev/null >/dev/null 2>&1 &",
        )?;
        eventually("the connection carries data", SETTLE_TIMEOUT, || has(&db.sh(lab, "cat /tmp/heard")?, "tick"))?;
        shoal(lab, "service update --allow-from-rm job:7000 db")?;
        eventually("the sender repeats its packets", SETTLE_TIMEOUT, || {
            has(
                &lab.inside(&heir.host, &heir.id, ["ss", "-Htin", "state", "established", "dport", "7000"])?
                    .success()?,
                "backoff:",
            )
        })?;
        ensure!(Task::of(lab, "db")? == db);

        shoal(lab, "run -d --name shell --network back page idle")?;
        has(&traces(lab, "shell web:80", "PolicyDenies")?, "shell belongs to no service")
    })
}

const STACK: &str = "
services:
  web:
    image: page
    command: [idle]
    networks: [back]
    deploy: {placement: {constraints: [node.hostname==w1]}}
  db:
    image: page
    command: [sh, -c, 'httpd -p 81; exec serve']
    networks: [back]
    ports: ['8080:80']
    deploy: {placement: {constraints: [node.hostname==m1]}}
networks:
  back: {name: back}
";

#[test]
fn a_network_learns_its_rules_and_a_trace_names_the_one_that_is_missing() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        lab.import("page")?;
        let [file, rules] = ["stack.yml", "rules.yml"].map(|name| lab.dir("m1").map(|dir| dir.join(name)));
        let (file, rules) = (file?, rules?);
        fs::write(&file, STACK)?;
        shoal(lab, &format!("stack deploy -c {} shop", file.display()))?;
        let (web, db) = (Task::of(lab, "shop_web")?, Task::of(lab, "shop_db")?);
        has(&lab.shoal("m1", ["policy", "suggest", "back"])?.stderr, "network update --policy learn back")?;
        shoal(lab, "network update --policy learn back")?;
        has(&shoal(lab, "network ls --format {{.Name}}={{.Policy}}")?, "back=learn")?;

        let used = format!("wget -qO- db:80 && nc {} -e true", OUTSIDE.replace(':', " "));
        let suggested = eventually("both connections are learned", SETTLE_TIMEOUT, || {
            web.sh(lab, &format!("ping -c 1 tasks.db && {used}"))?;
            let suggested = shoal(lab, "policy suggest back")?;
            has(&suggested, "\nshoal service update --allow-from shop_web:80 shop_db\n")?;
            has(&suggested, "\nshoal service update --allow-to 172.31.0.11/32:2377 shop_web\n")?;
            Ok(suggested)
        })?;
        has(&suggested, "# back has learned for ")?;
        let said = warnings(lab, "network update --policy enforce back")?;
        has(&said, "--allow-from shop_web:80 shop_db")?;
        has(&said, "published ports of: shop_db")?;
        has(&traces(lab, "shop_web db:80", "PolicyDenies")?, "shoal service update --allow-from shop_web:80 shop_db")?;

        // The suggested keys are a file of their own.
        let keys = &suggested[suggested.find("services:").context("keys")?..];
        has(keys, "- \"web:80\"")?;
        fs::write(&rules, keys)?;
        let both = format!("-c {} -c {} shop", file.display(), rules.display());
        let planned = lab.shoal("m1", format!("stack diff {both}").split(' '))?.stdout;
        has(&planned, "allow-from shop_web:80 is added")?;
        ensure!(!planned.contains("replaced"), "{planned}");
        shoal(lab, &format!("stack deploy {both}"))?;
        ensure!((Task::of(lab, "shop_web")?, Task::of(lab, "shop_db")?) == (web.clone(), db));
        has(&shoal(lab, "service inspect --pretty shop_db")?, "AllowFrom:\n    - shop_web:80")?;
        has(&shoal(lab, "policy suggest back")?, "No rule is missing")?;
        for ends in ["shop_web db:80", "shop_web db", &format!("shop_web {OUTSIDE}")] {
            traces(lab, ends, "")?;
        }
        web.sh(lab, &used)?;

        // The rest is closed, and names still resolve.
        has(&traces(lab, "shop_web db:81", "PolicyDenies")?, "--allow-from shop_web:81 shop_db")?;
        let missing = traces(lab, "shop_db 172.31.0.101:2377", "PolicyDenies")?;
        let command = missing.split_once(": shoal ").context("a command")?.1;
        ensure!(command == "service update --allow-to 172.31.0.101/32:2377 shop_db", "{missing}");
        shoal(lab, command)?;
        traces(lab, "shop_db 172.31.0.101:2377", "")?;

        has(&warnings(lab, "service update --allow-from shop_wbe shop_db")?, "name unknown services: shop_wbe")?;
        let found = lab.shoal("m1", ["doctor", "--format", "{{.Code}} {{.Object}}"])?.stdout;
        ensure!(found.contains("RuleUnmatched shop_db") && !found.contains("Path"), "{found}");

        // A file without the rules removes them, and one without a mode leaves that.
        has(&warnings(lab, &format!("stack deploy -c {} shop", file.display()))?, "--allow-from shop_web:80")?;
        let modes = || shoal(lab, "network ls --format {{.Name}}={{.Policy}}");
        has(&modes()?, "back=enforce")?;
        fs::write(&rules, "networks: {back: {x-shoal-policy: closed}}")?;
        has(&lab.shoal("m1", format!("stack deploy {both}").split(' '))?.stderr, "open, learn or enforce")?;
        fs::write(&rules, "networks: {back: {x-shoal-policy: open}}")?;
        has(&lab.shoal("m1", format!("stack diff {both}").split(' '))?.stdout, "policy open")?;
        shoal(lab, &format!("stack deploy {both}"))?;
        shoal(lab, "network create -d overlay --policy enforce shut")?;
        has(&modes()?, "shut=enforce")?;
        traces(lab, "shop_web db:81", "").map(drop)
    })
}
