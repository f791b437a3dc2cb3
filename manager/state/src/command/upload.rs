//! Changes of the images that the managers keep.

use serde::{Deserialize, Serialize};
use shoal_common::{Name, NodeId, Reference, upload::Variant};
use std::collections::BTreeSet;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum UploadChange {
    /// Adds an image whose blobs the `holders` have on their disks, and gives it the name unless it `is_unnamed`.
    Add { name: Reference, is_unnamed: bool, stack: Option<Name>, variants: Vec<Variant>, holders: BTreeSet<NodeId> },
    /// Removes names. Their images stay for as long as something needs them.
    Remove { names: Vec<Reference> },
    /// A manager says which images it has whole by now, and which it has no longer.
    Hold { node: NodeId, has: Vec<Reference>, lacks: Vec<Reference> },
    /// Notes which images nothing needs, and removes those that nothing has needed for a while.
    Sweep,
}
