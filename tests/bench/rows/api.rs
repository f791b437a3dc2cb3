//! Docker's command reads a large cluster through Docker's API.
//!
//! No host meets the constraint of the tasks, so they stay pending. Both systems keep and list them like running ones.

use std::{
    fs,
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use serde_json::json;
use shoal_tests::{Lab, Shape, eventually};

use crate::{
    args::{Peer, Size},
    stats::median,
    swarm::{self, Swarm},
    table::Table,
};

const SHOAL: &str = "/run/shoal/api/docker.sock";
const SWARM: &str = "/run/docker.sock";
const ROUNDS: u32 = 7;
/// Each round runs a command this often in one shell, so that entering the host counts little.
const REPEATS: u32 = 5;
const CREATE_TIMEOUT: Duration = Duration::from_secs(600);

pub(super) fn run(sizes: &[Size], peer: Option<Peer>) -> anyhow::Result<()> {
    let title = "api: ms for Docker's command to list all services, to list the tasks of one, and to inspect one service and \
                 one task; first Shoal, then Swarm";
    let table =
        Table::begin(title, &["services", "tasks", "ls", "ps", "service", "task", "ls", "ps", "service", "task"]);
    for size in sizes {
        let lab = Lab::up(Shape { managers: 1, workers: 0 }, None)?;
        fs::write(
            lab.dir("m1")?.join("daemon.toml"),
            format!("docker-api = \"unix://{SHOAL}\"\ndocker-api-write = true\n"),
        )?;
        lab.lab(["stop", "m1"])?.success()?;
        lab.lab(["start", "m1"])?.success()?;
        eventually("the API answers", CREATE_TIMEOUT, || {
            lab.exec("m1", ["docker", "--host", &format!("unix://{SHOAL}"), "node", "ls"])?.success()
        })?;
        let own = measure(&lab, SHOAL, *size)?;
        let other = match peer {
            Some(Peer::Swarm) => Swarm::form(&lab).and_then(|_| measure(&lab, SWARM, *size))?,
            Some(Peer::Etcd) | None => vec![f64::NAN; own.len()],
        };
        table.row(&[vec![size.count as f64, size.load() as f64], own, other].concat());
        lab.down()?;
    }
    Ok(())
}

fn measure(lab: &Lab, socket: &str, size: Size) -> anyhow::Result<Vec<f64>> {
    create(lab, socket, size)?;
    let docker = |line: &str, times: u32| {
        let line = format!("set -e; for _ in $(seq {times}); do docker --host unix://{socket} {line}; done");
        lab.exec("m1", ["sh", "-c", &line])?.success()
    };
    let task = docker("service ps -q s0000", 1)?.lines().next().context("a task")?.to_owned();
    let lines = ["service ls", "service ps s0000", "service inspect s0000", &format!("inspect --type task {task}")];
    let time = |line: &str| {
        let begun = Instant::now();
        docker(&format!("{line} >/dev/null"), REPEATS).map(|_| begun.elapsed().as_secs_f64() * 1e3 / f64::from(REPEATS))
    };
    lines.iter().map(|line| Ok(median(&(0..ROUNDS).map(|_| time(line)).collect::<anyhow::Result<Vec<_>>>()?))).collect()
}

/// Both systems get the same requests.
fn create(lab: &Lab, socket: &str, size: Size) -> anyhow::Result<()> {
    let (services, tasks) = (size.count, size.load());
    let request = |n: usize| {
        let container =
            json!({ "Image": swarm::IMAGE, "Args": ["idle"], "Env": ["A=b"], "Labels": { "tier": "front" } });
        let spec = json!({
            "Name": format!("s{n:04}"),
            "TaskTemplate": { "ContainerSpec": container, "Placement": { "Constraints": ["node.labels.none==true"] } },
            "Mode": { "Replicated": { "Replicas": tasks / services + usize::from(n < tasks % services) } },
        });
        format!("fail-with-body\nunix-socket {socket}\nurl http://docker/v1.41/services/create\njson {spec}\n")
    };
    let requests = lab.dir("m1")?.join("requests");
    fs::write(&requests, (0..services).map(request).collect::<Vec<_>>().join("next\n"))?;
    lab.exec("m1", ["curl", "-sS", "--fail-early", "--config", requests.to_str().context("a path")?])?.success()?;
    eventually("all tasks are pending", CREATE_TIMEOUT, || {
        let all = lab.exec("m1", ["curl", "-sS", "--unix-socket", socket, "http://docker/v1.41/tasks"])?.success()?;
        let pending = all.matches(r#""State":"pending""#).count();
        ensure!(pending == tasks, "{pending} of {tasks}");
        Ok(())
    })
}
