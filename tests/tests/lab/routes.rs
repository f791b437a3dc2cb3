//! Routes, with Debian's pebble as the CA, and with clients outside of the cluster.

mod certificates;

use anyhow::{Context as _, ensure};
use serde_json::Value;
use shoal_tests::{Lab, Output, Shape, eventually, in_lab};
use std::{
    collections::BTreeSet,
    fs,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

const SETTLE_TIMEOUT: Duration = Duration::from_secs(90);
const HOSTS: [&str; 3] = ["172.31.0.11", "172.31.0.12", "172.31.0.13"];
const CA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/pebble.sh");
/// The first two lead to a host each, and the third to the lab's router.
const NAMES: [&str; 3] = ["shop.example", "api.example", "wrong.example"];
const ADDRESSES: [&str; 3] = [HOSTS[1], HOSTS[2], "172.31.0.1"];

struct Site<'l>(&'l Lab);

impl Site<'_> {
    /// Runs a line on a host, in the directory of the CA.
    fn on(&self, host: &str, line: &str) -> anyhow::Result<Output> {
        self.0.exec(host, ["sh", "-ec", &format!("cd '{}'; {line}", self.0.dir("m1")?.display())])
    }

    fn sh(&self, line: &str) -> anyhow::Result<String> {
        self.on("m1", line)?.success()
    }

    fn curl(&self, address: &str, words: &str) -> anyhow::Result<String> {
        let curl = format!("curl -sS -m 15 --noproxy '*' --cacert issuer.pem --connect-to ::{address}: {words}");
        self.0.at_switch(["sh", "-c", &format!("cd '{}'; {curl}", self.0.dir("m1")?.display())])?.success()
    }

    fn shows(&self, line: &str, part: &str) -> anyhow::Result<()> {
        eventually(line, SETTLE_TIMEOUT, || has(&self.on("m1", line)?.to_string().replace(line, ""), part))
    }

    fn answers(&self, address: &str, words: &str, part: &str) -> anyhow::Result<()> {
        eventually(words, SETTLE_TIMEOUT, || has(&self.curl(address, words)?, part))
    }

    fn proxy(&self, host: &str) -> anyhow::Result<String> {
        Ok(self.on(host, "pgrep -f '^shoal proxy' || true")?.success()?.trim().to_owned())
    }

    /// Fails if a request through any host does, while `work` runs.
    fn without_loss(&self, work: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
        let ends = &AtomicBool::new(false);
        let client = |(address, version)| {
            move || {
                while !ends.load(Ordering::Relaxed) {
                    self.curl(address, &format!("--fail --fail-early --rate 20/s {version} -X POST 'https://shop.example/cgi-bin/client?[1-20]'"))?;
                }
                anyhow::Ok(())
            }
        };
        thread::scope(|scope| {
            let clients = Vec::from_iter(
                HOSTS.into_iter().zip(["--http2", "--http1.1", "--http2"]).map(|it| scope.spawn(client(it))),
            );
            let done = work();
            ends.store(true, Ordering::Relaxed);
            clients.into_iter().try_for_each(|client| client.join().ok().context("a client has panicked")?).and(done)
        })
    }
}

fn has(text: &str, part: &str) -> anyhow::Result<()> {
    ensure!(text.split_whitespace().collect::<Vec<_>>().join(" ").contains(part), "expected {part:?} in: {text}");
    Ok(())
}

#[test]
fn every_host_serves_a_route_with_one_certificate_and_no_change_loses_a_request() -> anyhow::Result<()> {
    in_lab(Shape { managers: 3, workers: 0 }, |lab| {
        let site = &Site(lab);
        lab.import("page")?;
        let records = NAMES.iter().zip(ADDRESSES);
        fs::write(
            lab.dir("m1")?.join("names"),
            String::from_iter(records.clone().map(|(name, ip)| format!("{ip} {name}\n"))),
        )?;
        lab.hosts().try_for_each(|host| site.on(host, "mount --bind names /etc/hosts")?.success().map(drop))?;
        site.sh(&format!(
            "{CA} . {} 86400 {}",
            HOSTS[0],
            String::from_iter(records.map(|(name, ip)| format!("{name}={ip} ")))
        ))?;
        without_a_ca(site).context("without a CA")?;
        with_a_ca(site).context("with a CA")?;
        with_a_secret_and_a_canary(site).context("secrets and canaries")?;
        only_proxies_reach_the_ports_of_tasks(site).context("the ports of tasks")?;
        a_stranger_at_a_routed_port_is_not_the_gateway(site).context("a port that is published too")?;
        during_changes(site).context("changes")?;
        without_routes(site).context("the end")
    })
}

