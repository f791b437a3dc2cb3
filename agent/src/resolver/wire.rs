//! The requests of the daemon to the resolver, and its replies.

use serde::{Deserialize, Serialize};
use shoal_common::{
    WorkloadId,
    assignment::{Assignment, AssignmentDelta},
};
use shoal_dns::{Counts, Scope};
use shoal_plan::Listener;
use std::{collections::BTreeSet, net::SocketAddr, sync::Arc};

pub(super) use crate::helper::wire::{BUILD, Connection, Frame, encode};

/// A request to the resolver. `Hello`, `Quit` and their replies must not change, because every build has to understand
/// them.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    Hello,
    /// The resolver answers this at once, whatever else it is doing.
    Ping,
    /// Sets the assignment that every answer comes from.
    SetAssignment(Arc<Assignment>),
    /// Applies a change to the assignment.
    Change(Box<AssignmentDelta>),
    /// Answers DNS queries in the network namespace of a container. The request is idempotent. Its descriptors are a
    /// UDP socket and a TCP listener that were opened there, and the namespace itself if the container has its own DNS
    /// servers. If the resolver needs them and they are missing, it replies [`Reply::NeedsSockets`].
    Serve {
        task: WorkloadId,
        scope: Scope,
        binding: Binding,
    },
    /// Stops serving a container. The reply comes once all its descriptors are closed.
    Stop {
        task: WorkloadId,
    },
    /// Listens at these ports of the host, each with its servers, and closes all other ports.
    Listen(Vec<(Listener, Vec<SocketAddr>)>),
    Count,
    Quit,
}

/// Where the resolver's sockets are bound. A restarted container may have another namespace, and a restarted daemon
/// another address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Binding {
    pub netns: (u64, u64),
    pub at: SocketAddr,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Reply {
    Hello {
        version: String,
        serving: BTreeSet<WorkloadId>,
    },
    Done,
    /// Send [`Request::Serve`] again, with its descriptors.
    NeedsSockets,
    /// The ports at which the resolver cannot listen, and why.
    Unavailable(Vec<(Listener, super::PortError)>),
    Counted(Counts),
    Failed(String),
}
