//! Stack files in the styles of public ones, deployed on a cluster. What the loader says about each is tested in
//! `cli/compose/tests/it/corpus.rs`.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, ensure};
use regex::Regex;
use serde_json::Value;
use shoal_tests::{Lab, Output, Shape, eventually, image, in_lab};

const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../cli/compose/testdata/stacks");
const RUN_TIMEOUT: Duration = Duration::from_secs(20);
/// The variables that the files expect of their user.
pub(super) const VARIABLES: &[&str] =
    &["DOMAIN=example.com", "KEY=secret", "USERNAME=admin", "HASHED_PASSWORD=$apr1$x"];
/// Why a task may fail here: the lab lacks files and devices of real hosts, and its root may not raise limits.
const LACKING: &[&str] =
    &["does not exist on this host", "bind-create-src", "cannot set the limit", "too few gpu left", "has no device"];
/// A file that other files name. It runs if it is the first process, and is a health check that succeeds otherwise.
const SCRIPT: &str = "#!/bin/sh\n[ $$ = 1 ] && exec idle\nexit 0\n";

/// The files that must deploy. The others have mistakes.
pub(super) const DEPLOYED: &str = "
    awaited blog broker build-and-image canonical-output cloud-files compose-only config-scripts dashboard-agent
    database-cluster decimal-modes default-external edge-proxy edge-proxy-hash edge-proxy-hash-single
    environment-from-caller extends generic-resources ha-postgres host-network host-ports include ipv6 jobs links
    macvlan mail monitoring names-in-upper-case object-store override platform-anchors profile-needed profiles
    quoted-variables range-of-ports replica-set search-nodes secrets-many shared-namespaces two-documents vault
    versioned-configs voting";

/// Copies the stack files, and creates what they name.
pub(super) fn copy(to: &Path) -> anyhow::Result<()> {
    let done = Command::new("cp").args(["-r", FILES]).arg(to).status()?;
    ensure!(done.success(), "cp: {done}");
    let named = Regex::new(r"(?:\./)?(files/[A-Za-z0-9_.-]+)")?;
    for text in texts(to)? {
        for path in named.captures_iter(&text).map(|found| to.join(&found[1])) {
            // One of them has to be a directory that is not there.
            if !path.exists() && !path.ends_with("data") && !path.ends_with("nowhere.yaml") {
                fs::write(path, SCRIPT)?;
            }
        }
    }
    Ok(())
}

fn texts(dir: &Path) -> anyhow::Result<Vec<String>> {
    let files = [dir.to_owned(), dir.join("files")].map(|dir| fs::read_dir(&dir).context("read it"));
    let mut all = Vec::new();
    for entry in files.into_iter().flatten().flatten() {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "yaml") {
            all.push(fs::read_to_string(path)?);
        }
    }
    Ok(all)
}

