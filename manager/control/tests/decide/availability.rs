//! The laws of availability, in a deterministic simulation of the real state and leader with modelled hosts.
//!
//! A history mixes the commands of an operator with faults, one second at a time. `laws`, `clients`, `alone`, `overlay`,
//! `milder` and `unnoticed` have what must hold.
//! `SHOAL_TEST_HISTORIES` sets the number of histories, and `SHOAL_TEST_FIRST_SEED` the first one.

mod address;
mod alone;
mod clients;
mod facts;
mod host;
mod laws;
mod milder;
mod operator;
mod overlay;
mod unnoticed;
mod ways;

use std::{
    collections::BTreeSet,
    panic::{AssertUnwindSafe, catch_unwind},
    time::Duration,
};

use shoal_common::{NodeId, TaskId, Timestamp, node::Availability, service::NetworkAttachment};
use shoal_control::{
    Leases, Liveness,
    deadlines::{self, Deadlines},
    decide, floating,
    liveness::TIMEOUT,
    may_run_again,
};
use shoal_state::{Command, State, TaskChange, violations};

use crate::{
    lab::Lab,
    seeded::{self, Random},
};
use host::Host;
use laws::Ledger;
use operator::Move;

/// How many things happen in one history, before it comes to rest.
const EVENTS: usize = 16;
/// Seeds that have shown a fault. They always run.
const FOUND_FAULTS: [u64; 54] = [
    183, 184, 494, 638, 815, 947, 1669, 1698, 1798, 2032, 3429, 5531, 5660, 7114, 7872, 8318, 8512, 9162, 9440, 9948,
    14949, 15685, 17414, 18851, 19352, 20168, 21042, 25758, 32536, 32833, 34013, 40564, 41131, 45362, 47941, 48080,
    51867, 55262, 66332, 68176, 69660, 70876, 74730, 76702, 79963, 80213, 81381, 81512, 83374, 88095, 90740, 96977,
    97062, 98247,
];
const SECOND: Duration = Duration::from_secs(1);

/// A fault that a law has to notice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Planted {
    LeaderHasNoBudget,
    LeaderForgetsGoodVersions,
    SupervisorsDoNotFreeze,
    DirectoriesHoldNoData,
    LeaderNeverPrepares,
    LeaderForgetsWhereSlotsFailed,
    LeaderHasNoDeadlines,
    LeaderIgnoresBrokenPaths,
    LeaderKeepsUnhealthyTasks,
    LeaderNeverMovesAddresses,
    LeaderWaitsForEveryRun,
    LeaderKeepsTrafficOnSilentHosts,
    AssignmentsAllowNoRestart,
    HostsKeepDeadBackends,
    AddressesPassWithoutConfirmation,
    HostsConfirmUnseenSubnets,
    HostsProbeOnlyAlone,
    HostsTrustOnlyTheLog,
    StuckLeaderCountsAsManager,
    NetworksWaitForTheDisk,
    HostsReportOnlyDifferences,
}

struct World {
    lab: Lab,
    hosts: Vec<Host>,
    random: Random,
    /// The seconds since the beginning, by a clock that never jumps.
    clock: u64,
    /// There is no leader before this second.
    elected_at: u64,
    /// The leader cannot write to its log before this second. It still renews leases.
    writes_at: u64,
    /// The pairs of hosts, by number, between which no overlay packet passes.
    broken_paths: BTreeSet<[u64; 2]>,
    /// Whether the reports on serving tasks are left out that hosts exchange only while the managers are off. See `milder`.
    has_fewer_reports: bool,
    /// The health checks of the stateless services fail before this second.
    dependency_back_at: u64,
    overlay: NetworkAttachment,
    liveness: Liveness,
    leases: Leases,
    deadlines: Deadlines,
    moving: Option<Move>,
    ledger: Ledger,
    /// The tasks that the managers have counted as ended without knowing it.
    given_up: BTreeSet<TaskId>,
    planted: Option<Planted>,
    /// What has happened, for the report of a failure. It is only written when a failed history is run again.
    steps: Option<Vec<String>>,
}

