//! Takes the next step of one container, and reports its state to the managers.

use shoal_common::{
    WorkloadId,
    assignment::Assignment,
    container::{Phase, RestartMode, Wanted},
    health::Health,
    task::TaskState,
};
use shoal_plan::Ns;
use shoal_proto::convert::{Report, RunReport, TaskReport};
use shoal_runtime::{ContainerState, Runtime};
use tokio::time::Instant;

use super::{
    HealthMonitor, Tasks,
    assigned::Assigned,
    config,
    drain::Drain,
    life::Life,
    one_off::lacks_client,
    shared::{Group, Sharing},
    status::{self, Observation},
    step::{Goal, Restart, Step, View, next, of_pod},
    vanished,
};
use crate::{
    containers::{self, Containers, is_alive},
    name_servers,
};
use std::net::{IpAddr, Ipv4Addr};

impl Tasks {
    pub(super) fn advance(
        &mut self,
        id: WorkloadId,
        assignment: &Assignment,
        containers: &Containers,
        sharing: &Sharing,
        kept: bool,
    ) {
        let (now, container) = (Instant::now(), containers.get(&id));
        let tie = Group { assignment, containers, lives: &self.lives, sharing }.tie(id);
        let assigned = Assigned::find(assignment, id);
        let stack = assignment.netns_owner(id);
        let of_stack = Assigned::find(assignment, stack);
        let owner_runs = stack != id && containers.get(&stack).is_some_and(is_alive);
        let is_sidecar = assigned.is_some_and(Assigned::is_sidecar);
        let life = self.lives.entry(id).or_default();
        life.observe(assigned, container, now);
        life.note_tie(&tie, container, now);
        if is_sidecar && owner_runs {
            life.retry_later(now);
        }
        let start = assigned.map_or(0, Assigned::start);
        let restarting = assignment.tasks.get(&id).filter(|task| {
            task.is_restarting() && container.is_some_and(|it| is_alive(it) || containers::is_between_starts(task, it))
        });
        let started_for = match (assigned, restarting) {
            (Some(Assigned::Task(_)) | None, None) => start,
            (Some(Assigned::Container(_)), _) | (_, Some(_)) => containers::start(self.host.runtime(), id, container),
        };
        let there = container.map(|state| (state, started_for));
        // The process that a restart stops gets no more health checks.
        let outdated = restarting.filter(|_| started_for < start);
        life.grace = outdated.and_then(|task| task.start.grace).unwrap_or(life.grace);
        let mode = if life.resumes { RestartMode::Always } else { assigned.map(Assigned::restart).unwrap_or_default() };
        let restart = Restart { mode, count: life.run.restarts };
        let by_policy =
            matches!(there, Some((ContainerState::Exited(exit), of)) if of >= start && restart.follows_exit(exit));
        if !life.busy {
            life.note_restart_policy(by_policy && !is_sidecar && tie.end.is_none());
        }
        let needs_record = tie.end.is_none() && assigned.is_some_and(|assigned| assigned.needs_record(container));
        if life.busy || (needs_record && self.is_unread(id)) {
            return;
        }
        if self.examine(id, assignment, container) {
            return;
        }
        self.check(id, container, assigned.and_then(Assigned::health_on_record).filter(|_| outdated.is_none()));
        let is_examined =
            |sidecar: &WorkloadId| self.lives.get(sidecar).is_none_or(|life| !life.busy && !life.examined.holds_back());
        let is_in_use = tie.is_in_use || !sharing.get(&id).into_iter().flatten().all(is_examined);
        let wired = assigned.is_some_and(|assigned| self.is_wired(id, assigned, assignment, container, now));
        let Some(life) = self.lives.get_mut(&id) else { return };
        let hosts = match assigned {
            Some(Assigned::Container(_)) => {
                hosts_to_write(life, self.host.runtime(), id, of_stack, container, assignment)
            }
            Some(Assigned::Task(_)) | None => None,
        };
        let mut scope = of_stack.map(|assigned| assigned.scope(stack)).unwrap_or_default();
        let is_member = |id| assignment.containers.get(id).is_some_and(|it| it.after.is_some());
        let may_route =
            |id| Assigned::find(assignment, id).is_some_and(|it| it.spec().privileges.administers_network());
        let sidecars = || sharing.get(&stack).into_iter().flatten();
        if scope.servers.is_empty() && sidecars().any(is_member) && sidecars().copied().chain([stack]).any(may_route) {
            // A task's own servers are asked from its namespace. Some VPN clients answer on loopback.
            scope.servers = name_servers::of(self.host.resolver().resolv_conf());
            scope.servers.extend(scope.servers.is_empty().then_some(IpAddr::V4(Ipv4Addr::LOCALHOST)));
        }
        let named = scope.networks.is_empty() || life.is_served(&scope);
        let is_pod = assigned.is_some_and(Assigned::is_pod);
        let is_unwell = life.watch().is_some_and(|watch| watch.health() == Health::Unhealthy);
        let is_abandoned = container.is_some_and(is_alive) && lacks_client(self.host.waiting(), assignment, id);
        let view = View {
            goal: match assigned.map_or(Goal::Remove, |assigned| assigned.goal(container)) {
                Goal::Run(_) if tie.end.is_some() || is_abandoned => Goal::Stop,
                // An unhealthy sidecar is stopped, and restarts once it has ended.
                Goal::Run(_) if is_sidecar && is_unwell && restart.follows(1) => Goal::Stop,
                goal => goal,
            },
            container: there,
            start,
            restart,
            image: &life.image,
            wired: wired && tie.waits_for.is_none(),
            named,
            unwritten: hosts.as_ref(),
            stale: assigned.is_some_and(|of| self.files.is_stale(id, &of.spec().files)),
            has_failed: life.is_held_back(),
            kept,
        };
        let step = if is_pod { of_pod(&view) } else { next(&view) };
        let step = if self.host.shuts_down() { step.during_shutdown() } else { step };
        let seen = Observation {
            container: there,
            image: &life.image,
            failure: life.failure.as_ref(),
            health: match self.vanished.contains(id) {
                true => Some((Health::Unhealthy, vanished::WHY)),
                false => life.watch().map(|watch| (watch.health(), watch.why())),
            },
            retries: life.retries,
            starts: matches!(step, Step::Start(_)),
            has_booted: self.host.has_booted(),
        };
        match assigned {
            // The managers still record the task as running, so there is nothing to report.
            Some(Assigned::Task(_)) if life.resumes => {}
            Some(Assigned::Task(task)) => {
                let status = match restarting {
                    Some(_) => status::of_restart(start, &seen),
                    None => status::of_task(task.desired, task.stage(), &seen),
                };
                if let Some(status) =
                    status.and_then(|status| if is_in_use { status.before_the_end() } else { Some(status) })
                {
                    let (state, message, exit_code) = (status.state, status.message, status.exit_code);
                    self.reports.record(Report::Task(TaskReport { task: id, state, message, exit_code, start }));
                    if let Some(note) = life.note.take_if(|_| state == TaskState::Running) {
                        self.reports.warn(id, &note);
                    }
                }
            }
            // A sidecar is reported after its task, by `report_sidecars`.
            Some(Assigned::Container(_)) if is_sidecar => {}
            // Do not report the removal while the container's network namespace still has its addresses: after that report, the
            // managers give the addresses and the name to other containers.
            Some(Assigned::Container(of))
                if (of.wanted == Wanted::Removed || (is_pod && of.wanted == Wanted::Stopped))
                    && self.host.kernel().has_netns(Ns::Task(id)) => {}
            Some(Assigned::Container(of)) => {
                let known = if of.known.start == start { of.known.phase } else { Phase::Created };
                let status = match is_pod {
                    true => status::of_pod(of.wanted, wired && named, life.failure.as_ref()),
                    false => status::of_container(of.wanted, start, known, restart, &seen),
                };
                if let Some(status) = status {
                    let watch = life.watch().filter(|_| status.state == Phase::Running);
                    self.reports.record(Report::Container(RunReport {
                        container: id,
                        start,
                        phase: status.state,
                        message: watch.map_or(status.message, |watch| watch.why().to_owned()),
                        exit_code: status.exit_code,
                        restarts: restart.count,
                        health: watch.map(HealthMonitor::health),
                        unstarted: status.unstarted,
                    }));
                }
            }
            None => {}
        }
        life.waits = matches!(step, Step::Wait);
        let runs = matches!(container, Some(ContainerState::Running { .. }));
        if runs && tie.sidecar_problem != life.sidecar_problem {
            let news = tie.sidecar_problem.as_deref().unwrap_or(shoal_common::task::SIDECARS_RUN_AGAIN);
            self.reports.warn(id, news);
            life.sidecar_problem.clone_from(&tie.sidecar_problem);
        }
        if !matches!(step, Step::Start(_)) {
            // The user may have stopped the container while it waited for its restart.
            life.run.restart_at = None;
        }
        if life.retry_at.is_some_and(|until| now < until) {
            return;
        }
        life.retry_at = None;
        if !matches!(step, Step::Stop) {
            life.drain = None;
        }
        match step {
            Step::Wait => {}
            Step::Forget => {
                self.lives.remove(&id);
                self.mounts.send_if_modified(|all| all.remove(&id).is_some());
            }
            Step::FetchImage(of) => self.fetch(id, of.spec().image.clone()),
            Step::ServeNames => self.serve_names(id, stack, scope),
            Step::WriteHosts((started_at_ms, lines)) => self.write_hosts(id, *started_at_ms, lines.clone()),
            Step::RenewFiles(of) => self.renew_files(id, of),
            Step::Start(of) => {
                if life.starts_now(by_policy, now) {
                    self.start(id, of, (stack, of_stack.unwrap_or(of)));
                }
            }
            // A stop would kill a frozen task. While it is assigned, a renewal may still let it end in good order.
            Step::Stop if assigned.is_some() && self.host.runtime().is_fenced(&containers::id(id)) => life.drain = None,
            // Drain a task first, so that hosts stop sending it connections. Standalone containers need no drain: they are behind
            // no VIP. Neither do unassigned tasks, which have no network.
            Step::Stop if matches!(assigned, Some(Assigned::Task(task)) if !task.endpoints.is_empty()) => {
                let drain = life.drain.get_or_insert_with(|| {
                    self.departures.ask(assignment.generation);
                    Drain::begin(assignment.generation, now)
                });
                let has_left = drain.is_left(self.converged.borrow().seen)
                    && self.converged.borrow().failure(assignment, id).is_none()
                    && self.departures.are_confirmed(drain.left_with);
                if drain.is_over(has_left, now) {
                    life.drain = None;
                    self.stop(id);
                }
            }
            Step::Stop => self.stop(id),
            Step::Remove => self.remove(id, assigned.map(Assigned::anonymous_volumes).unwrap_or_default()),
        }
    }

