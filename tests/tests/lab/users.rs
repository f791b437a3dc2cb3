//! Users with keys: what they may do, the audit, and a rotation of the CA beneath them.

use std::{
    fs,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use anyhow::{Context as _, ensure};
use serde_json::Value;
use shoal_tests::{Lab, Output, Shape, eventually, in_lab};

const SETTLE_TIMEOUT: Duration = Duration::from_secs(90);
const MANAGERS: &str = "tls://172.31.0.11 tls://172.31.0.12 tls://172.31.0.13";
const CANARY: &str = "canary-5e1b";

/// Runs a line of the shell as a user whose machine has the address of w1, and no daemon.
fn remote(lab: &Lab, line: &str) -> anyhow::Result<Output> {
    let home = lab.dir("w1")?;
    let line =
        format!("unset SHOAL_HOST; cd '{}'; export SHOAL_CONFIG=config SHOAL_CONTEXT=ana; {line}", home.display());
    lab.exec("w1", ["sh", "-c", &line])
}

fn root(lab: &Lab, host: &str, line: &str) -> anyhow::Result<String> {
    Ok(lab.shoal(host, line.split(' '))?.success()?.trim().to_owned())
}

fn has(text: String, part: &str) -> anyhow::Result<()> {
    ensure!(text.contains(part), "expected {part:?} in: {text}");
    Ok(())
}

fn stack(lab: &Lab, file: &str, more: &str) -> anyhow::Result<()> {
    let text = format!(
        "services:\n  web:\n    image: page\n    command: [sh, -c, 'echo up; exec idle']\n    secrets: [key]\n    {more}\n    \
         deploy: {{update_config: {{monitor: 0s}}, placement: {{constraints: [node.hostname==w1]}}}}\nsecrets:\n  key: {{file: key}}\n"
    );
    fs::write(lab.dir("w1")?.join("key"), CANARY)?;
    Ok(fs::write(lab.dir("w1")?.join(file), text)?)
}

fn audit(lab: &Lab, host: &str) -> anyhow::Result<Vec<String>> {
    let records = lab.shoal(host, ["audit", "--format", "json"])?.json::<Value>()?;
    let line = |record: &Value| {
        let [user, action, target, refusal] = ["User", "Action", "Target", "Refusal"].map(|key| record[key].as_str());
        let refused = if refusal == Some("") { "" } else { " refused" };
        format!(
            "{} {}{refused}",
            user.unwrap_or_default(),
            [action, target].map(Option::unwrap_or_default).join(" ").trim()
        )
    };
    Ok(records.iter().map(line).collect())
}

#[test]
fn users_stay_in_their_stacks_and_work_on_through_a_rotation() -> anyhow::Result<()> {
    in_lab(Shape { managers: 3, workers: 2 }, |lab| {
        lab.import("page")?;
        let invitation = root(lab, "m1", "user create ana --grant deploy:shop")?;
        let create = |name| format!("shoal context create {name} {MANAGERS} --invitation {invitation}");
        remote(lab, &create("ana"))?.success()?;
        has(remote(lab, &create("again"))?.failure(8)?, "used already")?;
        root(lab, "m1", "user create ci --grant admin --no-invitation")?;
        let token = root(lab, "m1", "token create --user ci --ttl 1h")?;
        let ci = format!("SHOAL_TOKEN={token} shoal -H tls://172.31.0.12");
        a_user_deploys_one_stack_and_sees_no_other(lab, &ci).context("stacks")?;
        a_viewer_reads_no_password(lab).context("contents")?;
        only_roots_containers_reach_a_link_local_address(lab).context("link-local")?;
        the_ca_is_replaced_beneath_users_and_hosts(lab, &ci).context("rotation")?;
        streams_end_with_their_key(lab).context("streams")
    })
}

fn a_user_deploys_one_stack_and_sees_no_other(lab: &Lab, ci: &str) -> anyhow::Result<()> {
    stack(lab, "plain.yml", "")?;
    stack(lab, "root.yml", "volumes: ['/etc:/host:ro']")?;
    remote(lab, &format!("{ci} stack deploy -c plain.yml bank"))?.success()?;
    remote(lab, "shoal stack deploy -c plain.yml shop")?.success()?;
    has(remote(lab, "shoal service logs shop_web")?.success()?, "up")?;
    has(remote(lab, "shoal exec shop_web.1 cat /run/secrets/key")?.success()?, CANARY)?;
    has(remote(lab, "shoal run --rm --name shop_job page echo ran")?.success()?, "ran")?;
    for stack in ["shop", "bank"] {
        remote(lab, &format!("{ci} volume create --node w1 {stack}_data"))?.success()?;
    }
    remote(lab, "shoal network inspect shop_default")?.success()?;
    for list in [
        "volume ls --node w1",
        "stack ls",
        "service ls",
        "secret ls",
        "network ls",
        "ps --node w1",
        "node ps w1",
        "events --since 1h --until 0s",
    ] {
        let shown = remote(lab, &format!("shoal {list}"))?.success()?;
        ensure!(shown.contains("shop") && !shown.contains("bank"), "{list}: {shown}");
    }
    has(remote(lab, "shoal events --since 1h --until 0s -f type=service")?.success()?, "shoal.user=ana")?;
    for (line, status, why) in [
        ("service inspect bank_web", 3, "no service"),
        ("service logs bank_web", 3, "no service"),
        ("service logs bank_web.1", 3, "no service"),
        ("exec bank_web.1 true", 3, "bank_web.1"),
        ("stack rm bank", 8, "deploy:bank"),
        ("stack deploy -c root.yml shop", 8, "mounts:shop"),
        ("service update -d --secret-add bank_key shop_web", 8, "use:bank"),
        ("exec --privileged shop_web.1 true", 8, "capabilities:shop"),
        ("tag page other", 8, "images"),
        ("join-token worker", 8, "admin"),
    ] {
        has(remote(lab, &format!("shoal {line}"))?.failure(status).context(line)?, why)?;
    }
    let said = remote(lab, "shoal node update --availability drain --force w1")?.failure(8)?;
    ensure!(said.contains("admin") && !said.contains("will stop"), "{said}");
    root(lab, "m1", "user update ana --grant-add mounts:shop")?;
    remote(lab, "shoal stack deploy -c root.yml shop")?.success()?;
    root(lab, "m1", "user update ana --grant-rm mounts:shop")?;
    has(remote(lab, "shoal exec shop_web.1 true")?.failure(8)?, "mounts:shop")?;

    let records = audit(lab, "m3")?;
    for line in [
        "ci DeployStack bank",
        "ana Exec shop_web.1 cat",
        "ana RemoveStack bank refused",
        "ana GetJoinToken refused",
        "unknown Join w2 worker",
    ] {
        ensure!(records.iter().filter(|record| *record == line).count() == 1, "{line}: {records:#?}");
    }
    let shown = root(lab, "m2", "audit")?;
    ensure!(shown.contains("172.31.0.101 via m1") && !shown.contains(CANARY), "{shown}");
    ensure!(!shown.contains("CheckNetwork"), "{shown}");
    Ok(())
}

fn a_viewer_reads_no_password(lab: &Lab) -> anyhow::Result<()> {
    let create = "service create -q --no-resolve-image --update-monitor 0s --constraint node.hostname==w1";
    root(lab, "m1", &format!("{create} --name vault -e PASSWORD={CANARY} page idle"))?;
    root(lab, "m1", &format!("run -d --name vault_job -e PASSWORD={CANARY} page idle"))?;
    lab.exec("m1", ["sh", "-ec", &format!("echo PASSWORD={CANARY} | shoal config create vault_file -")])?.success()?;
    for (grant, sees) in [("view:*", false), ("deploy:vault*", true)] {
        root(lab, "m1", &format!("user update ana --grant-add {grant}"))?;
        for line in ["service inspect vault", "inspect vault.1", "inspect --node m1 vault_job"] {
            let shown = remote(lab, &format!("shoal {line}"))?.success()?;
            ensure!(shown.contains("PASSWORD") && shown.contains(CANARY) == sees, "{grant}, {line}: {shown}");
        }
        let shown = remote(lab, "shoal config inspect --pretty vault_file")?.success()?;
        ensure!(shown.contains(CANARY) == sees, "{grant}: {shown}");
        root(lab, "m1", &format!("user update ana --grant-rm {grant}"))?;
    }
    root(lab, "m1", "service rm vault")?;
    root(lab, "m1", "rm -f vault_job").map(drop)
}

/// The server is on w2. The tasks are on an overlay of w1, and the containers on a bridge of m1.
fn only_roots_containers_reach_a_link_local_address(lab: &Lab) -> anyhow::Result<()> {
    let serve = "ip address add 169.254.77.7/32 dev lo; timeout 120 python3 -m http.server -b 169.254.77.7 -d /sys 98 >/dev/null 2>&1 &";
    let fetch = "timeout 5 wget -qO /dev/null http://169.254.77.7:98/";
    lab.exec("w2", ["sh", "-ec", serve])?.success()?;
    for host in ["m1", "w1"] {
        lab.exec(host, ["ip", "route", "add", "169.254.77.7", "via", "172.31.0.102"])?.success()?;
    }
    for line in [format!("exec bank_web.1 {fetch}"), format!("run --rm page {fetch}")] {
        eventually(&line, std::time::Duration::from_secs(30), || root(lab, "m1", &line))?;
    }
    for line in [format!("exec shop_web.1 {fetch}"), format!("run --rm --name shop_fetch page {fetch}")] {
        let said = if line.starts_with("exec") {
            lab.shoal("m1", line.split(' '))?
        } else {
            remote(lab, &format!("shoal {line}"))?
        };
        ensure!(!said.status.success() && said.stderr.contains("refused"), "{line}: {said}");
    }
    Ok(())
}

/// The leader is killed, and a worker is cut off, while a user writes.
fn the_ca_is_replaced_beneath_users_and_hosts(lab: &Lab, ci: &str) -> anyhow::Result<()> {
    let (old_token, old_key) =
        (root(lab, "m1", "join-token -q worker")?, remote(lab, "cat config/contexts/ana/key")?.success()?);
    let old_identity = fs::read(lab.data("w2")?.join("identity"))?;
    let nodes = lab.shoal("m1", ["node", "ls", "--format", "json"])?.json::<Value>()?;
    let leader = nodes.iter().find(|node| node["ManagerStatus"] == "Leader").and_then(|node| node["Hostname"].as_str());
    let leader = leader.context("a leader")?;
    let (other, address) = if leader == "m3" { ("m2", "172.31.0.12") } else { ("m3", "172.31.0.13") };
    lab.lab(["kill", "w2"])?.success()?;
    let writer = ci.replace("172.31.0.12", address);
    let ends = AtomicBool::new(false);
    let written = thread::scope(|scope| {
        let writing = scope.spawn(|| {
            let mut written = 0;
            while !ends.load(Ordering::Relaxed) {
                remote(lab, &format!("echo {CANARY} | {writer} secret create s{written} -"))?.success()?;
                written += 1;
                thread::sleep(Duration::from_millis(200));
            }
            anyhow::Ok(written)
        });
        let rotated = (|| {
            has(lab.shoal(other, ["ca", "rotate"])?.failure(5)?, "down: w2")?;
            lab.lab(["kill", leader])?.success()?;
            lab.lab(["start", "w2"])?.success()?;
            lab.lab(["start", leader])?.success()?;
            eventually("the rotation has ended", SETTLE_TIMEOUT, || {
                let status = root(lab, other, "ca status --format {{.Rotation}}{{.Waiting}}{{.Down}}")?;
                ensure!(status == "[][]", "{status}");
                Ok(())
            })
        })();
        ends.store(true, Ordering::Relaxed);
        rotated.and(writing.join().map_err(|_| anyhow::anyhow!("the writer has panicked"))?)
    })?;
    let records = audit(lab, leader)?;
    for line in (0..written).map(|n| format!("ci CreateFile secret s{n}")) {
        ensure!(records.iter().filter(|record| **record == line).count() == 1, "{line}: {records:#?}");
    }

    has(remote(lab, "shoal service logs shop_web")?.success()?, "up")?;
    ensure!(remote(lab, "cat config/contexts/ana/key")?.success()? != old_key, "the context has the new CA");
    remote(lab, &format!("{ci} node ls"))?.success()?;
    // Its store still knows its cluster.
    lab.lab(["stop", other])?.success()?;
    lab.lab(["start", other])?.success()?;
    eventually("it is a manager again", SETTLE_TIMEOUT, || root(lab, other, "node ls"))?;

    lab.lab(["stop", "w2"])?.success()?;
    fs::write(lab.data("w2")?.join("identity"), old_identity)?;
    lab.lab(["start", "w2"])?.success()?;
    eventually("the old certificate is refused", SETTLE_TIMEOUT, || {
        has(root(lab, leader, "node inspect --format {{.Status.State}} w2")?, "down")
    })?;
    root(lab, "w2", "leave --force")?;
    has(lab.shoal("w2", ["join", "--token", &old_token, address])?.failure(8)?, "not valid")?;
    root(lab, "w2", &format!("join --token {} {address}", root(lab, other, "join-token -q worker")?))?;
    has(lab.shoal(other, ["ca", "rotate", "--force"])?.success()?, "sha256:")?;
    remote(lab, &format!("{ci} node ls"))?.success().map(drop)
}

fn streams_end_with_their_key(lab: &Lab) -> anyhow::Result<()> {
    let follow = "shoal service logs -f shop_web >followed; echo ended $? >>followed";
    thread::scope(|scope| {
        scope.spawn(|| remote(lab, &format!("timeout 120 sh -c '{follow}'")));
        let followed =
            |what| eventually(what, SETTLE_TIMEOUT, || has(fs::read_to_string(lab.dir("w1")?.join("followed"))?, what));
        followed("up")?;
        root(lab, "m1", "user rm ana")?;
        followed("ended")
    })?;
    has(remote(lab, "shoal service ls")?.failure(8)?, "do not know this key")?;
    let brief = root(lab, "m1", "token create --user ci --ttl 1s")?;
    eventually("the token has expired", SETTLE_TIMEOUT, || {
        has(remote(lab, &format!("SHOAL_TOKEN={brief} shoal -H tls://172.31.0.11 node ls"))?.failure(8)?, "expired")
    })
}
