//! This build keeps what each release has promised. See [`shoal_tests::release`].

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use anyhow::ensure;
use serde_json::Value;
use shoal_tests::{
    Shape, built, in_lab_without_cluster,
    release::{
        LAST_RELEASE,
        cluster::{self, User},
        surface,
    },
};

fn releases() -> anyhow::Result<Vec<PathBuf>> {
    let all = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/releases"))?;
    let all: Vec<PathBuf> = all.map(|entry| Ok(entry?.path())).collect::<anyhow::Result<_>>()?;
    ensure!(all.len() >= 3, "{all:?}");
    Ok(all)
}

fn has_all_of(release: &Path, file: &str, now: &BTreeSet<String>) -> anyhow::Result<()> {
    let promised = fs::read_to_string(release.join(file))?;
    let lost: Vec<&str> =
        promised.lines().filter(|line| !now.contains(*line) && !surface::REMOVED.contains(line)).collect();
    ensure!(surface::REMOVED.iter().all(|line| !now.contains(*line)), "a line of REMOVED is not gone");
    ensure!(promised.lines().count() > 100 && lost.is_empty(), "{} has {lost:#?}", release.display());
    Ok(())
}

#[test]
fn no_release_has_the_version_of_this_workspace() -> anyhow::Result<()> {
    for release in releases()? {
        let outputs = fs::read_to_string(release.join("outputs.json"))?;
        let version = outputs.split(r#""ServerVersion": ""#).nth(1).and_then(|rest| rest.split('"').next());
        ensure!(
            version.is_some_and(|it| it != env!("CARGO_PKG_VERSION")),
            "{} has the version {version:?}: raise the one in Cargo.toml",
            release.display()
        );
    }
    Ok(())
}

/// Hosts of earlier releases never meet this build, and the last release had all that their users could call.
#[test]
fn no_rpc_or_field_of_the_last_release_is_gone_or_has_changed() -> anyhow::Result<()> {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    has_all_of(&tests.join("testdata/releases").join(LAST_RELEASE), "api.txt", &surface::api(&tests.join("../proto"))?)
}

#[test]
fn no_command_or_flag_of_a_release_is_gone_or_has_changed() -> anyhow::Result<()> {
    let now = surface::commands(&built()?)?;
    releases()?.iter().try_for_each(|release| has_all_of(release, "commands.txt", &now))
}

#[test]
fn the_hosts_of_each_release_start_with_every_object_and_show_every_field() -> anyhow::Result<()> {
    for release in releases()? {
        in_lab_without_cluster(cluster::RECORDED, |lab| {
            let user = User { lab, program: &built()? };
            user.finds(&cluster::load(lab, &release, user.program)?)?;
            let plan = release.join("plan");
            if plan.exists() {
                let file = "exec shop_db.1 /busybox cat /run/secrets/key";
                ensure!(user.run("m1", file)?.success()? == "hello\n");
                let said = user.run("m1", &format!("stack apply --detach {}", plan.display()))?;
                // It names the addresses that were free then, which the tasks after the reboot may have taken.
                ensure!(said.status.success() || said.status.code() == Some(4), "{said}");
            }
            Ok(())
        })
        .map_err(|error| error.context(release.display().to_string()))?;
    }
    Ok(())
}

#[test]
fn the_backup_of_each_release_is_restored() -> anyhow::Result<()> {
    for release in releases()?.into_iter().filter(|release| release.join("backup").exists()) {
        in_lab_without_cluster(Shape { managers: 1, workers: 0 }, |lab| {
            lab.shoal("m1", ["restore".as_ref(), release.join("backup").as_os_str()])?.success()?;
            let before: cluster::Outputs = serde_json::from_slice(&fs::read(release.join("outputs.json"))?)?;
            for kind in ["service", "stack", "secret"] {
                let names = |rows: &[Value]| rows.iter().map(|row| row["Name"].to_string()).collect::<Vec<_>>();
                let now = lab.shoal("m1", [kind, "ls", "--format", "json"])?.json()?;
                ensure!(names(&now) == names(&before[&format!("{kind} ls")]), "{now:?}");
            }
            Ok(())
        })?;
    }
    Ok(())
}
