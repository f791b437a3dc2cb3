//! Tasks: the orchestrator's decisions. A decision is skipped if the state that it was based on has changed.

use shoal_common::{
    LogIndex, NodeId, ServiceId, TaskId,
    data::{SlotName, VolumeInstances},
    node::{Availability, Liveness},
    service::{Mode, NetworkAttachment, ServiceSpec},
    task::{Actor, DesiredState, Slot, TaskState, TaskStatus},
};
use std::sync::Arc;

use crate::{
    apply::{Entry, not_found},
    command::{Contact, TaskChange},
    migration,
    reply::{Outcome, Rejection, Reply},
    state::{Node, Service, State, Task},
};

impl State {
    pub(in crate::apply) fn orchestrate(&mut self, entry: Entry, changes: &[TaskChange]) -> Outcome {
        let mut made = 0;
        for change in changes {
            made += usize::from(self.make(entry, change));
        }
        Ok(Reply::Made(made))
    }

    /// Carries out one change. Returns false if it was skipped.
    fn make(&mut self, entry: Entry, change: &TaskChange) -> bool {
        match change {
            TaskChange::Create { service, spec_version, slot, node, why_pending } => {
                self.create_task(entry, *service, *spec_version, *slot, *node, why_pending)
            }
            TaskChange::CreateSuccessor { old, spec_version, node, why_pending } => {
                self.create_successor(entry, *old, *spec_version, *node, why_pending)
            }
            TaskChange::Prepare { old, spec_version, node, is_ready, refused } => {
                self.prepare(entry, (*old, *spec_version), *node, *is_ready, refused)
            }
            TaskChange::CancelPreparation { service, slot } => self.forget_preparation((*service, *slot)),
            TaskChange::Prove { task } => self.prove(*task),
            TaskChange::Refute { task } => self.refute(*task),
            TaskChange::Reject { task, why } => self.reject(entry, *task, why),
            TaskChange::NoteAnswered { service, started, routes, found } => {
                self.note_answered(*service, *started, routes, found)
            }
            TaskChange::Retire { service, spec_version } => self.retire(*service, *spec_version),
            TaskChange::SetContact { task, contact } => {
                self.tasks.get(task).is_some_and(|t| !t.status.state.is_terminal() && t.contact != *contact)
                    && self.change_task(*task, |t| t.contact = *contact)
            }
            TaskChange::NameTask { task, hostname } => {
                self.tasks.get(task).is_some_and(|t| t.is_live() && t.hostname.is_none())
                    && self.name_task(*task, hostname)
            }
            TaskChange::Claim { task, volumes } => self.claim(*task, volumes),
            TaskChange::EndMoveLease { claim, until } => self.end_move_lease(*claim, *until),
            TaskChange::StepUpdate { service, version, to, why } => {
                self.step_update(entry, *service, *version, *to, why)
            }
            TaskChange::Begin { service, version } => self.end_wait(entry, *service, *version),
            TaskChange::Rebalanced { service, version } => {
                let service = self.services.get_mut(service).filter(|service| service.version == *version);
                service.is_some_and(|service| service.rebalances_after.take().is_some())
            }
            TaskChange::EndRun { service, spec_version } => {
                let run = self.services.get_mut(service).and_then(|service| service.last_run.as_mut());
                let run = run.filter(|run| run.spec_version == *spec_version);
                run.is_some_and(|run| !std::mem::replace(&mut run.is_over, true))
            }
            TaskChange::Assign { task, node } => self.assign_task(entry, *task, *node),
            TaskChange::Pend { task, why } => {
                let pending = self.tasks.get(task).filter(|t| t.status.state == TaskState::Pending && t.is_live());
                pending.is_some_and(|t| t.status.message != *why)
                    && self.change_task(*task, |t| t.status.message.clone_from(why))
            }
            TaskChange::Shutdown { task, why } => self.shut_down(entry, *task, why),
            TaskChange::EndWithDrain { task } => self.end_with_drain(*task),
            TaskChange::Orphan { task } => self.orphan_task(entry, *task),
            TaskChange::GiveUp { task, state } => self.give_up_overdue(entry, *task, *state),
            TaskChange::EndUnhealthy { task } => self.end_unhealthy(entry, *task),
            TaskChange::WaiveLease { task } => self.waive_lease(*task),
            TaskChange::OfferLease { task } => self.offer_lease(entry, *task),
            TaskChange::AcceptLease { task, offer } => self.accept_lease(*task, *offer),
            TaskChange::Forget { task } => self.forget_task(*task),
        }
    }

