//! Brings the state of an earlier release to [`Level::OLDEST`], which all other crates take for granted.
//!
//! A log is replayed by the rules of the level at which each entry was written, and these names say from which level a rule holds.
//! No check of one may go, however harmless it looks: later entries name the ids that earlier ones gave out, and managers that
//! replay from different snapshots compare their digests.

pub(crate) mod first_level;

use shoal_common::{Level, NodeId, ServiceId, VERSION, node::NodeDescription};

use crate::{
    command::Command,
    reply::{Outcome, Reply},
    state::{Node, State},
};

// Release 65deef2 had no levels yet.
pub(crate) const FIRST: Level = Level(0);

// Release ba15643.
pub(crate) const HAS_GUESTS: Level = Level(3);
pub(crate) const STARTS_QUIETLY: Level = Level(4);

// Release bc1714e.
pub(crate) const KEEPS_DATA: Level = Level(5);
pub(crate) const HAS_OWNERS: Level = Level(5);
pub(crate) const KNOWS_FAILURES: Level = Level(5);
pub(crate) const RESUMES_TASKS: Level = Level(5);
pub(crate) const HAS_USERS: Level = Level(5);
pub(crate) const PROBES_PATHS: Level = Level(5);
pub(crate) const ROUTING_MESH: Level = Level(5);

// Release 0.2.
pub(crate) const KEEPS_VERSIONS: Level = Level(6);
pub(crate) const PREPARES_TASKS: Level = Level(6);
pub(crate) const KNOWS_SILENCE: Level = Level(6);
pub(crate) const KNOWS_DIRECTORIES: Level = Level(6);
pub(crate) const CONFINES_TEAMS: Level = Level(6);

// Release 0.3.
pub(crate) const KNOWS_HISTORIES: Level = Level(7);
pub(crate) const KEEPS_OWNERS: Level = Level(7);
pub(crate) const KNOWS_MOUNTS: Level = Level(7);
pub(crate) const GUARDS_RESTORES: Level = Level(7);
pub(crate) const TAKES_OVER: Level = Level(7);
pub(crate) const KNOWS_LANS: Level = Level(7);
pub(crate) const KNOWS_WAYS: Level = Level(7);
pub(crate) const PROVES_RELEASES: Level = Level(7);
pub(crate) const LIMITS_ANSWERS: Level = Level(7);
pub(crate) const JUDGES_HOSTS: Level = Level(7);
pub(crate) const HAS_TIMELINES: Level = Level(7);
pub(crate) const KNOWS_MACHINES: Level = Level(7);
pub(crate) const KEEPS_LOGS: Level = Level(7);
pub(crate) const LISTS_RELEASES: Level = Level(7);
pub(crate) const RUNS_ONE_OFFS: Level = Level(7);
pub(crate) const GUARDS_CERTIFICATES: Level = Level(7);
pub(crate) const FOLLOWS_COMPOSE: Level = Level(7);
pub(crate) const HAS_ROUTE_OPTIONS: Level = Level(7);

// Release 0.4.
pub(crate) const WATCHES_SIDECARS: Level = Level(8);
pub(crate) const COMPLETES_WITH_CHECK: Level = Level(8);
pub(crate) const AVOIDS_SURROUNDINGS: Level = Level(8);
pub(crate) const CHANGES_NETWORKS: Level = Level(8);
pub(crate) const KEEPS_ADDRESSES: Level = Level(8);
pub(crate) const KNOWS_MOVES: Level = Level(8);
pub(crate) const HAS_BARRIERS: Level = Level(8);
pub(crate) const NAMES_COPIES: Level = Level(8);
pub(crate) const MARKS_RESTARTS: Level = Level(8);
pub(crate) const KEEPS_DUTIES: Level = Level(8);
pub(crate) const KEEPS_PORTS: Level = Level(8);
pub(crate) const SKIPS_PASSES: Level = Level(8);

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
        Ok(Reply::Done)
    }
}
