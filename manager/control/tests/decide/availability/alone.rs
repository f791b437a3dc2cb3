//! **Law G.** Without a quorum, a host keeps its last assignment true by itself: within [`BOUND_SECONDS`] it runs its tasks
//! again, also after a reboot, and leads clients only to backends that answer. Jobs and writers of shared storage are excepted:
//! the managers may have started them elsewhere, and a host that cannot ask them must not run them a second time.

use shoal_common::{
    TaskId,
    assignment::offline,
    task::{DesiredState, TaskState},
};

use super::{
    Planted, World, facts,
    host::{Host, Phase},
    ways::Way,
};

/// A host is alone after this long without a manager.
const ALONE_AFTER_SECONDS: u64 = 10;
pub(super) const BOUND_SECONDS: u64 = 30;

impl World {
    pub(super) fn is_alone(&self, host: &Host) -> bool {
        host.has_power && host.has_daemon && self.clock >= host.heard_at + ALONE_AFTER_SECONDS
    }

    /// One second of a host that reaches no manager. The product's rules decide which of its ended tasks start again.
    pub(super) fn work_alone(&mut self, index: usize) -> Result<(), String> {
        let (clock, host) = (self.clock, &self.hosts[index]);
        if !host.has_power || !host.has_daemon || host.is_hung || host.off_at.is_some() {
            return Ok(());
        }
        self.start_tasks(index, false)?;
        let (is_alone, host) = (self.is_alone(&self.hosts[index]), &mut self.hosts[index]);
        let is_down = |it: &super::host::Process| matches!(it.phase, Phase::Ended(_)) && !it.is_end_reported;
        if !is_alone || host.is_full || !host.processes.values().any(is_down) {
            return Ok(());
        }
        let assignment = host.assignment().filter(|_| self.planted != Some(Planted::AssignmentsAllowNoRestart));
        let (Some(assignment), paths) = (assignment, host.paths(self.planted)) else { return Ok(()) };
        // A task that could not be created has no container to start again.
        for (id, process) in host.processes.iter_mut().filter(|(_, it)| is_down(it) && it.has_container) {
            let Some(task) = assignment.tasks.get(id) else { continue };
            let mounts = task.container.mounts.iter().zip(&task.container.mounts);
            if task.should_run()
                && task.restart.is_some()
                && offline::obstacle(&assignment, task, mounts, &|_| None, &paths).is_none()
            {
                process.start_again(clock, host.is_bad);
            }
        }
        Ok(())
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
        // Hosts that were cut off from the managers return just too late.
        self.hosts.iter_mut().for_each(|host| host.has_link = true);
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
        // The assignment may be too old to have the others.
        let rows = assignment.endpoints.get(&self.overlay.network).into_iter().flatten();
        let web = assignment.services.iter().find(|(_, it)| it.name.as_str() == "web" && !it.is_removed);
        let known = rows.filter(|(_, row)| row.service == web.map(|((_, id), _)| *id)).map(|(id, _)| *id);
        let working = Vec::from_iter(known.filter(|id| self.answers(host, *id) && self.is_wanted_by_its_host(*id)));
        let mut ways = self.ways(host);
        // A port leads to no unproven task: its host cannot tell it from a release that would have failed.
        let knows =
            |host: &Host, id: &TaskId| host.received().tasks.get(id).is_some_and(|task| facts::is_running(task));
        let has_served = |id: &TaskId| knows(host, id) && self.host_of(*id).is_some_and(|own| knows(own, id));
        // A host without tasks has no rows of the overlay, but it has the port.
        let state = host.received();
        let tasks = state.services.named("web").into_iter().flat_map(|web| state.tasks_of_service(web.id));
        let mut sound =
            tasks.map(|task| task.id).filter(|id| self.answers(host, *id) && self.is_wanted_by_its_host(*id));
        let by_port = ways.remove(&Way::Port).unwrap_or_default();
        if let Some(sound) = sound.find(has_served).filter(|_| !by_port.is_empty())
            && by_port.iter().all(|id| !self.is_up_for(host, *id))
        {
            return Err(format!("law G: the port of host {} leads only to {by_port:?}, beside {sound}", host.number));
        }
        let Some(backends) = ways.remove(&Way::Name) else { return Ok(()) };
        if let Some((dead, sound)) = backends.iter().find(|id| !self.is_up_for(host, **id)).zip(working.first()) {
            return Err(format!("law G: host {} leads clients to {dead}, which is down, beside {sound}", host.number));
        }
        let mut recovered = assignment.tasks.iter().filter(|(id, task)| task.may_recover && working.contains(id));
        match recovered.find(|(id, _)| !backends.contains(id)) {
            Some((id, _)) => Err(format!("law G: {id} has recovered, and host {} leads no client to it", host.number)),
            None => Ok(()),
        }
    }

    /// Whether a host with a daemon runs the task, and has not been told to end it.
    fn is_wanted_by_its_host(&self, task: TaskId) -> bool {
        let mut assigned = self.hosts.iter().filter(|host| host.has_daemon).filter_map(|host| host.assigned.get(&task));
        assigned.any(|task| task.desired == DesiredState::Running)
    }
}
