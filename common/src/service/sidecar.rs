//! Sidecars: containers that run beside the main container of a task.

use serde::{Deserialize, Serialize};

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
}
