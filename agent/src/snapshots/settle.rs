//! Gives volumes the names that the assignment has for them, and deletes the mirrors and fetched copies that it does not
//! need.

use shoal_common::{
    assignment::Assignment,
    chain,
    snapshot::{SnapshotAssignment, SnapshotOrder},
};
use shoal_runtime::{Error, Runtime};
use std::{sync::Arc, time::Duration};
use tokio::{sync::watch, time::sleep};

/// How often to check again while a mirror exists, because the disk may fill, or after a failure.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Never returns.
pub(crate) async fn settle(runtime: Runtime, assignment: watch::Receiver<Arc<Assignment>>) {
    let wanted = |it: &Assignment| it.node.as_ref().map(|node| node.snapshots.clone());
    let (mut assignment, mut containers, mut logged) = (assignment, runtime.changes(), String::new());
    loop {
        // Without an assignment, a fetched copy may still be needed.
        let present = wanted(&assignment.borrow_and_update());
        let checks_again = match &present {
            Some(present) => pass(&runtime, present).await.unwrap_or_else(|error| {
                if std::mem::replace(&mut logged, chain(&error)) != logged {
                    tracing::warn!(error = logged, "cannot rename volumes after a restore, or delete a mirror");
                }
                true
            }),
            None => false,
        };
        let other = async {
            if assignment.wait_for(|it| wanted(it) != present).await.is_err() {
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            () = other => {}
            _ = containers.changed(), if present.as_ref().is_some_and(|it| !it.names.is_empty()) => {}
            () = sleep(CHECK_EVERY), if checks_again => {}
        }
    }
}

/// Returns whether another pass is needed even if nothing changes.
async fn pass(runtime: &Runtime, wanted: &SnapshotAssignment) -> Result<bool, Error> {
    let (fetches, takes): (Vec<&SnapshotOrder>, Vec<_>) = wanted.orders.iter().partition(|order| order.is_fetch());
    let named = runtime.name_volumes(wanted.names.clone(), fetches.iter().map(|order| order.number).collect()).await;
    let slots = wanted.mirrored.iter().chain(takes.iter().map(|order| &order.slot));
    let has_mirrors = runtime.keep_mirrors(slots.map(ToString::to_string).collect()).await?;
    named.map(|()| has_mirrors || !wanted.names.is_empty())
}