    fn create_task(
        &mut self,
        entry: Entry,
        service: ServiceId,
        spec_version: LogIndex,
        slot: Slot,
        node: Option<NodeId>,
        why_pending: &str,
    ) -> bool {
        let Some(of) = self.services.get(&service) else { return false };
        let fits = match (of.spec.mode, slot) {
            (Mode::Replicated { replicas }, Slot::Replica(n)) => {
                // Before level 6, a slot above the replica count is allowed only if it has data.
                (1..=replicas).contains(&n)
                    || (self.level >= migration::KEEPS_VERSIONS && n > 0 && replicas > 0)
                    || self.data_of(SlotName { service: of.spec.name.clone(), slot }, &of.spec).next().is_some()
            }
            (Mode::Global, Slot::Node(n)) => self.nodes.contains_key(&n),
            (Mode::Replicated { .. }, Slot::Node(_)) | (Mode::Global, Slot::Replica(_)) => false,
        };
        if !fits
            || self.slots.contains_key(&(service, slot))
            || (node.is_some() && self.predecessor(of, slot).is_some())
        {
            return false;
        }
        let Some(task) = self.add_task(entry, service, spec_version, slot, node, why_pending) else { return false };
        self.slots.insert((service, slot), task);
        self.forget_preparation((service, slot));
        true
    }

    fn create_successor(
        &mut self,
        entry: Entry,
        old: TaskId,
        spec_version: LogIndex,
        node: Option<NodeId>,
        why_pending: &str,
    ) -> bool {
        let Some((service, slot)) = self.tasks.get(&old).map(|task| (task.service, task.slot)) else { return false };
        let is_alone =
            self.slots.get(&(service, slot)) == Some(&old) && !self.successors.contains_key(&(service, slot));
        if !is_alone || !self.may_overlap(old) {
            return false;
        }
        let Some(task) = self.add_task(entry, service, spec_version, slot, node, why_pending) else { return false };
        self.successors.insert((service, slot), task);
        if self.level >= migration::PREPARES_TASKS {
            self.forget_preparation((service, slot));
        }
        true
    }

    /// Whether a successor may start beside this task. With stop-first, that needs a task whose end cannot be known,
    /// and which has no shared storage to itself.
    fn may_overlap(&self, id: TaskId) -> bool {
        let Some(task) = self.tasks.get(&id).filter(|_| self.level >= migration::KNOWS_SILENCE) else { return true };
        let starts_first = self.services.get(&task.service).is_some_and(|it| self.starts_first(it, task.slot));
        // A frozen task would run again if its host returned, so it has to be given up first.
        let is_harmless = task.lease.is_none() && !self.may_still_write(task);
        starts_first || (self.silent_node(task).or_else(|| self.stalled_node(task)).is_some() && is_harmless)
    }

    /// Returns `None` if the service no longer has this version, or if the node takes no new task.
    fn add_task(
        &mut self,
        entry: Entry,
        service: ServiceId,
        spec_version: LogIndex,
        slot: Slot,
        node: Option<NodeId>,
        why_pending: &str,
    ) -> Option<TaskId> {
        let of = self.services.get(&service)?;
        let spec = of.spec_at(spec_version)?;
        let instances = match node {
            Some(node) => self.may_place(spec, slot, node)?,
            None => VolumeInstances::new(),
        };
        let mut task = self.pending_task(entry, of, (spec_version, spec), slot);
        why_pending.clone_into(&mut task.status.message);
        task.id = TaskId(self.next_id());
        task.sidecars = task.spec.sidecars.iter().map(|_| TaskId(self.next_id())).collect();
        if let Some(node) = node {
            self.place(entry, &mut task, node, instances);
        }
        let id = task.id;
        self.tasks_by_service.insert((service, id));
        self.tasks.insert(id, Arc::new(task));
        Some(id)
    }

    /// A task of this version that has no id and no node yet.
    pub(in crate::apply) fn pending_task(
        &self,
        entry: Entry,
        service: &Service,
        (spec_version, spec): (LogIndex, &ServiceSpec),
        slot: Slot,
    ) -> Task {
        Task {
            id: TaskId(0),
            service: service.id,
            service_name: spec.name.clone(),
            slot,
            node: None,
            spec: self.task_spec(service.id, spec_version, spec),
            sidecars: Vec::new(),
            networks: spec.networks.clone(),
            spec_version,
            desired: DesiredState::Running,
            status: TaskStatus { state: TaskState::Pending, since: entry.at, message: String::new(), exit_code: None },
            endpoints: Vec::new(),
            ports: Vec::new(),
            route_ports: Default::default(),
            freed_route_ports: Default::default(),
            restart: self.restart_in_place(&service.spec),
            may_waive_lease: false,
            failed_sidecars: Default::default(),
            records_sidecars: self.level >= migration::WATCHES_SIDECARS && !spec.sidecars.is_empty(),
            ends_with_drain: false,
            lease_term: Default::default(),
            may_recover: false,
            never_pulls: self.never_pulls(service),
            blocks_link_local: service.blocks_link_local,
            is_restart: false,
            start: Default::default(),
            given: Default::default(),
            hostname: None,
            instances: VolumeInstances::new(),
            has_claimed: false,
            resumes: self.resumes(if self.level >= migration::KEEPS_VERSIONS { &service.spec } else { spec }),
            failures: None,
            created: entry.at,
            started: None,
            contact: Contact::Known,
            lease: None,
            directories: Default::default(),
            data: Default::default(),
            mounts: Vec::new(),
            start_checks: self.start_checks(service, slot, spec_version, spec),
        }
    }

