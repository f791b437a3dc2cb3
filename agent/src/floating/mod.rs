//! Floating addresses on this host.
//!
//! The assignment names the host's duties: the addresses that it holds or stands by for. The failover agent, a separate process,
//! takes an address while no other machine answers for it (`election`). So an address stays without a daemon, and moves without a
//! manager. The daemon passes the duties on in a file (`orders`).

mod agent;
mod election;
pub(crate) mod orders;

use shoal_common::chain;
use shoal_kernel::Kernel;
use std::{net::IpAddr, path::Path, process::ExitCode};

use orders::Duties;

/// The subcommand of the failover agent: `shoal float RUN_DIR`.
pub const VERB: &str = "float";

/// Runs the failover agent until the host has no floating address to hold or stand by for.
pub fn float(run_dir: &Path) -> ExitCode {
    match agent::run(run_dir) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!(%error, "the failover agent of floating addresses has failed");
            ExitCode::FAILURE
        }
    }
}

/// Whether the host at `run_dir` has this address, or may take it at any moment.
pub(crate) fn is_expected(run_dir: &Path, ip: IpAddr) -> bool {
    orders::read(run_dir).is_ok_and(|duties| duties.is_some_and(|duties| duties.contains_key(&ip)))
}

/// Removes all floating addresses from this host. The failover agent ends in its next round.
pub(crate) async fn release(run_dir: &Path, kernel: &Kernel) -> Result<(), String> {
    let ordered = orders::write(run_dir, &Duties::new()).map_err(|error| error.to_string());
    let released = kernel.release_floating().await.map_err(|error| chain(&error));
    ordered.and(released).map_err(|why| format!("cannot release the floating addresses: {why}"))
}
