//! What happens in a history: the commands of an operator, and faults.

use std::time::Duration;

use shoal_common::{
    NodeId, ServiceId,
    data::{SlotName, VolumeInstanceId},
    node::Availability,
    port::{Protocol, Publish, PublishMode},
    route::{Check, Route},
    service::{FailureAction, Job, Mode, Mount, MountSource, ReplaceAfter, RestartCondition, ServiceSpec, UpdateOrder},
    task::Slot,
};
use shoal_state::{Command, DataChange};

use super::{
    World,
    host::{DIRECTORY, Phase, SHARED, VOLUME},
};
use crate::{data::mount, lab::mib};

/// A stateless service, databases on a volume, a directory and shared storage, a global service, a job and a scheduled global job.
const SERVICES: [&str; 9] = ["web", "web", "web", "volume", "directory", "shared", "global", "job", "cron"];
/// How the versions behave. See `Process::next_phase`.
const IMAGES: [&str; 8] = ["good", "good", "good", "broken", "brief", "late", "hanging", "missing"];

/// A `volume move` that is under way.
#[derive(Debug, Clone, Copy)]
pub(super) struct Move {
    token: u64,
    from: usize,
    to: usize,
    /// The second at which the client is interrupted.
    until: u64,
}

impl World {
    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.random.below(all.len())]
    }

    pub(super) fn begin(&mut self) {
        self.create_address();
        for host in 1..=self.hosts.len() as u64 {
            if self.random.below(2) == 0 {
                self.lab.label(host, "disk", "ssd");
            }
        }
        self.create_some();
    }

    fn create_some(&mut self) {
        for _ in 0..2 {
            let name = self.pick(&SERVICES);
            if self.lab.state.find_service(name).is_none() {
                self.create(name);
            }
        }
    }

    pub(super) fn happen(&mut self) {
        let host = self.random.below(self.hosts.len());
        let services: Vec<ServiceId> = self.lab.state.services.keys().copied().collect();
        match self.random.below(10) {
            0..=2 => self.fail(host),
            3 => self.mend(host),
            _ if !self.has_leader() => {}
            4..=5 => self.change_host(host),
            _ if services.is_empty() => self.create_some(),
            _ => {
                let service = self.pick(&services);
                self.change_service(service, host);
            }
        }
    }

    fn create(&mut self, name: &str) {
        let replicas = 1 + self.random.below(if name == "web" || name == "job" { 4 } else { 1 }) as u32;
        let order = self.pick(&[UpdateOrder::StopFirst, UpdateOrder::StartFirst]);
        let action =
            self.pick(&[FailureAction::Pause, FailureAction::Pause, FailureAction::Rollback, FailureAction::Continue]);
        let (parallelism, memory, most) = (self.pick(&[1, 1, 2]), self.pick(&[0, 0, 150]), self.pick(&[0, 0, 4]));
        let replace_after = self.replace_after();
        self.note(|| {
            format!("create {name} ×{replicas} {order} {action} {parallelism} {memory} MiB {replace_after:?}")
        });
        let overlay = self.overlay.clone();
        self.lab.create(name, replicas, |spec| {
            spec.container.image = "good-0".to_owned();
            (spec.update.parallelism, spec.update.failure_action) = (parallelism, action);
            (spec.update.timeout, spec.rollback.timeout) = (Duration::from_secs(40), Duration::from_secs(40));
            (spec.resources.reservations, spec.placement.replace_after) = (mib(memory), replace_after);
            let bind = |path: &str| Mount::new(MountSource::Bind(path.to_owned()), "/data");
            match name {
                "web" => {
                    (spec.update.order, spec.placement.max_replicas_per_node, spec.networks) =
                        (order, most, vec![overlay]);
                    let (protocol, mode) = (Protocol::Tcp, PublishMode::Ingress);
                    spec.publish = vec![Publish { published: Some(8080), target: 80, protocol, mode, host_ip: None }];
                    spec.routes = vec![Route { check: Check::Off, .."shop.test:80".parse().unwrap() }];
                }
                "volume" => spec.container.mounts = vec![mount(VOLUME)],
                "directory" => {
                    spec.container.mounts = vec![bind(DIRECTORY)];
                    spec.container.mounts[0].bind.create_source = true;
                }
                "shared" => spec.container.mounts = vec![bind(SHARED)],
                "global" => spec.mode = Mode::Global,
                "cron" => {
                    let job = Job { max_concurrent: 0, schedule: Some("* * * * *".to_owned()) };
                    (spec.mode, spec.job, spec.restart.condition) =
                        (Mode::Global, Some(job), RestartCondition::OnFailure);
                }
                _ => {
                    spec.job = Some(Job { max_concurrent: parallelism, schedule: None });
                    let is_migration = order == UpdateOrder::StopFirst;
                    spec.restart.condition =
                        if is_migration { RestartCondition::None } else { RestartCondition::OnFailure };
                }
            }
        });
    }

    fn replace_after(&mut self) -> Option<ReplaceAfter> {
        self.pick(&[None, None, None, Some(ReplaceAfter::Silence(Duration::from_secs(20))), Some(ReplaceAfter::Never)])
    }

    fn change_service(&mut self, id: ServiceId, host: usize) {
        let service = self.lab.service(id).clone();
        let name = service.spec.name.as_str();
        let update = |world: &mut Self, what: String, change: &dyn Fn(&mut ServiceSpec)| {
            world.note(|| format!("{name}: {what}"));
            world.ledger.note_update(&world.lab.state, id);
            world.lab.update(id, change);
        };
        match self.random.below(14) {
            0..=4 => {
                let image = format!("{}-{}", self.pick(&IMAGES), self.clock);
                update(self, image.clone(), &|spec| spec.container.image.clone_from(&image));
            }
            5 => update(self, "forced".to_owned(), &|spec| spec.forced += 1),
            6 if !service.earlier.is_empty() => {
                self.note(|| format!("{name}: rollback"));
                self.ledger.note_update(&self.lab.state, id);
                self.lab.roll_back(id);
            }
            7..=8 if !matches!(name, "global" | "cron") => {
                let replicas = self.random.below(if name == "web" { 5 } else { 2 }) as u32;
                update(self, format!("×{replicas}"), &|spec| spec.mode = Mode::Replicated { replicas });
            }
            9 => {
                let constraints =
                    Vec::from_iter(self.pick(&[None, Some("node.labels.disk==ssd")]).map(|it| it.parse().unwrap()));
                update(self, format!("{constraints:?}"), &|spec| spec.placement.constraints.clone_from(&constraints));
            }
            10 => {
                let after = self.replace_after();
                update(self, format!("{after:?}"), &|spec| spec.placement.replace_after = after);
            }
            11 => {
                self.note(|| format!("{name}: remove"));
                self.lab.propose(Command::RemoveService { service: id }).unwrap();
                self.create(name);
            }
            12 if matches!(name, "volume" | "directory") => {
                let slot = SlotName { service: service.spec.name.clone(), slot: Slot::Replica(1) };
                self.abandon(slot);
            }
            _ if name == "volume" => self.begin_move(host),
            _ => {
                self.note(|| format!("{name}: rebalance"));
                self.lab.propose(Command::RebalanceServices { services: vec![id] }).unwrap();
            }
        }
    }

    fn abandon(&mut self, slot: SlotName) {
        let change = DataChange::Abandon { slot: slot.clone(), volume: None };
        if self.lab.propose(Command::ChangeData { change }).is_ok() {
            self.note(|| format!("abandon {slot}"));
            self.ledger.abandon(&slot, &self.lab.state);
        }
    }

    fn change_host(&mut self, host: usize) {
        let Some(node) = self.hosts[host].node else { return };
        let what = self.pick(&["drain", "drain", "drain", "force", "activate", "pause", "label", "unlabel", "remove"]);
        self.note(|| format!("{node}: {what}"));
        match what {
            "drain" | "force" => self.ledger.listed.extend(self.lab.drain(node.0, what == "force")),
            "activate" => self.lab.availability(node.0, Availability::Active),
            "pause" => self.lab.availability(node.0, Availability::Pause),
            "label" => self.lab.label(node.0, "disk", "ssd"),
            "unlabel" => self.lab.unlabel(node.0, "disk"),
            // The removal is the user's word that the host is off.
            _ if !self.hosts[host].has_power
                && self.lab.propose(Command::RemoveNode { node, force: false }).is_ok() =>
            {
                self.hosts[host].node = None;
            }
            _ => {}
        }
    }

    fn fail(&mut self, index: usize) {
        let what = self.pick(&[
            "power",
            "link",
            "link",
            "daemon",
            "restart",
            "registry",
            "crash",
            "leader",
            "outage",
            "cut",
            "bad",
            "bad",
            "hung",
            "deadlock",
            "dependency",
            "path",
            "full",
            "one path",
            "shutdown",
            "shutdown",
            "log",
        ]);
        let node = self.hosts[index].node;
        self.note(|| format!("{node:?} fails: {what}"));
        let (has_leader, host) = (self.has_leader(), &mut self.hosts[index]);
        match what {
            "power" => host.power_off(),
            "link" => host.has_link = false,
            "daemon" | "restart" => {
                if let Some(node) = node.filter(|_| what == "restart" && host.is_connected() && has_leader) {
                    self.lab.propose(Command::AnnounceRestart { node }).unwrap();
                }
                (host.has_daemon, host.has_session) = (false, false);
            }
            "registry" => host.has_registry = false,
            "bad" => host.is_bad = true,
            "hung" if !host.is_hung => (host.is_hung, host.hung_since) = (true, self.clock),
            "hung" => {}
            "full" => host.is_full = true,
            "path" => host.has_data_path = false,
            "one path" => {
                let ends = [index, self.random.below(self.hosts.len())].map(|at| self.hosts[at].number);
                self.broken_paths.extend([ends, [ends[1], ends[0]]]);
            }
            "shutdown" => {
                let seconds = self.pick(&[1, 3, 30]);
                self.hosts[index].shut_down(self.clock, seconds);
            }
            "log" => {
                let seconds = self.pick(&[3, 30]);
                self.stall_log(seconds);
            }
            "dependency" => self.dependency_back_at = self.clock + self.pick(&[3, 50]),
            "deadlock" => {
                let running = host.processes.values_mut().filter(|process| process.phase == Phase::Running);
                running.take(1).for_each(|process| process.is_deadlocked = true);
                host.has_news = true;
            }
            "crash" => host.crash(),
            "leader" => {
                let after = self.pick(&[1, 2, 20]);
                self.elect(after);
            }
            "outage" => {
                self.hosts.iter_mut().for_each(|host| host.power_off());
                self.elect(3);
                self.mend(index);
            }
            _ => self.hosts.iter_mut().skip(1).for_each(|host| host.has_link = false),
        }
    }

    /// Ends the faults of a host. If it was removed, it joins again with its disk.
    pub(super) fn mend(&mut self, index: usize) {
        self.note(|| format!("host {} is mended", index + 1));
        if self.hosts[index].node.is_none() {
            let node = self.lab.add_node(self.hosts[index].number);
            self.hosts[index].node = Some(node);
            self.plug_in(node);
        }
        let host = &mut self.hosts[index];
        if host.off_at.is_some() {
            host.power_off();
        }
        self.broken_paths.retain(|ends| !ends.contains(&host.number));
        (host.has_power, host.has_daemon, host.has_link, host.has_registry, host.has_news) =
            (true, true, true, true, true);
        (host.is_bad, host.is_hung, host.is_full, host.has_data_path) = (false, false, false, true);
    }

    /// Deploys a version that works for each service, as an operator would at the end of a bad day.
    pub(super) fn deploy_good_versions(&mut self) {
        self.note(|| "good versions are deployed".to_owned());
        for id in self.lab.state.services.keys().copied().collect::<Vec<_>>() {
            self.ledger.note_update(&self.lab.state, id);
            self.lab.update(id, |spec| spec.container.image = "good-last".to_owned());
        }
    }

    fn lease(&mut self, Move { token, from, to, .. }: Move, renews: bool) -> Option<[NodeId; 2]> {
        let (node, to) = self.hosts[from].node.zip(self.hosts[to].node)?;
        let change = DataChange::Lease { token, node, volumes: [VOLUME.parse().unwrap()].into(), renews, to: Some(to) };
        self.lab.propose(Command::ChangeData { change }).ok().map(|_| [node, to])
    }

    fn begin_move(&mut self, to: usize) {
        let is_claimed = |node| self.lab.state.claims_on(node).any(|(_, data)| data.storage.volume().is_some());
        let from = self.hosts.iter().position(|host| host.node.is_some_and(is_claimed) && host.is_connected());
        let Some(from) = from.filter(|_| self.hosts[to].volume.is_none() && self.moving.is_none()) else { return };
        let begun = Move { token: self.random.next(), from, to, until: self.clock + self.pick(&[2, 15, 15]) };
        self.note(|| format!("move from host {} to host {}", from + 1, to + 1));
        self.moving = self.lease(begun, false).map(|_| begun);
    }

    /// The client copies the volume once its task has ended. It leaves the old copy where it is.
    pub(super) fn go_on_moving(&mut self) {
        let Some(moving) = self.moving.take().filter(|moving| self.clock < moving.until) else { return };
        let Some([from, to]) = self.lease(moving, true) else { return };
        let is_up =
            |task: &shoal_state::Task| task.service_name.as_str() == "volume" && !task.status.state.is_terminal();
        let are_connected = self.hosts[moving.from].is_connected() && self.hosts[moving.to].is_connected();
        if self.lab.state.tasks_of_node(from).any(is_up) || !are_connected {
            self.moving = Some(moving);
            return;
        }
        // A host refuses to export a volume that a container uses, also if the managers have given its task up.
        if self.hosts[moving.from].uses_volume() {
            self.note(|| "the export is refused".to_owned());
            return;
        }
        let instance = VolumeInstanceId(self.random.next());
        self.hosts[moving.to].volume = self.hosts[moving.from].volume.map(|(data, _)| (data, instance));
        self.hosts[moving.to].has_news = true;
        let change =
            DataChange::Move { token: moving.token, from, to, instances: [(VOLUME.parse().unwrap(), instance)].into() };
        let outcome = self.lab.propose(Command::ChangeData { change });
        if let Some((data, _)) = self.hosts[moving.from].volume.as_mut().filter(|_| outcome.is_ok()) {
            // The old copy is out of date from now on.
            *data = self.random.next();
        }
        self.note(|| format!("the move ends: {outcome:?}"));
    }
}
