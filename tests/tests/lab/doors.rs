//! A host has two doors: the command `shoal`, and Docker's API. The same command lines go through both, each on objects
//! of its own, and must have the same results. `SHOAL_SEED` replaces seed 1, and `SHOAL_OPERATIONS` sets the number of
//! random commands.

use anyhow::{Context as _, ensure};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use shoal_tests::{Lab, Shape, eventually, in_lab};
use std::{fs, time::Duration};

use super::random::of_env;

const OPERATIONS: u64 = 50;
const SOCKET: &str = "unix:///run/shoal/api/docker.sock";
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// The program for each door. In a command line, `@` stands for its name.
const DOORS: [&str; 2] = ["shoal", "docker"];
const CONTAINERS: [&str; 3] = ["@-a", "@-b", "@-c"];
const OPTIONS: &str = "--pull never --stop-timeout 1 --label door=@";

#[test]
fn commands_and_dockers_api_have_the_same_results() -> anyhow::Result<()> {
    let (seed, operations) = (of_env("SHOAL_SEED", 1)?, of_env("SHOAL_OPERATIONS", OPERATIONS)?);
    in_lab(Shape { managers: 1, workers: 0 }, |lab| {
        lab.import("page")?;
        lab.import_with("kept", &["LABEL keep=yes"])?;
        fs::write(lab.dir("m1")?.join("daemon.toml"), format!("docker-api = \"{SOCKET}\"\ndocker-api-write = true\n"))?;
        lab.lab(["stop", "m1"])?.success()?;
        lab.lab(["start", "m1"])?.success()?;
        eventually("the API answers", START_TIMEOUT, || {
            lab.exec("m1", ["docker", "-H", SOCKET, "node", "ls"])?.success()
        })?;

        a_restart_keeps_a_container_that_a_stop_removes(lab)?;
        a_prune_sees_the_labels_of_the_image(lab)?;
        networks_are_pruned_by_age(lab)?;
        a_name_that_looks_like_an_id_redirects_no_command(lab)?;

        let (mut rng, mut done) = (StdRng::seed_from_u64(seed), Vec::new());
        for _ in 0..operations {
            let line = random_line(&mut rng);
            let result = both(lab, &line).with_context(|| format!("seed {seed}, after {done:#?}"))?;
            done.push(format!("{line}: {result:?}"));
        }
        Ok(())
    })
}

fn a_restart_keeps_a_container_that_a_stop_removes(lab: &Lab) -> anyhow::Result<()> {
    leaves(lab, &format!("run -d --rm --name @-a {OPTIONS} page idle"), true, &["a running"])?;
    for (line, succeeds) in [("restart @-a", true), ("restart -t 0 @-a", true), ("restart -t 5 @-a", false)] {
        leaves(lab, line, succeeds, &["a running"])?;
    }
    leaves(lab, "stop @-a", true, &[])
}

fn a_prune_sees_the_labels_of_the_image(lab: &Lab) -> anyhow::Result<()> {
    leaves(lab, &format!("create --name @-a {OPTIONS} kept idle"), true, &["a created"])?;
    leaves(lab, &format!("create --name @-b {OPTIONS} page idle"), true, &["a created", "b created"])?;
    leaves(lab, "container prune -f --filter label=door=@ --filter label!=keep", true, &["a created"])?;
    leaves(lab, "container prune -f --filter label=door=@ --filter label=keep", true, &[])
}

fn networks_are_pruned_by_age(lab: &Lab) -> anyhow::Result<()> {
    ensure!(both(lab, "network create -d bridge --label door=@ @-net")?.0);
    for (until, left) in [("24h", DOORS.len()), ("2100-01-01T00:00:00Z", 0)] {
        ensure!(both(lab, &format!("network prune -f --filter label=door=@ --filter until={until}"))?.0, "{until}");
        let listed = lab.shoal("m1", ["network", "ls", "-q", "--filter", "label=door"])?.success()?;
        ensure!(listed.lines().count() == left, "until={until} leaves {listed}");
    }
    Ok(())
}

fn a_name_that_looks_like_an_id_redirects_no_command(lab: &Lab) -> anyhow::Result<()> {
    let shoal = |line: &str| lab.shoal("m1", line.split(' '))?.success();
    let id = shoal("create --name first page idle")?.trim().to_owned();
    shoal(&format!("create --name {id} page idle"))?;
    shoal("rm first")?;
    ensure!(shoal("ps -a --format {{.Names}}")?.trim() == id);
    shoal(&format!("rm {id}")).map(drop)
}

fn random_line(rng: &mut StdRng) -> String {
    let choice = rng.random_range(0..14);
    let mut one_of = |words: &[&'static str]| *words.choose(rng).expect("there are words");
    let name = one_of(&CONTAINERS);
    match choice {
        0..=3 => {
            let (verb, image) = (one_of(&["run -d", "run -d", "create"]), one_of(&["page", "kept"]));
            let (end, label) = (one_of(&["", "--rm", "--restart always"]), one_of(&["", "--label keep"]));
            format!("{verb} --name {name} {OPTIONS} {end} {label} {image} idle")
        }
        4 | 5 => format!("start {name}"),
        6 => format!("stop {} {name}", one_of(&["", "-t 0"])),
        7 | 8 => format!("restart {} {name}", one_of(&["", "-t 0", "-t 2"])),
        9 => format!("kill {} {name}", one_of(&["", "-s WINCH"])),
        10 | 11 => format!("{} {name}", one_of(&["pause", "unpause"])),
        12 => format!("rm {} {name}", one_of(&["", "-f"])),
        _ => {
            let filter = one_of(&["label=keep", "label!=keep", "until=24h", "until=2100-01-01T00:00:00Z"]);
            format!("container prune -f --filter label=door=@ --filter {filter}")
        }
    }
}

fn leaves(lab: &Lab, line: &str, succeeds: bool, containers: &[&str]) -> anyhow::Result<()> {
    let (has_succeeded, left) = both(lab, line)?;
    ensure!(
        has_succeeded == succeeds && left == containers,
        "{line}: success is {has_succeeded}, and it leaves {left:?}"
    );
    Ok(())
}

/// Sends a command line through both doors, and fails unless they agree. Returns whether the command succeeded, and the
/// name and state of each container after it. Nothing is waited for: a command returns when its result can be seen.
fn both(lab: &Lab, line: &str) -> anyhow::Result<(bool, Vec<String>)> {
    let [for_shoal, for_docker] = DOORS.map(|door| line.replace('@', door));
    let of_shoal = lab.shoal("m1", for_shoal.split_whitespace())?;
    let of_docker = lab.exec("m1", ["docker", "-H", SOCKET].into_iter().chain(for_docker.split_whitespace()))?;
    let listed = lab.shoal("m1", ["ps", "-a", "--format", "{{.Names}} {{.State}}"])?.success()?;
    let [left, left_by_docker] = DOORS.map(|door| {
        let own = listed.lines().filter_map(|row| row.strip_prefix(door)?.strip_prefix('-'));
        let mut own: Vec<String> = own.map(str::to_owned).collect();
        own.sort();
        own
    });
    // Docker's command hides the API's error if `rm -f` names a container that does not exist.
    let is_hidden = line.starts_with("rm -f") && of_shoal.status.code() == Some(3);
    let agree = is_hidden || of_shoal.status.success() == of_docker.status.success();
    ensure!(agree && left == left_by_docker, "the doors differ:\n{of_shoal}\n{of_docker}\n{listed}");
    Ok((of_shoal.status.success(), left))
}