fn without_a_ca(site: &Site<'_>) -> anyhow::Result<()> {
    site.sh("shoal network create -d overlay --subnet 10.7.0.0/24 front; shoal network update --policy enforce front")?;
    site.sh(
        "shoal service create -q --name web --network front --route shop.example:80 --replicas 2 --update-monitor 0s \
             --update-order start-first --rollback-order start-first --rollback-monitor 0s page serve",
    )?;
    for address in HOSTS.into_iter().chain(["[fd5a:10ab::b]"]) {
        site.answers(address, "http://shop.example/", "web-")?;
        site.answers(address, "-k https://shop.example/cgi-bin/client", "10.7.0.1")?;
    }
    site.answers(HOSTS[0], "-w '%{http_code}' http://other.example/", "404")?;
    site.shows("shoal route ls", "shop.example web 80 100% 2 self-signed")?;
    ensure!(!site.sh("cat pebble.log")?.contains("GET /dir"), "the CA was asked before it was set");
    let status = site.sh(&format!("cat /proc/{}/status", site.proxy("m1")?))?;
    for part in ["Uid: 65523 65523 65523", "CapPrm: 0000000000000000", "NoNewPrivs: 1"] {
        has(&status, part)?;
    }
    has(
        &site.on("m1", "shoal service create -d --name traefik -p 443:443 page idle")?.failure(4)?,
        "routes of service web",
    )?;
    has(
        &site.on("m1", "shoal service create -d --name twin --route shop.example:81 page idle")?.failure(4)?,
        "service web",
    )?;

    site.sh("shoal service create -d --name api --route api.example:9 --update-monitor 0s page serve 127.0.0.1:80")?;
    site.shows("shoal service ps api", "its routed port 9: nothing listens there")?;
    site.sh("shoal service update -d --route api.example:80 api")?;
    let said = site.on("m1", "shoal service update -d --publish-add 6379:6379 api")?.failure(4)?;
    ensure!(said.contains("127.0.0.1:6379:6379"), "{said}");
    site.shows("shoal service ps api", "it listens only at 127.0.0.1")?;
    has(&site.on("m1", "shoal trace http://api.example")?.stdout, "NoBackend")?;
    site.sh("shoal service update -q --args serve api").map(drop)
}

fn with_a_ca(site: &Site<'_>) -> anyhow::Result<()> {
    site.sh("shoal service update -d --route wrong.example:80 api")?;
    site.sh(&format!("shoal cluster update --acme-directory https://{}:14000/dir --acme-ca pebble.pem", HOSTS[0]))?;
    for name in &NAMES[..2] {
        let mut serials = BTreeSet::new();
        for address in HOSTS {
            site.answers(address, &format!("-f -w '%{{http_version}}' -o /dev/null https://{name}/"), "2")?;
            serials.insert(site.sh(&format!(
                "openssl s_client -connect {address}:443 -servername {name} | openssl x509 -noout -serial"
            ))?);
        }
        ensure!(serials.len() == 1, "{serials:?}");
    }
    ensure!(site.sh("cat pebble.log")?.matches("Issued certificate").count() == 2);
    site.answers(
        HOSTS[0],
        "-w '%{http_code} %{redirect_url}' 'http://shop.example/a?b'",
        "308 https://shop.example/a?b",
    )?;
    site.shows("shoal route ls", "; DNS leads wrong.example to 172.31.0.1, which no host has")?;
    site.shows("shoal doctor --format '{{.Code}} {{.Object}}'", "CertificateMissing wrong.example")?;
    has(&site.on("m1", "shoal trace https://wrong.example")?.stdout, "FAIL cert")?;
    ensure!(site.sh("shoal trace https://shop.example/")?.matches("answers with 200").count() == 3);
    site.sh("shoal service update -d --route-rm wrong.example api")?;

    site.curl(HOSTS[2], "'https://api.example/missing?password=x'")?;
    eventually("the request is logged", SETTLE_TIMEOUT, || {
        let lines: Vec<Value> = site.on("m2", "shoal route logs --raw api.example")?.json()?;
        ensure!(lines.iter().all(|line| line["service"] == "api"), "{lines:?}");
        let line = lines.iter().find(|line| line["status"] == 404).context("no line")?;
        ensure!(line["path"] == "/missing" && line["client"] == "172.31.0.1" && line["task"] == "api.1", "{line}");
        Ok(())
    })
}

