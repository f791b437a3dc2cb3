//! Converts the files of writable copies, and the project of a release.

use shoal_common::{
    Invalid, LogIndex,
    copy::{Copies, CopyAssignment, CopyPath, FileStatus, Rules, Sent, Statuses},
    project::Project,
};

use crate::pb;

const STATUSES: [(FileStatus, pb::FileStatus); 5] = [
    (FileStatus::Committed, pb::FileStatus::Committed),
    (FileStatus::Modified, pb::FileStatus::Modified),
    (FileStatus::Untracked, pb::FileStatus::Untracked),
    (FileStatus::Ignored, pb::FileStatus::Ignored),
    (FileStatus::Omitted, pb::FileStatus::Omitted),
];

pub fn sent(files: pb::SentFiles) -> Result<(CopyPath, Sent), Invalid> {
    let pb::SentFiles { path, upload, statuses, overwrites, rules } = files;
    let rules = rules.map(|pb::MergeRules { wins, kept, private, public }| Rules {
        wins,
        kept: kept.into_iter().collect(),
        private: private.into_iter().collect(),
        public: public.into_iter().collect(),
    });
    rules.iter().try_for_each(Rules::check)?;
    let status = |(path, number): (String, i32)| {
        let known = STATUSES.iter().find(|(_, it)| i32::from(*it) == number);
        Ok((path, known.ok_or_else(|| Invalid::new("statuses", number, "the status of a file"))?.0))
    };
    let statuses = statuses.map(|it| Statuses::new(it.listed.into_iter().map(status).collect::<Result<_, Invalid>>()?));
    Ok((path.parse()?, Sent { upload, statuses: statuses.transpose()?, overwrites, rules }))
}

pub fn sent_message(path: &CopyPath, Sent { upload, statuses, overwrites, rules }: Sent) -> pb::SentFiles {
    let rules = rules.map(|Rules { wins, kept, private, public }| pb::MergeRules {
        wins,
        kept: kept.into_iter().collect(),
        private: private.into_iter().collect(),
        public: public.into_iter().collect(),
    });
    let number = |status| STATUSES.iter().find(|(it, _)| *it == status).map_or(0, |(_, it)| i32::from(*it));
    let listed = |all: Statuses| all.listed().iter().map(|(path, status)| (path.clone(), number(*status))).collect();
    let statuses = statuses.map(|all| pb::FileStatuses { listed: listed(all) });
    pb::SentFiles { path: path.to_string(), upload, statuses, overwrites, rules }
}

pub(super) fn copies(all: Vec<pb::CopyAssignment>) -> Result<Copies, Invalid> {
    let row = |pb::CopyAssignment { sent: files, is_one_off, is_rollback, since, awaits_start }| {
        let (path, sent) = sent(files.unwrap_or_default())?;
        Ok((path, CopyAssignment { sent, is_one_off, is_rollback, since: LogIndex(since), awaits_start }))
    };
    all.into_iter().map(row).collect()
}

pub(super) fn messages(all: Copies) -> Vec<pb::CopyAssignment> {
    let row = |(path, CopyAssignment { sent, is_one_off, is_rollback, since, awaits_start })| pb::CopyAssignment {
        sent: Some(sent_message(&path, sent)),
        is_one_off,
        is_rollback,
        since: since.0,
        awaits_start,
    };
    all.into_iter().map(row).collect()
}

impl TryFrom<pb::Project> for Project {
    type Error = Invalid;

    fn try_from(pb::Project { files, env_files, notes }: pb::Project) -> Result<Self, Invalid> {
        let project = Self { files, env_files, notes: notes.into_iter().collect() };
        project.check().map(|()| project)
    }
}

impl From<Project> for pb::Project {
    fn from(Project { files, env_files, notes }: Project) -> Self {
        Self { files, env_files, notes: notes.into_iter().collect() }
    }
}
