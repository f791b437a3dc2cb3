//! Brings the state of an earlier release to [`Level::OLDEST`], which all other crates take for granted.

pub(crate) mod first_level;

use shoal_common::{Level, NodeId, ServiceId, VERSION, node::NodeDescription};

use crate::{
    command::Command,
    migration::{
        CONFINES_TEAMS, FIRST, HAS_TIMELINES, JUDGES_HOSTS, KEEPS_VERSIONS, KNOWS_FAILURES, KNOWS_LANS, RESUMES_TASKS,
    },
    reply::{Outcome, Reply},
    state::{Node, State},
};

impl State {
    /// Whether the log has timelines. Raft asks, because it runs in a cluster of any level.
    pub fn has_timelines(&self) -> bool {
        self.level >= HAS_TIMELINES
    }

    /// Whether the cluster is below [`Level::OLDEST`]. A manager then serves nobody, and logs only [`Self::next_raise_step`].
    pub fn needs_raise(&self) -> bool {
        self.cluster.is_some() && self.level < Level::OLDEST
    }

    /// The managers that are not on record as knowing [`Level::OLDEST`].
    pub fn outdated_managers(&self) -> impl Iterator<Item = &Node> {
        self.managers().filter(|it| it.description.level < Level::OLDEST)
    }

    /// What this manager proposes next for the raise. `None` if the raise is done, or waits for another manager.
    ///
    /// Only the level and the version of a stored description change, so that every manager can decode it.
    pub fn next_raise_step(&self, manager: NodeId) -> Option<Command> {
        if !self.needs_raise() {
            return None;
        }
        // Before level 7, a manager that had left kept its role. It reads no entry again, so it must not hold the raise back.
        let Some(old) = self.outdated_managers().find(|it| it.id == manager || it.left) else {
            return self.outdated_managers().next().is_none().then_some(Command::RaiseLevel { level: Level::OLDEST });
        };
        let stored = old.description.clone();
        let description = match old.left {
            true => NodeDescription { level: Level::OLDEST, ..stored },
            false => NodeDescription { level: Level::KNOWN, version: VERSION.to_owned(), ..stored },
        };
        Some(Command::DescribeNode { node: old.id, description })
    }

    /// The commands that raise a cluster from [`Level::OLDEST`] or above. They first take the role from each manager that
    /// has left before level 7, because `raise_level` asks all managers.
    pub fn raise_commands(&self, level: Level) -> Vec<Command> {
        let left = self.managers().filter(|it| it.left).map(|it| Command::LeaveCluster { node: it.id });
        left.chain([Command::RaiseLevel { level }]).collect()
    }

    /// Raises the level. If this manager's version does not know it, the caller of `apply` stops the manager, because
    /// it could not apply what follows.
    pub(crate) fn raise_level(&mut self, to: Level) -> Outcome {
        if to <= self.level {
            return Ok(Reply::Done);
        }
        let raised = State { level: to, ..self.clone() };
        for manager in self.managers() {
            raised.admits(&manager.description)?;
        }
        let from = std::mem::replace(&mut self.level, to);
        if from == FIRST {
            self.leave_first_level();
        }
        if from < KNOWS_FAILURES && to >= KNOWS_FAILURES {
            self.note_past_failures();
        }
        if from < RESUMES_TASKS || (from < JUDGES_HOSTS && to >= JUDGES_HOSTS) {
            let services: Vec<ServiceId> = self.services.keys().copied().collect();
            services.into_iter().for_each(|service| self.settle_resumes(service));
        }
        if from < KEEPS_VERSIONS && to >= KEEPS_VERSIONS {
            self.adopt_versions();
            self.adopt_tasks();
        }
        if from < CONFINES_TEAMS && to >= CONFINES_TEAMS {
            self.adopt_owners();
        }
        if from < KNOWS_LANS && to >= KNOWS_LANS {
            self.adopt_endpoints();
            self.release_all_unusable();
        }
        if from < Level::V0_5 && to >= Level::V0_5 {
            Vec::from_iter(self.services.keys().copied()).into_iter().for_each(|service| self.settle_unnamed(service));
        }
        Ok(Reply::Done)
    }
}
