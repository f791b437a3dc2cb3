//! Records what a release has promised: `release PROGRAM SOURCES DIR`. Run it with `tests/scripts/release.sh`.

use std::path::{PathBuf, absolute};

fn main() -> anyhow::Result<()> {
    let paths: Vec<PathBuf> = std::env::args_os().skip(1).map(absolute).collect::<Result<_, _>>()?;
    let [program, sources, dir] = paths.as_slice() else { anyhow::bail!("usage: release PROGRAM SOURCES DIR") };
    shoal_tests::release::record(program, sources, dir)
}
