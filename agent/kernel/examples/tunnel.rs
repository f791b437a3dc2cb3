//! Provides the hidden subcommand `tunnel` of `shoal`, so that the tests of this crate need not build the whole
//! program.

use std::process::ExitCode;

fn main() -> ExitCode {
    let mut args = std::env::args_os().skip(1);
    match args.next() {
        Some(verb) if verb == shoal_tunnel::VERB => shoal_tunnel::main(args),
        Some(_) | None => ExitCode::FAILURE,
    }
}
