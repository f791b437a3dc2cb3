//! What people do to virtual machines: they copy, move, revert and reinstall them. The disk of a lab's host is its data directory.

mod copies;
mod joins;
mod leaves;
mod moves;
mod reverts;

use anyhow::{Context as _, ensure};
use serde_json::Value;
use shoal_tests::{Lab, Output, Shape, eventually, in_lab};
use std::{fs, path::PathBuf, process::Command, time::Duration};

const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
const M1: &str = "172.31.0.11";
const M2: &str = "172.31.0.12";
const M3: &str = "172.31.0.13";
const W1: &str = "172.31.0.101";
const W2: &str = "172.31.0.102";

fn run(lab: &Lab, host: &str, line: &str) -> anyhow::Result<Output> {
    lab.shoal(host, line.split(' '))
}

fn shoal(lab: &Lab, host: &str, line: &str) -> anyhow::Result<String> {
    run(lab, host, line)?.success()
}

fn control(lab: &Lab, line: &str) -> anyhow::Result<()> {
    lab.lab(line.split(' '))?.success().map(drop)
}

fn copy_dir(from: PathBuf, to: PathBuf) -> anyhow::Result<()> {
    ensure!(Command::new("cp").arg("-aT").arg(from).arg(to).status()?.success(), "cannot copy the disk");
    Ok(())
}

/// A copy of a host's disk. Its containers run on meanwhile.
fn snapshot(lab: &Lab, host: &str) -> anyhow::Result<PathBuf> {
    let copy = lab.dir(host)?.join("snapshot");
    control(lab, &format!("kill {host}"))?;
    copy_dir(lab.data(host)?.to_owned(), copy.clone())?;
    control(lab, &format!("start {host}")).map(|()| copy)
}

/// Switches a host off, and gives it this disk or an empty one.
fn replace_disk(lab: &Lab, host: &str, disk: Option<PathBuf>) -> anyhow::Result<()> {
    control(lab, &format!("power-off {host}"))?;
    fs::remove_dir_all(lab.data(host)?)?;
    disk.map_or(Ok(()), |disk| copy_dir(disk, lab.data(host)?.to_owned()))
}

/// Creates a service on a host, whose published port answers with its name.
fn create(lab: &Lab, at: &str, (name, port): (&str, u16), host: &str) -> anyhow::Result<()> {
    let line =
        format!("service create -d --name {name} --hostname {name} -p {port}:80 --constraint node.hostname=={host}");
    shoal(lab, at, &format!("{line} page serve")).map(drop)
}

/// What a client outside the cluster gets.
fn get(lab: &Lab, address: &str, port: u16, path: &str) -> anyhow::Result<String> {
    let page =
        lab.at_switch(["curl", "-sS", "--fail", "-m2", &format!("http://{address}:{port}/{path}")])?.success()?;
    Ok(page.trim().to_owned())
}

fn answers(lab: &Lab, address: &str, (name, port): (&str, u16)) -> anyhow::Result<()> {
    let page = eventually(&format!("{address}:{port} answers"), SETTLE_TIMEOUT, || get(lab, address, port, ""))?;
    ensure!(page == name, "{page} answers at the port of {name}");
    Ok(())
}

/// Waits until the command's output has this text, however its lines are wrapped.
fn says(lab: &Lab, host: &str, line: &str, text: &str) -> anyhow::Result<()> {
    eventually(&format!("'{line}' on {host} says {text}"), SETTLE_TIMEOUT, || {
        let said = run(lab, host, line)?;
        let words = Vec::from_iter(said.stdout.split_whitespace().chain(said.stderr.split_whitespace()));
        ensure!(words.join(" ").contains(text), "{said}");
        Ok(())
    })
}

/// Waits until the managers accept a change.
fn writes(lab: &Lab, at: &str) -> anyhow::Result<()> {
    let line = format!("node update --label-add written=yes {at}");
    eventually(&format!("{at} accepts a change"), SETTLE_TIMEOUT, || shoal(lab, at, &line).map(drop))
}

fn join(lab: &Lab, host: &str, role: &str, (manager, address): (&str, &str)) -> anyhow::Result<Output> {
    let token =
        eventually("there is a token", SETTLE_TIMEOUT, || shoal(lab, manager, &format!("join-token -q {role}")))?;
    run(lab, host, &format!("join --token {} {address}:2377", token.trim()))
}

fn has_voters(lab: &Lab, at: &str, count: usize) -> anyhow::Result<()> {
    eventually(&format!("{count} managers vote"), SETTLE_TIMEOUT, || {
        let nodes = run(lab, at, "node ls --format json")?.json::<Value>()?;
        let voters = nodes.iter().filter(|node| matches!(node["Raft"].as_str(), Some("leader" | "voter")));
        ensure!(voters.count() == count, "{nodes:?}");
        Ok(())
    })
}
