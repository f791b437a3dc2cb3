//! Random histories of a project: whole and partial deploys, stops, one-offs, rollbacks, and tasks that end.
//!
//! After each step the state keeps its invariants and the leader comes to rest, and no rollback starts a stopped service. Every
//! third history begins one level below the newest, and is upgraded on the way.

use shoal_common::{
    Level, Name,
    health::HealthTest,
    label::STACK,
    node::Liveness,
    one_off,
    service::{
        FailureAction, Job, Milestone, Mode, Protocol, Publish, PublishMode, RestartCondition, ServiceSpec, UpdateOrder,
    },
    setting::{ONE_HOST, ONE_OFF, REPLACE_UNHEALTHY},
    task::TaskState,
    unnamed::UnnamedVolumes,
};
use shoal_state::{Command, Service, StackService, StackSpec, TaskChange, violations};
use std::time::Duration;

use crate::{
    data::mount,
    lab::{Lab, spec},
    seeded::{Random, run_all},
};

const HOSTS: u64 = 3;
const STEPS: usize = 50;
/// A service waits only for those before it.
const SERVICES: [&str; 6] = ["shop_db", "shop_migrate", "shop_seed", "shop_web", "shop_worker", "shop_agent"];

struct Project {
    lab: Lab,
    random: Random,
    name: Name,
    /// How many rollbacks have met a stopped service.
    stops_kept: usize,
}

