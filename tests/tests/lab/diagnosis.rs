//! Everyday faults: `doctor` or one `trace` names the cause and the host, and the finding goes with the fault.

mod metrics;
mod partial;
mod paths;
mod slots;
mod spans;
mod workloads;

use anyhow::{Context as _, ensure};
use serde_json::Value;
use shoal_tests::{Lab, eventually};
use std::time::Duration;

const DETECTION_TIMEOUT: Duration = Duration::from_secs(90);
/// The exit status of `trace` and `doctor` if something does not work.
const BROKEN: i32 = 10;

fn shoal(lab: &Lab, line: &str) -> anyhow::Result<String> {
    lab.shoal("m1", line.split(' '))?.success()
}

fn sh(lab: &Lab, host: &str, script: &str) -> anyhow::Result<String> {
    lab.exec(host, ["sh", "-ec", script])?.success()
}

/// One task on this host. `rest`: flags, the image, and its arguments.
fn serve(lab: &Lab, name: &str, host: &str, rest: &str) -> anyhow::Result<String> {
    shoal(lab, &format!("service create --name {name} --constraint node.hostname=={host} {rest}"))
}

/// `expected`: nothing if the packet arrives, else the code, the hop and its host, as in `PathBroken underlay w2`.
fn traces(lab: &Lab, ends: &str, expected: &str) -> anyhow::Result<Value> {
    eventually(&format!("trace {ends} says {expected:?}"), DETECTION_TIMEOUT / 3, || {
        let output = lab.shoal("m1", format!("trace --format json {ends}").split(' '))?;
        let trace: Value = serde_json::from_str(&output.stdout).with_context(|| output.to_string())?;
        let hops = trace["Hops"].as_array().context("hops")?;
        let broken = hops.iter().filter(|hop| hop["State"] == "broken").flat_map(|hop| [&hop["Name"], &hop["Host"]]);
        let said: Vec<&str> = [&trace["Code"]].into_iter().chain(broken).filter_map(Value::as_str).collect();
        ensure!(said.join(" ").trim() == expected, "{trace:#}");
        ensure!(output.status.code() == Some(if expected.is_empty() { 0 } else { BROKEN }), "{output}");
        Ok(trace)
    })
}

fn says(of: &Value, words: &str) -> anyhow::Result<()> {
    ensure!(of["Message"].as_str().is_some_and(|message| message.contains(words)), "{words:?} is not in {of:#}");
    Ok(())
}

/// Waits until these are all findings, each as `CODE HOST OBJECT`. Returns them in that order.
fn finds(lab: &Lab, expected: &[&str]) -> anyhow::Result<Vec<Value>> {
    eventually(&format!("doctor finds {expected:?}"), DETECTION_TIMEOUT, || {
        let output = lab.shoal("m1", ["doctor", "--format", "json"])?;
        let mut found = output.stdout.lines().map(serde_json::from_str).collect::<Result<Vec<Value>, _>>()?;
        let status = match found.first() {
            None => 0,
            Some(first) => BROKEN - i32::from(first["Severity"] == "warning"),
        };
        ensure!(output.status.code() == Some(status), "{output}");
        // All hosts have this machine's disk.
        found.retain(|it| it["Code"] != "DiskFilling");
        let words = |it: &Value| ["Code", "Host", "Object"].map(|key| it[key].as_str().unwrap_or_default()).join(" ");
        let said = |it: &Value| words(it).split_whitespace().collect::<Vec<_>>().join(" ");
        found.sort_by_key(|it| expected.iter().position(|one| *one == said(it)));
        ensure!(found.iter().map(said).eq(expected.iter().copied()), "{output}");
        Ok(found)
    })
}

/// Runs `check` while a table of another program has this rule.
fn with_rule<T>(
    lab: &Lab,
    host: &str,
    hook: &str,
    rule: &str,
    check: impl FnOnce() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let table = format!("table inet other {{ chain guard {{ type filter hook {hook} priority 0; {rule}; }}; }}");
    lab.exec(host, ["nft", &table])?.success()?;
    let checked = check()?;
    sh(lab, host, "nft delete table inet other")?;
    Ok(checked)
}

fn overview(lab: &Lab) -> anyhow::Result<Value> {
    Ok(serde_json::from_str::<Value>(&shoal(lab, "support -o -")?)?["Overview"].take())
}
