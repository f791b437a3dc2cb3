//! `docker stack deploy` of the files that `shoal stack deploy` takes.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
};

use anyhow::{Context as _, ensure};
use serde_json::Value;
use shoal_tests::{Lab, Shape, eventually, story};

use super::{SETTLES_WITHIN, installed, serve, sh};
use crate::lab::corpus::{DEPLOYED, VARIABLES, copy, deploy, files, import, label_nodes, runs};

/// What becomes of the files that do not give the specs of `shoal stack deploy`.
const OLD: &[(&str, &str)] = &[];
const NEW: &[(&str, &str)] = &[];

#[test]
#[ignore = "takes minutes: tests/scripts/clients.sh"]
fn debians_docker_deploys_the_corpus() -> anyhow::Result<()> {
    deploys("docker", OLD)
}

#[test]
#[ignore = "needs Docker 29: tests/scripts/clients.sh"]
fn a_new_docker_deploys_the_corpus() -> anyhow::Result<()> {
    deploys(&installed("bin/docker")?.to_string_lossy(), NEW)
}

fn deploys(docker: &str, others: &[(&str, &str)]) -> anyhow::Result<()> {
    story(Shape { managers: 1, workers: 1 }, |lab| {
        let dir = lab.dir("m1")?.join("stacks");
        copy(&dir)?;
        import(lab, &dir)?;
        label_nodes(lab)?;
        serve(lab)?;
        let mut wrong = Vec::new();
        for name in DEPLOYED.split_whitespace() {
            let outcome = outcome(lab, docker, name).with_context(|| name.to_owned())?;
            let expected = others.iter().find(|(other, _)| *other == name).map_or(EQUAL, |(_, outcome)| outcome);
            wrong.extend((outcome != expected).then(|| format!("({name:?}, {outcome:?}),")));
        }
        ensure!(wrong.is_empty(), "other outcomes than expected:\n{}", wrong.join("\n"));
        Ok(())
    })
}

const EQUAL: &str = "equal";

fn outcome(lab: &Lab, docker: &str, name: &str) -> anyhow::Result<String> {
    let dir = lab.dir("m1")?.join("stacks");
    // No task starts before the specs are compared.
    let hosts = |availability: &str| {
        sh(lab, &format!("for host in m1 w1; do shoal node update --availability {availability} $host; done"))?
            .success()
    };
    hosts("pause")?;
    deploy(lab, &dir, name)?.success()?;
    let own = specs(lab)?;
    lab.shoal("m1", ["stack", "rm", name])?.success()?;
    gone(lab, name)?;

    // Docker 20.10 takes a file without a version for one of version 1.
    for file in files(&dir, name).iter().map(|file| dir.join(file)) {
        let text = fs::read_to_string(&file)?;
        if !text.lines().any(|line| line.starts_with("version:")) {
            fs::write(&file, format!("version: '3.9'\n{text}"))?;
        }
    }
    let variables = VARIABLES.iter().map(|variable| format!("'{variable}'")).collect::<Vec<_>>().join(" ");
    let line = format!("stack deploy -c {} --resolve-image never {name}", files(&dir, name).join(" -c "));
    let deploy = || sh(lab, &format!("cd stacks; env {variables} '{docker}' {line}"));
    let said = deploy()?;
    let outcome = if said.status.success() {
        let (first, mut paths) = (specs(lab)?, BTreeSet::new());
        differences(&own, &first, "", &mut paths);
        if !paths.iter().any(|path| path.is_empty() || path.ends_with("Image")) {
            hosts("active")?;
            let services = first.as_object().into_iter().flatten().map(|(name, _)| name.as_str());
            runs(lab, &Vec::from_iter(["service", "ps"].into_iter().chain(services)))?;
        }
        let before = versions(lab)?;
        deploy()?.success()?;
        ensure!(specs(lab)? == first && versions(lab)? == before, "the second deploy has changed something");
        if paths.is_empty() { EQUAL.to_owned() } else { format!("differs in {}", Vec::from_iter(paths).join(", ")) }
    } else {
        eprintln!("{name}: {}", said.stderr);
        match said.stderr.split_once("Error response from daemon: ") {
            Some((_, why)) => format!("Shoal refuses {}", why.split(':').next().unwrap_or_default()),
            None => "Docker refuses it".to_owned(),
        }
    };
    // It fails if nothing was created.
    sh(lab, &format!("'{docker}' stack rm {name}"))?;
    gone(lab, name).map(|()| outcome)
}

fn gone(lab: &Lab, name: &str) -> anyhow::Result<()> {
    eventually("nothing of the stack is left", SETTLES_WITHIN, || {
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
        spec["Schedule"] = service["Schedule"].take();
        all.insert(spec["Name"].as_str().context("a name")?.to_owned(), spec);
    }
    Ok(all.into())
}

/// Lists whose order means nothing. Docker's command sorts them.
const SETS: [&str; 6] = ["CapabilityAdd", "CapabilityDrop", "Configs", "Hosts", "Ports", "Secrets"];

/// Collects the innermost keys whose values differ.
fn differences(own: &Value, other: &Value, key: &str, found: &mut BTreeSet<String>) {
    let set = |all: &[Value]| all.iter().map(Value::to_string).collect::<BTreeSet<_>>();
    match (own, other) {
        (Value::Object(a), Value::Object(b)) if !key.is_empty() || a.keys().eq(b.keys()) => {
            a.keys().chain(b.keys()).for_each(|key| differences(&own[key], &other[key], key, found));
        }
        (Value::Array(a), Value::Array(b)) if SETS.contains(&key) && set(a) == set(b) => {}
        _ if own == other => {}
        _ => {
            eprintln!("{key}: {own} by Shoal, {other} by Docker");
            found.insert(key.to_owned());
        }
    }
}
