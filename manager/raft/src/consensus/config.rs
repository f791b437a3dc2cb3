//! How openraft is set up.

use openraft::{Config, SnapshotPolicy};
use shoal_common::LogIndex;
use std::time::Duration;

use crate::Settings;

pub(super) fn config(settings: &Settings) -> Config {
    let ms = |d: Duration| u64::try_from(d.as_millis()).unwrap_or(u64::MAX);
    Config {
        cluster_name: "shoal".to_owned(),
        heartbeat_interval: ms(settings.heartbeat.0),
        election_timeout_min: ms(settings.election().0),
        election_timeout_max: ms(settings.election().1),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(settings.snapshot_every),
        max_in_snapshot_log_to_keep: settings.snapshot_every / 5,
        replication_lag_threshold: settings.snapshot_every,
        install_snapshot_timeout: 30_000,
        enable_pre_vote: Some(true),
        // If the member must catch up first, `leadership::stand` enables elections later.
        enable_elect: settings.stands_from == LogIndex(0),
        // The leader retries an unreachable member at least every 500 ms.
        backoff: Some("50ms 100ms 200ms ...500ms".to_owned()),
        // A restarted leader would stand at once, even if its log has yet to catch up, and would depose its successor.
        enable_leader_restore: Some(false),
        // A follower whose log has become shorter has lost acknowledged entries. Raft must not ignore that.
        allow_log_reversion: Some(mutant!(LogReversion)),
        ..Config::default()
    }
}
