//! `docker stack deploy` of the files that `shoal stack deploy` takes: through the socket, and through ssh.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
};

use anyhow::{Context as _, ensure};
use serde_json::Value;
use shoal_tests::{Lab, Output, Shape, eventually, in_lab, runtimes::newer};

use super::{FILES, SETTLE_TIMEOUT, debians_docker, serve, sh};
use crate::lab::{
    corpus::{DEPLOYED, VARIABLES, copy, deploy, files, import, label_nodes, runs},
    remote::laptop::Laptop,
};

#[test]
#[ignore = "takes minutes: tests/scripts/clients.sh"]
fn debians_docker_deploys_the_corpus() -> anyhow::Result<()> {
    deploys(&debians_docker()?, "corpus-20.txt")
}

#[test]
#[ignore = "needs Docker 29: tests/scripts/clients.sh"]
fn a_new_docker_deploys_the_corpus() -> anyhow::Result<()> {
    deploys(&newer("docker")?.to_string_lossy(), "corpus-29.txt")
}

/// `others`: the file that says what becomes of the stacks that do not get the specs of `shoal stack deploy`.
fn deploys(docker: &str, others: &str) -> anyhow::Result<()> {
    let others = fs::read_to_string(format!("{FILES}/{others}"))?;
    let others: BTreeMap<&str, &str> = others.lines().filter_map(|line| line.split_once(": ")).collect();
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        let dir = lab.dir("m1")?.join("stacks");
        copy(&dir)?;
        import(lab, &dir)?;
        label_nodes(lab)?;
        serve(lab)?;
        let laptop = Laptop::with_sshd_on(lab, &["m1"])?;
        let variables = VARIABLES.iter().map(|variable| format!("'{variable}'")).collect::<Vec<_>>().join(" ");
        let docker = format!("cd '{}' && env {variables} '{docker}'", dir.display());
        let ways: [(&str, Docker<'_>); 2] = [
            ("the socket", &|line| sh(lab, &format!("{docker} {line}"))),
            ("ssh", &|line| laptop.sh(&format!("export DOCKER_HOST=ssh://root@m1; {docker} {line}"))),
        ];
        let mut wrong = Vec::new();
        for name in DEPLOYED.split_whitespace() {
            let own = shoals_specs(lab, &dir, name).with_context(|| name.to_owned())?;
            add_versions(&dir, name)?;
            for (way, docker) in ways {
                let case = format!("{name} through {way}");
                let outcome = outcome(lab, docker, &dir, name, &own).with_context(|| case.clone())?;
                eprintln!("{case}: {outcome}");
                let expected = others.get(name).copied().unwrap_or(EQUAL);
                wrong.extend((outcome != expected).then(|| format!("{case}: {outcome}")));
            }
        }
        ensure!(wrong.is_empty(), "other outcomes than expected:\n{}", wrong.join("\n"));
        Ok(())
    })
}

const EQUAL: &str = "equal";

/// Runs Docker's command with these arguments, in the directory of the stack files.
type Docker<'a> = &'a dyn Fn(&str) -> anyhow::Result<Output>;

fn set_hosts(lab: &Lab, availability: &str) -> anyhow::Result<()> {
    let update = |host| lab.shoal("m1", ["node", "update", "--availability", availability, host])?.success().map(drop);
    lab.hosts().try_for_each(update)
}

fn shoals_specs(lab: &Lab, dir: &Path, name: &str) -> anyhow::Result<Value> {
    set_hosts(lab, "pause")?;
    deploy(lab, dir, name)?.success()?;
    let own = specs(lab)?;
    lab.shoal("m1", ["stack", "rm", name])?.success()?;
    gone(lab, name).map(|()| own)
}

/// Docker 20.10 takes a file without a version for one of version 1.
fn add_versions(dir: &Path, name: &str) -> anyhow::Result<()> {
    for file in files(dir, name).iter().map(|file| dir.join(file)) {
        let text = fs::read_to_string(&file)?;
        if !text.lines().any(|line| line.starts_with("version:")) {
            fs::write(&file, format!("version: '3.9'\n{text}"))?;
        }
    }
    Ok(())
}

