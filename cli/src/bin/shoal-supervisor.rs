//! The program of supervisors: it does what `shoal supervise DIR` does, with much less memory.

use shoal_runtime::{SupervisorProgram, supervise};
use std::{
    io::{self, Write as _},
    path::Path,
    process::ExitCode,
};

fn main() -> ExitCode {
    let mut argv = std::env::args_os().skip(1);
    match (argv.next(), argv.next(), argv.next()) {
        (Some(verb), Some(dir), None) if verb == SupervisorProgram::VERB => supervise(Path::new(&dir)),
        (Some(verb), None, _) if verb == SupervisorProgram::BUILD_VERB => {
            writeln!(io::stdout(), env!("SHOAL_BUILD")).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
        }
        _ => {
            eprintln!("error: shoal-supervisor is an internal program: only the daemon runs it");
            ExitCode::from(2)
        }
    }
}
