//! Connects a container for a runtime that starts the plugin once for each link.

use shoal_common::LinkName;
use shoal_guest::{Attached, Wish};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

use super::call::{CallError, Daemon, ErrorKind, spec};

/// How long to wait for a port or an address that is taken. Mesos offers the ports of a task again about a second before it
/// releases the task's links.
const RELEASE_WAIT: Duration = Duration::from_secs(4);
/// How long to wait for the daemon and the managers, if the runtime does not try again. It outlasts a restart, and is half of the
/// time that Mesos gives an executor to register.
const OUTAGE_WAIT: Duration = Duration::from_secs(30);
/// How long a further link of a container waits for its first one, which may wait for a release.
const FIRST_LINK_WAIT: Duration = RELEASE_WAIT.saturating_add(Duration::from_secs(1));
/// The pause between two attempts. Each may be an entry of the log.
const RETRY: Duration = Duration::from_millis(250);
const FIRST_LINK_POLL: Duration = Duration::from_millis(50);

pub(super) async fn connect(daemon: &Daemon, wish: &Wish) -> Result<Attached, CallError> {
    let (start, mut taken_since) = (Instant::now(), None);
    loop {
        let error = match attempt(daemon, wish).await {
            Ok(attached) => return Ok(attached),
            Err(error) => error,
        };
        let tries_again = match error.kind {
            ErrorKind::Taken => taken_since.get_or_insert_with(Instant::now).elapsed() < RELEASE_WAIT,
            ErrorKind::Transient => wish.is_only_try && start.elapsed() < OUTAGE_WAIT,
            ErrorKind::Refused => false,
        };
        if !tries_again {
            return Err(error);
        }
        sleep(RETRY).await;
    }
}

async fn attempt(daemon: &Daemon, wish: &Wish) -> Result<Attached, CallError> {
    if let Some(first) = &wish.after {
        // The first link may be another plugin's, so the wait has an end.
        timeout(FIRST_LINK_WAIT, until_attached(daemon, &wish.container, first)).await.unwrap_or(Ok(()))?;
    }
    daemon.attach(spec(wish)).await
}

async fn until_attached(daemon: &Daemon, container: &str, link: &LinkName) -> Result<(), CallError> {
    while daemon.check(container, link).await?.is_none() {
        sleep(FIRST_LINK_POLL).await;
    }
    Ok(())
}
