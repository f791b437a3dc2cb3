//! `cluster create` and `node add` through a real sshd, on hosts that have Shoal. `tests/scripts/vm/tutorial.sh` also
//! installs and upgrades its package.

mod clouds;

use anyhow::ensure;
use shoal_tests::{Shape, in_lab_without_cluster};

use super::remote::laptop::Laptop;

#[test]
fn servers_become_a_cluster_only_if_all_are_fit_and_a_second_run_continues() -> anyhow::Result<()> {
    in_lab_without_cluster(Shape { managers: 3, workers: 2 }, |lab| {
        let laptop = Laptop::with_sshd_on(lab, &["m1", "m2", "m3", "w2"])?;
        let create =
            |hosts: &str| laptop.sh(&format!("shoal cluster create prod {}", hosts.replace('m', "ssh://root@m")));
        let refuses = |hosts, why: &str| {
            let said = create(hosts)?.failure(1)?;
            ensure!(said.contains(why) && said.contains("no server was changed"), "{said}");
            ensure!(lab.shoal("m1", ["info"])?.success()?.contains("Cluster: inactive"));
            Ok(())
        };
        lab.shoal("m3", ["init"])?.success()?;
        refuses("m1 m2 m3", "ssh://root@m3 is in another cluster")?;
        lab.shoal("m3", ["leave", "--force"])?.success()?;
        refuses("m1 m2 m2", "has the name m2, like another host")?;
        refuses("m1 ssh://guest@w2", "ssh://guest@w2 cannot be used")?;
        create("m1 ssh://-oProxy")?.failure(2)?;
        create("m1 --package gone.deb")?.failure(2)?;

        // An earlier run has ended after its first step.
        lab.shoal("m1", ["init"])?.success()?;
        create("m1")?.success()?;
        laptop.sh("shoal node add ssh://root@w2")?.success()?;
        // That worker would stay one, and leave the cluster with two managers.
        let said = create("m1 ssh://root@w2 m3")?.failure(1)?;
        ensure!(said.contains("shoal node promote w2") && said.contains("no server was changed"), "{said}");
        create("m1 m2 m3")?.success()?;
        laptop.sh("shoal context inspect prod | grep ssh://root@m3")?.success()?;
        let nodes =
            || laptop.sh("shoal node ls --format '{{.ID}} {{.Hostname}} {{.Status}} {{.ManagerStatus}}'")?.success();
        let first = nodes()?;
        ensure!(first.matches("Ready").count() == 4 && first.matches("Reachable").count() == 2, "{first}");
        create("m1 m2 m3")?.success()?;
        laptop.sh("shoal node add ssh://root@w2")?.success()?;
        ensure!(nodes()?.matches("Ready").count() == 4);
        ensure!(laptop.sh("shoal node inspect w2")?.success()?.contains(r#""shoal.ssh": "ssh://root@w2""#));
        let said = laptop.sh("shoal cluster create other ssh://root@m1")?.failure(1)?;
        ensure!(said.contains("is in another cluster"), "{said}");
        Ok(())
    })
}
