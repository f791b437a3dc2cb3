//! Closes the connections of users who have lost rights since they connected, with all streams on them.

use shoal_common::{LogIndex, Timestamp, user::KeyDigest};
use shoal_rt::{Connections, clock};
use shoal_state::State;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::ManagerHandle;

/// The time between two checks. A connection is closed only at the second check that finds a reason, so that a call
/// that revokes its own caller still gets its answer.
const CHECK: Duration = Duration::from_millis(400);
/// Without a leader for this long, a manager closes the connections of its users, because it would not learn that one
/// was removed. An election takes less time.
const LEADERLESS: Duration = Duration::from_secs(10);
/// The limit of connections with one key. Each command opens one.
const CONNECTIONS_PER_KEY: usize = 256;

/// Runs until the daemon ends.
pub async fn close_revoked(handle: ManagerHandle, connections: Connections) {
    let mut check = interval(CHECK);
    check.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut doubted, mut led) = (BTreeSet::new(), Instant::now());
    loop {
        check.tick().await;
        let manager = handle.manager().ok();
        if manager.as_ref().is_some_and(|manager| manager.consensus.is_led()) {
            led = Instant::now();
        }
        let manager = manager.filter(|_| led.elapsed() < LEADERLESS);
        let state = manager.map(|manager| manager.consensus.state().borrow().clone());
        let mut counts = BTreeMap::<KeyDigest, usize>::new();
        let revoked = connections.users().into_iter().filter(|(_, key, admitted)| {
            let count = counts.entry(*key).and_modify(|count| *count += 1).or_insert(1);
            *count > CONNECTIONS_PER_KEY
                || !state.as_ref().is_some_and(|state| is_valid(state, key, *admitted, clock::now()))
        });
        let revoked: BTreeSet<u64> = revoked.map(|(connection, ..)| connection).collect();
        for connection in revoked.intersection(&doubted) {
            connections.close(*connection);
        }
        doubted = revoked;
    }
}

/// Whether the key still has all rights that it had at the log index `admitted`.
fn is_valid(state: &State, key: &KeyDigest, admitted: LogIndex, now: Timestamp) -> bool {
    let user = state.keys.get(key).filter(|key| !key.has_expired(now)).and_then(|key| state.users.get(&key.user));
    user.is_some_and(|user| user.narrowed <= admitted)
}