    fn assign_task(&mut self, entry: Entry, id: TaskId, node: NodeId) -> bool {
        let Some(old) = self.tasks.get(&id).cloned() else { return false };
        let may = old.status.state.may_become(TaskState::Assigned, Actor::Manager);
        let service = self.services.get(&old.service).filter(|_| may && old.is_live());
        let service = service.filter(|service| self.predecessor(service, old.slot).is_none());
        let spec = service.map(|service| service.spec_at(old.spec_version).unwrap_or(&service.spec));
        let Some(instances) = spec.and_then(|spec| self.may_place(spec, old.slot, node)) else { return false };
        let mut task = Task::clone(&old);
        self.place(entry, &mut task, node, instances);
        if task == *old {
            return false;
        }
        self.tasks.insert(id, Arc::new(task));
        true
    }

    /// The volume instances that the slot's task would get on the node. `None` if the node takes no new tasks, lacks
    /// some of the slot's data, or is not the node that a global slot names. A paused node takes a slot that it has had.
    fn may_place(&self, spec: &ServiceSpec, slot: Slot, node: NodeId) -> Option<VolumeInstances> {
        let fits = match slot {
            Slot::Replica(_) => true,
            Slot::Node(named) => named == node,
        };
        let restarts = |node: &Node| {
            let is_own = |task: &Task| task.slot == slot && task.service_name == spec.name;
            self.level >= migration::JUDGES_HOSTS
                && (node.availability, node.liveness) == (Availability::Pause, Liveness::Ready)
                && self.tasks_of_node(node.id).any(is_own)
        };
        self.nodes.get(&node).filter(|node| fits && (node.is_schedulable() || restarts(node)))?;
        self.instances_for(SlotName { service: spec.name.clone(), slot }, spec, node)
    }

    /// Gives a pending task its node, addresses and ports. If any of them is missing, the task stays pending and says
    /// why.
    fn place(&mut self, entry: Entry, task: &mut Task, node: NodeId, instances: VolumeInstances) {
        // Like a standalone container, a task without a network is on its host's default bridge.
        let tuning = &task.spec.container.tuning;
        let names_none = task.networks.is_empty() && !tuning.host.network && !tuning.has_no_network;
        let default = self.default_bridge(node).filter(|_| names_none);
        let default = default.map(NetworkAttachment::to);
        let taken = self.task_ports(task, node).and_then(|ports| {
            task.networks.extend(default.clone());
            task.networks.iter().try_for_each(|a| self.refuse_without_parent(a.network, node))?;
            let host = self.nodes.get(&node).ok_or_else(|| not_found("node", node))?;
            let few = |kind: &str| Rejection::ResourceTaken {
                node: host.description.hostname.clone(),
                kind: kind.to_owned(),
            };
            let given = self.choose(host, &task.spec.generic, &[]).map_err(few)?;
            self.take_endpoints(task, node).map(|()| (ports, given))
        });
        match taken {
            Ok((ports, given)) => {
                (task.ports, task.given, task.instances) = (ports, given, instances);
                task.data = self.slot_data(task, node);
                (task.lease, task.directories) = (self.lease_for(task, node), self.claimed_directories(task));
                task.may_waive_lease = task.lease.is_some() && self.level >= migration::JUDGES_HOSTS;
                task.is_restart = self.is_restart(task, node);
                task.node = Some(node);
                task.status.state = TaskState::Assigned;
                task.status.since = entry.at;
                task.status.message.clear();
                self.tasks_by_node.insert((node, task.id));
            }
            Err(why) => {
                task.networks.retain(|network| Some(network) != default.as_ref());
                task.status.message = why.to_string();
            }
        }
    }

