//! What a request says about a change, apart from its specs.

use shoal_common::Name;
use std::collections::BTreeSet;

#[derive(Debug, Clone, Default)]
pub struct Intent {
    /// The services that the file still has, although the deploy leaves them out, such as those of inactive profiles.
    pub omitted: BTreeSet<String>,
    /// For a deploy of a part of a file: its stack, and the services that it deploys. The record of such a deploy also has the
    /// services that have left the file.
    pub part: Option<(Name, BTreeSet<Name>)>,
    /// The copies that have only what was sent.
    pub unwritten_copies: BTreeSet<String>,
    /// The paths in the container whose mounts the user has removed by name.
    pub unmounted: BTreeSet<String>,
    pub rollback: Option<Rollback>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rollback {
    /// It undoes a failed release, and is never refused.
    Automatic,
    /// It is refused only if it harms data, because the user may have no other way back.
    Manual,
}
