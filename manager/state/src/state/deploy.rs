//! The last deploys of a stack, for its rollback.

use serde::{Deserialize, Serialize};
use shoal_common::Timestamp;
use std::sync::Arc;

use super::Stack;
use crate::command::StackSpec;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Deploys {
    pub present: Arc<Deploy>,
    /// The most recent earlier deploy that did not fail.
    pub before: Option<Arc<Deploy>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Deploy {
    pub spec: StackSpec,
    /// The stack's objects that this deploy's file omitted and that were not pruned. A rollback to this deploy keeps them.
    pub left: Stack,
    pub since: Timestamp,
}