/// Imports the tests' image under every name in the files. It ignores its arguments, and has the programs of health checks.
pub(super) fn import(lab: &Lab, files: &Path) -> anyhow::Result<()> {
    let (dir, tar) = (tempfile::tempdir()?, lab.dir("m1")?.join("any.tar"));
    image::write(&tar)?;
    fs::create_dir(dir.path().join("bin"))?;
    for program in ["curl", "pg_isready"] {
        fs::write(dir.path().join("bin").join(program), SCRIPT)?;
    }
    let add = "chmod 755 bin/* && tar --owner=0 --group=0 -rf \"$0\" bin";
    let added = Command::new("sh").args(["-c", add]).arg(&tar).current_dir(dir.path()).status()?;
    ensure!(added.success(), "tar: {added}");
    let (image, variable) =
        (Regex::new(r#"image: *"?([^ ,"\n#]+)"#)?, Regex::new(r"\$\{[A-Z_]+(?::-([^}]*))?[^}]*\}")?);
    let texts: Vec<String> = texts(files)?.iter().map(|text| variable.replace_all(text, "$1").into_owned()).collect();
    let names = texts.iter().flat_map(|text| image.captures_iter(text));
    let names = names.map(|found| found[1].trim_end_matches(['}', ':']).to_owned());
    for name in names.collect::<BTreeSet<String>>() {
        for host in lab.hosts() {
            let change = "ENTRYPOINT [\"idle\"]";
            let line = ["image", "import", "-c", change].map(str::as_ref);
            lab.shoal(host, line.into_iter().chain([tar.as_os_str(), name.as_ref()]))?.success()?;
        }
    }
    Ok(())
}

pub(super) fn label_nodes(lab: &Lab) -> anyhow::Result<()> {
    for (label, host) in [("edge.certificates=true", "m1"), ("web=1", "w1")] {
        lab.shoal("m1", ["node", "update", "--label-add", label, host])?.success()?;
    }
    Ok(())
}

/// The file of a stack, and the one that overrides it.
pub(super) fn files(dir: &Path, name: &str) -> Vec<String> {
    [format!("{name}.yaml"), format!("{name}.2.yaml")].into_iter().filter(|file| dir.join(file).exists()).collect()
}

/// Deploys a file. What is external to it is created first.
pub(super) fn deploy(lab: &Lab, dir: &Path, name: &str) -> anyhow::Result<Output> {
    let missing = Regex::new("there is no (network|secret|config) ([^\\s;:,]+)")?;
    let missing_volume = Regex::new("external.*?'shoal (volume) create ([^']+)'")?;
    let shoal = shoal_tests::built()?;
    let files = files(dir, name).join(" -c ");
    let line = format!("cd \"$0\" && \"$1\" stack deploy -c {files} --resolve-image never --detach {name}");
    let words = [&["env"], VARIABLES, &["sh", "-c", &line]].concat().into_iter().map(str::to_owned);
    let paths = [dir, &shoal].map(|path| path.to_string_lossy().into_owned());
    let words: Vec<String> = words.chain(paths).collect();
    loop {
        let said = lab.exec("m1", &words)?;
        let Some(found) = missing.captures(&said.stderr).or_else(|| missing_volume.captures(&said.stderr)) else {
            return Ok(said);
        };
        match &found[1] {
            "network" => {
                lab.shoal("m1", ["network", "create", "-d", "overlay", "--attachable", &found[2]])?.success()?
            }
            "volume" => lab.shoal("m1", ["volume", "create", &found[2]])?.success()?,
            kind => {
                lab.shoal("m1", [kind, "create", &found[2], &dir.join("empty.yaml").to_string_lossy()])?.success()?
            }
        };
    }
}

/// Waits until every slot has a task that runs, is complete, or lacks what the lab lacks. `ps` is the command that
/// lists the tasks.
pub(super) fn runs(lab: &Lab, ps: &[&str]) -> anyhow::Result<()> {
    eventually(&format!("the tasks of {} run", ps.join(" ")), RUN_TIMEOUT, || {
        let tasks = lab.shoal("m1", [ps, &["--format", "json"]].concat())?.json::<Value>()?;
        let mut slots: BTreeMap<String, Option<String>> = BTreeMap::new();
        for task in tasks {
            let text = |key: &str| task[key].as_str().unwrap_or_default().to_owned();
            let (slot, state, why) = (text("Name"), text("State"), text("Error"));
            let is_fine = ["running", "complete"].contains(&state.as_str())
                || why.starts_with("wait")
                || LACKING.iter().any(|lacks| why.contains(lacks));
            let wrong = slots.entry(slot).or_insert_with(|| Some(format!("{state}: {why}")));
            *wrong = wrong.take().filter(|_| !is_fine);
        }
        ensure!(!slots.is_empty() && slots.values().all(Option::is_none), "{slots:?}");
        Ok(())
    })
}

#[test]
fn slow_every_stack_file_runs_or_is_refused_with_the_place() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        let dir: PathBuf = lab.dir("m1")?.join("stacks");
        copy(&dir)?;
        import(lab, &dir)?;
        label_nodes(lab)?;
        let mut names: Vec<String> = fs::read_dir(&dir)?
            .filter_map(|entry| Some(entry.ok()?.file_name().to_str()?.strip_suffix(".yaml")?.to_owned()))
            .filter(|name| !name.contains('.'))
            .collect();
        names.sort();
        let place = Regex::new(r"[a-z-]+(\.2)?\.yaml:[0-9]+:[0-9]+: ")?;
        let (mut deployed, mut failures) = (Vec::new(), Vec::new());
        for name in &names {
            let said = deploy(lab, &dir, name)?;
            if !said.status.success() {
                if !place.is_match(&said.stderr) {
                    failures.push(said.to_string());
                }
                continue;
            }
            deployed.push(name.as_str());
            failures.extend(runs(lab, &["stack", "ps", name]).err().map(|why| format!("{why:#}")));
            lab.shoal("m1", ["stack", "rm", name])?.success()?;
        }
        ensure!(failures.is_empty(), "{}", failures.join("\n"));
        ensure!(
            deployed.iter().copied().eq(DEPLOYED.split_whitespace()),
            "these were deployed: {}",
            deployed.join(" ")
        );
        Ok(())
    })
}
