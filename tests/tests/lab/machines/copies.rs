//! Two machines with one disk.

use super::*;

/// The row that a client of the database gets.
fn row(lab: &Lab) -> anyhow::Result<String> {
    get(lab, M1, 8080, "data/row")
}

fn has_row(lab: &Lab, wanted: &str) -> anyhow::Result<()> {
    let found = eventually("the database answers", SETTLE_TIMEOUT, || row(lab))?;
    ensure!(found == wanted, "the row is {found}");
    Ok(())
}

fn write_row(lab: &Lab, row: &str) -> anyhow::Result<()> {
    let script = format!("echo {row} >/www/data/row");
    lab.shoal("w1", ["exec", "db.1", "sh", "-c", &script])?.success().map(drop)
}

/// Gives w2 the disk that w1 had before its last row. w2 stays off.
fn copy_database_host(lab: &Lab) -> anyhow::Result<()> {
    lab.import("page")?;
    shoal(lab, "w2", "leave")?;
    eventually("w2 is removed", SETTLE_TIMEOUT, || shoal(lab, "m1", "node rm w2"))?;
    let db = "service create --name db -p 8080:80 --mount source=rows,target=/www/data --constraint node.role==worker";
    shoal(lab, "m1", &format!("{db} page serve"))?;
    write_row(lab, "old")?;
    let disk = snapshot(lab, "w1")?;
    write_row(lab, "new")?;
    replace_disk(lab, "w2", Some(disk))
}

fn boot_copy(lab: &Lab, host: &str, address: &str) -> anyhow::Result<()> {
    fs::write(lab.dir(host)?.join("daemon.toml"), format!("advertise-addr = '{address}'"))?;
    control(lab, &format!("start {host}"))
}

#[test]
fn a_copy_of_a_worker_never_answers_with_old_rows_and_leaves_without_the_original() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 2 }, |lab| {
        copy_database_host(lab)?;
        boot_copy(lab, "w2", W2)?;
        says(lab, "m1", "doctor", &format!("the machine at {W1} is the node, and the copy at {W2} is refused"))?;
        says(lab, "w2", "info", "is a copy of w1")?;
        says(lab, "w1", "info", W2)?;
        has_row(lab, "new")?;
        eventually("the copy runs no database", SETTLE_TIMEOUT, || {
            ensure!(lab.exec("w2", ["pgrep", "httpd"])?.stdout.is_empty());
            Ok(())
        })?;

        // The copy stays one after a reboot, and while the original is away.
        control(lab, "power-off w1 w2")?;
        control(lab, "start w2")?;
        says(lab, "m1", "node inspect w1 --format {{.Status.State}}", "down")?;
        ensure!(row(lab).is_err() && get(lab, W2, 8080, "data/row").is_err(), "the copy answers");
        control(lab, "start w1")?;
        has_row(lab, "new")?;

        says(lab, "w2", "leave", "has volumes")?;
        shoal(lab, "w2", "leave --force")?;
        has_row(lab, "new")?;
        join(lab, "w2", "worker", ("m1", M1))?.success()?;
        shoal(lab, "m1", "service update --force db")?;
        has_row(lab, "new")?;
        ensure!(!run(lab, "m1", "doctor")?.stdout.contains("HostCopied"));
        Ok(())
    })
}

#[test]
fn slow_an_admin_chooses_the_copy() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 2 }, |lab| {
        copy_database_host(lab)?;
        shoal(lab, "w1", "run -d --name kept -p 8083:80 --hostname kept page serve")?;
        boot_copy(lab, "w2", W2)?;
        says(lab, "m1", "doctor", "HostCopied")?;
        shoal(lab, "m1", &format!("node update --machine {W2} w1"))?;
        eventually("the copy answers", SETTLE_TIMEOUT, || has_row(lab, "old"))?;
        says(lab, "w1", "info", "is a copy of")?;
        control(lab, "power-off w1")?;
        control(lab, "start w1")?;
        shoal(lab, "m1", &format!("node update --machine {W1} w2"))?;
        eventually("the original answers", SETTLE_TIMEOUT, || has_row(lab, "new"))?;
        answers(lab, W1, ("kept", 8083))
    })
}

#[test]
fn slow_a_migrated_host_is_the_same_node_and_a_copy_without_a_daemon_forgets_its_identity() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 2 }, |lab| {
        copy_database_host(lab)?;
        control(lab, "power-off w1")?;
        boot_copy(lab, "w2", W2)?;
        has_row(lab, "old")?;

        let (program, data) = (shoal_tests::built()?, lab.data("w1")?.to_owned());
        fs::write(lab.dir("w1")?.join("daemon.toml"), "advertise-addr = '192.0.2.1'")?;
        ensure!(lab.lab(["start", "w1"])?.stderr.contains("shoal daemon --forget"));
        lab.exec("w1", [program, "daemon".into(), "--forget".into(), "--data-dir".into(), data])?.success()?;
        boot_copy(lab, "w1", W1)?;
        join(lab, "w1", "worker", ("m1", M1))?.success()?;
        shoal(lab, "m1", "service update --force db")?;
        has_row(lab, "old")
    })
}

