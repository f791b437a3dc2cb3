//! `docs/guides/load-balancer.md`. `m1` is the cluster, `w1` the balancer, and the lab's router the office.

use anyhow::{Context as _, ensure};
use serde_json::Value;
use shoal_tests::{eventually, in_lab_without_cluster};

use super::{Guide, M1, SETTLE_TIMEOUT, SHAPE};

const OFFICE: &str = "172.31.0.1";
const BALANCER: &str = "172.31.0.101";
const CERTIFICATE: &str = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=shop \
    -addext subjectAltName=DNS:shop.example.com -keyout key.pem -out ca.pem; cat ca.pem key.pem >site.pem";

#[test]
fn haproxy_names_the_visitor_in_both_of_its_modes() -> anyhow::Result<()> {
    in_lab_without_cluster(SHAPE, |lab| {
        let mut guide = Guide::open(lab, "load-balancer")?;
        let set = &format!("export OFFICE={OFFICE}/32 BALANCER={BALANCER}/32 HOST_1={M1} IMAGE=page");
        guide.sh("m1", &format!("{CERTIFICATE}; shoal init --advertise-addr {M1}"))?.success()?;
        lab.import_with("page", &[r#"CMD ["sh", "-c", "echo staff >/www/admin; exec serve"]"#])?;
        guide.next("m1", set)?;

        guide.next("w1", set)?;
        passes_checks(&guide, 1)?;
        eventually("doctor explains the loop", SETTLE_TIMEOUT, || {
            answers(&guide, OFFICE, "-L --max-redirs 12 https://shop.example.com/", "308 1.1")?;
            let said = guide.sh("m1", "shoal doctor")?.stdout;
            ensure!(said.contains("BalancerUntrusted") && said.contains(BALANCER), "{said}");
            Ok(())
        })?;
        guide.next("m1", set)?;
        knows_visitors(&guide, "over-http", "1.1")?;
        ensure!(guide.next("m1", "")?.contains(&format!(r#""client":"{OFFICE}""#)));

        guide.next("m1", set)?;
        let header = format!("curl -sSf -m 5 --noproxy '*' --haproxy-protocol http://{M1}/healthz");
        eventually("the proxy reads the header", SETTLE_TIMEOUT, || guide.sh("w1", &header)?.success())?;
        ensure!(lab.at_switch(["sh", "-c", &header])?.stderr.contains("400"), "a stranger's header was read");
        knows_visitors(&guide, "without-a-header", "1.1")?;
        guide.next("w1", set)?;
        passes_checks(&guide, 2)?;
        knows_visitors(&guide, "over-tcp", "2")?;
        guide.end()
    })
}

/// Waits until HAProxy has got a good answer from this many servers.
fn passes_checks(guide: &Guide<'_>, servers: usize) -> anyhow::Result<()> {
    eventually("HAProxy's checks pass", SETTLE_TIMEOUT, || {
        let table = guide.sh("w1", "curl -sSf -m 5 --noproxy '*' 'http://127.0.0.1:8404/;csv'")?.success()?;
        ensure!(table.matches("L7OK,200").count() == servers, "{table}");
        Ok(())
    })
}

/// Asks through the balancer, with a claim to be in the office. `expected` is the status and the version of HTTP.
fn answers(guide: &Guide<'_>, visitor: &str, words: &str, expected: &str) -> anyhow::Result<()> {
    let curl = format!(
        "curl -sS -m 15 --noproxy '*' --cacert '{}/ca.pem' --connect-to ::{BALANCER}: -H 'X-Forwarded-For: {OFFICE}' \
         -o /dev/null -w '%{{http_code}} %{{http_version}}' {words}",
        guide.dir.display()
    );
    let output = if visitor == OFFICE { guide.lab.at_switch(["sh", "-c", &curl])? } else { guide.sh("m1", &curl)? };
    ensure!(output.stdout == expected, "expected {expected}: {output}");
    Ok(())
}

/// `allow` and the log have the visitor's address, at both ports. `mark` is a path that tells these requests from earlier ones.
fn knows_visitors(guide: &Guide<'_>, mark: &str, version: &str) -> anyhow::Result<()> {
    let admin = "https://shop.example.com/admin";
    eventually("the office is admitted", SETTLE_TIMEOUT, || answers(guide, OFFICE, admin, &format!("200 {version}")))?;
    answers(guide, M1, admin, &format!("403 {version}")).context(mark.to_owned())?;
    answers(guide, M1, &format!("https://shop.example.com/{mark}"), &format!("404 {version}"))?;
    answers(guide, M1, &format!("http://shop.example.com/{mark}"), "308 1.1")?;
    eventually("the log names the visitor", SETTLE_TIMEOUT, || {
        let mut lines = guide.sh("m1", "shoal route logs --raw web")?.json::<Value>()?;
        lines.retain(|line| line["path"] == format!("/{mark}"));
        ensure!(lines.len() == 2 && lines.iter().all(|line| line["client"] == M1), "{lines:?}");
        Ok(())
    })
}
