//! What a merge does to one path that the user has changed since it was last sent. It does no I/O.
//!
//! The manual has the same rule as a table (`docs/up.md`, "Writable directories"). A wrong guess about what is data costs no file:
//! whatever is displaced equals a commit, or is set aside.

use serde::{Deserialize, Serialize};
use shoal_common::copy::FileStatus;

/// What is known of the version that was last sent to a path.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Mark {
    /// `None`: the client has not said.
    #[serde(rename = "s", default, skip_serializing_if = "Option::is_none")]
    pub(super) status: Option<FileStatus>,
    /// A task had the file before it was first sent, and Git has not tracked it since.
    #[serde(rename = "t", default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_of_task: bool,
    /// A task had written this version before it was sent, as with a hotfix that the user has fetched.
    #[serde(rename = "w", default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_written_by_task: bool,
    /// The uploads no longer have it, and it stays.
    #[serde(rename = "k", default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_kept: bool,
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
        let is_of_task = self.is_of_task && !status.is_some_and(FileStatus::is_tracked);
        Self { status, is_of_task, is_kept: false, ..self }
    }

    fn is_tracked(self) -> bool {
        self.status.is_some_and(FileStatus::is_tracked)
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
    /// `x-shoal-send: all`.
    pub(super) overwrites: bool,
    /// This is the first merge since a restore.
    pub(super) is_restored: bool,
    /// The client is one that says nothing of Git, and expects each file that it has removed to go.
    pub(super) is_of_earlier_client: bool,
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
    /// The file stays although the user has removed it. The next report names it.
    Keep,
    /// The change is tried again by each merge, and the user is warned each time.
    Withhold,
}

pub(super) fn decide(case: Case) -> Step {
    let Case { is_removed, present, mark, is_database, overwrites, is_restored, is_of_earlier_client } = case;
    let apply = Step::Apply(match mark.is_written_by_task {
        true => Some(Origin::Task),
        false => (mark.status != Some(FileStatus::Committed)).then_some(Origin::User),
    });
    if !is_removed {
        return match present {
            Present::Wanted => Step::Nothing,
            _ if is_database => Step::Withhold,
            Present::Nothing => Step::Apply(None),
            Present::Sent => apply,
            Present::Other if overwrites => Step::Apply(Some(Origin::Task)),
            Present::Other => Step::Withhold,
        };
    }
    let is_data = mark.status == Some(FileStatus::Ignored) || mark.is_of_task;
    match present {
        Present::Nothing | Present::Wanted => Step::Nothing,
        _ if is_database => Step::Keep,
        Present::Other if mark.is_tracked() => Step::Withhold,
        Present::Other => Step::Keep,
        Present::Sent if mark.status.is_none() && !is_of_earlier_client => Step::Keep,
        Present::Sent if is_restored && !mark.is_tracked() => Step::Keep,
        Present::Sent if is_data && !overwrites => Step::Keep,
        Present::Sent => apply,
    }
}