impl World {
    fn new(seed: u64, planted: Option<Planted>, is_logged: bool) -> Self {
        let mut random = Random(seed);
        let hosts = 2 + random.below(4) as u64;
        let mut lab = Lab::new(hosts);
        Self {
            overlay: lab.network("blue", "10.1.255.0/24"),
            dependency_back_at: 0,
            lab,
            hosts: (1..=hosts).map(|n| Host::new(NodeId(n), n)).collect(),
            random,
            clock: 0,
            elected_at: 0,
            writes_at: 0,
            broken_paths: BTreeSet::new(),
            has_fewer_reports: false,
            liveness: Liveness::new(Timestamp(0), TIMEOUT),
            leases: Leases::default(),
            deadlines: Deadlines::default(),
            moving: None,
            ledger: Ledger::default(),
            given_up: BTreeSet::new(),
            planted,
            steps: is_logged.then(Vec::new),
        }
    }

    /// A copy with a future of its own. Its leader surveys the state again.
    fn fork(&self) -> Self {
        Self {
            lab: Lab { state: self.lab.state.clone(), survey: Default::default(), ..self.lab },
            hosts: self.hosts.clone(),
            random: self.random.clone(),
            broken_paths: self.broken_paths.clone(),
            overlay: self.overlay.clone(),
            liveness: self.liveness.clone(),
            leases: self.leases.clone(),
            deadlines: self.deadlines.clone(),
            ledger: self.ledger.clone(),
            given_up: self.given_up.clone(),
            steps: self.steps.as_ref().map(|_| Vec::new()),
            ..*self
        }
    }

    /// Returns how many tasks were replaced, or which law was broken and how.
    fn run(seed: u64, planted: Option<Planted>) -> Result<usize, String> {
        let live = |world: &mut Self| {
            catch_unwind(AssertUnwindSafe(|| world.live())).unwrap_or_else(|_| Err("it has panicked".to_owned()))
        };
        live(&mut Self::new(seed, planted, false)).map_err(|broken| {
            let mut again = Self::new(seed, planted, true);
            drop(live(&mut again));
            format!("{broken}\n{}", again.steps.unwrap_or_default().join("\n"))
        })
    }

    fn live(&mut self) -> Result<usize, String> {
        self.begin();
        self.pass(8)?;
        for _ in 0..EVENTS {
            self.happen();
            self.grow_subnet();
            let seconds = [0, 1, 1, 2, 4, 7, 12, 25][self.random.below(8)];
            self.pass(seconds)?;
        }
        self.pass(40)?;
        self.lead_on()?;
        laws::each_slot_is_at_its_goal_or_says_why(&self.lab.state, self.lab.now)?;
        self.await_answers()?;
        self.compare_with_total_failures()?;
        if self.random.below(4) == 0 {
            self.lose_the_quorum()?;
        }
        self.repair();
        self.pass(12)?;
        self.deploy_good_versions();
        for _ in 0..40 {
            self.pass(10)?;
            if self.ledger.has_recovered(&self.lab.state, self.lab.now).is_ok() {
                break;
            }
        }
        self.ledger.has_recovered(&self.lab.state, self.lab.now)?;
        self.hang_unnoticed()?;
        if self.random.below(4) == 0 {
            self.lose_an_answer()?;
        }
        assert_eq!(violations(&self.lab.state), Vec::<String>::new());
        Ok(self.ledger.ended)
    }

    /// Leaves all faults in place until law F holds.
    fn await_answers(&mut self) -> Result<(), String> {
        let since = self.clock;
        while self.clock < since + clients::BOUND_SECONDS && clients::are_answered(self, since).is_err() {
            self.pass(5)?;
        }
        clients::are_answered(self, since)
    }

    fn note(&mut self, what: impl FnOnce() -> String) {
        if let Some(steps) = &mut self.steps {
            steps.push(format!("{:4} {}", self.clock, what()));
        }
    }

    fn has_leader(&self) -> bool {
        self.clock >= self.elected_at.max(self.writes_at)
    }

    fn is_dependency_away(&self) -> bool {
        self.clock < self.dependency_back_at
    }

    fn steady(&self) -> Timestamp {
        Timestamp(self.clock * 1000)
    }

    fn pass(&mut self, seconds: u64) -> Result<(), String> {
        for _ in 0..seconds {
            self.clock += 1;
            self.lab.pass(SECOND);
            for host in 0..self.hosts.len() {
                self.work(host)?;
            }
            self.elect_holder();
            laws::data_has_one_writer(&self.hosts, self.clock)?;
            self.addresses_have_one_holder()?;
            self.hosts_know_all_addresses()?;
            if self.has_leader() {
                self.watch_hosts();
                self.lead_on()?;
                self.go_on_moving();
            }
        }
        Ok(())
    }

