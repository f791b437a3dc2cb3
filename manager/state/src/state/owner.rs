//! The things that all stacks can name, and whose owners are recorded.

use serde::{Deserialize, Serialize};
use shoal_common::{Name, name::Labels, owner::Owner, service::VolumeName};
use std::net::IpAddr;

use super::{State, Task};

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Shared {
    /// The volumes of this name on all hosts.
    Volume(VolumeName),
    /// A floating address, with its ports.
    Address(IpAddr),
}

const STACK_LABEL: &str = "com.docker.stack.namespace";

/// The stack that Docker's clients name in the labels of an object.
pub(crate) fn labelled_stack(labels: &Labels) -> Option<Name> {
    labels.get(STACK_LABEL)?.parse().ok()
}

impl State {
    /// The owner of the task's service, for as long as the task may run.
    pub fn owner_of_task(&self, task: &Task) -> Option<&Owner> {
        let removed = || self.removed.get(&task.service).map(AsRef::as_ref);
        self.services.get(&task.service).or_else(removed)?.owner.as_ref()
    }
}
