//! Sidecars: containers that run beside the main container of a task.

use serde::{Deserialize, Serialize};

use super::restart_mode::RestartMode;
use super::{ContainerSpec, Resources};
use crate::Name;

/// An additional container in each task of a service. It shares the network of the task, starts before the task's own
/// container, and ends after it. If it ends by itself, its host starts it again, and the task goes on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Sidecar {
    pub name: Name,
    pub container: ContainerSpec,
    pub resources: Resources,
    /// `None` for a sidecar that a command has added.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member: Option<Member>,
}

/// What a sidecar keeps from being a service of a file, where `network_mode: service:` has joined it with others. A task with
/// such a sidecar asks for outside names from its own network namespace, so that the queries take its VPN.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Member {
    pub restart: RestartMode,
    /// The earlier sidecars that must be ready before this one starts. Empty for the owner of the network.
    pub after: Vec<Name>,
}