    fn watch_hosts(&mut self) {
        let nodes = self.liveness.verdicts(&self.lab.state, self.steady());
        let verdicts = (!nodes.is_empty()).then_some(Command::SetLiveness { nodes });
        let mut overdue = self.deadlines.overdue(&self.lab.state, self.lab.state.applied, self.steady());
        if self.planted == Some(Planted::LeaderHasNoDeadlines) {
            overdue.clear();
        }
        if self.clock.is_multiple_of(deadlines::PERIOD.as_secs()) {
            overdue.extend(self.leases.adapt(&self.lab.state));
        }
        if self.planted != Some(Planted::LeaderNeverMovesAddresses) || self.clock < 5 {
            overdue.extend(floating::decide(&self.lab.state, self.lab.now));
        }
        overdue.extend(self.due_run());
        for command in verdicts.into_iter().chain(self.leases.expired(&self.lab.state, self.steady())).chain(overdue) {
            self.note(|| format!("  {command:?}"));
            self.lab.propose(command).unwrap();
        }
    }

    /// The next run of the scheduled job, which is due every half minute.
    fn due_run(&self) -> Option<Command> {
        let (state, now) = (&self.lab.state, self.lab.now);
        let job =
            state.services.named("cron").filter(|it| it.last_run.is_none_or(|run| now >= run.due + 30 * SECOND))?;
        let may_run = match self.planted {
            Some(Planted::LeaderWaitsForEveryRun) => !state.tasks_of_service(job.id).any(|task| task.is_live()),
            _ => may_run_again(job, state, now),
        };
        may_run.then_some(Command::RunJob { service: job.id, due: now })
    }

    /// Lets the leader decide until it has nothing to propose. Some of its entries are logged twice.
    fn lead_on(&mut self) -> Result<(), String> {
        for _ in 0..30 {
            self.note_given_up();
            let commands = self.decide();
            if commands.is_empty() {
                return Ok(());
            }
            let before = self.lab.state.clone();
            self.ledger.observe(&before, self.lab.now);
            for command in commands {
                self.note(|| format!("  {command:?}"));
                if self.random.below(16) == 0 {
                    self.lab.propose(command.clone()).unwrap();
                }
                self.lab.propose(command).unwrap();
            }
            self.ledger.check_decision(&before, &self.lab.state)?;
        }
        Err("the leader does not come to rest".to_owned())
    }

    fn decide(&mut self) -> Vec<Command> {
        let changed = |change: fn(&mut State)| {
            let mut state = self.lab.state.clone();
            change(&mut state);
            decide(&state, self.lab.now).commands
        };
        match self.planted {
            Some(Planted::LeaderHasNoBudget) => {
                changed(|state| each_service(state, |it| it.spec.update.parallelism = 0))
            }
            Some(Planted::LeaderForgetsGoodVersions) => {
                changed(|state| each_service(state, |it| it.update.iter_mut().for_each(|update| update.good = None)))
            }
            Some(Planted::LeaderForgetsWhereSlotsFailed) => changed(|state| state.tried = Default::default()),
            Some(Planted::LeaderIgnoresBrokenPaths) => changed(|state| {
                for id in Vec::from_iter(state.nodes.keys().copied()) {
                    state.nodes.get_mut(&id).unwrap().data_path = Default::default();
                }
            }),
            Some(Planted::LeaderNeverPrepares) => {
                without(changed(|_| {}), |it| matches!(it, TaskChange::Prepare { .. }))
            }
            Some(Planted::LeaderKeepsUnhealthyTasks) => {
                without(changed(|_| {}), |it| matches!(it, TaskChange::EndUnhealthy { .. }))
            }
            Some(Planted::LeaderKeepsTrafficOnSilentHosts) => {
                without(changed(|_| {}), |it| matches!(it, TaskChange::SetContact { .. }))
            }
            // `Lab::decide` also compares the decision with that of a new leader.
            _ if self.random.below(8) == 0 => self.lab.decide().commands,
            _ => self.lab.survey.get_mut().decide(&self.lab.state, self.lab.now).commands,
        }
    }

