//! Certificates come when they can, and never get worse. The CA is pebble on m1, and a second one on w1 is for tests.

use anyhow::{Context as _, ensure};
use shoal_tests::{Shape, eventually, in_lab};
use std::{fs, time::Instant};

use super::{CA, HOSTS, SETTLE_TIMEOUT, Site, has};

const M1: &str = HOSTS[0];
const W1: &str = "172.31.0.101";
/// The lab's router, where nothing listens.
const ELSEWHERE: &str = "172.31.0.1";
const BINDING_KEY: &str = "c2hvYWwtdGVzdC1rZXktb2YtMzItYnl0ZXMtZWFjaC4";

impl Site<'_> {
    /// What a command that succeeds prints as its notes.
    fn notes(&self, line: &str) -> anyhow::Result<String> {
        self.sh(&format!("{line} 2>&1"))
    }

    /// A field of the certificate that w1 shows for the name.
    fn shown(&self, name: &str, field: &str) -> anyhow::Result<String> {
        self.sh(&format!("openssl s_client -connect {W1}:443 -servername {name} | openssl x509 -noout -{field}"))
    }

    /// Waits until a client that trusts only this root gets the page from both hosts.
    fn is_trusted(&self, root: &str, name: &str) -> anyhow::Result<()> {
        [M1, W1].iter().try_for_each(|at| self.answers(at, &format!("--cacert {root} https://{name}/"), "web-"))
    }

    fn resolve_in_cluster(&self, late: &str) -> anyhow::Result<()> {
        let names = format!("{W1} shop.example inside.example new.example\n{late} late.example\n");
        Ok(fs::write(self.0.dir("m1")?.join("names"), names)?)
    }

    fn resolve_at_ca(&self, name: &str) -> anyhow::Result<()> {
        let ask = "curl -sSf --noproxy '*' 127.0.0.1:8055";
        let record = format!(r#"'{{"host": "{name}", "addresses": ["{W1}"]}}'"#);
        self.sh(&format!("{ask}/clear-a -d {record}; {ask}/add-a -d {record}")).map(drop)
    }

    fn validations(&self, name: &str) -> anyhow::Result<usize> {
        let log = self.sh("cat pebble.log")?;
        Ok(log.lines().filter(|line| line.contains("Pulled a task") && line.contains(name)).count())
    }
}

#[test]
fn slow_certificates_come_when_they_can_and_never_get_worse() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        let site = &Site(lab);
        fs::write(lab.dir("m1")?.join("daemon.toml"), "metrics-listen = \"127.0.0.1:9323\"\n")?;
        lab.lab(["stop", "m1"])?.success()?;
        lab.lab(["start", "m1"])?.success()?;
        lab.import("page")?;
        site.resolve_in_cluster(ELSEWHERE)?;
        site.sh("mount --bind names /etc/hosts")?;
        let account = setting_a_ca_shows_its_answer(site).context("setting a CA")?;
        site.sh("shoal service create -q --name web --update-monitor 0s --route shop.example:80 \
                 --route late.example:80 --route inside.example:80 page serve")?;
        site.is_trusted("issuer.pem", "shop.example")?;
        a_renewal_gives_a_new_key(site).context("a renewal")?;
        secrets_are_read_or_refused(site).context("secrets")?;
        a_worker_has_keys_only_in_memory(site).context("keys")?;
        a_probe_hastens_the_order(site).context("the probe")?;
        a_ca_for_tests_replaces_nothing(site, &account).context("another CA")
    })
}

/// Returns the sentence with the account.
fn setting_a_ca_shows_its_answer(site: &Site<'_>) -> anyhow::Result<String> {
    let set = format!("shoal cluster update --acme-directory https://{M1}:14000/dir");
    has(&site.notes(&set)?, "warning: cannot register at")?;
    site.sh(&format!(
        "{CA} . {M1} 86400 shop.example={W1} new.example={W1} late.example={ELSEWHERE} inside.example={ELSEWHERE}"
    ))?;
    has(&site.notes(&format!("{set}-none --acme-ca pebble.pem"))?, "the CA answers with 404")?;
    let refused = site.notes(&format!("{set} --acme-email 'a(b@shop.example'"))?;
    has(&refused, "the account lacks your address: the CA says")?;
    let account = site.notes("shoal cluster update --acme-email ops@shop.example")?;
    has(&account, "The CA has registered this cluster as https://")?;
    ensure!(refused.starts_with(&account), "another address has led to another account: {refused}{account}");
    Ok(account)
}

