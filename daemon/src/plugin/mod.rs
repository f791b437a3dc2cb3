//! The plugin that other container runtimes start: `shoal` in a directory of CNI plugins, or of Podman's.
//!
//! It reads what the runtime wants, calls the daemon of this host, and prints the answer. The contracts themselves are in
//! `shoal-guest`. Docker calls a process that runs all the time instead ([`docker`]).

mod call;
mod cni;
pub mod docker;
pub(crate) mod journal;
mod netavark;
pub(crate) mod server;
mod setup;

use std::{
    env,
    fmt::Display,
    io::{self, Read as _, Write as _},
    path::Path,
    process::ExitCode,
};
use tokio::runtime;

/// Acts as a plugin if a runtime has started this process, and otherwise returns `None`. Podman 5 starts its plugins by
/// their full path.
pub fn answer() -> Option<ExitCode> {
    let mut arguments = env::args_os();
    let program = arguments.next()?;
    if env::var_os("CNI_COMMAND").is_some() && arguments.next().is_none() {
        return Some(finish(cni::main()));
    }
    let is_podmans = Path::new(&program).parent().and_then(Path::file_name).is_some_and(|dir| dir == "netavark");
    is_podmans.then(|| finish(netavark::main()))
}

fn finish(program: impl Future<Output = ExitCode>) -> ExitCode {
    match runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime.block_on(program),
        Err(error) => fail(error),
    }
}

/// Answers the runtime, which reads a line from standard output.
fn say(text: &str, code: ExitCode) -> ExitCode {
    if text.is_empty() || writeln!(io::stdout(), "{text}").is_ok() { code } else { ExitCode::FAILURE }
}

fn fail(why: impl Display) -> ExitCode {
    eprintln!("error: {why}");
    ExitCode::FAILURE
}

/// What the runtime has written to standard input.
fn request() -> io::Result<Vec<u8>> {
    /// The size limit of a request. Runtimes send about 1 KiB.
    const LIMIT_BYTES: u64 = 1 << 20;
    let mut input = Vec::new();
    match io::stdin().take(LIMIT_BYTES + 1).read_to_end(&mut input)? as u64 {
        0..=LIMIT_BYTES => Ok(input),
        _ => Err(io::Error::other(format!("the request is larger than the limit of {LIMIT_BYTES} bytes"))),
    }
}
