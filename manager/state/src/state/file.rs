//! Secrets and configs, with their versions.

use serde::{Deserialize, Serialize};
use shoal_common::{Timestamp, file::Content, name::Labels};
use std::{collections::BTreeMap, sync::Arc};

/// A secret or a config.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct File {
    pub labels: Labels,
    /// The versions that a service may still need, by number. There is always at least one.
    pub versions: BTreeMap<u64, Arc<FileVersion>>,
    pub created: Timestamp,
    pub updated: Timestamp,
}

impl File {
    /// Whether the newest version has this content.
    pub(crate) fn has(&self, content: &Content, template: bool) -> bool {
        let newest = self.versions.values().next_back();
        newest.is_some_and(|newest| (&newest.content, newest.template) == (content, template))
    }

    /// The number of the newest version.
    pub fn newest(&self) -> u64 {
        self.versions.last_key_value().map_or(0, |(number, _)| *number)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FileVersion {
    pub content: Content,
    /// Whether the content is a template, which hosts evaluate for each task.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub template: bool,
    pub created: Timestamp,
}
