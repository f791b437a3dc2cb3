//! Docker's container networking: runs its usual command lines with `shoal` instead of `docker`, and checks the results with
//! independent tools.

mod containers;
mod discovery;
mod links;
mod many;
mod one_host;
mod operations;
mod outside;
mod services;
mod terminal;

use anyhow::{Context as _, ensure};
use serde_json::Value;
use shoal_tests::{Lab, eventually};
use std::time::Duration;

const SETTLE_TIMEOUT: Duration = Duration::from_secs(15);

/// Runs `shoal run -d` on a host, with the tests' image.
fn run(lab: &Lab, host: &str, name: &str, args: &[&str], command: &[&str]) -> anyhow::Result<()> {
    let line = [&["run", "-d", "--name", name], args, &["page"], command].concat();
    lab.shoal(host, line)?.success().map(drop)
}

/// The output of `shoal inspect` for one container.
fn inspect(lab: &Lab, host: &str, name: &str) -> anyhow::Result<Value> {
    let found = lab.shoal(host, ["inspect", name])?.json::<Value>()?;
    found.into_iter().next().with_context(|| format!("{name} is there"))
}

/// The container's id, which is also the name of its network namespace.
fn id(lab: &Lab, host: &str, name: &str) -> anyhow::Result<String> {
    Ok(inspect(lab, host, name)?["Id"].as_str().context("an id")?.to_owned())
}

fn status(lab: &Lab, host: &str, name: &str) -> anyhow::Result<String> {
    Ok(inspect(lab, host, name)?["State"]["Status"].as_str().context("a status")?.to_owned())
}

/// The container's address on a network: `IPAddress`, `GlobalIPv6Address` or `MacAddress`.
fn on(lab: &Lab, host: &str, name: &str, network: &str, what: &str) -> anyhow::Result<String> {
    let seen = inspect(lab, host, name)?;
    let value = seen["NetworkSettings"]["Networks"][network][what].as_str().unwrap_or_default().to_owned();
    ensure!(!value.is_empty(), "{name} has no {what} on {network}: {seen}");
    Ok(value)
}

fn v4(lab: &Lab, host: &str, name: &str, network: &str) -> anyhow::Result<String> {
    on(lab, host, name, network, "IPAddress")
}

/// Runs a program of this machine in the container's network namespace.
fn inside(lab: &Lab, host: &str, name: &str, command: &[&str]) -> anyhow::Result<shoal_tests::Output> {
    lab.inside(host, &id(lab, host, name)?, command)
}

/// The answer that a container gets for a name.
fn dig(lab: &Lab, host: &str, from: &str, args: &[&str]) -> anyhow::Result<String> {
    let dig = [&["dig", "+short", "+time=2", "+tries=1", "@127.0.0.11"], args].concat();
    Ok(inside(lab, host, from, &dig)?.success()?.trim().to_owned())
}

/// Checks that a name does not resolve to this address. The query may go to an outside resolver, which a lab cannot
/// reach.
fn unknown(lab: &Lab, host: &str, from: &str, name: &str, address: &str) -> anyhow::Result<()> {
    let asked = inside(lab, host, from, &["dig", "+short", "+time=1", "+tries=1", "@127.0.0.11", name])?;
    ensure!(!asked.stdout.contains(address), "{from} can resolve {name}: {asked}");
    Ok(())
}

/// Fetches a page from a container.
fn get(lab: &Lab, host: &str, from: &str, url: &str) -> anyhow::Result<String> {
    let curl = ["curl", "-gsS", "--fail", "--max-time", "3", url];
    Ok(inside(lab, host, from, &curl)?.success()?.trim().to_owned())
}

/// Fetches a page from a host.
fn host_get(lab: &Lab, host: &str, url: &str) -> anyhow::Result<String> {
    let curl = ["curl", "-gsS", "--fail", "--max-time", "3", url];
    Ok(lab.exec(host, curl)?.success()?.trim().to_owned())
}

/// Checks that nothing answers at this URL.
fn unreachable(lab: &Lab, host: &str, from: &str, url: &str) -> anyhow::Result<()> {
    let curl = ["curl", "-gsS", "--fail", "--max-time", "1", url];
    let asked = inside(lab, host, from, &curl)?;
    ensure!(!asked.status.success(), "{from} reaches {url}: {asked}");
    Ok(())
}

/// Waits until a server answers.
fn serves(lab: &Lab, host: &str, url: &str) -> anyhow::Result<String> {
    eventually(&format!("{url} answers {host}"), SETTLE_TIMEOUT, || host_get(lab, host, url))
}

/// The output of `ip -j` on a host, or in the container that `netns` names.
fn links(lab: &Lab, host: &str, netns: Option<&str>) -> anyhow::Result<Vec<Value>> {
    let ip = ["ip", "-j", "-d", "addr"];
    match netns {
        Some(netns) => lab.inside(host, netns, ip)?.json(),
        None => lab.exec(host, ip)?.json(),
    }
}
