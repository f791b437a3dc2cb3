//! The lab of the cases. It has a cluster of m1, w1 and w2, and a second one of m2 and w3.

use std::{path::Path, process::Command, time::Duration};

use anyhow::{Context as _, ensure};
use serde_json::Value;

use super::data;
use crate::{Lab, Shape, eventually, image, release::cluster::User};

const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Each manager, and its workers.
const CLUSTERS: [(&str, &[&str]); 2] = [("m1", &["w1", "w2"]), ("m2", &["w3"])];

/// The name of each image, and its lines of a Dockerfile.
const IMAGES: [(&str, &[&str]); 2] =
    [("app", &[r#"CMD ["app"]"#]), ("cache", &[r#"CMD ["app", "/data/starts"]"#, "VOLUME /data"])];

pub(super) fn start(program: &Path) -> anyhow::Result<Lab> {
    let daemon = program.to_str().context("the path of the program is text")?;
    let lab = Lab::up_with(Shape { managers: 2, workers: 3 }, None, &["--no-cluster", "--daemon", daemon])?;
    let user = User { lab: &lab, program };
    for (manager, workers) in CLUSTERS {
        user.run(manager, "init")?.success()?;
        let token = user.run(manager, "join-token --quiet worker")?.success()?;
        let address = user.run(manager, &format!("node inspect {manager} --format {{{{.Status.Addr}}}}"))?.success()?;
        for worker in workers {
            user.run(worker, &format!("join --token {token} {}:2377", address.trim()))?.success()?;
        }
    }
    import_images(user)?;
    settle(user)?;
    user.run("m1", "node update --label-add movable=true w2")?.success()?;
    Ok(lab)
}

/// Gives each host the user's program as its daemon, the managers first.
pub(super) fn upgrade(user: User<'_>) -> anyhow::Result<()> {
    for host in user.lab.hosts() {
        user.lab.lab(["stop", host])?.success()?;
        user.lab.lab(["start".as_ref(), "--daemon".as_ref(), user.program.as_os_str(), host.as_ref()])?.success()?;
    }
    settle(user)
}

pub(super) fn lose_host(user: User<'_>) -> anyhow::Result<()> {
    user.run("m1", "node update --label-add movable=true w1")?.success()?;
    user.lab.lab(["power-off", "w2"])?.success().map(drop)
}

fn import_images(user: User<'_>) -> anyhow::Result<()> {
    let tar = user.lab.dir("m1")?.join("image.tar");
    image::write(&tar)?;
    let mut append = Command::new("tar");
    append.args(["--owner=0", "--group=0", "-rf"]).arg(&tar).arg("-C").arg(data().join("image")).args(["bin", "www"]);
    ensure!(append.status()?.success(), "cannot add the programs of the cases to {}", tar.display());
    for host in user.lab.hosts() {
        for (name, changes) in IMAGES {
            let mut line = vec![user.program.as_os_str(), "image".as_ref(), "import".as_ref()];
            line.extend(changes.iter().flat_map(|change| ["-c", change]).map(std::ffi::OsStr::new));
            line.extend([tar.as_os_str(), name.as_ref()]);
            user.lab.exec(host, line)?.success()?;
        }
    }
    Ok(())
}

/// Waits until all hosts are ready, and each cluster has their feature level.
fn settle(user: User<'_>) -> anyhow::Result<()> {
    CLUSTERS.into_iter().try_for_each(|(manager, workers)| {
        eventually("the cluster is complete, and at its hosts' level", SETTLE_TIMEOUT, || {
            let nodes = user.run(manager, "node ls --format json")?.json::<Value>()?;
            ensure!(nodes.iter().filter(|it| it["Status"] == "Ready").count() == 1 + workers.len(), "{nodes:?}");
            let check = user.run(manager, "cluster upgrade --check --format json")?.json::<Value>()?.remove(0);
            ensure!(check["Level"] == check["Nodes"][0]["Level"], "{check}");
            Ok(())
        })
    })
}
