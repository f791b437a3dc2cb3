//! Tasks that need each other to become healthy. `tests/scripts/members.sh` shows the same with etcd.

use anyhow::ensure;
use shoal_tests::{Lab, Shape, eventually, in_lab};
use std::time::Duration;

const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);

fn shoal(lab: &Lab, line: &str) -> anyhow::Result<String> {
    lab.shoal("m1", line.split(' '))?.success()
}

#[test]
fn members_find_each_other_before_they_are_healthy_and_their_vip_waits() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        lab.import("page")?;
        shoal(lab, "network create -d overlay --attachable ring")?;
        shoal(lab, "run -d --name client --network ring page idle")?;
        for (name, early) in [("late", false), ("early", true)] {
            let check = format!("test -e /tmp/go && wget -qO- {name}-1 && wget -qO- {name}.2");
            let line = format!(
                "service create -d --name {name} --resolve-early={early} --replicas 2 --network ring --health-interval 200ms \
                 --health-start-interval 200ms --health-start-period 10m"
            );
            lab.shoal("m1", line.split(' ').chain(["--health-cmd", &check, "page", "serve"]))?.success()?;
        }
        let get = |name: &str| shoal(lab, &format!("exec client timeout 3 wget -qO- {name}"));
        for name in ["early-1", "early.2", "tasks.early", "late.1"] {
            eventually(&format!("{name} answers"), SETTLE_TIMEOUT, || get(name))?;
        }
        for name in ["early", "late-1", "tasks.late"] {
            ensure!(get(name).is_err(), "{name} leads to a task that is not healthy");
        }
        shoal(lab, "trace client early.1:80")?;
        for task in ["early.1", "early.2"] {
            shoal(lab, &format!("exec {task} touch /tmp/go"))?;
        }
        eventually("the VIP leads to a member", SETTLE_TIMEOUT, || get("early")).map(drop)
    })
}
