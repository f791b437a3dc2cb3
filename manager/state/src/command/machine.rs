//! What the managers learn about the machine behind a node.

use serde::{Deserialize, Serialize};
use shoal_common::{LogIndex, NodeId, machine::Machine};
use std::net::IpAddr;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum MachineChange {
    /// Both machines are alive, and have the node's key. Skipped unless `first` is still the node's machine.
    Copied { first: Machine, copy: Machine },
    /// The copy that was found in this boot has dropped the node's key.
    CopyLeft { boot: u64 },
    /// An admin says that the machine with this address is the node. `answered` has just answered there as the node.
    Choose {
        address: IpAddr,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        answered: Option<Machine>,
    },
    /// The boot whose place another has taken at the same address has just answered, so that other is a copy.
    Returned { first: Machine },
    /// The host has acted on a generation that is not in this log. `None`: it no longer says so.
    LostHistory { generation: Option<LogIndex> },
    /// Another node answers at this one's address. Skipped unless this one is down.
    Replaced { by: NodeId },
}
