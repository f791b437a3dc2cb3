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

impl Sidecar {
    /// Among a task's own container and its sidecars, the one that has this path.
    pub fn container_of<'a>(
        own: &'a ContainerSpec,
        sidecars: &'a [Self],
        at: &crate::unnamed::TaskPath,
    ) -> Option<&'a ContainerSpec> {
        let Some(name) = &at.sidecar else { return Some(own) };
        sidecars.iter().find(|sidecar| sidecar.name == *name).map(|sidecar| &sidecar.container)
    }
}
