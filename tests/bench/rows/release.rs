//! How long a rolling update takes with Docker's default health check.

use std::time::Instant;

use shoal_tests::{Lab, Shape};

use crate::{
    args::{Peer, Size},
    swarm::Swarm,
    table::Table,
};

/// The monitor time is the default of both systems. A lab would set it to 0.
const CHECK: [&str; 4] = ["--health-cmd", "true", "--update-monitor", "5s"];

pub(super) fn run(sizes: &[Size], peer: Option<Peer>) -> anyhow::Result<()> {
    let lab = Lab::up(Shape { managers: 1, workers: 2 }, None)?;
    lab.import("page")?;
    let shoal = |args: &[&str]| lab.shoal("m1", args)?.success().map(drop);
    shoal(&["network", "create", "-d", "overlay", "blue"])?;
    let swarm = (peer == Some(Peer::Swarm)).then(|| Swarm::form(&lab)).transpose()?;
    if let Some(swarm) = &swarm {
        swarm.create_overlay("green", "10.201.0.0/16")?;
    }
    let table = Table::begin(
        "release: an update of all replicas, until its command returns",
        &["replicas", "Shoal s", "Swarm s", "ratio"],
    );
    for size in sizes {
        let count = size.count.to_string();
        let settings = [&["--replicas", &count][..], &CHECK].concat();
        let create = ["service", "create", "--quiet", "--no-resolve-image", "--name", "web", "--network", "blue"];
        shoal(&[&create[..], &settings, &["page", "idle"]].concat())?;
        let own = seconds(|| shoal(&["service", "update", "--quiet", "--env-add", "RELEASE=2", "web"]))?;
        shoal(&["service", "rm", "web"])?;
        let mut other = f64::NAN;
        if let Some(swarm) = &swarm {
            swarm.create_service("web", "green", &settings)?;
            swarm.await_running(size.count)?;
            other = seconds(|| swarm.update_service("web", &["--env-add", "RELEASE=2"]))?;
            swarm.remove_service("web")?;
        }
        table.row(&[size.count as f64, own, other, other / own]);
    }
    lab.down()
}

fn seconds(work: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<f64> {
    let begun = Instant::now();
    work().map(|()| begun.elapsed().as_secs_f64())
}
