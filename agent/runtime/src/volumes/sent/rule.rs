//! What a merge does to one path that the user has changed since it was last sent. It does no I/O.
//!
//! The manual has the same rule as a table (`docs/up.md`, "Writable directories"). A wrong guess about what is data costs no file:
//! whatever is displaced equals a commit, or is set aside.

use serde::{Deserialize, Serialize};
use shoal_common::copy::{FileStatus, Sent};

/// What is known of the version that was last sent to a path.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Mark {
    /// `None`: the client has not said.
    #[serde(rename = "s", default, skip_serializing_if = "Option::is_none")]
    pub(super) status: Option<FileStatus>,
    /// The client would have left it out if Git ignored it. That of release 0.4 calls each file untracked if Git fails.
    #[serde(rename = "u", default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_unignored: bool,
    /// A task had written this version before it was sent, as with a hotfix that the user has fetched.
    #[serde(rename = "w", default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_written_by_task: bool,
    /// The uploads no longer have it, and it stays.
    #[serde(rename = "k", default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_kept: bool,
    /// Only the container's user may read it.
    #[serde(rename = "p", default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_private: bool,
}

impl Mark {
    /// The mark after an upload has had the file with this status.
    pub(super) fn sent(self, status: Option<FileStatus>, is_changed: bool) -> Self {
        use FileStatus::{Committed, Ignored, Modified, Omitted, Untracked};
        let status = match (self.status, status) {
            // A tarball of the project does not make its ignored files removable.
            (Some(Ignored), Some(Untracked)) | (_, Some(Omitted)) => Some(Ignored),
            (Some(Committed), Some(Modified | Untracked)) if !is_changed => Some(Committed),
            (Some(Committed), None) if is_changed => Some(Modified),
            (before, now) => now.or(before),
        };
        Self { status, is_kept: false, ..self }
    }

    /// Whether the file goes if these files lack it. Otherwise it may be data, or a setting of the cluster.
    pub(super) fn is_removed_by(self, sent: &Sent) -> bool {
        match self.status {
            Some(FileStatus::Committed | FileStatus::Modified) => true,
            None => sent.statuses.is_none(),
            Some(_) if sent.overwrites => true,
            Some(FileStatus::Untracked) => !self.is_written_by_task && (self.is_unignored || sent.rules.is_none()),
            Some(FileStatus::Ignored | FileStatus::Omitted) => false,
        }
    }
}

/// What the volume has at the path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Present {
    Nothing,
    /// What was last sent.
    Sent,
    /// What the user has now, although that has not been sent yet.
    Wanted,
    /// Anything else, so a task has written it.
    Other,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Case {
    /// Otherwise the user has added or edited it.
    pub(super) is_removed: bool,
    pub(super) present: Present,
    pub(super) mark: Mark,
    /// The path belongs to a database in the volume.
    pub(super) is_database: bool,
    /// Git ignores the file, so it is no part of the release. Below feature level 9, clients send such files.
    pub(super) is_ignored: bool,
    /// The user's change replaces a task's edit.
    pub(super) wins: bool,
}

/// Who has written a version that is set aside.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    User,
    Task,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// The volume is as the user wants it already.
    Nothing,
    /// The user's change is carried out. Before that, what is there may be set aside.
    Apply(Option<Origin>),
    /// What the volume has is no part of a release, and stays.
    Keep,
    /// The change cannot arrive.
    Conflict,
}

pub(super) fn decide(Case { is_removed, present, mark, is_database, is_ignored, wins }: Case) -> Step {
    let may_be_data = if is_removed { !mark.status.is_some_and(FileStatus::is_tracked) } else { is_ignored };
    match present {
        Present::Wanted => Step::Nothing,
        Present::Nothing if is_removed => Step::Nothing,
        _ if is_database && (is_removed || is_ignored) => Step::Keep,
        _ if is_database => Step::Conflict,
        Present::Nothing => Step::Apply(None),
        Present::Sent if mark.is_written_by_task => Step::Apply(Some(Origin::Task)),
        Present::Sent => Step::Apply((mark.status != Some(FileStatus::Committed)).then_some(Origin::User)),
        Present::Other if may_be_data => Step::Keep,
        Present::Other if wins => Step::Apply(Some(Origin::Task)),
        Present::Other => Step::Conflict,
    }
}

/// What a merge does if a task's edit is in the way of a change. No mode replaces a database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OnConflict {
    /// It fails, and changes nothing.
    Fail,
    /// It sets the edit aside. Nothing may block a rollback or a restore.
    Replace,
    /// It leaves that change out, and makes the others. The upload has been merged before, or nothing is known of the volume.
    Skip,
}
