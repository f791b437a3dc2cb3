//! Runs the scenario of an end-to-end test in a lab, and removes the lab.

use std::{env, fs::File, io::Write as _, thread, time::Duration};

use anyhow::{Context as _, ensure};

use crate::{Lab, Nobody, Shape, built, eventually};

/// How long the objects of a scenario may take to disappear.
const RESET_TIMEOUT: Duration = Duration::from_secs(60);

/// Removes the objects of the cluster. Fails while there are some.
const RESET_CLUSTER: &str = r#"
    for kind in service secret config; do
        names=$(shoal $kind ls -q) || exit
        [ -z "$names" ] || { shoal $kind rm $names; echo "left: $kind $names"; exit 1; }
    done"#;

/// Removes the objects of one host, and the unused networks of the cluster. Fails while there are some.
const RESET_HOST: &str = r#"
    names=$(shoal ps -aq) || exit
    [ -z "$names" ] || shoal rm -f $names || exit
    shoal network prune -f || exit
    shoal volume prune -af || exit
    # A host keeps the containers of failed tasks for their logs, and with them their image.
    shoal image ls -q | sort -u | xargs -r shoal image rm -f || true"#;

/// A scenario and its name, as [`scenarios!`](crate::scenarios) lists them.
pub type Scenario = (&'static str, fn(&Lab) -> anyhow::Result<()>);

/// Lists functions for [`in_shared_lab`].
#[macro_export]
macro_rules! scenarios {
    ($($scenario:path),+ $(,)?) => { &[$((stringify!($scenario), $scenario)),+] };
}

/// Runs a scenario in a lab of its own. After a failure, prints the end of the daemons' logs. With `SHOAL_TEST_KEEP` in
/// the environment, a failed lab is kept for inspection.
pub fn in_lab(shape: Shape, scenario: impl FnOnce(&Lab) -> anyhow::Result<()>) -> anyhow::Result<()> {
    run(Lab::up(shape, None)?, scenario)
}

/// Runs scenarios one after the other in one lab, and removes their containers, services, networks, volumes and images
/// between them. They must change nothing else, so no daemon, setting or link of a host. After a failure, the other
/// scenarios run in a new lab. `SHOAL_TEST_SCENARIO` selects those whose names contain its value.
pub fn in_shared_lab(shape: Shape, scenarios: &[Scenario]) -> anyhow::Result<()> {
    let only = env::var("SHOAL_TEST_SCENARIO").unwrap_or_default();
    let mut waiting = scenarios.iter().filter(|(name, _)| name.contains(&only)).peekable();
    let mut failures = Vec::new();
    while waiting.peek().is_some() {
        let result = run(Lab::up(shape, None)?, |lab| {
            while let Some((name, scenario)) = waiting.next() {
                eprintln!("--- {name}");
                scenario(lab).context(*name)?;
                if waiting.peek().is_some() {
                    reset(lab).with_context(|| format!("remove what {name} has created"))?;
                }
            }
            Ok(())
        });
        failures.extend(result.err().map(|error| format!("{error:#}")));
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n\n"));
    Ok(())
}

/// Like [`in_lab`], but the lab's user is not root. The test is skipped if the kernel does not allow that.
pub fn in_rootless_lab(shape: Shape, scenario: impl FnOnce(&Lab) -> anyhow::Result<()>) -> anyhow::Result<()> {
    let nobody = Nobody::new(&built()?)?;
    if let Some(why) = nobody.is_forbidden_namespaces()? {
        return skip(&format!("this kernel allows only root to create namespaces: {why}"));
    }
    run(Lab::up(shape, Some(nobody))?, scenario)
}

/// Records that this test cannot run on this machine, so that `deploy/test.sh` lists it and does not count it as passed.
fn skip(why: &str) -> anyhow::Result<()> {
    let line = format!("{}: {}\n", thread::current().name().unwrap_or_default(), why.trim().replace('\n', " "));
    eprint!("SKIPPED: {line}");
    let Some(file) = env::var_os("SHOAL_TEST_SKIPPED") else { return Ok(()) };
    Ok(File::options().append(true).open(file)?.write_all(line.as_bytes())?)
}

/// Like [`in_lab`], but the hosts have only IPv6 addresses.
pub fn in_ipv6_lab(shape: Shape, scenario: impl FnOnce(&Lab) -> anyhow::Result<()>) -> anyhow::Result<()> {
    run(Lab::up_with(shape, None, &["--ipv6-only"])?, scenario)
}

/// Like [`in_lab`], but the hosts are in no cluster yet.
pub fn in_lab_without_cluster(shape: Shape, scenario: impl FnOnce(&Lab) -> anyhow::Result<()>) -> anyhow::Result<()> {
    run(Lab::up_with(shape, None, &["--no-cluster"])?, scenario)
}

fn run(lab: Lab, scenario: impl FnOnce(&Lab) -> anyhow::Result<()>) -> anyhow::Result<()> {
    scenario(&lab).inspect_err(|_| lab.print_logs())?;
    lab.down()
}

fn reset(lab: &Lab) -> anyhow::Result<()> {
    let script =
        |host, script| eventually("nothing is left", RESET_TIMEOUT, || lab.exec(host, ["sh", "-c", script])?.success());
    script("m1", RESET_CLUSTER)?;
    // The manager comes last, because the containers of workers use its networks.
    lab.hosts().collect::<Vec<_>>().into_iter().rev().try_for_each(|host| script(host, RESET_HOST).map(drop))
}