/// `own`: the specs of `shoal stack deploy`.
fn outcome(lab: &Lab, docker: Docker<'_>, dir: &Path, name: &str, own: &Value) -> anyhow::Result<String> {
    // No task starts before the specs are compared.
    set_hosts(lab, "pause")?;
    let line = format!("stack deploy -c {} --resolve-image never {name}", files(dir, name).join(" -c "));
    let deploy = || docker(&line);
    let said = deploy()?;
    let outcome = if said.status.success() {
        let (first, mut paths) = (specs(lab)?, BTreeSet::new());
        differences(own, &first, "", &mut paths);
        if !paths.iter().any(|path| path.is_empty() || path.ends_with("Image")) {
            set_hosts(lab, "active")?;
            let services = first.as_object().into_iter().flatten().map(|(name, _)| name.as_str());
            runs(lab, &Vec::from_iter(["service", "ps"].into_iter().chain(services)))?;
        }
        let before = versions(lab)?;
        deploy()?.success()?;
        ensure!(specs(lab)? == first && versions(lab)? == before, "the second deploy has changed something");
        if paths.is_empty() { EQUAL.to_owned() } else { format!("differs in {}", Vec::from_iter(paths).join(", ")) }
    } else {
        eprint!("{}", said.stderr);
        match said.stderr.split_once("Error response from daemon: ") {
            Some((_, why)) => format!("Shoal refuses {}", why.split(':').next().unwrap_or_default()),
            None => "Docker refuses it".to_owned(),
        }
    };
    // It fails if nothing was created.
    docker(&format!("stack rm {name}"))?;
    gone(lab, name).map(|()| outcome)
}

fn gone(lab: &Lab, name: &str) -> anyhow::Result<()> {
    eventually("nothing of the stack is left", SETTLE_TIMEOUT, || {
        let each = format!("shoal $kind ls -q -f label=com.docker.stack.namespace={name}");
        let left =
            sh(lab, &format!("set -e; for kind in service network secret config; do {each}; done"))?.success()?;
        ensure!(left.is_empty(), "{left}");
        Ok(())
    })
}

fn inspect(lab: &Lab, kind: &str) -> anyhow::Result<Vec<Value>> {
    let line =
        format!("all=$(shoal {kind} ls -q); [ -z \"$all\" ] || shoal {kind} inspect --format '{{{{json .}}}}' $all");
    sh(lab, &line)?.json()
}

/// They change when tasks are replaced.
fn versions(lab: &Lab) -> anyhow::Result<Vec<Value>> {
    Ok(inspect(lab, "service")?.iter_mut().map(|service| service["SpecVersion"].take()).collect())
}

/// By name, with networks by name.
fn specs(lab: &Lab) -> anyhow::Result<Value> {
    let networks = sh(lab, "shoal network ls --format '{{.ID}} {{.Name}}'")?.success()?;
    let networks: BTreeMap<&str, &str> = networks.lines().filter_map(|line| line.split_once(' ')).collect();
    let mut all = serde_json::Map::new();
    for mut service in inspect(lab, "service")? {
        let mut spec = service["Spec"].take();
        for attachment in spec["TaskTemplate"]["Networks"].as_array_mut().into_iter().flatten() {
            let name = attachment["Target"].as_str().and_then(|id| networks.get(id));
            attachment["Target"] = name.copied().unwrap_or("host").into();
        }
        // Which services get this label depends on the order in which Docker sends them.
        if let Some(labels) = spec["Labels"].as_object_mut() {
            labels.remove("shoal.one-host");
        }
        spec["Schedule"] = service["Schedule"].take();
        all.insert(spec["Name"].as_str().context("a name")?.to_owned(), spec);
    }
    Ok(all.into())
}

/// Lists whose order means nothing. Docker's command sorts them.
const SETS: [&str; 7] = ["CapabilityAdd", "CapabilityDrop", "Configs", "Hosts", "Mounts", "Ports", "Secrets"];

/// Collects the innermost keys whose values differ.
fn differences(own: &Value, other: &Value, key: &str, found: &mut BTreeSet<String>) {
    let set = |all: &[Value]| all.iter().map(Value::to_string).collect::<BTreeSet<_>>();
    match (own, other) {
        (Value::Object(a), Value::Object(b)) if !key.is_empty() || a.keys().eq(b.keys()) => {
            let keys: BTreeSet<&String> = a.keys().chain(b.keys()).collect();
            keys.into_iter().for_each(|key| differences(&own[key], &other[key], key, found));
        }
        (Value::Array(a), Value::Array(b)) if SETS.contains(&key) && set(a) == set(b) => {}
        _ if own == other => {}
        _ => {
            eprintln!("{key}: {own} by Shoal, {other} by Docker");
            found.insert(key.to_owned());
        }
    }
}
