//! The last deploys of a stack, for its rollback.

use serde::{Deserialize, Serialize};
use shoal_common::{
    Name, Timestamp,
    copy::{CopyPath, Sent},
    project::Project,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::Stack;
use crate::{command::StackSpec, reply::StackChange};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Deploys {
    pub present: Arc<Deploy>,
    /// Whether a service went back from the present deploy, and has been updated since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_gone_back: bool,
    /// Set if `up` has seen the present deploy fail: the URLs that answered below 400 before it. The next `up` has to bring them back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub found_before_failure: Option<BTreeSet<String>>,
    /// The most recent earlier deploy that did not fail.
    pub before: Option<Arc<Deploy>>,
    /// The last deploys that have changed something, oldest first. Empty before level 7.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub releases: Vec<Arc<Release>>,
}

impl Deploys {
    /// Whether both differ only in what has failed or completed. The change of a single service records that.
    pub fn is_same_apart_from_outcomes(&self, other: &Self) -> bool {
        let [own, other] = [self, other].map(|deploys| {
            let mut bare = Self { has_gone_back: false, found_before_failure: None, ..deploys.clone() };
            bare.all_mut().filter(|it| !it.completed.is_empty()).for_each(|it| Arc::make_mut(it).completed.clear());
            bare
        });
        own == other
    }

    /// The deploys to which the stack can return, and the present one.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Arc<Deploy>> {
        self.before.iter().chain([&self.present]).chain(self.releases.iter().flat_map(|release| &release.deploy))
    }

    /// In the order of [`Self::all`].
    pub(crate) fn all_mut(&mut self) -> impl Iterator<Item = &mut Arc<Deploy>> {
        let restorable = self.releases.iter_mut().filter(|release| release.deploy.is_some());
        self.before.iter_mut().chain([&mut self.present]).chain(restorable.flat_map(|it| &mut Arc::make_mut(it).deploy))
    }
}

/// One row of `stack history`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Release {
    pub number: u64,
    pub at: Timestamp,
    pub user: String,
    /// The commit of the directory that it was deployed from, as the client has named it.
    pub commit: Option<String>,
    /// The release that it has brought back, if it is a rollback to one that is listed.
    pub restores: Option<u64>,
    /// What it has changed, and how many further changes are left out.
    pub changes: Vec<StackChange>,
    pub more_changes: u64,
    /// Whether it had failed when the next one replaced it.
    pub has_failed: bool,
    /// `None` if the release is too old to return to.
    pub deploy: Option<Arc<Deploy>>,
}

impl Release {
    pub const LISTED: usize = 50;
    /// These keep their specs, their secrets and their uploads.
    pub const RESTORABLE: usize = 5;
    pub const CHANGES_LISTED: usize = 32;
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Deploy {
    pub spec: StackSpec,
    /// The stack's objects that this deploy's file omitted and that were not pruned. A rollback to this deploy keeps them.
    pub left: Stack,
    pub since: Timestamp,
    /// Its jobs that had completed when they were changed or removed. Empty before level 7.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub completed: BTreeSet<Name>,
    /// These two lie beside the spec, because a deploy that changes only them must not take the place of the one before.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub copies: BTreeMap<CopyPath, Sent>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project: Option<Project>,
}
