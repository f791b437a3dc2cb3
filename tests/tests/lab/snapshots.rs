//! Snapshots of a service that keeps an invariant across two volumes, with the real restic.

mod faults;
mod histories;
mod recovery;

use std::{fs, time::Duration};

use anyhow::{Context as _, ensure};
use shoal_tests::{Lab, Output, Shape, Storage, eventually, in_lab};

const SETTLE_TIMEOUT: Duration = Duration::from_secs(90);

/// Counts in `a`, and then in `b`. It writes `/a/broken` if it finds the two apart, or if another process counts too.
const WRITER: &str = r#"n=$(cat /a/n || echo 0); m=$(cat /b/n || echo 0)
    [ $((n - m)) = 0 ] || [ $((n - m)) = 1 ] || echo "it began with $n and $m" >/a/broken
    trap 'touch /tmp/ending; sleep 1; exit' TERM
    while :; do
        [ $n = 0 ] || [ "$(cat /a/n)" = $n ] || echo "there is a second writer" >/a/broken
        n=$((n + 1)); echo $n >/a/new; mv /a/new /a/n; touch /a/ballast; echo $n >/b/new; mv /b/new /b/n; usleep 20000
    done"#;

/// Runs a line of the shell. All hosts have the same working directory.
fn sh(lab: &Lab, host: &str, line: &str) -> anyhow::Result<Output> {
    lab.exec(host, ["sh", "-c", &format!("cd '{}' && {line}", lab.dir("m1")?.display())])
}

fn ask(lab: &Lab, line: &str) -> anyhow::Result<String> {
    sh(lab, "m1", &format!("{line} 2>&1"))?.success()
}

fn has(text: String, part: &str) -> anyhow::Result<()> {
    ensure!(text.contains(part), "expected {part:?} in: {text}");
    Ok(())
}

fn start_writer(lab: &Lab) -> anyhow::Result<()> {
    lab.import("page")?;
    fs::write(lab.dir("m1")?.join("keys"), Storage::VARIABLES)?;
    fs::write(lab.dir("m1")?.join("writer"), WRITER)?;
    let create = "shoal service create -q --update-monitor 0s --name db --constraint node.role==worker \
                  --mount src=a,dst=/a --mount src=b,dst=/b page sh -c \"$(cat writer)\"";
    ask(lab, create)?;
    counts(lab).map(drop)
}

/// Waits until the writer counts, and returns its host. Fails if it has ever found its data broken.
fn counts(lab: &Lab) -> anyhow::Result<String> {
    let read = || ask(lab, "shoal exec db.1 sh -c 'cat /a/n; cat /a/broken 2>/dev/null; true'");
    let count = eventually("the writer counts", SETTLE_TIMEOUT, || {
        let (first, second) = (read()?, read()?);
        ensure!(first != second, "it stays at {first}");
        Ok(second)
    })?;
    ensure!(count.lines().count() == 1, "{count}");
    Ok(ask(lab, "shoal service ps db -f desired-state=running --format '{{.Node}}'")?.trim().to_owned())
}

/// The names of a host's instances of the volume `a`.
fn instances(lab: &Lab, host: &str) -> anyhow::Result<Vec<String>> {
    let names = sh(lab, host, "shoal volume ls -q")?.success()?;
    Ok(names.lines().filter(|name| name.starts_with('a')).map(str::to_owned).collect())
}

fn finds(lab: &Lab, finding: &str) -> anyhow::Result<()> {
    eventually(finding, SETTLE_TIMEOUT, || {
        has(sh(lab, "m1", "shoal doctor --format '{{.Code}} {{.Object}}'")?.stdout, finding)
    })
}

#[test]
fn data_outlives_mistakes_crashes_and_its_host() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 2 }, |lab| {
        let mut storage = Storage::new(lab, false)?;
        start_writer(lab)?;
        a_wrong_setup_changes_nothing(lab, &storage.url()).context("setup")?;
        a_restore_keeps_what_it_replaces(lab).context("restore")?;
        for (step, victim) in faults::FEW {
            faults::survive(lab, &mut storage, step, victim).with_context(|| format!("{victim:?} at {step:?}"))?;
        }
        a_damaged_repository_is_named_and_replaced(lab, &storage.url()).context("damage")?;
        a_host_that_returns_does_not_bring_its_data_back(lab).context("a lost host")
    })
}

