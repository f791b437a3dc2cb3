//! Slots that wait, and services that would not survive their host.

use anyhow::ensure;
use shoal_tests::{Shape, in_lab};
use std::fs;

use super::{finds, says, sh, shoal};

#[test]
fn doctor_names_slots_that_wait_and_the_way_back_to_their_data() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        lab.import("page")?;
        let (file, data) = (lab.dir("m1")?.join("stack.yaml"), lab.dir("m1")?.join("shared"));
        fs::create_dir(&data)?;
        let write = |after: &str, kind: &str| {
            let mount = format!("{{type: bind, source: {data:?}, target: /data, bind: {{x-shoal-data: {kind}}}}}");
            let deploy = format!("{{x-shoal-replace-after: {after}}}");
            fs::write(
                &file,
                format!("services: {{db: {{image: page, command: idle, deploy: {deploy}, volumes: [{mount}]}}}}"),
            )
        };
        let stack = |verb: &str| lab.shoal("m1", format!("stack {verb} -c {} s", file.display()).split(' '));
        write("never", "shared")?;
        let config = shoal(lab, &format!("stack config -c {}", file.display()))?;
        ensure!(config.contains("x-shoal-replace-after: never") && config.contains("x-shoal-data: shared"), "{config}");

        shoal(lab, "node update --availability pause m1")?;
        stack("deploy")?.success()?;
        shoal(lab, "service create --name web --replicas 2 --update-monitor 1s page idle")?;
        shoal(lab, "service create --name store --mount type=volume,source=kept,target=/data page idle")?;
        finds(lab, &[])?;
        let shown = shoal(lab, "service inspect s_db")?;
        ensure!(shown.contains(r#""ReplaceAfter": "never""#) && shown.contains(r#""Data": "shared""#), "{shown}");
        write("2m", "local")?;
        let diff = stack("diff")?.stdout;
        ensure!(diff.contains("replace_after") && diff.contains("Local"), "{diff}");

        shoal(lab, "node update --availability active m1")?;
        shoal(lab, "service update -d --replace-after default s_db")?;
        finds(lab, &["LeaseMissing w1 s_db", "OnOneHost w1 web"])?;
        shoal(lab, "service update --force s_db")?;
        shoal(lab, "service rebalance web")?;
        finds(lab, &[])?;
        shoal(lab, "stack rm s")?;

        // The one replica on w1 has nowhere to go, and the drain stops the task with data.
        shoal(lab, "node update --availability pause m1")?;
        shoal(lab, "node update --availability drain w1")?;
        let found = finds(lab, &["DataUnavailable w1 store", "TaskBlocked w1 web"])?;
        says(&found[0], "store.1 needs volume kept on w1, which is drained")?;
        says(&found[1], "stays although w1 is drained")?;
        shoal(lab, "node update --availability active w1")?;
        finds(lab, &[])?;

        shoal(lab, "service update -d --replace-after never web")?;
        shoal(lab, "node update --availability active m1")?;
        lab.lab(["power-off", "w1"])?.success()?;
        finds(lab, &["DataUnavailable w1 store", "HostDown w1", "TaskUnknown w1 web"])?;
        shoal(lab, "service rm web")?;
        shoal(lab, "node rm --force w1")?;
        says(&finds(lab, &["DataUnavailable w1 store"])?[0], "is not in the cluster")?;
        let backup = lab.dir("m1")?.join("backup.tar");
        sh(lab, "m1", &format!("echo saved > {data:?}/file; tar -C {data:?} -cf {backup:?} file"))?;
        shoal(lab, &format!("volume import kept {}", backup.display()))?;
        shoal(lab, "volume abandon store.1")?;
        finds(lab, &[]).map(drop)
    })
}
