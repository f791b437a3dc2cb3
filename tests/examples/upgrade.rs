//! Upgrades a lab from one build of Shoal to another: `upgrade OLD_PROGRAM NEW_PROGRAM`. Run it with
//! `tests/scripts/upgrade.sh`.
#![allow(clippy::print_stdout, reason = "it prints a report")]

use std::{collections::BTreeSet, path::PathBuf, process::ExitCode};

use anyhow::{Context as _, ensure};
use shoal_tests::{Upgrade, release};

fn main() -> anyhow::Result<ExitCode> {
    let programs: Vec<PathBuf> = std::env::args_os().skip(1).map(PathBuf::from).collect();
    let [old, new] = programs.as_slice() else { anyhow::bail!("usage: upgrade OLD_PROGRAM NEW_PROGRAM") };
    for program in [old, new] {
        ensure!(program.is_file(), "there is no program {}", program.display());
    }
    let (old, new) = (old.canonicalize()?, new.canonicalize()?);
    release::cluster::carry_over(&old, &new)?;
    println!("Three managers and two workers have every object after the upgrade, and no task was replaced.");
    // The first release cannot work beside a later one, so nothing is promised for writes during its upgrade.
    if !release::surface::commands(&old)?.contains("shoal cluster upgrade") {
        return Ok(ExitCode::SUCCESS);
    }
    if Upgrade::skips_a_release(&old)? {
        return Upgrade::each_way_to_skip(&old, &new, |way, report| println!("# {way}\n{report}"))
            .map(|()| ExitCode::SUCCESS);
    }
    let upgrade = Upgrade::begin(&old, &new)?;
    let show = || -> anyhow::Result<()> {
        let manager = ["m1", "m2", "m3"].into_iter().find_map(|manager| {
            let said = upgrade.shoal(manager, &["cluster", "upgrade", "--check"]).ok()?;
            (!said.stdout.is_empty()).then_some((manager, said))
        });
        let (manager, said) = manager.context("no manager answers")?;
        println!("# {manager} shoal cluster upgrade --check\n{}{}", said.stdout, said.stderr);
        Ok(())
    };
    show()?;
    let mut went_back = BTreeSet::new();
    upgrade.all(|host| {
        upgrade.back()?;
        // The first manager and the first worker go back for a while, because the level has not risen yet.
        if went_back.insert(host.starts_with('m')) {
            upgrade.downgrade(host)?;
            upgrade.back()?;
            println!("# {host} runs the old version again");
            show()?;
            upgrade.upgrade(host)?;
            upgrade.back()?;
        }
        show()
    })?;
    let (_stage, report) = upgrade.report()?;
    println!("{report}");
    Ok(if report.is_clean() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
