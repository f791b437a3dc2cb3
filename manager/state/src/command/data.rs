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
    /// Lets the slot start without the data of this volume, or of all its volumes if `volume` is `None`.
    Abandon { slot: SlotName, volume: Option<VolumeName> },
    /// Stops the slots that use these volumes of the node, for a move. With `renews`, all of them must be leased to
    /// `token` already.
    #[serde(rename = "Hold")]
    Lease { token: u64, node: NodeId, volumes: BTreeSet<VolumeName>, renews: bool },
    /// Ends the lease, so that the slots start again where they were.
    Release { token: u64, node: NodeId },
    /// Finishes a move: the slots start with these volume instances from now on. Refused if one of them may have run
    /// since the lease began.
    Move {
        token: u64,
        from: NodeId,
        to: NodeId,
        #[serde(rename = "copies")]
        instances: VolumeInstances,
    },
}
