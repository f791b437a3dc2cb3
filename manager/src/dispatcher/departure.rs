//! Confirms that other hosts have stopped sending to the tasks that a host is about to end.
//!
//! An assignment that removes such a task as a destination asks for an acknowledgement, which the host gives with an
//! immediate heartbeat. Each manager knows only the hosts that it serves, so it asks the other managers about theirs.

use futures::future::join_all;
use shoal_common::{LogIndex, NodeId};
use shoal_proto::pb::{AwaitDepartureRequest, dispatcher_client::DispatcherClient};
use std::time::Duration;
use tokio::time::{sleep, timeout};

use super::Dispatch;
use crate::Manager;

/// How long a slow host, or a manager that does not answer, can delay the end of a task on another host.
const DEPARTURE_TIMEOUT: Duration = Duration::from_secs(3);
/// How often to check which hosts have acknowledged.
const POLL_PERIOD: Duration = Duration::from_millis(5);

impl Dispatch {
    /// Returns when all hosts have applied the departures up to this entry of the log, or after [`DEPARTURE_TIMEOUT`].
    pub(super) async fn departed(&self, manager: &Manager, index: LogIndex) {
        let state = manager.consensus.state().borrow().clone();
        let others = state.managers().filter(|other| other.id != manager.node);
        let asked = others.map(|other| self.ask(manager, other.id, index));
        tokio::join!(self.departed_here(manager, index), join_all(asked));
    }

    /// Like [`Self::departed`], but only for the hosts that this manager serves.
    pub(super) async fn departed_here(&self, manager: &Manager, index: LogIndex) {
        let feed = self.feed(manager);
        let all = async {
            if feed.state_soon(index).await.is_none() {
                return;
            }
            let mut behind = self.streams.behind();
            while !self.streams.have_caught_up(&mut behind) {
                sleep(POLL_PERIOD).await;
            }
        };
        if timeout(DEPARTURE_TIMEOUT, all).await.is_err() {
            tracing::debug!(%index, "some hosts did not acknowledge in time that tasks are about to end");
        }
    }

    async fn ask(&self, manager: &Manager, other: NodeId, index: LogIndex) {
        let request = AwaitDepartureRequest { index: index.0 };
        let call = |mut other: DispatcherClient<_>| async move { other.await_departure_here(request).await };
        if let Err(why) = self.others.call(manager, other, DEPARTURE_TIMEOUT, call).await {
            tracing::debug!(%other, why, "a manager does not say whether its hosts know which tasks are about to end");
        }
    }
}
