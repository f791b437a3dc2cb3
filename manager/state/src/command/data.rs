//! What users decide about the data of slots.

use serde::{Deserialize, Serialize};
use shoal_common::{
    NodeId,
    data::{SlotName, Storage, VolumeInstances},
    service::VolumeName,
};
use std::collections::BTreeSet;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum DataChange {
    /// Lets the slot start without the data of this volume or directory, or without any of its data if `volume` is `None`.
    Abandon { slot: SlotName, volume: Option<Storage> },
    /// Stops the slots that use these volumes of the node, for a move. With `to`, each stops only when that node is
    /// prepared for it. With `renews`, all of them must be leased to `token` already.
    #[serde(rename = "Hold")]
    Lease {
        token: u64,
        node: NodeId,
        volumes: BTreeSet<VolumeName>,
        renews: bool,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        to: Option<NodeId>,
    },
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
