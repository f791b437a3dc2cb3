//! Decides which commands are quick to apply. A manager applies those on Raft's own thread, and all others on another
//! thread.

use shoal_common::{file::FileMount, service::ServiceSpec};

use crate::{
    command::Command,
    state::{State, lease_of},
};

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
            Command::ReportPreparations { reports } => reports.len() <= CHANGED,
            Command::ReportPaths { reports } => reports.len() <= CHANGED,
            Command::ReportContainers { reports, .. } => reports.len() <= CHANGED,
            // An update is not brief if it may change all running tasks: through new content for a file, or a new
            // restart condition or lease.
            Command::UpdateService { service, spec, .. } => {
                let of_tasks = |spec: &ServiceSpec| (spec.restart.condition, lease_of(spec));
                let before = self.services.get(service).map(|before| of_tasks(&before.spec));
                !spec.files().any(FileMount::is_live) && before == Some(of_tasks(spec))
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
            | Command::PublishGuest { .. }
            | Command::ReleaseGuests { .. } => true,
            _ => false,
        };
        // After any entry, `apply` may remove the services that a stack has pruned.
        changes_little && self.pruned.is_empty() && self.tasks.len() <= READ && self.visible.is_computed()
    }
}