fn with_a_secret_and_a_canary(site: &Site<'_>) -> anyhow::Result<()> {
    let pem = |name| {
        format!(
            "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=own -addext subjectAltName=DNS:{name} -keyout - -out own.pem >own.key; cat own.key own.pem"
        )
    };
    site.sh(&format!("{} | shoal secret create tls -", pem("other.example")))?;
    let add = "shoal service update -d --route host=own.example,port=80,cert=tls api";
    has(&site.on("m1", add)?.failure(2)?, "its certificate is for other.example, and not for own.example")?;
    site.sh(&format!("{} | shoal secret update tls -", pem("own.example")))?;
    site.sh(add)?;
    site.answers(HOSTS[1], "--cacert own.pem https://own.example/", "api-")?;

    site.sh("shoal service update -d --route host=shop.example,port=80,weight=50 api")?;
    site.shows("shoal route ls", "shop.example api 80 50% 1")?;
    for service in ["api-", "web-"] {
        site.answers(HOSTS[0], "https://shop.example/", service)?;
    }
    site.sh("shoal service update -d --route-rm shop.example api").map(drop)
}

fn only_proxies_reach_the_ports_of_tasks(site: &Site<'_>) -> anyhow::Result<()> {
    let host = site.sh("shoal service ps api -f desired-state=running --format '{{.Node}}'")?;
    let rules = site.on(host.trim(), "nft list ruleset")?.success()?;
    ensure!(rules.contains("6100"), "{rules}");
    let own = HOSTS[host.trim()[1..].parse::<usize>()? - 1];
    let targets = format!("127.73.68.1 {own} 172.17.0.1");
    let each = format!(
        "for ip in {targets}; do for port in 61000 61001 61002; do (timeout 2 wget -qO- http://$ip:$port/ || true) & done; done; wait"
    );
    let seen = site.0.shoal(host.trim(), ["run", "--rm", "page", "sh", "-c", &each])?.success()?;
    ensure!(seen.is_empty(), "a container has reached {seen}");
    let seen = site.0.at_switch(["busybox", "sh", "-c", &each.replace(&targets, own)])?.success()?;
    ensure!(seen.is_empty(), "another machine has reached {seen}");
    Ok(())
}

fn a_stranger_at_a_routed_port_is_not_the_gateway(site: &Site<'_>) -> anyhow::Result<()> {
    site.sh("shoal service create -q --name both --network front --route host=shop.example,path=/both,port=80 -p 0.0.0.0:8085:80 \
         --constraint node.hostname==m1 --update-monitor 0s page serve")?;
    site.sh("shoal network create -d overlay --attachable strangers")?;
    let fetch = format!("wget -qO- http://{}:8085/cgi-bin/client", HOSTS[0]);
    site.shows(&format!("shoal run --rm --network strangers page {fetch}"), "240.")?;
    site.sh("shoal service rm both").map(drop)
}

fn during_changes(site: &Site<'_>) -> anyhow::Result<()> {
    let (lab, proxy) = (site.0, site.proxy("m2")?);
    site.without_loss(|| {
        site.sh("shoal service update -q --env-add RELEASE=2 web").context("a release")?;
        site.sh("shoal service rollback -q web").context("a rollback")?;
        let host = site.sh("shoal service ps web -f desired-state=running --format '{{.Node}}' | head -n1")?;
        site.sh(&format!(
            "shoal node update --availability drain --wait {0}; shoal node update --availability active {0}",
            host.trim()
        ))?;
        for host in ["m1", "m2"] {
            lab.lab(["kill", host])?.success()?;
            lab.lab(["start", host])?.success()?;
            eventually("it is back", SETTLE_TIMEOUT, || {
                has(&lab.shoal(host, ["info"])?.success()?, "Managers reached: yes")
            })?;
        }
        Ok(())
    })?;
    ensure!(site.proxy("m2")? == proxy, "the next daemon has not kept the proxy");
    site.on("m2", &format!("kill -9 {proxy}"))?.success()?;
    // The client waits in the kernel's queue.
    has(&site.curl(HOSTS[1], "https://shop.example/")?, "web-")?;
    ensure!(site.sh("cat pebble.log")?.matches("Issued certificate").count() == 2, "a new leader has ordered again");
    lab.lab(["power-off", "m3"])?.success()?;
    HOSTS[..2].iter().try_for_each(|address| site.answers(address, "'https://shop.example/?[1-10]' -f", "web-"))
}

fn without_routes(site: &Site<'_>) -> anyhow::Result<()> {
    let has_none = |host| {
        eventually("the proxy ends", SETTLE_TIMEOUT, || site.proxy(host)?.is_empty().then_some(()).context(host))
    };
    has(
        &site.on("m1", "shoal cluster update --proxy-constraint node.labels.edge==true")?.failure(2)?,
        "no host meets",
    )?;
    site.shows(
        "shoal cluster update --proxy-constraint node.hostname==m1; shoal info",
        "Proxies only on: node.hostname",
    )?;
    has_none("m2")?;
    site.sh("shoal service rm web api")?;
    has_none("m1")?;
    site.sh("shoal service create -q --name plain -p 80:80 --update-monitor 0s page serve")?;
    site.answers(HOSTS[1], "http://shop.example/", "plain-")
}
