//! **Law G.** Without a quorum, a host keeps its last assignment true by itself: within [`BOUND_SECONDS`] it runs its tasks
//! again, also after a reboot, and leads clients only to backends that answer. Jobs and writers of shared storage are excepted.

use shoal_common::{
    TaskId,
    assignment::{
        Assignment, TaskAssignment,
        backends::{Observed, correct, serving},
        offline,
    },
    task::{DesiredState, TaskState},
};
use std::sync::Arc;

use super::{
    Planted, World,
    host::{Host, Phase},
};

/// A host is alone after this long without a manager.
const ALONE_AFTER_SECONDS: u64 = 10;
const BOUND_SECONDS: u64 = 30;

impl World {
    /// One second of a host that reaches no manager. The product's rules decide which of its ended tasks start again.
    pub(super) fn work_alone(&mut self, index: usize) {
        let (clock, host) = (self.clock, &mut self.hosts[index]);
        let is_alone = host.has_power && host.has_daemon && clock >= host.heard_at + ALONE_AFTER_SECONDS;
        let is_down = |it: &super::host::Process| matches!(it.phase, Phase::Ended(_)) && !it.is_end_reported;
        if !is_alone || host.is_hung || host.is_full || !host.processes.values().any(is_down) {
            return;
        }
        let Some(assignment) = host.assignment().filter(|_| self.planted != Some(Planted::AssignmentsAllowNoRestart))
        else {
            return;
        };
        for (id, process) in host.processes.iter_mut().filter(|(_, process)| is_down(process)) {
            let Some(task) = assignment.tasks.get(id) else { continue };
            let mounts = task.container.mounts.iter().zip(&task.container.mounts);
            if (task.desired, task.stage()) == (DesiredState::Running, TaskState::Running)
                && task.restart.is_some()
                && offline::obstacle(&assignment, task, mounts, &|_| None).is_none()
            {
                process.start_again(clock, host.is_bad);
            }
        }
    }

    /// Takes the leader away, lets a task crash and a host reboot or die, and judges the hosts.
    pub(super) fn lose_the_quorum(&mut self) -> Result<(), String> {
        self.elect(BOUND_SECONDS + 2);
        let [crashes, dies] = [(); 2].map(|()| self.random.below(self.hosts.len()));
        let reboots = self.random.below(2) == 0;
        self.note(|| format!("no quorum; a crash on host {}, and host {} is off", crashes + 1, dies + 1));
        self.hosts[crashes].crash();
        // Deadlocks end by themselves now, so some tasks recover while nobody can log that.
        self.hosts.iter_mut().flat_map(|host| host.processes.values_mut()).for_each(|it| it.is_deadlocked = false);
        let had_power = self.hosts[dies].has_power;
        self.hosts[dies].power_off();
        self.hosts[dies].has_power = had_power && reboots;
        self.pass(BOUND_SECONDS)?;
        let is_sound =
            |host: &&Host| host.has_power && host.has_daemon && !host.is_hung && !host.is_full && !host.is_bad;
        self.hosts.iter().filter(is_sound).try_for_each(|host| self.keeps_its_assignment(host))
    }

    fn keeps_its_assignment(&self, host: &Host) -> Result<(), String> {
        let Some(assignment) = host.assignment() else { return Ok(()) };
        for (id, task) in &assignment.tasks {
            let is_excepted = match task.service_name.as_str() {
                "directory" => task.directories.is_empty(),
                name => !matches!(name, "web" | "global" | "volume"),
            };
            let should_run = (task.desired, task.known) == (DesiredState::Running, TaskState::Running)
                && task.container.image.starts_with("good");
            let is_down = host.processes.get(id).is_some_and(|it| !it.runs(self.clock) && !it.is_end_reported);
            if should_run && !is_excepted && is_down {
                return Err(format!("law G: host {} does not start {} again", host.number, task.name));
            }
        }
        let works = |id: &TaskId| self.works(*id);
        let assigned = Arc::new(assignment);
        let backends = backends(&self.corrected(Arc::clone(&assigned)));
        // Behind a broken path, no probe is answered.
        let dead = backends.iter().find(|id| host.has_data_path && !self.answers(**id));
        if let Some(dead) = dead.filter(|_| backends.iter().any(|id| works(id) && self.is_reported(*id))) {
            return Err(format!("law G: host {} leads clients to {dead}, which does not answer", host.number));
        }
        let is_web = |task: &TaskAssignment| task.service_name.as_str() == "web" && task.should_serve();
        let own = assigned.tasks.iter().filter(|(id, task)| is_web(task) && works(id));
        let is_named = assigned.services.values().any(|it| it.name.as_str() == "web" && !it.is_removed);
        match own.filter(|(_, task)| is_named && task.may_recover).find(|(id, _)| !backends.contains(id)) {
            Some((id, _)) => Err(format!("law G: {id} has recovered, and host {} leads no client to it", host.number)),
            None => Ok(()),
        }
    }

    /// Whether the host tells others about its tasks.
    fn tells(&self, host: &Host) -> bool {
        host.has_power && host.has_daemon && host.node.is_some()
    }

    /// Whether the task's host counts it among those that serve.
    fn is_reported(&self, task: TaskId) -> bool {
        let mut assignments = self.hosts.iter().filter_map(Host::assignment);
        assignments.any(|it| it.tasks.get(&task).is_some_and(|task| task.should_serve()))
    }

    /// The assignment after the host has probed its backends, and has heard from the other hosts.
    fn corrected(&self, mut assignment: Arc<Assignment>) -> Arc<Assignment> {
        let rows = assignment.endpoints.get(&self.overlay.network).into_iter().flat_map(|rows| rows.keys());
        let silent = rows.filter(|id| !self.answers(**id)).map(|id| (self.overlay.network, *id)).collect();
        let report = |host: &Host| Some((host.node?, serving(&host.assignment()?, |id, _| self.works(id))));
        let serving = self.hosts.iter().filter(|host| self.tells(host)).filter_map(report).collect();
        if self.planted != Some(Planted::HostsKeepDeadBackends) {
            correct(&mut assignment, &Observed { silent, serving, ..Observed::default() });
        }
        assignment
    }

    fn works(&self, task: TaskId) -> bool {
        let mut processes = self.hosts.iter().filter_map(|host| host.processes.get(&task));
        processes.any(|it| it.phase == Phase::Running && it.is_healthy(self.is_dependency_away()))
    }

    fn answers(&self, task: TaskId) -> bool {
        self.hosts.iter().any(|host| host.processes.get(&task).is_some_and(|it| it.phase == Phase::Running))
    }
}

/// The tasks to which the name and the VIP of `web` lead.
pub(super) fn backends(assignment: &Assignment) -> Vec<TaskId> {
    let web = assignment.services.iter().find(|(_, it)| it.name.as_str() == "web" && !it.is_removed);
    let rows = web.and_then(|((network, _), _)| assignment.endpoints.get(network)).into_iter().flatten();
    rows.filter(|(_, row)| row.serving && row.service == web.map(|((_, id), _)| *id)).map(|(id, _)| *id).collect()
}
