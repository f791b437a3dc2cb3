//! The settings of a member of the Raft group.

use shoal_common::{LogIndex, NodeId, parse};
use std::{net::SocketAddr, ops::RangeInclusive, path::PathBuf, str::FromStr, time::Duration};
use tonic::transport::Channel;

use crate::store::Owner;

/// The defaults are for hosts in one data centre: a lost leader is replaced in about a second.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The node and cluster of this member. No other host ever has the same node id.
    pub owner: Owner,
    /// The directory of log, vote and snapshots.
    pub dir: PathBuf,
    /// The member stands for no election before its log has reached this index. A member that returns to the group
    /// starts with an empty log, and the first membership in it may name this member as the only voter.
    pub stands_from: LogIndex,
    pub heartbeat: Heartbeat,
    /// A snapshot is written each time the log has grown by this many entries.
    pub snapshot_every: u64,
    /// How long a proposal or a linearizable read may take, leader changes included.
    pub deadline: Duration,
}

impl Settings {
    pub fn new(owner: Owner, dir: PathBuf) -> Self {
        Self {
            owner,
            dir,
            stands_from: LogIndex(0),
            heartbeat: Heartbeat::default(),
            snapshot_every: 5000,
            deadline: Duration::from_secs(5),
        }
    }

    pub fn node(&self) -> NodeId {
        NodeId(self.owner.node)
    }

    /// The shortest and the longest election timeout. A follower starts an election when it has heard no leader for the
    /// longest (the leader's lease) plus a random time between the two: by default 0.8 to 1 s. That is at least eight
    /// heartbeats, none of which waits for a disk. Pre-vote keeps a follower that was itself slow from disturbing the
    /// others.
    pub(crate) fn election(&self) -> (Duration, Duration) {
        (self.heartbeat.0 * 3, self.heartbeat.0 * 5)
    }
}

/// The time between two heartbeats of a leader. It must exceed the round trip to a majority: openraft discards an answer
/// that takes longer, and a leader without answers refuses writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Heartbeat(pub(crate) Duration);

impl Heartbeat {
    /// A follower with the shortest period still follows a leader with the longest, so members can change the setting
    /// one at a time.
    const RANGE: RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_millis(500);
}

impl Default for Heartbeat {
    fn default() -> Self {
        Self(*Self::RANGE.start())
    }
}

impl FromStr for Heartbeat {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let period = parse::duration(text).ok().filter(|period| Self::RANGE.contains(period));
        let (least, most) = Self::RANGE.into_inner();
        period.map(Self).ok_or_else(|| format!("expected a time from {least:?} to {most:?}"))
    }
}

/// How one member connects to another. The channel must lead to exactly this node, which mutual TLS ensures.
#[async_trait::async_trait]
pub trait Connector: Send + Sync + 'static {
    async fn connect(
        &self,
        node: NodeId,
        addr: SocketAddr,
    ) -> Result<Channel, Box<dyn std::error::Error + Send + Sync>>;
}