impl Project {
    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.random.below(all.len())]
    }

    fn one_in(&mut self, cases: usize) -> bool {
        self.random.below(cases) == 0
    }

    /// Returns whether the command was logged and accepted.
    fn propose(&mut self, command: Command) -> bool {
        command.level() <= self.lab.state.level && self.lab.propose(command).is_ok()
    }

    fn any_service(&mut self) -> Option<Service> {
        let name = self.pick(&SERVICES);
        self.lab.state.find_service(name).cloned()
    }

    fn spec(&mut self, name: &str) -> ServiceSpec {
        let (mut spec, is_of_up) = (spec(name, 1), !self.one_in(8));
        spec.labels.insert(STACK.to_owned(), self.name.to_string());
        spec.container.labels.clone_from(&spec.labels);
        if is_of_up {
            ONE_HOST.turn_on(&mut spec.labels);
        }
        spec.container.image = self.pick(&["v1", "v1", "v1", "v2"]).to_owned();
        (spec.update.waits_for_health, spec.update.stays_on_data) = (is_of_up, is_of_up);
        spec.restart.condition = self.pick(&[RestartCondition::OnFailure, RestartCondition::Any]);
        match name {
            "shop_db" => {
                spec.container.mounts = vec![mount("rows")];
                spec.container.health.test = Some(HealthTest::Shell("true".to_owned()));
            }
            "shop_migrate" => {
                (spec.job, spec.update) = (Some(Job::default()), Default::default());
                spec.restart.condition = self.pick(&[RestartCondition::None, RestartCondition::OnFailure]);
            }
            "shop_seed" => spec.restart.condition = RestartCondition::None,
            "shop_web" => {
                spec.mode = Mode::Replicated { replicas: 2 };
                spec.update.order = UpdateOrder::StartFirst;
                spec.update.failure_action = self.pick(&[FailureAction::Pause, FailureAction::Rollback]);
                let (protocol, mode) = (Protocol::Tcp, PublishMode::Ingress);
                spec.publish = vec![Publish { published: Some(8080), target: 80, protocol, mode, host_ip: None }];
                if self.one_in(2) {
                    REPLACE_UNHEALTHY.turn_on(&mut spec.labels);
                }
            }
            "shop_agent" => spec.mode = Mode::Global,
            _ => {}
        }
        spec
    }

    fn deploy(&mut self) {
        let (is_partial, mut services) = (self.one_in(4), Vec::<StackService>::new());
        for name in SERVICES {
            if self.one_in(if is_partial { 2 } else { 6 }) {
                continue;
            }
            let awaited = services.last().filter(|_| self.one_in(3)).map(|other| &other.spec);
            let until = |other: &ServiceSpec| match other.job {
                Some(_) => Milestone::Completed,
                None if other.container.health.test.is_some() => Milestone::Healthy,
                None => Milestone::Started,
            };
            let after = Vec::from_iter(awaited.map(|other| (other.name.clone(), until(other))));
            services.push(StackService {
                spec: self.spec(name),
                networks: Vec::new(),
                after,
                fixed: Default::default(),
            });
        }
        let is_for_one_off = is_partial && self.one_in(3);
        let spec = Box::new(StackSpec { services, is_partial, is_for_one_off, ..StackSpec::default() });
        let unnamed = self.pick(&[None, Some(UnnamedVolumes::Keep), Some(UnnamedVolumes::Discard)]);
        let prune = !is_partial && self.one_in(2);
        self.propose(Command::DeployStack { name: self.name.clone(), spec, prune, unnamed, commit: None });
    }

    fn update(&mut self, change: impl FnOnce(&mut ServiceSpec)) {
        let Some(Service { id, version, mut spec, .. }) = self.any_service() else { return };
        change(&mut spec);
        self.propose(Command::UpdateService { service: id, version, spec: Box::new(spec), rollback: false });
    }

    fn roll_back(&mut self) -> Result<(), String> {
        let is_stopped = |lab: &Lab, name: &str| Some(lab.state.find_service(name)?.spec.is_stopped());
        let stopped = Vec::from_iter(SERVICES.into_iter().filter(|name| is_stopped(&self.lab, name) == Some(true)));
        let to = self.pick(&[None, None, Some(1), Some(3)]);
        if !self.propose(Command::RollBackStack { name: self.name.clone(), to }) {
            return Ok(());
        }
        self.stops_kept += usize::from(!stopped.is_empty());
        let started = stopped.into_iter().find(|name| is_stopped(&self.lab, name) == Some(false));
        started.map_or(Ok(()), |name| Err(format!("a rollback has started {name}")))
    }

    fn run_one_off(&mut self) {
        let Some(base) = self.any_service() else { return };
        let mut spec = spec(&one_off::name(base.spec.name.as_str(), self.random.next() as u32), 1);
        (spec.job, spec.restart.condition, spec.container) =
            (Some(Job::default()), RestartCondition::None, base.spec.container);
        ONE_OFF.set(&mut spec.container.labels, base.spec.name.to_string());
        self.propose(Command::CreateService { spec: Box::new(spec) });
    }

    /// All tasks of one service reach this state, or the leader gives them up.
    fn end_tasks(&mut self, state: Option<TaskState>) {
        let Some(service) = self.any_service() else { return };
        let placed = self.lab.live(service.id).into_iter().filter(|task| task.node.is_some());
        for (task, was) in Vec::from_iter(placed.map(|task| (task.id, task.status.state))) {
            match state {
                Some(state) => self.lab.report(task, state),
                None => {
                    _ = self.propose(Command::Orchestrate { changes: vec![TaskChange::GiveUp { task, state: was }] })
                }
            }
        }
    }

    /// Hosts start and stop tasks, and the programs that run once complete.
    fn work(&mut self) {
        let runs_once = |name: &str| name == "shop_migrate" || name == "shop_seed" || name.contains("-run-");
        self.lab.settle();
        self.lab.agents_with(|task| match runs_once(task.service_name.as_str()) {
            true => TaskState::Complete,
            false => TaskState::Running,
        });
    }

    fn step(&mut self) -> Result<(), String> {
        let host = 1 + self.random.below(HOSTS as usize) as u64;
        match self.random.below(36) {
            0..=5 => self.deploy(),
            6..=7 | 25..=26 => self.update(ServiceSpec::stop),
            8 => self.update(|spec| {
                if let Mode::Replicated { replicas } = &mut spec.mode {
                    *replicas = 1;
                }
            }),
            9..=11 | 27..=28 => self.roll_back()?,
            12..=13 => self.run_one_off(),
            14..=15 => self.end_tasks(Some(TaskState::Complete)),
            16..=17 => self.end_tasks(Some(TaskState::Failed)),
            18 => self.end_tasks(Some(TaskState::Unhealthy)),
            19 => self.end_tasks(None),
            20 => self.lab.liveness(host, Liveness::Down),
            21..=22 => self.lab.ready(),
            23 if self.one_in(4) => _ = self.propose(Command::RemoveStack { name: self.name.clone() }),
            24 => self.lab.describe(1, |manager| manager.level = Level::KNOWN),
            _ => {
                let seconds = self.pick(&[1, 6, 40, 700]);
                self.lab.pass(Duration::from_secs(seconds));
            }
        }
        self.lab.lead_on();
        if !self.one_in(4) {
            self.work();
        }
        violations(&self.lab.state).pop().map_or(Ok(()), Err)
    }
}

fn run(seed: u64) -> Result<usize, String> {
    let lab = Lab::at(if seed.is_multiple_of(3) { Level::OLDEST } else { Level::KNOWN }, HOSTS);
    let mut project = Project { lab, random: Random(seed), name: "shop".parse().unwrap(), stops_kept: 0 };
    project.deploy();
    (0..STEPS).try_for_each(|nth| project.step().map_err(|why| format!("step {nth}: {why}")))?;
    Ok(project.stops_kept)
}

#[test]
fn no_rollback_starts_a_stopped_service() {
    let (histories, stops_kept) = run_all(&[], 12, run);
    assert!(2 * stops_kept > histories, "only {stops_kept} rollbacks have met a stopped service");
}
