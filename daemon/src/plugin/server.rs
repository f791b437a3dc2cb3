//! Supervises the plugin server: the process that answers the calls of Docker to its network plugin.

use shoal_agent::helper::{self, Restarts};
use std::{path::Path, time::Duration};
use tokio::time::sleep;

use super::docker::{PluginLease, VERB};
use crate::config::Config;

/// The first and the longest pause between the end of one process and the start of the next.
const RESTART: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(10));
/// If a process has lived this long, the restart pause goes back to its shortest value.
const STABLE_AFTER: Duration = Duration::from_secs(60);

/// Starts a plugin server, which replaces that of an earlier daemon. If no plugin is configured, it stops the old server
/// instead. Never returns.
pub(crate) async fn supervise(config: Config) {
    let Some(plugin) = &config.docker_plugin else {
        PluginLease::of(&config.run_dir).clear();
        return std::future::pending().await;
    };
    let mut command = helper::command(Path::new("/proc/self/exe"), VERB);
    command.args([&config.socket, plugin, &config.run_dir, &config.data_dir]);
    let mut restarts = Restarts::new(RESTART, STABLE_AFTER);
    loop {
        restarts.note_up();
        let ended = match command.spawn() {
            Ok(mut child) => child.wait().await,
            Err(error) => Err(error),
        };
        tracing::warn!(?ended, "Docker's plugin does not run; starting it again");
        sleep(restarts.pause()).await;
    }
}