fn a_renewal_gives_a_new_key(site: &Site<'_>) -> anyhow::Result<()> {
    let key = site.shown("shop.example", "pubkey")?;
    site.sh("shoal route renew Shop.Example/cart")?;
    eventually("another key is shown", SETTLE_TIMEOUT, || {
        (site.shown("shop.example", "pubkey")? != key).then_some(()).context("the old key")
    })?;
    site.is_trusted("issuer.pem", "shop.example")?;
    has(&site.sh("shoal audit")?, "RenewCertificate shop.example")?;
    site.on("m1", "shoal route renew none.example")?.failure(3)?;

    let issuer = site.shown("shop.example", "issuer")?;
    has(&site.sh("shoal route ls")?, &format!(", by {}", issuer.rsplit('=').next().unwrap_or_default().trim()))?;
    let end = site.sh(&format!("date +%s -d '{}'", site.shown("shop.example", "enddate")?.replace("notAfter=", "")))?;
    let series = r#"shoal_route_certificate_expiry_time_seconds{name="shop.example",source="acme"}"#;
    has(&site.sh("curl -sSf --noproxy '*' 127.0.0.1:9323/metrics")?, &format!("{series} {}", end.trim()))
}

fn secrets_are_read_or_refused(site: &Site<'_>) -> anyhow::Result<()> {
    site.sh("request() { openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=$1 -keyout $1.key -addext $2 $3; }
         sign() { openssl x509 -req -copy_extensions copy -CA $1.crt -CAkey $1.key -days $2; }
         request root keyUsage=keyCertSign -x509 >root.crt
         request middle basicConstraints=critical,CA:true | sign root 9 >middle.crt
         for name in own next; do request $name subjectAltName=DNS:own.example | sign middle 9 >$name.crt; done
         request old subjectAltName=DNS:own.example | sign middle -1 >old.crt")?;
    // A byte order mark, the wrong order, CRLF, and no newline between two blocks.
    site.sh(r#"{ printf '\357\273\277%s' "$(cat middle.crt)"; cat own.key; echo my note; cat own.crt; } |
               sed 's/$/\r/' | shoal secret create tls -"#)?;
    let add = |host| format!("shoal service update -d --route-add host={host},port=80,cert=tls web");
    has(&site.on("m1", &add("other.example"))?.failure(2)?, "is for own.example, and not for other.example")?;
    site.sh(&add("own.example"))?;
    site.is_trusted("root.crt", "own.example")?;
    let update = |files| format!("cat {files} | shoal secret update tls -");
    has(&site.on("m1", &update("old.crt middle.crt old.key"))?.failure(2)?, "has expired")?;
    has(&site.on("m1", &update("next.crt middle.crt own.key"))?.failure(2)?, "its key does not belong")?;
    has(&site.on("m1", "shoal route renew own.example")?.failure(2)?, "shoal secret update")?;

    // The new secret has the version of the removed one.
    site.sh("shoal service update -d --route-rm own.example web; shoal secret rm tls
             cat next.crt middle.crt next.key | shoal secret create tls -")?;
    site.sh(&add("own.example"))?;
    let serial = site.sh("openssl x509 -noout -serial -in next.crt")?;
    eventually("the new secret is served", SETTLE_TIMEOUT, || has(&site.shown("own.example", "serial")?, serial.trim()))
}

/// w1 serves `next.key`. A line of that key is searched as text, and as the array of numbers that JSON makes of bytes.
fn a_worker_has_keys_only_in_memory(site: &Site<'_>) -> anyhow::Result<()> {
    let key = fs::read_to_string(site.0.dir("m1")?.join("next.key"))?;
    let line = key.lines().nth(2).context("a line of the key")?;
    let numbers = Vec::from_iter(line.bytes().map(|byte| byte.to_string())).join(",");
    let files_in = |places: &str| {
        site.on("w1", &format!("grep -rlsF --devices=skip -e '{line}' -e '{numbers}' {places} || true"))?.success()
    };
    // This also shows that the search can find the key.
    eventually("the key is in a tmpfs", SETTLE_TIMEOUT, || {
        let files = files_in("/run/shoal")?.replace('\n', " ");
        let types = site.on("w1", &format!("stat -f -c %T {files}"))?.success()?;
        ensure!(types.lines().all(|it| it == "tmpfs"), "{files}: {types}");
        Ok(())
    })?;
    let (data, dir) = (site.0.data("w1")?, site.0.dir("w1")?);
    let on_disk = files_in(&format!("'{}' '{}/daemon.log'", data.display(), dir.display()))?;
    ensure!(on_disk.is_empty(), "the key is in {on_disk}");
    Ok(())
}

fn a_probe_hastens_the_order(site: &Site<'_>) -> anyhow::Result<()> {
    // After the second failure, the schedule waits longer than this test does.
    eventually("two orders have failed", SETTLE_TIMEOUT, || {
        (site.validations("late.example")? >= 2).then_some(()).context("fewer")
    })?;
    site.shows("shoal route ls", "DNS leads late.example to 172.31.0.1, which no host has")?;
    site.resolve_at_ca("late.example")?;
    site.resolve_in_cluster(W1)?;
    let mended = Instant::now();
    site.is_trusted("issuer.pem", "late.example")?;
    eprintln!("the certificate has come {:?} after the name was mended", mended.elapsed());

    // The probe of this name has passed all the time, and the CA fails.
    let failed = site.on("m1", "shoal route renew inside.example")?.failure(1)?;
    has(&failed, "inside.example: the CA says")?;
    has(&failed, "from inside the cluster the name leads to a proxy")?;
    ensure!(site.validations("inside.example")? <= 6, "{}", site.sh("cat pebble.log")?);
    site.resolve_at_ca("inside.example")?;
    // The command may get the failure of an attempt that was under way.
    eventually("it is renewed", SETTLE_TIMEOUT, || site.sh("shoal route renew inside.example"))?;
    site.is_trusted("issuer.pem", "inside.example")
}

fn a_ca_for_tests_replaces_nothing(site: &Site<'_>, account: &str) -> anyhow::Result<()> {
    let start =
        format!("mkdir staging; EAB_KEY={BINDING_KEY} {CA} staging {W1} 86400 new.example={W1} shop.example={W1}");
    site.on("w1", &start)?.success()?;
    let serial = site.shown("shop.example", "serial")?;
    let set =
        format!("shoal cluster update --acme-directory 'https://{W1}:14000/dir?staging' --acme-ca staging/pebble.pem");
    has(&site.notes(&set)?, "set --acme-eab-kid")?;
    let bind = |key| format!("echo {key} | {set} --acme-eab-kid customer --acme-eab-key-file -");
    has(&site.on("m1", &bind("d3Jvbmc"))?.failure(2)?, "the CA says")?;
    has(&site.notes(&bind(BINDING_KEY))?, "The CA has registered this cluster")?;
    site.sh("shoal service update -d --route-add new.example:80 web")?;
    site.is_trusted("staging/issuer.pem", "new.example")?;
    has(&site.sh("shoal route ls")?, "shop.example: it keeps its certificate")?;
    has(&site.on("m1", "shoal route renew shop.example")?.failure(2)?, "--force")?;
    let told =
        site.sh("shoal info --format json; shoal audit")? + &fs::read_to_string(site.0.dir("m1")?.join("daemon.log"))?;
    ensure!(!told.contains(BINDING_KEY), "the key of the binding is shown");

    let back =
        site.notes(&format!("shoal cluster update --acme-directory https://{M1}:14000/dir --acme-ca pebble.pem"))?;
    ensure!(back == account, "the cluster has another account: {back}");
    site.is_trusted("issuer.pem", "new.example")?;
    ensure!(site.shown("shop.example", "serial")? == serial, "a valid certificate was replaced");
    Ok(())
}
