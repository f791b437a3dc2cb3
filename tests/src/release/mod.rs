//! What a release has promised: its API and its commands ([`surface`]), a cluster that it has stored ([`cluster`]), and
//! what its defaults do ([`behaviour`]).
//!
//! `tests/scripts/release.sh` records them with the release's own program, in `tests/testdata/releases/COMMIT`. Those files
//! never change. `tests/tests/upgrade` compares this build with them.

pub mod behaviour;
mod clock;
pub mod cluster;
pub mod surface;

use std::{collections::BTreeSet, fs, path::Path};

use anyhow::ensure;

/// The folder of the last release, 0.5, which is the only one that may share a cluster with this build.
pub const LAST_RELEASE: &str = "220abb1";

/// Records the release with this program and these sources in a new directory.
pub fn record(program: &Path, sources: &Path, dir: &Path) -> anyhow::Result<()> {
    ensure!(!dir.exists(), "{} exists, and the record of a release never changes", dir.display());
    fs::create_dir_all(dir.parent().unwrap_or(dir))?;
    let new = tempfile::tempdir_in(dir.parent().unwrap_or(dir))?;
    let text = |lines: BTreeSet<String>| lines.into_iter().map(|line| line + "\n").collect::<String>();
    fs::write(new.path().join("api.txt"), text(surface::api(&sources.join("proto"))?))?;
    fs::write(new.path().join("commands.txt"), text(surface::commands(program)?))?;
    cluster::record(program, new.path())?;
    behaviour::record(program, new.path())?;
    Ok(fs::rename(new.keep(), dir)?)
}
