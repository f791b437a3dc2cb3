//! A one-off in the foreground ([`shoal_common::one_off`]) starts when its client has attached, and is stopped when that has gone.

use shoal_common::{WorkloadId, assignment::Assignment, one_off::CLIENT_TIMEOUT};
use std::time::Duration;
use tokio::time::{sleep, timeout};

use super::Tasks;
use crate::attach::AttachWaiters;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(super) async fn wait_for_client(
    clients: &AttachWaiters,
    id: WorkloadId,
    wanted: &(impl Fn() -> bool + Sync),
) -> Result<(), &'static str> {
    let attached = async {
        while !clients.is_awaited(id) && wanted() {
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(CLIENT_TIMEOUT, attached).await.map_err(|_| "its client has not attached")
}

pub(super) fn lacks_client(clients: &AttachWaiters, assignment: &Assignment, id: WorkloadId) -> bool {
    assignment.tasks.get(&id).is_some_and(|task| task.container.needs_client()) && !clients.has_client(id)
}

impl Tasks {
    /// Returns whether a pass may have to stop a one-off.
    pub(super) fn find_abandoned(&mut self) -> bool {
        let (assignment, mut is_found) = (self.assignment.borrow().clone(), false);
        for (_, life) in self.lives.iter_mut().filter(|(id, _)| lacks_client(self.host.waiting(), &assignment, **id)) {
            (life.steady, is_found) = (None, true);
        }
        is_found
    }
}