fn a_wrong_setup_changes_nothing(lab: &Lab, url: &str) -> anyhow::Result<()> {
    has(ask(lab, "! shoal snapshot create db")?, "shoal snapshot setup")?;
    has(ask(lab, "! shoal service update -q --snapshot-every 1h db")?, "shoal snapshot setup")?;
    has(ask(lab, &format!("! RESTIC_PASSWORD=short shoal snapshot setup {url}"))?, "at least 16")?;
    has(
        ask(lab, "sed 's/$/\\&/' keys >odd; ! shoal snapshot setup rest:http://127.0.0.1:1/ --env-file odd")?,
        "quotation marks",
    )?;
    has(ask(lab, "! shoal snapshot setup rest:http://127.0.0.1:1/ --env-file keys")?, "connection refused")?;
    ask(lab, &format!("shoal snapshot setup {url} --env-file keys"))?;
    has(ask(lab, &format!("! RESTIC_PASSWORD=another-long-password shoal snapshot setup {url}"))?, "wrong password")?;
    finds(lab, "NoSnapshots db")
}

fn a_restore_keeps_what_it_replaces(lab: &Lab) -> anyhow::Result<()> {
    let tasks = ask(lab, "shoal service ps -q db")?;
    ask(lab, "shoal service update -q --snapshot-every 1h --snapshot-before 'touch /b/before' db")?;
    eventually("the schedule takes one", SETTLE_TIMEOUT, || has(ask(lab, "shoal snapshot ls db")?, "db.1"))?;
    ensure!(ask(lab, "shoal service ps -q db")? == tasks, "a task was replaced");
    let host = counts(lab)?;
    let data = lab.data(&host)?.display();
    sh(lab, &host, &format!("! grep -rl -e a-long-random-password -e its-secret '{data}' --devices=skip"))?
        .success()?;

    ask(lab, "shoal exec db.1 touch /a/later")?;
    has(ask(lab, "! shoal snapshot restore db --snapshot 00000000")?, "its data is unchanged")?;
    has(ask(lab, "shoal snapshot restore db")?, &format!("old), on {host}"))?;
    ensure!(counts(lab)? == host);
    ask(lab, "shoal exec db.1 sh -c 'test -e /b/before && ! test -e /a/later'")?;
    sh(lab, &host, "shoal volume prune --all --force")?.success()?;
    let replaced = instances(lab, &host)?.pop().context("an old volume")?;
    sh(lab, &host, &format!("shoal run --rm -v {replaced}:/old page test -e /old/later"))?.success()?;
    finds(lab, &format!("DataReplaced {replaced}"))
}

fn a_damaged_repository_is_named_and_replaced(lab: &Lab, url: &str) -> anyhow::Result<()> {
    ask(lab, &format!("truncate -s -9 {url}/service-db/data/*/*"))?;
    has(ask(lab, "! shoal snapshot check")?, "service-db has failed")?;
    finds(lab, "SnapshotFailing db")?;
    has(ask(lab, "shoal snapshot create db")?, "may be damaged too")?;
    ask(
        lab,
        &format!(
            "mv {url}/service-db damaged && shoal snapshot setup {url} --env-file keys && shoal snapshot create db"
        ),
    )
    .map(drop)
}

fn a_host_that_returns_does_not_bring_its_data_back(lab: &Lab) -> anyhow::Result<()> {
    let first = counts(lab)?;
    lab.lab(["partition", &first])?.success()?;
    eventually("the remedy is named", SETTLE_TIMEOUT, || {
        has(ask(lab, "shoal service ps --no-trunc db")?, "'shoal snapshot restore db.1'")
    })?;
    ask(lab, "shoal snapshot restore db.1")?;
    let second = counts(lab)?;
    lab.lab(["heal"])?.success()?;
    eventually("the old volume has a name of its own", SETTLE_TIMEOUT, || {
        let names = instances(lab, &first)?;
        ensure!(names.iter().all(|name| name.contains(".replaced-")), "{names:?}");
        Ok(())
    })?;
    ensure!(second != first && counts(lab)? == second);

    ask(lab, "shoal service update -q --recover-after 10s db")?;
    lab.lab(["power-off", &second])?.success()?;
    ensure!(counts(lab)? == first);
    Ok(())
}
