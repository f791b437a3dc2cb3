//! What a restore must not give up: a running task, the writes before a stop, and the data of a host that comes late.

use std::fs;

use anyhow::{Context as _, ensure};
use shoal_tests::{Lab, Shape, eventually, in_lab};

use super::{SETTLE_TIMEOUT, ask, faults, has, sh};

/// A shell and Shoal read the same password from it.
const KEYS: &str = "export RESTIC_PASSWORD='a long $random password' \n";
/// The task writes a last mark when it is asked to stop.
const TASK: &str = "trap 'echo stopped >/d/last; exit' TERM; while :; do usleep 100000; done";

fn mark(lab: &Lab, text: &str) -> anyhow::Result<()> {
    eventually("the task writes", SETTLE_TIMEOUT, || ask(lab, &format!("shoal exec db.1 sh -c 'echo {text} >/d/mark'")))
        .map(drop)
}

fn finds_mark(lab: &Lab, text: &str) -> anyhow::Result<()> {
    has(eventually("the task runs", SETTLE_TIMEOUT, || ask(lab, "shoal exec db.1 cat /d/mark"))?, text)
}

/// One file of the newest snapshot, as restic reads it after a shell has read the keys.
fn saved(lab: &Lab, file: &str) -> anyhow::Result<String> {
    ask(lab, &format!(". ./keys && restic --no-cache --no-lock -r repository/service-db dump latest /rows/{file}"))
}

/// What a command says that ends with status 5 while the service's repository is gone.
fn without_repository(lab: &Lab, service: &str, line: &str) -> anyhow::Result<String> {
    ask(lab, &format!("mv repository/service-{service} away"))?;
    let said = ask(lab, &format!("{{ {line}; test $? = 5; }}"));
    ask(lab, &format!("mv away repository/service-{service}"))?;
    said
}

#[test]
fn slow_a_restore_gives_nothing_up_and_can_be_undone() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        lab.import("page")?;
        fs::write(lab.dir("m1")?.join("keys"), KEYS)?;
        ask(lab, "shoal snapshot setup $PWD/repository --env-file keys")?;
        faults::a_long_pause_ends_and_fails_no_health_check(lab).context("a long pause")?;
        let create = "shoal service create -q --update-monitor 0s --no-resolve-image --constraint node.role==worker";
        ask(lab, &format!("{create} --name db --snapshot-every 1h --mount src=rows,dst=/d page sh -c \"{TASK}\""))?;
        ask(lab, &format!("{create} --name other --mount src=other,dst=/d page sh -c \"{TASK}\""))?;
        mark(lab, "first")?;
        ask(lab, "shoal snapshot create db")?;
        a_mount_point_is_refused_while_its_task_runs(lab).context("a mount point")?;
        a_restore_passes_the_command_of_another_service(lab).context("a restore and its undo")?;
        a_directory_is_left_out_only_with_the_users_word(lab).context("a directory")?;
        a_drain_saves_the_last_write(lab).context("a drain")?;
        down_saves_the_last_write_before_it_deletes_the_volume(lab).context("down -v")?;
        a_host_that_comes_late_keeps_its_data(lab).context("a lost cluster")
    })
}

fn a_mount_point_is_refused_while_its_task_runs(lab: &Lab) -> anyhow::Result<()> {
    let volume = lab.data("w1")?.join("volumes/rows").display().to_string();
    sh(lab, "w1", &format!("mount --bind '{volume}' '{volume}'"))?.success()?;
    let refusal = ask(lab, "! shoal snapshot restore db");
    sh(lab, "w1", &format!("umount '{volume}'"))?.success()?;
    has(refusal?, "mount point")?;
    ask(lab, "shoal exec db.1 test ! -e /d/last").map(drop)
}

fn a_restore_passes_the_command_of_another_service(lab: &Lab) -> anyhow::Result<()> {
    ask(lab, "shoal service update -q --snapshot-every 1h --snapshot-before 'touch /d/waits; sleep 3000' other")?;
    eventually("the command runs", SETTLE_TIMEOUT, || ask(lab, "shoal exec other.1 test -e /d/waits"))?;
    mark(lab, "second")?;
    has(ask(lab, "shoal snapshot restore db")?, "w1 keeps the replaced data")?;
    finds_mark(lab, "first")?;
    for expected in ["second", "first"] {
        ask(lab, "shoal snapshot undo db")?;
        finds_mark(lab, expected)?;
    }
    Ok(())
}

fn a_directory_is_left_out_only_with_the_users_word(lab: &Lab) -> anyhow::Result<()> {
    let mounts = "--mount src=mixed,dst=/d --mount type=bind,src=$PWD/files,dst=/f --constraint node.role==manager";
    ask(
        lab,
        &format!(
            "mkdir files && shoal service create -q --update-monitor 0s --no-resolve-image --name mixed {mounts} page idle"
        ),
    )?;
    has(ask(lab, "! shoal snapshot create mixed")?, "/files")?;
    let refusal = ask(lab, "! shoal service update -q --snapshot-every 1h mixed")?;
    let label =
        refusal.split_whitespace().find(|it| it.starts_with("x-shoal-no-snapshots=")).context(refusal.clone())?;
    ask(lab, &format!("shoal service update -q --snapshot-every 1h --label-add {label} mixed"))?;
    ask(lab, "shoal snapshot create mixed && shoal service rm mixed").map(drop)
}

