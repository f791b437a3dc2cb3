//! The releases of a stack, as `stack history` and the dashboard show them.

use serde::Serialize;
use shoal_docker::text::ago;
use shoal_proto::pb;

/// How many changes a row names.
const CHANGES_SHOWN: usize = 3;

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Cells {
    release: String,
    time: String,
    user: String,
    commit: String,
    outcome: String,
    changes: String,
}

impl Cells {
    pub(crate) const HEADER: [&'static str; 6] = ["RELEASE", "TIME", "USER", "COMMIT", "OUTCOME", "CHANGES"];

    pub(crate) fn new(of: &pb::Release, now_ms: u64) -> Self {
        let mut what = changes(of);
        let more = what.drain(what.len().min(CHANGES_SHOWN)..).count() as u64 + of.more_changes;
        what.extend((more > 0).then(|| format!("and {more} more")));
        let colon = if what.is_empty() { "" } else { ": " };
        let back = if of.restores == 0 { String::new() } else { format!("back to {}{colon}", of.restores) };
        Self {
            release: of.number.to_string(),
            time: ago(of.at_ms, now_ms),
            user: of.user.clone(),
            commit: of.commit.clone(),
            outcome: of.outcome.clone(),
            changes: back + &what.join(", "),
        }
    }

    /// In the order of [`Self::HEADER`].
    pub(crate) fn into_vec(self) -> Vec<String> {
        let Self { release, time, user, commit, outcome, changes } = self;
        vec![release, time, user, commit, outcome, changes]
    }
}

pub(crate) fn changes(release: &pb::Release) -> Vec<String> {
    release.changes.iter().map(|it| format!("{} {} {}", it.kind, it.name, it.did)).collect()
}
