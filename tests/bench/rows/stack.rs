//! A stack file with many services.

use std::{fmt::Write as _, fs};

use anyhow::Context as _;
use shoal_tests::{Lab, Shape};

use super::{
    beside::{Load, begin, compare},
    overlay::SUBNET,
};
use crate::{
    args::{Peer, Size},
    machine,
    swarm::{self, Swarm},
    table::Table,
};

pub(super) fn run(sizes: &[Size], peer: Option<Peer>) -> anyhow::Result<()> {
    let lab = Lab::up(Shape { managers: 3, workers: 2 }, None)?;
    lab.import("page")?;
    let swarm = (peer == Some(Peer::Swarm)).then(|| Swarm::form(&lab)).transpose()?;
    let files = tempfile::tempdir()?;
    let write = |name: &str, text: String| -> anyhow::Result<String> {
        let path = files.path().join(name);
        fs::write(&path, text)?;
        Ok(path.to_str().context("a path")?.to_owned())
    };
    let table = begin("stack: a file with many services");
    for size in sizes {
        let tasks = size.load();
        let file = write("shoal.yaml", stack(size.count, tasks, "page", SUBNET))?;
        let own = Load {
            tasks,
            create: &|| lab.shoal("m1", ["stack", "deploy", "--detach", "-c", &file, "many"])?.success().map(drop),
            remove: &|| lab.shoal("m1", ["stack", "rm", "many"])?.success().map(drop),
        };
        println!("{} services", size.count);
        let Some(swarm) = &swarm else {
            compare(&table, &lab, &own, None)?;
            continue;
        };
        let file = write("swarm.yaml", stack(size.count, tasks, swarm::IMAGE, "10.201.0.0/16"))?;
        let other =
            Load { tasks, create: &|| swarm.deploy_stack("many", &file), remove: &|| swarm.remove_stack("many") };
        compare(&table, &lab, &own, Some((swarm, &other)))?;
    }
    lab.down()
}

/// The services have no tasks, so that the rounds are quick.
pub(super) fn churn(sizes: &[Size]) -> anyhow::Result<()> {
    let lab = Lab::up(Shape { managers: 3, workers: 1 }, None)?;
    let table = Table::begin("churn: resident MiB of each daemon", &["rounds", "m1", "m2", "m3", "w1"]);
    let file = lab.dir("m1")?.join("churn.yaml");
    let deploy = format!("stack deploy --detach --resolve-image never -c {} many", file.display());
    for size in sizes {
        fs::write(&file, stack(size.count, 0, "page", SUBNET))?;
        for round in 1..=2 * size.load() {
            lab.shoal("m1", deploy.split(' '))?.success()?;
            lab.shoal("m1", ["stack", "rm", "many"])?.success()?;
            if round % size.load() == 0 {
                let resident = ["m1", "m2", "m3", "w1"].map(|host| machine::resident(lab.daemon(host)?));
                table.row(&[Ok(round as f64)].into_iter().chain(resident).collect::<anyhow::Result<Vec<_>>>()?);
            }
        }
    }
    lab.down()
}

/// So many services with so many tasks together. Without virtual IPs, for which Docker needs `ip_vs` in the kernel.
fn stack(services: usize, tasks: usize, image: &str, subnet: &str) -> String {
    let mut text = format!(
        "version: '3.8'\nnetworks: {{ default: {{ driver: overlay, ipam: {{ config: [{{ subnet: {subnet} }}] }} }} }}\nservices:\n"
    );
    for n in 0..services {
        let replicas = tasks / services + usize::from(n < tasks % services);
        let deploy = format!("{{ replicas: {replicas}, endpoint_mode: dnsrr }}");
        let _ = writeln!(text, "  s{n}: {{ image: '{image}', command: [idle], deploy: {deploy} }}");
    }
    text
}