fn a_drain_saves_the_last_write(lab: &Lab) -> anyhow::Result<()> {
    ask(lab, "shoal exec db.1 rm /d/last")?;
    mark(lab, "third")?;
    let drain = "shoal node update --availability drain --wait w1";
    let refusal = without_repository(lab, "db", drain)?;
    ensure!(saved(lab, "mark")?.trim() != "third");
    let remedy = Vec::from_iter(refusal.rsplit('\'').skip(1).step_by(2).take(2));
    ensure!(remedy == [drain, "shoal snapshot create SERVICE"], "{refusal}");
    ask(lab, &format!("{} && {}", remedy[1].replace("SERVICE", "db"), remedy[0]))?;
    has(saved(lab, "mark")?, "third")?;
    has(saved(lab, "last")?, "stopped")?;

    ask(lab, "shoal node update --availability active w1")?;
    mark(lab, "third-and-more")?;
    ask(lab, &format!("shoal exec db.1 rm /d/last && {drain}"))?;
    has(saved(lab, "mark")?, "third-and-more")?;
    has(saved(lab, "last")?, "stopped")?;
    ask(lab, "shoal node update --availability active w1 && shoal service update -d --snapshot-before '' other")?;
    eventually("the other task runs", SETTLE_TIMEOUT, || ask(lab, "shoal exec other.1 touch /d/at-the-end"))?;
    ask(lab, "shoal service rm other")?;
    has(ask(lab, ". ./keys && restic --no-cache --no-lock -r repository/service-other ls latest")?, "at-the-end")
}

fn down_saves_the_last_write_before_it_deletes_the_volume(lab: &Lab) -> anyhow::Result<()> {
    let file = format!(
        r#"{{name: shop, volumes: {{rows: {{}}}}, services: {{db: {{image: page, pull_policy: never, command: [sh, -c, "{TASK}"],
            volumes: ["rows:/d"], x-shoal-snapshots: {{every: 1h}}}}}}}}"#
    );
    fs::write(lab.dir("m1")?.join("shop.yaml"), file)?;
    ask(lab, "shoal up -f shop.yaml && shoal compose -f shop.yaml down -v")?;
    let restic = "restic --no-cache --no-lock -r repository/service-shop_db";
    has(ask(lab, &format!(". ./keys && {restic} dump latest /shop_rows/last"))?, "stopped")?;

    ask(lab, "shoal up -f shop.yaml && shoal exec shop_db.1 touch /d/unsaved")?;
    let refusal = without_repository(lab, "shop_db", "shoal compose -f shop.yaml down -v")?;
    ask(lab, "shoal exec shop_db.1 test -e /d/unsaved")?;
    let (remedy, host) =
        refusal.rsplit_once("and then '").and_then(|it| it.1.split_once("' on ")).context(refusal.clone())?;
    let host = host.split_whitespace().next().context("a host")?;
    let volume = lab.data(host)?.join("volumes/shop_rows");
    ask(
        lab,
        "mv repository/service-shop_db away && shoal compose -f shop.yaml down && mv away repository/service-shop_db",
    )?;
    ensure!(volume.exists());
    eventually("the volume is removed", SETTLE_TIMEOUT, || sh(lab, host, remedy)?.success())?;
    ensure!(!volume.exists());
    Ok(())
}

fn a_host_that_comes_late_keeps_its_data(lab: &Lab) -> anyhow::Result<()> {
    ask(lab, "shoal service update -q --constraint-rm node.role==worker db && shoal snapshot create db")?;
    mark(lab, "fourth")?;
    lab.lab(["power-off", "m1"])?.success()?;
    fs::remove_dir_all(lab.data("m1")?)?;
    fs::create_dir(lab.data("m1")?)?;
    lab.lab(["start", "m1"])?.success()?;
    let unquoted = r#"tr -d "'" <keys >unquoted; ! shoal restore --from $PWD/repository --env-file unquoted"#;
    has(ask(lab, unquoted)?, "single quotation marks")?;
    let said = ask(lab, r"sed 's/$/\r/' keys >crlf; shoal restore --from $PWD/repository --env-file crlf")?;
    ensure!(said.contains("'shoal snapshot recover'"), "{said}");
    lab.import("page")?;
    eventually("the remedy is named", SETTLE_TIMEOUT, || {
        has(sh(lab, "m1", "shoal doctor")?.stdout, "snapshot recover")
    })?;
    ask(lab, "shoal snapshot recover")?;
    finds_mark(lab, "third")?;

    let join = said.lines().map(str::trim).find(|line| line.starts_with("shoal join")).context(said.clone())?;
    sh(lab, "w1", &format!("shoal leave --force && {join}"))?.success()?;
    eventually("the undo finds the old data", SETTLE_TIMEOUT, || ask(lab, "shoal snapshot undo db"))?;
    finds_mark(lab, "fourth")
}