    /// Whether the network is ready for this start. Also notes what prevents the start: unreadable files, a network
    /// that cannot be set up, or a port that another program uses.
    fn is_wired(
        &mut self,
        id: WorkloadId,
        assigned: Assigned<'_>,
        assignment: &Assignment,
        container: Option<&ContainerState>,
        now: Instant,
    ) -> bool {
        let Some(life) = self.lives.get_mut(&id) else { return false };
        life.fail_without_files(container.is_some(), self.host.runtime().set_aside(&containers::id(id)).as_ref());
        if assigned.has_hosts_network() {
            return true;
        }
        let converged = self.converged.borrow();
        let wired = converged.wired.get(&id) == Some(&assigned.start());
        if assigned.is_running_pod() {
            life.failure = None;
            return wired;
        }
        life.fail_if_unwired(wired, converged.failure(assignment, id), now);
        life.recover_once_wired(wired, assigned.restart());
        // Ignore port failures until the network is ready: they belong to an earlier start, and the port may be free now.
        life.fail_without_port(container, converged.closed.get(&id).filter(|_| wired));
        wired
    }
}

/// The start time of a running container and the new lines of its `/etc/hosts`, if they have changed. `stack` is the
/// owner of its network. A task's networks never change, so its file is written only before the start.
fn hosts_to_write(
    life: &mut Life,
    runtime: &Runtime,
    id: WorkloadId,
    stack: Option<Assigned<'_>>,
    container: Option<&ContainerState>,
    assignment: &Assignment,
) -> Option<(u64, Vec<String>)> {
    let generation = assignment.generation;
    let Some(&ContainerState::Running { started_at_ms, .. }) = container else { return None };
    let Some(Assigned::Container(of)) = stack else { return None };
    if life.run.hosts_right == Some((started_at_ms, generation)) {
        return None;
    }
    let status = runtime.status(&containers::id(id)).ok()?;
    // A container keeps the hostname that it had at its start.
    life.run.is_renamed = of.spec.container.hostname.is_none() && of.spec.name.as_str() != status.hostname;
    let hostname = match life.run.is_renamed && config::is_taken(assignment, of, &status.hostname) {
        true => of.spec.name.as_str(),
        false => &status.hostname,
    };
    let hosts = (started_at_ms, config::standalone_hosts(of, hostname, &config::outgoing_ipv6(assignment)));
    if life.run.hosts.as_ref() == Some(&hosts) {
        life.run.hosts_right = Some((started_at_ms, generation));
        return None;
    }
    Some(hosts)
}
