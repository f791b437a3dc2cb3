//! `shoal probe-addresses`, which `cluster create` and `node add` run on a server.

use shoal_client::servers::probe;

use crate::failure::Failure;

pub(super) fn run() -> Result<(), Failure> {
    let settings = shoal_daemon::Daemon::default().addresses().map_err(|error| format!("{error:#}"));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let done = runtime.block_on(probe::serve(settings, tokio::io::stdin(), tokio::io::stdout()));
    // A pending read of stdin would keep the process alive.
    runtime.shutdown_background();
    Ok(done?)
}