    /// Shuts a task down. Returns false if it had ended or was already shutting down.
    pub(in crate::apply) fn shut_down(&mut self, entry: Entry, id: TaskId, why: &str) -> bool {
        let wanted = |t: &Arc<Task>| t.desired == DesiredState::Running && !t.status.state.is_terminal();
        if !self.tasks.get(&id).is_some_and(wanted) {
            return false;
        }
        self.change_task(id, |task| {
            task.desired = DesiredState::Shutdown;
            why.clone_into(&mut task.status.message);
            // Without a node there is no agent to say that it ended.
            if task.status.state.may_become(TaskState::Shutdown, Actor::Manager) {
                task.status.state = TaskState::Shutdown;
                task.status.since = entry.at;
            }
        })
    }

    fn end_with_drain(&mut self, id: TaskId) -> bool {
        let task = self.tasks.get(&id).filter(|task| task.is_live() && !task.ends_with_drain);
        let node = task.and_then(|task| self.nodes.get(&task.node?));
        node.is_some_and(|node| node.availability == Availability::Drain)
            && self.change_task(id, |task| task.ends_with_drain = true)
    }

    pub(in crate::apply) fn orphan_task(&mut self, entry: Entry, id: TaskId) -> bool {
        self.tasks.get(&id).is_some_and(|task| !self.may_still_write(task)) && self.give_up_task(entry, id)
    }

    /// Returns false if the task has ended, or its node is ready.
    pub(in crate::apply) fn give_up_task(&mut self, entry: Entry, id: TaskId) -> bool {
        let Some(task) = self.tasks.get(&id) else { return false };
        let ready = task.node.and_then(|n| self.nodes.get(&n)).filter(|n| n.liveness == Liveness::Ready);
        if ready.is_some() || !task.status.state.may_become(TaskState::Orphaned, Actor::Manager) {
            return false;
        }
        let why = task.node.map(|node| format!("the task was given up because {} was down", self.hostname(node)));
        self.leave_behind(entry, id, why.unwrap_or_default())
    }

    fn give_up_overdue(&mut self, entry: Entry, id: TaskId, state: TaskState) -> bool {
        let task = self.tasks.get(&id).filter(|task| task.status.state == state && self.is_expendable(task));
        let Some((task, node)) = task.filter(|_| !state.is_terminal()).and_then(|task| Some((task, task.node?))) else {
            return false;
        };
        let step = if task.awaits_stop() { "end" } else { "start" };
        let why = match self.stalled_node(task) {
            Some(_) => format!("the task was given up because {} is stalled", self.hostname(node)),
            None => format!("the task was given up because {} did not {step} it in time", self.hostname(node)),
        };
        self.note_host(id, false);
        self.leave_behind(entry, id, why)
    }

    /// Counts a task as ended, although it may still run.
    fn leave_behind(&mut self, entry: Entry, id: TaskId, why: String) -> bool {
        let Some(task) = self.tasks.get(&id) else { return false };
        if let Some(node) = task.node {
            let (name, endpoints) = (format!("task {}", task.name()), task.endpoints.clone());
            self.hold_on_lans(node, (id, &name), &endpoints);
        }
        self.change_task(id, |task| {
            task.status.state = TaskState::Orphaned;
            task.status.since = entry.at;
            task.status.message = why;
        })
    }

    pub(super) fn forget_task(&mut self, id: TaskId) -> bool {
        let Some(task) = self.tasks.get(&id).filter(|t| t.status.state.is_terminal()).cloned() else { return false };
        self.tasks.remove(&id);
        self.tasks_by_service.remove(&(task.service, id));
        if let Some(node) = task.node {
            self.tasks_by_node.remove(&(node, id));
        }
        true
    }

    /// Changes a task, then releases its slot if it is not live any more, and its addresses if it has ended. A
    /// successor gets the slot. Returns false if there is no such task.
    pub(in crate::apply) fn change_task(&mut self, id: TaskId, change: impl FnOnce(&mut Task)) -> bool {
        let Some(row) = self.tasks.get(&id) else { return false };
        let mut task = Task::clone(row);
        change(&mut task);
        task.may_recover &= task.is_live() && task.status.state == TaskState::Unhealthy;
        let slot = (task.service, task.slot);
        if !task.is_live() && self.successors.get(&slot) == Some(&id) {
            self.successors.remove(&slot);
        }
        if !task.is_live() && self.slots.get(&slot) == Some(&id) {
            match self.successors.remove(&slot) {
                Some(next) => drop(self.slots.insert(slot, next)),
                None => drop(self.slots.remove(&slot)),
            }
        }
        if task.status.state.is_terminal() {
            self.release_endpoints(&mut task);
            task.contact = Contact::Known;
        }
        self.note_stopping(&task);
        self.tasks.insert(id, Arc::new(task));
        true
    }
}
