//! Decides which commands are quick to apply. A manager applies those on Raft's own thread, and all others on another
//! thread.

use shoal_common::file::FileMount;

use crate::{command::Command, state::State};

/// How many tasks a brief command may change.
const CHANGED: usize = 64;
/// How many tasks the state may have for any command to be brief. A command may read all tasks of a service, for
/// example to count them for a published port, and that must take much less than an election timeout. The limit is an
/// estimate.
const READ: usize = 100_000;

impl State {
    /// Whether [`State::apply`] takes little time for this command. A wrong `false` only costs a change of threads.
    pub fn is_brief(&self, command: &Command) -> bool {
        let changes_little = match command {
            Command::Orchestrate { changes } => changes.len() <= CHANGED,
            Command::ReportStatus { reports } => reports.len() <= CHANGED,
            Command::ReportPulls { reports } => reports.len() <= CHANGED,
            Command::ReportContainers { reports, .. } => reports.len() <= CHANGED,
            // An update is not brief if it may change all running tasks: through new content for a file, or a new
            // restart condition.
            Command::UpdateService { service, spec, .. } => {
                let before = self.services.get(service).map(|before| before.spec.restart.condition);
                !spec.files().any(FileMount::is_live) && before == Some(spec.restart.condition)
            }
            Command::CreateService { .. }
            | Command::Note { .. }
            | Command::CreateNetwork { .. }
            | Command::RemoveNetwork { .. }
            | Command::CreateContainer { .. }
            | Command::StartContainer { .. }
            | Command::StopContainer { .. }
            | Command::RemoveContainer { .. }
            | Command::TakeGuest { .. }
            | Command::ReleaseGuests { .. } => true,
            _ => false,
        };
        // After any entry, `apply` may remove the services that a stack has pruned.
        changes_little && self.pruned.is_empty() && self.tasks.len() <= READ && self.visible.is_computed()
    }
}
