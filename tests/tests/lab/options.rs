//! Less common options: the same for containers and for services.

use anyhow::ensure;
use shoal_tests::{Shape, eventually, in_lab};
use std::time::Duration;

const SETTLE_TIMEOUT: Duration = Duration::from_secs(20);
const OPTIONS: &[&str] = &[
    "--init",
    "--ulimit=nofile=100:200",
    "--sysctl=net.core.somaxconn=77",
    "--device=/dev/fuse:/dev/film:r",
    "--shm-size=1m",
    "--security-opt=no-new-privileges",
    "--oom-score-adj=300",
    "--log-opt=max-size=1m",
];
const LOOK: &str = "cat /proc/1/comm; ulimit -n; cat /proc/sys/net/core/somaxconn; ls /dev/film; df /dev/shm | grep -c 1024; \
                    grep -o 'NoNewPrivs.*1' /proc/self/status | grep -c .; cat /proc/self/oom_score_adj; id -G; \
                    grep THP_enabled /proc/self/status";
const SEEN: &str = "init\n100\n77\n/dev/film\n1\n1\n300\n0 99\n";

#[test]
fn services_have_the_options_of_run() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 0 }, |lab| {
        lab.import("page")?;
        // A container has huge pages if its host has them.
        let own = std::fs::read_to_string("/proc/self/status")?;
        let expected = format!("{SEEN}{}\n", own.lines().find(|it| it.starts_with("THP_enabled")).unwrap_or_default());
        let look = ["page", "sh", "-c", LOOK];
        let seen = lab.shoal("m1", [&["run", "--rm", "--group-add=99"], OPTIONS, &look].concat())?.success()?;
        ensure!(seen == expected, "{seen}");

        let create = ["service", "create", "--name", "web", "--group=99"];
        lab.shoal("m1", [&create, OPTIONS, &["page", "idle"]].concat())?.success()?;
        let seen = lab.shoal("m1", ["exec", "web.1", "sh", "-c", LOOK])?.success()?;
        ensure!(seen == expected, "{seen}");
        let update = ["--ulimit-add=nofile=50", "--group-rm=99", "--group-add=98", "--log-driver=none", "--init=false"];
        lab.shoal("m1", [&["service", "update"], &update[..], &["web"]].concat())?.success()?;
        eventually("the new task", SETTLE_TIMEOUT, || {
            let seen =
                lab.shoal("m1", ["exec", "web.1", "sh", "-c", "ulimit -n; id -G; cat /proc/1/comm"])?.success()?;
            ensure!(seen == "50\n0 98\nidle\n", "{seen}");
            Ok(())
        })
    })
}

#[test]
fn a_task_gets_the_device_that_its_host_offers() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 0 }, |lab| {
        lab.import("page")?;
        let offer = "node-generic-resource = \"gpu=/dev/fuse,licence=2\"\n";
        std::fs::write(lab.dir("m1")?.join("daemon.toml"), offer)?;
        lab.lab(["kill", "m1"])?.success()?;
        lab.lab(["start", "m1"])?.success()?;
        let create = ["service", "create", "--name", "web", "--generic-resource", "gpu=1,licence=2"];
        lab.shoal("m1", [&create[..], &["page", "serve"]].concat())?.success()?;
        let look = "test -c /dev/fuse && echo $DOCKER_RESOURCE_GPU $DOCKER_RESOURCE_LICENCE";
        let seen = lab.shoal("m1", ["exec", "web", "sh", "-c", look])?;
        ensure!(seen.stdout == "/dev/fuse 1,2\n", "{seen}");
        let more = lab.shoal("m1", ["service", "scale", "--timeout", "3s", "web=2"])?;
        ensure!(more.stderr.contains("too few gpu left"), "{more}");
        Ok(())
    })
}