    /// The managers elect another leader, which knows only the log. Its wall clock may differ from the last one's.
    fn elect(&mut self, after: u64) {
        self.elected_at = self.clock + after;
        self.lab.survey = Default::default();
        self.liveness = Liveness::new(Timestamp(self.elected_at * 1000), TIMEOUT);
        (self.leases, self.deadlines) = Default::default();
        self.lab.pass(Duration::from_secs([0, 0, 1, 30][self.random.below(4)]));
    }

    /// The leader logs nothing for this long. Afterwards it judges hosts as a new leader does.
    fn stall_log(&mut self, seconds: u64) {
        self.writes_at = self.clock + seconds;
        self.liveness = Liveness::new(Timestamp(self.writes_at.max(self.elected_at) * 1000), TIMEOUT);
    }

    /// Ends all faults, and makes each host fit for every task.
    fn repair(&mut self) {
        self.note(|| "everything is repaired".to_owned());
        self.elected_at = self.elected_at.min(self.clock);
        for host in 0..self.hosts.len() {
            self.mend(host);
            let node = self.hosts[host].node.unwrap().0;
            self.lab.availability(node, Availability::Active);
            self.lab.label(node, "disk", "ssd");
        }
    }
}

fn without(mut commands: Vec<Command>, is_dropped: fn(&TaskChange) -> bool) -> Vec<Command> {
    commands.retain_mut(|command| {
        let Command::Orchestrate { changes } = command else { return true };
        changes.retain(|change| !is_dropped(change));
        !changes.is_empty()
    });
    commands
}

fn each_service(state: &mut State, change: impl Fn(&mut shoal_state::Service)) {
    for id in state.services.keys().copied().collect::<Vec<_>>() {
        change(state.services.get_mut(&id).unwrap());
    }
}

#[test]
fn the_laws_hold_in_random_histories() {
    let (histories, replaced) = seeded::run_all(&FOUND_FAULTS, 60, |seed| World::run(seed, None));
    assert!(replaced > 3 * histories, "the leader has ended only {replaced} tasks");
}

#[test]
#[allow(clippy::print_stdout, reason = "it prints the seeds for its own table")]
fn slow_each_law_catches_a_planted_fault() {
    let mut missed = Vec::new();
    // The search begins at a seed that has caught the fault, which saves time until the model changes.
    for (law, planted, first_seed) in [
        ("law A", Planted::LeaderHasNoBudget, 24),
        ("law B", Planted::LeaderForgetsGoodVersions, 46),
        ("law C", Planted::SupervisorsDoNotFreeze, 250),
        ("law D", Planted::DirectoriesHoldNoData, 15),
        ("law E", Planted::LeaderNeverPrepares, 0),
        ("law F", Planted::LeaderForgetsWhereSlotsFailed, 214),
        ("law F", Planted::LeaderIgnoresBrokenPaths, 573),
        ("law F", Planted::LeaderKeepsUnhealthyTasks, 339),
        ("law F", Planted::LeaderNeverMovesAddresses, 3),
        ("law F", Planted::LeaderWaitsForEveryRun, 23),
        ("law F", Planted::LeaderKeepsTrafficOnSilentHosts, 112),
        ("law F", Planted::NetworksWaitForTheDisk, 31),
        ("law F", Planted::HostsProbeOnlyAlone, 261),
        ("law G", Planted::HostsReportOnlyDifferences, 4712),
        ("law G", Planted::AssignmentsAllowNoRestart, 16),
        ("law G", Planted::HostsKeepDeadBackends, 252),
        ("law H", Planted::AddressesPassWithoutConfirmation, 5),
        ("law H", Planted::HostsConfirmUnseenSubnets, 1),
        ("law I", Planted::HostsTrustOnlyTheLog, 100),
        ("law I", Planted::StuckLeaderCountsAsManager, 93),
        ("law K", Planted::LeaderHasNoDeadlines, 4),
    ] {
        let is_caught = |seed| World::new(seed, Some(planted), false).live().is_err_and(|why| why.starts_with(law));
        let seed = (first_seed..first_seed + 2_000).find(|seed| is_caught(*seed));
        println!("{planted:?}: seed {seed:?}");
        missed.extend(seed.is_none().then_some((law, planted)));
    }
    assert!(missed.is_empty(), "{missed:?}");
}
