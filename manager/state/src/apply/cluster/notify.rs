//! Queues notices for the webhook. A failure is queued by the entry that records it, so no change of the leader loses it.

use shoal_common::{
    Timestamp,
    service::UpdateState,
    task::{DesiredState, TaskState},
};

use crate::{
    apply::Entry,
    command::{Command, Hook, NotifyChange, Topic},
    reply::{Outcome, Reply},
    state::{Incident, Notice, Notifications, Service, State},
    table::{key_of, sides},
};

impl State {
    pub(in crate::apply) fn change_notifications(&mut self, entry: Entry, change: &NotifyChange) -> Outcome {
        let all = &mut self.notifications;
        match change {
            NotifyChange::SetUrl { hook, url: Some(url) } => {
                all.urls.insert(*hook, (url.clone(), entry.index));
                all.faults.remove(hook);
            }
            NotifyChange::SetUrl { hook, url: None } => all.remove(*hook),
            NotifyChange::Observe { begun, ended } => all.observe(entry.at, begun, ended),
            NotifyChange::Deliver { through } => {
                all.queue = all.queue.split(through).1;
                if all.omitted > 0 && all.queue.len() < Notifications::MAX_QUEUED {
                    let failures = std::mem::take(&mut all.omitted);
                    all.push(entry.at, Incident::Omitted { failures });
                }
            }
            NotifyChange::SetFault { hook, .. } if !all.urls.contains_key(hook) => {}
            NotifyChange::SetFault { hook, why: Some(why) } => drop(all.faults.insert(*hook, why.clone())),
            NotifyChange::SetFault { hook, why: None } => drop(all.faults.remove(hook)),
        }
        Ok(Reply::Done)
    }

    /// Queues the releases, jobs and snapshots that have failed in this entry.
    pub(in crate::apply) fn queue_failures(&mut self, before: &State, entry: Entry, command: &Command) {
        let all = &mut self.notifications;
        if !all.urls.contains_key(&Hook::Notify) {
            return;
        }
        for row in before.services.diff(&self.services) {
            match sides(&row) {
                [Some(old), None] => drop(all.failed_runs.remove(&old.id)),
                // A stack's rollback is a release of its own.
                [Some(old), Some(new)] if !matches!(command, Command::RollBackStack { .. }) => {
                    failed_update(old, new).into_iter().for_each(|incident| all.push(entry.at, incident));
                }
                _ => {}
            }
        }
        for row in before.tasks.diff(&self.tasks) {
            let [Some(old), Some(task)] = sides(&row) else { continue };
            let has_failed = old.desired == DesiredState::Running
                && !old.status.state.is_terminal()
                && matches!(task.status.state, TaskState::Failed | TaskState::Rejected);
            // Unlike other jobs, a one-off does not run again after a drain or a reboot.
            let is_cut_short = shoal_common::setting::ONE_OFF.is_set(&task.spec.container.labels)
                && task.status.state.is_terminal()
                && task.status.state != TaskState::Complete;
            if (has_failed || is_cut_short)
                && self.services.get(&task.service).is_some_and(|service| service.spec.job.is_some())
                && !task.spec.container.needs_client()
                && all.failed_runs.insert(task.service, task.spec_version) != Some(task.spec_version)
            {
                let (service, exit_code) = (task.service_name.clone(), task.status.exit_code);
                all.push(entry.at, Incident::JobFailed { service, exit_code });
            }
        }
        // An attempt is repeated until it succeeds, so only the first failure in a row counts.
        for row in before.snapshots.slots.diff(&self.snapshots.slots) {
            let [old, new] = sides(&row).map(|it| it.map_or((0, 0), |it| (it.take.failures, it.restore.failures)));
            if old.0 == 0 && new.0 > 0 {
                all.push(entry.at, Incident::SnapshotFailed { slot: key_of(&row).clone() });
            }
            if old.1 == 0 && new.1 > 0 {
                all.push(entry.at, Incident::RestoreFailed { slot: key_of(&row).clone() });
            }
        }
    }

    /// A restored cluster may be a drill. Its heartbeats would hide the death of the original.
    pub(in crate::apply) fn stop_notifications(&mut self) {
        for (hook, _) in self.notifications.urls.clone() {
            self.notifications.remove(hook);
            let why = "the cluster was restored from a backup, which has removed the URL";
            self.notifications.faults.insert(hook, why.to_owned());
        }
    }
}

/// A failed `up` takes its services back as a user would, so every rollback counts.
fn failed_update(old: &Service, new: &Service) -> Option<Incident> {
    let step = |service: &Service| service.update.as_ref().map(|update| (update.state, update.started));
    let (state, _) = step(new).filter(|now| Some(*now) != step(old))?;
    let service = new.spec.name.clone();
    match state {
        UpdateState::Paused => Some(Incident::UpdatePaused { service }),
        UpdateState::RollbackStarted => Some(Incident::RolledBack { service }),
        UpdateState::RollbackPaused => Some(Incident::RollbackPaused { service }),
        UpdateState::Updating | UpdateState::Completed | UpdateState::RollbackCompleted => None,
    }
}

impl Notifications {
    fn remove(&mut self, hook: Hook) {
        self.urls.remove(&hook);
        self.faults.remove(&hook);
        if hook == Hook::Notify {
            (self.open, self.queue, self.omitted, self.failed_runs) = Default::default();
        }
    }

    fn observe(&mut self, at: Timestamp, begun: &[(Topic, String)], ended: &[Topic]) {
        if !self.urls.contains_key(&Hook::Notify) {
            return;
        }
        for (topic, message) in begun {
            let fits = self.room_for_findings() > 0 && self.open.len() < Self::MAX_OPEN;
            if fits && self.open.insert(topic.clone()).is_none() {
                self.push(at, Incident::FindingBegan { topic: topic.clone(), message: message.clone() });
            }
        }
        for topic in ended {
            if self.room_for_findings() > 0 && self.open.remove(topic).is_some() {
                self.push(at, Incident::FindingEnded { topic: topic.clone() });
            }
        }
    }

    fn push(&mut self, at: Timestamp, incident: Incident) {
        if self.queue.len() < Self::MAX_QUEUED {
            self.last_number += 1;
            self.queue.insert(self.last_number, Notice { at, incident }.into());
        } else {
            self.omitted += 1;
        }
    }
}
