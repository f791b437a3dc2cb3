//! What users decide about the data of slots.

use serde::{Deserialize, Serialize};
use shoal_common::{
    NodeId,
    data::{SlotName, VolumeInstances},
    service::VolumeName,
};
use std::collections::BTreeSet;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum DataChange {
    /// The slot may start without this volume's data; `None`: without that of all its volumes.
    Abandon { slot: SlotName, volume: Option<VolumeName> },
    /// Stops the slots that use these volumes of the node. If it `renews`, they must all be held by `token` already.
    #[serde(rename = "Hold")]
    Lease { token: u64, node: NodeId, volumes: BTreeSet<VolumeName>, renews: bool },
    /// Lets them start again.
    Release { token: u64, node: NodeId },
    /// They start with these copies from now on. Refused if one of them may have run since the hold began.
    Move {
        token: u64,
        from: NodeId,
        to: NodeId,
        #[serde(rename = "copies")]
        instances: VolumeInstances,
    },
}
