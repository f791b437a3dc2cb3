//! The Compose project from which `shoal up` has made a release.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

use crate::Invalid;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Project {
    /// The Compose files that flags have named, relative to the project. Empty if the defaults have chosen them, or if one lies
    /// outside of the project.
    pub files: Vec<String>,
    /// The same for the files of variables.
    pub env_files: Vec<String>,
    /// A digest of each note about the files that its user has seen.
    pub notes: BTreeSet<u32>,
}

impl Project {
    pub const FILES_MAX: usize = 32;
    pub const PATH_MAX_BYTES: usize = 256;
    pub const NOTES_MAX: usize = 256;

    /// Whether a release can record these names. Another user's command reads them, so none may lead out of the project.
    pub fn can_record(names: &[String]) -> bool {
        let is_inside = |name: &String| name.split('/').all(|part| !matches!(part, "" | "..") && name != "-");
        names.len() <= Self::FILES_MAX && names.iter().all(|it| it.len() <= Self::PATH_MAX_BYTES && is_inside(it))
    }

    pub fn check(&self) -> Result<(), Invalid> {
        if Self::can_record(&self.files) && Self::can_record(&self.env_files) && self.notes.len() <= Self::NOTES_MAX {
            return Ok(());
        }
        let (files, bytes, notes) = (Self::FILES_MAX, Self::PATH_MAX_BYTES, Self::NOTES_MAX);
        let limits =
            format!("it may have {notes} notes, and {files} paths of each kind, of {bytes} bytes and inside it");
        Err(Invalid::because("project", "", limits))
    }
}
