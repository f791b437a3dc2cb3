//! Provides the hidden subcommands of `shoal` (`supervise`, `resolve`, `float` and `tunnel`), so that the tests and
//! benches of this crate need not build the whole program.

use std::{path::Path, process::ExitCode};

fn main() -> ExitCode {
    let mut args = std::env::args_os().skip(1).peekable();
    if args.next_if(|verb| verb == shoal_tunnel::VERB).is_some() {
        return shoal_tunnel::main(args);
    }
    match (args.next(), args.next(), args.next()) {
        (Some(verb), Some(dir), None) if verb == "supervise" => shoal_runtime::supervise(Path::new(&dir)),
        (Some(verb), Some(dir), Some(resolv_conf)) if verb == shoal_agent::resolver::VERB => {
            shoal_rt::telemetry::init();
            shoal_agent::resolver::resolve(Path::new(&dir), Path::new(&resolv_conf))
        }
        (Some(verb), Some(dir), None) if verb == shoal_agent::floating::VERB => {
            shoal_agent::floating::float(Path::new(&dir))
        }
        _ => ExitCode::FAILURE,
    }
}
