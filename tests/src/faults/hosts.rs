//! The faults of one host: its daemon, its kernel, and its way to the managers.

use std::thread;

use anyhow::{Context as _, ensure};
use rand::seq::IndexedRandom as _;

use super::{
    LASTS, RECOVERY_TIMEOUT,
    stage::Stage,
    tampering::{Tampering, signal},
};
use crate::eventually;

pub(super) fn agent_killed(stage: &Stage) -> anyhow::Result<()> {
    stage.lab.lab(["kill", "w1"])?.success()?;
    stage.start(&["w1"])
}

pub(super) fn no_managers(stage: &Stage) -> anyhow::Result<()> {
    stage.lab.lab(["kill", "m1", "m2", "m3", "w1", "w2"])?.success()?;
    stage.start(&["w1", "w2"])?;
    thread::sleep(LASTS);
    stage.start(&["m1", "m2", "m3"])
}

/// Deletes everything of Shoal that an administrator could delete by mistake. The reconciler must restore it.
const SABOTAGE: &str = "nft flush ruleset
for ns in /run/shoal/netns/*; do
    nsenter --net=$ns nft flush ruleset
    for link in $(nsenter --net=$ns ip -o link show type vxlan | cut -d: -f2); do
        nsenter --net=$ns ip link delete $link
    done
done";

/// Prints everything that the reconciler maintains on a host, without counters and random numbers. The chains and sets of a
/// table are sorted, because `nft` lists them in the order of their creation.
const PICTURE: &str = "look() {
    echo \"== $1\"
    $2 nft list tables | sort | while read table; do
        $2 nft -s list $table | awk '/^\t(chain|set|map) / { part = $1 $2 } NF && !/^}/ { print part, $0 }' | sort -s -t ' ' -k 1,1
    done
    $2 ip -br link | sed 's/@[^ ]*//' | sort
    $2 ip -br address | sed 's/@[^ ]*//; /^wg0/s/ fe80:[^ ]*//' | sort
    $2 bridge fdb show | grep -v ' dev lo ' | sort
    $2 ip neigh show nud permanent | sort
    $2 ip route
}
look host
for ns in /run/shoal/netns/*; do look $ns \"nsenter --net=$ns\"; done";

/// Deletes Shoal's rules and links on a worker, while `meanwhile` makes this hard to notice or repair. Then checks that
/// everything is restored.
fn sabotage_and(stage: &Stage, meanwhile: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
    let picture = || stage.lab.exec("w1", ["sh", "-c", PICTURE])?.success();
    // Two equal pictures in a row show that no change is in progress.
    let before = eventually("the worker's kernel stops changing", RECOVERY_TIMEOUT, || {
        let (one, other) = (picture()?, picture()?);
        same(&one, &other)?;
        Ok(one)
    })?;
    meanwhile()?;
    eventually("the worker's kernel is restored", RECOVERY_TIMEOUT, || same(&before, &picture()?))
}

fn same(before: &str, now: &str) -> anyhow::Result<()> {
    let differs = before.lines().zip(now.lines()).find(|(before, now)| before != now);
    ensure!(
        before == now,
        "{} lines, then {}; the first that differs: {differs:?}",
        before.lines().count(),
        now.lines().count()
    );
    Ok(())
}

pub(super) fn sabotage(stage: &Stage) -> anyhow::Result<()> {
    sabotage_and(stage, || delete_all(stage))
}

pub(super) fn delete_all(stage: &Stage) -> anyhow::Result<()> {
    stage.lab.exec("w1", ["sh", "-c", SABOTAGE])?.success().map(drop)
}

/// Creates more changes in each namespace than a socket's buffer holds.
const STORM: &str = "storm() {
    for n in $(seq 500); do
        echo address add 127.9.9.9/32 dev lo
        echo address delete 127.9.9.9/32 dev lo
    done | $1 ip -batch -
}
storm
for ns in /run/shoal/netns/*; do storm \"nsenter --net=$ns\"; done";

/// Stops the daemon while many changes fill its netlink sockets, so that it gets no notification of the deletions after
/// that.
pub(super) fn notifications_lost(stage: &Stage) -> anyhow::Result<()> {
    sabotage_and(stage, || {
        let pid = stage.lab.daemon("w1")?.to_string();
        signal("-STOP", &pid)?;
        let done = stage.lab.exec("w1", ["sh", "-c", STORM]).and_then(|storm| storm.success());
        let done = done.and_then(|_| delete_all(stage));
        signal("-CONT", &pid)?;
        done
    })
}

/// Makes every other `sendto` fail, also those to the kernel, as if the kernel had no memory or were busy.
pub(super) fn kernel_refuses(stage: &Stage) -> anyhow::Result<()> {
    let errno = ["ENOBUFS", "EBUSY", "EEXIST"].choose(&mut rand::rng()).copied().unwrap_or("ENOBUFS");
    sabotage_and(stage, || {
        let tampering = Tampering::begin(stage, "w1", "sendto", &format!("error={errno}:when=1+2"))?;
        delete_all(stage)?;
        tampering.last(LASTS)
    })
}

pub(super) fn kernel_slow(stage: &Stage) -> anyhow::Result<()> {
    sabotage_and(stage, || {
        let tampering = Tampering::begin(stage, "w1", "sendto", "delay_enter=100000")?;
        delete_all(stage)?;
        tampering.last(LASTS)
    })
}

pub(super) fn reboot(stage: &Stage) -> anyhow::Result<()> {
    stage.shoal("m1", &["service", "create", "--detach", "--name", "deployed", "--replicas", "10", "page", "idle"])?;
    let leader = stage.leader()?;
    stage.lab.lab(["power-off", &leader])?.success()?;
    stage.start(&[&leader])?;
    eventually("all ten run", RECOVERY_TIMEOUT, || {
        let services = stage.shoal("w1", &["service", "ls"]).or_else(|_| stage.shoal("m1", &["service", "ls"]))?;
        let line = services.lines().find(|l| l.contains("deployed")).context("it is not listed")?;
        ensure!(line.contains("10/10"), "{line}");
        Ok(())
    })?;
    let asked = stage.leader()?;
    stage.shoal(&asked, &["service", "rm", "deployed"]).map(drop)
}

pub(super) fn exhaustion(stage: &Stage) -> anyhow::Result<()> {
    stage.shoal("m1", &["network", "create", "-d", "overlay", "--subnet", "192.168.77.0/28", "small"])?;
    let create = ["service", "create", "--detach", "--name", "full", "--network", "small", "--replicas", "40"];
    stage.shoal("m1", &[&create[..], &["page", "idle"]].concat())?;
    let running = || {
        let tasks =
            stage.lab.shoal("m1", ["service", "ps", "full", "--format", "json"])?.json::<serde_json::Value>()?;
        let address = |t: &serde_json::Value| t["Endpoints"][0]["IPv4"].as_str().map(str::to_owned);
        let running = tasks.iter().filter(|t| t["State"] == "running");
        anyhow::Ok(running.filter_map(address).collect::<Vec<_>>())
    };
    let addresses = eventually("the network is full", RECOVERY_TIMEOUT, || {
        let addresses = running()?;
        ensure!(addresses.len() >= 10, "{} run", addresses.len());
        Ok(addresses)
    })?;
    let mut distinct = addresses.clone();
    distinct.sort();
    distinct.dedup();
    ensure!(distinct.len() == addresses.len(), "an address was given twice: {addresses:?}");
    stage.shoal("m1", &["service", "rm", "full"])?;
    eventually("the network can be removed", RECOVERY_TIMEOUT, || stage.shoal("m1", &["network", "rm", "small"]))
        .map(drop)
}
