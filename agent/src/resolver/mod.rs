//! The resolver's process: answers the DNS queries of this host's containers, and listens at the host's published
//! ports.
//!
//! It is a separate process, so that both go on while the daemon is down, restarts or is upgraded. The daemon starts
//! it, and sends it the assignment and the containers to serve. The daemon replaces it when it has ended, does not
//! answer, or is of another build (`supervisor`). Without a daemon, it goes on with what it was sent last. A new daemon
//! asks which containers it serves, and stops those that it should not serve.
//!
//! The resolver opens no socket in a container: the daemon sends them. So all that it has of a task is in one value
//! (`served`), and is closed with that value.

mod client;
mod handover;
mod names;
mod ports;
mod served;
mod server;
mod supervisor;
pub(crate) mod wire;

use std::{
    io,
    path::{Path, PathBuf},
    process::ExitCode,
};

pub(crate) use client::{Client, Error, ListenAddress};
pub(crate) use ports::{PortError, check as check_ports, listening_socket, obstacles};

/// The subcommand of the resolver: `shoal resolve RUN_DIR RESOLV_CONF`.
pub const VERB: &str = "resolve";

/// Runs the resolver until a daemon tells it to quit. Must not be called on a thread of an async runtime.
pub fn resolve(run_dir: &Path, resolv_conf: &Path) -> ExitCode {
    match server::run(run_dir, resolv_conf) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!(error = format!("{error}"), "the resolver of this host has failed");
            ExitCode::FAILURE
        }
    }
}

/// Ends the resolver of the host at `run_dir`, if there is one.
pub fn quit(run_dir: &Path) -> io::Result<()> {
    supervisor::quit(run_dir)
}

fn socket(run_dir: &Path) -> PathBuf {
    run_dir.join("resolver.sock")
}

fn lock(run_dir: &Path) -> PathBuf {
    run_dir.join("resolver.lock")
}
