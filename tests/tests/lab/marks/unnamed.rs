//! What is written to an image's `VOLUME` outside of `up`. The judges are the files on the hosts' disks.

use anyhow::ensure;
use shoal_tests::{Lab, Shape, eventually, in_lab};

use super::{SETTLE_TIMEOUT, import, sh};

const PAIR: Shape = Shape { managers: 1, workers: 1 };

/// Waits until the files of this name on the host's disk have these lines, in sorted order.
fn has_on_disk(lab: &Lab, host: &str, file: &str, lines: &str) -> anyhow::Result<()> {
    let line = format!("find '{}' -name {file} -type f -exec cat {{}} + | sort", lab.data(host)?.display());
    eventually(&format!("{host} has {lines:?}"), SETTLE_TIMEOUT, || {
        let found = sh(lab, host, &line)?;
        ensure!(found == lines, "{found}");
        Ok(())
    })
}

#[test]
fn the_volume_of_a_standalone_container_goes_only_on_request() -> anyhow::Result<()> {
    in_lab(PAIR, |lab| {
        lab.hosts().try_for_each(|host| import(lab, host).map(drop))?;
        // With --node, the client does not know the image.
        for (host, flag) in [("m1", ""), ("w1", "--node w1")] {
            let run = |name: &str, more: &str| {
                sh(lab, "m1", &format!("shoal run {flag} {more} --name {name} declares sh -c 'echo {name} >/d/mark'"))
            };
            run("auto", "--rm")?;
            ["asked", "removed", "pruned"].into_iter().try_for_each(|name| run(name, "").map(drop))?;
            sh(lab, host, "shoal rm -v asked && shoal rm removed && shoal container prune -f")?;
            has_on_disk(lab, host, "mark", "pruned\nremoved\n")?;
            sh(lab, host, "shoal volume prune -f")?;
            has_on_disk(lab, host, "mark", "")?;
            run("left", "")?;
        }
        sh(lab, "w1", "shoal leave")?;
        has_on_disk(lab, "w1", "mark", "left\n")
    })
}
