//! `shoal manual DIR`: writes the man pages, and the completions of bash, zsh and fish, from the definition of the
//! command line. Only `deploy/package.sh` runs it.

use clap::CommandFactory as _;
use clap_complete::{Shell, generate_to};
use std::{
    ffi::OsString,
    io,
    path::{Path, PathBuf},
    process::ExitCode,
};

use crate::{args::Cli, completion, end, failure::Failure};

pub(crate) const VERB: &str = "manual";

pub(crate) fn main(mut args: impl Iterator<Item = OsString>) -> ExitCode {
    let (Some(dir), None) = (args.next().map(PathBuf::from), args.next()) else {
        return end(&Failure::usage("manual DIR is an internal command: only the package's build runs it"));
    };
    match write(&dir) {
        Ok(()) => ExitCode::SUCCESS,
        Err(e) => end(&Failure::usage(format!("cannot write the manual into {}: {e}", dir.display()))),
    }
}

fn write(dir: &Path) -> io::Result<()> {
    clap_mangen::generate_to(Cli::command(), dir)?;
    std::fs::write(dir.join("shoal.bash"), completion::script("bash")?)?;
    std::fs::write(dir.join("shoal.fish"), completion::script("fish")?)?;
    // zsh autoloads this file at the first Tab, and expects completions from that call. `shoal completion zsh` gives none then.
    generate_to(Shell::Zsh, &mut Cli::command(), "shoal", dir)?;
    Ok(())
}