#[test]
fn slow_a_copy_of_one_of_three_managers_takes_no_part() -> anyhow::Result<()> {
    in_lab(Shape { managers: 3, workers: 1 }, |lab| {
        lab.import("page")?;
        shoal(lab, "w1", "leave")?;
        let disk = snapshot(lab, "m3")?;
        replace_disk(lab, "w1", Some(disk))?;
        writes(lab, "m3")?;
        create(lab, "m1", ("alpha", 8081), "m3")?;
        boot_copy(lab, "w1", W1)?;
        says(lab, "w1", "info", "this machine is a copy of")?;
        for line in ["network create -d overlay copied", "init --force-new-cluster"] {
            ensure!(!run(lab, "w1", line)?.status.success(), "{line}");
        }
        control(lab, "power-off m1")?;
        writes(lab, "m3")?;
        shoal(lab, "w1", "leave --force")?;
        create(lab, "m2", ("beta", 8082), "m3")?;
        answers(lab, M2, ("alpha", 8081))?;
        answers(lab, M2, ("beta", 8082))
    })
}

#[test]
fn slow_the_only_manager_stops_if_its_hosts_have_gone_on_with_its_copy() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 2 }, |lab| {
        lab.import("page")?;
        shoal(lab, "w2", "leave")?;
        eventually("w2 is removed", SETTLE_TIMEOUT, || shoal(lab, "m1", "node rm w2"))?;
        control(lab, "power-off m1")?;
        replace_disk(lab, "w2", Some(lab.data("m1")?.to_owned()))?;
        boot_copy(lab, "w2", W2)?;
        eventually("the copy leads", SETTLE_TIMEOUT, || create(lab, "w2", ("first", 8081), "w1"))?;
        answers(lab, W1, ("first", 8081))?;
        control(lab, "start m1")?;
        says(lab, "m1", "node update --label-add late=yes w1", "E-LOG-BEHIND")?;
        create(lab, "w2", ("second", 8082), "w1")?;
        answers(lab, W1, ("second", 8082))
    })
}

#[test]
fn slow_a_copy_is_refused_while_only_the_daemon_of_the_original_is_stopped() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 2 }, |lab| {
        copy_database_host(lab)?;
        control(lab, "stop w1")?;
        boot_copy(lab, "w2", W2)?;
        says(lab, "w2", "info", "is a copy of w1")?;
        has_row(lab, "new")?;
        control(lab, "start w1")?;
        says(lab, "w1", "info", W2)?;
        control(lab, "power-off w2")?;
        ensure!(shoal(lab, "m1", &format!("node update --machine {W2} w1")).is_err());
        has_row(lab, "new")
    })
}

#[test]
fn slow_a_host_without_data_moves_at_once_although_a_stranger_has_its_old_address() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 2 }, |lab| {
        lab.import("page")?;
        shoal(lab, "w2", "leave")?;
        eventually("w2 is removed", SETTLE_TIMEOUT, || shoal(lab, "m1", "node rm w2"))?;
        control(lab, "stop w1")?;
        replace_disk(lab, "w2", Some(lab.data("w1")?.to_owned()))?;
        boot_copy(lab, "w2", W2)?;
        create(lab, "m1", ("web", 8080), "w2")?;
        answers(lab, W2, ("web", 8080))
    })
}

#[test]
fn slow_a_copy_that_leaves_unplugged_and_joins_under_the_same_name_gets_no_slot() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 2 }, |lab| {
        copy_database_host(lab)?;
        // In a lab, the record of a copied container names the cgroup of the original.
        fs::remove_dir_all(lab.data("w2")?.join("containers"))?;
        control(lab, "partition w2")?;
        boot_copy(lab, "w2", W2)?;
        lab.exec("w2", ["hostname", "w1"])?.success()?;
        shoal(lab, "w2", "leave --force")?;
        control(lab, "heal")?;
        eventually("the copy joins", SETTLE_TIMEOUT, || join(lab, "w2", "worker", ("m1", M1))?.success())?;
        says(lab, "m1", "doctor", "has a copy of it")?;
        says(lab, "w2", "volume inspect rows", "with a copy of it")?;
        shoal(lab, "w2", "volume prune -a -f")?;
        ensure!(lab.data("w2")?.join("volumes/rows/row").exists());
        for _ in 0..2 {
            shoal(lab, "m1", "service update --force db")?;
            has_row(lab, "new")?;
        }
        shoal(lab, "w1", "leave --force")?;
        join(lab, "w1", "worker", ("m1", M1))?.success()?;
        has_row(lab, "new")
    })
}

#[test]
fn slow_a_refused_copy_of_the_only_manager_takes_over_only_when_the_original_is_gone() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        lab.import("page")?;
        shoal(lab, "w1", "leave")?;
        eventually("w1 is removed", SETTLE_TIMEOUT, || shoal(lab, "m1", "node rm w1"))?;
        replace_disk(lab, "w1", Some(snapshot(lab, "m1")?))?;
        writes(lab, "m1")?;
        boot_copy(lab, "w1", W1)?;
        says(lab, "w1", "info", "is gone for good")?;
        ensure!(shoal(lab, "w1", "init --force-new-cluster").is_err());
        control(lab, "power-off m1")?;
        shoal(lab, "w1", "init --force-new-cluster")?;
        create(lab, "w1", ("web", 8080), "w1")?;
        answers(lab, W1, ("web", 8080))
    })
}
