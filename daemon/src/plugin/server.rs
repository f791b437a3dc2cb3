//! Supervises the plugin server: the process that answers the calls of Docker to its network plugin.

use shoal_rt::Backoff;
use std::{io, process::Stdio, time::Duration};
use tokio::{
    process::{Child, Command},
    time::{Instant, sleep},
};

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
    let start = || -> io::Result<Child> {
        Command::new("/proc/self/exe")
            .arg0("shoal")
            .arg(VERB)
            .args([&config.socket, plugin, &config.run_dir, &config.data_dir])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            // In its own process group, the server survives a signal to the daemon's group.
            .process_group(0)
            .spawn()
    };
    let mut backoff = Backoff::new(RESTART.0, RESTART.1);
    loop {
        let begun = Instant::now();
        let ended = match start() {
            Ok(mut child) => child.wait().await,
            Err(error) => Err(error),
        };
        tracing::warn!(?ended, "Docker's plugin does not run; starting it again");
        if begun.elapsed() > STABLE_AFTER {
            backoff.reset();
        }
        sleep(backoff.delay()).await;
    }
}
