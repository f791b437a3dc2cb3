//! The stack to which a service or a container belongs, as hosts know it.

use serde::{Deserialize, Serialize};

use crate::Name;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Owner {
    pub stack: Name,
    /// Whether the workload is in the hands of a *team*: of users who may deploy this stack, but not all stacks. Any
    /// other workload is root's.
    pub is_team: bool,
}

impl Owner {
    /// The team's stack. `None` for root's workloads.
    pub fn team(owner: Option<&Self>) -> Option<&Name> {
        owner.filter(|owner| owner.is_team).map(|owner| &owner.stack)
    }
}
