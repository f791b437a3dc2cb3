//! Spreads hosts over the managers. While one manager is down, its hosts connect to the others. When it returns, the
//! other managers disconnect their surplus hosts, a few at a time.

use shoal_common::node::Liveness;
use shoal_state::State;
use std::{sync::Arc, time::Duration};

use super::streams::Streams;
use crate::ManagerHandle;

const PERIOD: Duration = Duration::from_secs(1);
/// How many streams are ended in each period. Each costs its host a new TLS handshake.
const AT_ONCE: usize = 5;
/// A manager may serve a quarter more than its share of hosts, plus this many. Hosts choose a manager at random, and
/// small clusters need no balancing.
const SLACK: usize = 10;

pub(super) async fn run(handle: ManagerHandle, streams: Arc<Streams>) {
    loop {
        shoal_rt::clock::tick(PERIOD).await;
        let Ok(manager) = handle.manager() else { continue };
        let state = manager.consensus.state().borrow().clone();
        if let Some(max_hosts) = max_hosts(&state) {
            streams.pass_on(streams.len().saturating_sub(max_hosts).min(AT_ONCE));
        }
    }
}

/// How many hosts one manager should serve at most. Returns `None` if there is no other manager.
fn max_hosts(state: &State) -> Option<usize> {
    let is_ready = |node: &&shoal_state::Node| node.liveness == Liveness::Ready;
    let managers = state.managers().filter(is_ready).count();
    let share = state.nodes.values().filter(is_ready).count().div_ceil(managers.max(1));
    (managers > 1).then_some(share + share / 4 + SLACK)
}
