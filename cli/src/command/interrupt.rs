//! Lets a command clean up when its user or a pipeline ends it.

use tokio::signal::unix::{SignalKind, signal};

use crate::failure::{Exit, Failure};

/// Cancels `work` at SIGINT or SIGTERM. These signals no longer end the process afterwards, so every later wait of the
/// command needs this function too.
pub(super) async fn unless_interrupted<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    tokio::select! {
        done = work => return done,
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
    Err(Failure::new(Exit::General, "interrupted"))
}
