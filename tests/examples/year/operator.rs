//! The operator, who does random things to services and hosts. The cluster may refuse a command.
//!
//! Only these limits protect nginx: at most two hosts are away, one is drained and one has the label that excludes nginx.
//! The quorum is lost for seconds only. A host loses its power or its link only while nginx has two servers elsewhere.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use shoal_tests::{Lab, Output, eventually};

use crate::{
    outages::{Fault, Outage, Outages},
    processes,
    services::{self, DATABASES, HOSTS, Host, MANAGERS, MIN_REPLICAS, MISSING_IMAGE, Service},
};

const MAX_AWAY: usize = 2;
const MAX_REPLICAS: u32 = 6;
/// The pause after a step is at most this long. Most updates take longer, so steps overlap.
const MAX_PAUSE: Duration = Duration::from_secs(10);
/// How long the cluster may refuse a command that must succeed.
const INSIST_TIMEOUT: Duration = Duration::from_secs(120);
/// How many lines of the journal a failure shows.
const LAST_LINES: usize = 25;
/// The exit status for wrong arguments.
const USAGE: i32 = 2;
/// From this exit status on, a command has panicked or did not end.
const BROKEN: i32 = 100;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Action {
    Update(Version),
    Rollback,
    Scale,
    Drain,
    Label,
    Rebalance,
    MoveVolume,
    CreateAgain,
    RotateSecret,
    RestartDaemon,
    BreakHost,
    BreakLeader,
    BreakQuorum,
    Repair,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Version {
    Good,
    FailsAtOnce,
    FailsLate,
    LacksImage,
}

const WEIGHTS: [(Action, u32); 17] = [
    (Action::Update(Version::Good), 12),
    (Action::Update(Version::FailsAtOnce), 5),
    (Action::Update(Version::FailsLate), 5),
    (Action::Update(Version::LacksImage), 3),
    (Action::Rollback, 5),
    (Action::Scale, 4),
    (Action::Drain, 10),
    (Action::Label, 5),
    (Action::Rebalance, 3),
    (Action::MoveVolume, 4),
    (Action::CreateAgain, 4),
    (Action::RotateSecret, 4),
    (Action::RestartDaemon, 4),
    (Action::BreakHost, 16),
    (Action::BreakLeader, 5),
    (Action::BreakQuorum, 2),
    (Action::Repair, 30),
];
const FAULTS: [Fault; 4] = [Fault::DaemonStopped, Fault::DaemonKilled, Fault::PowerOff, Fault::Partition];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Done,
    Refused,
    /// The operator's limits do not allow the action now.
    Skipped,
}

#[derive(Debug)]
pub(crate) struct Operator<'a> {
    lab: &'a Lab,
    shared: &'a Path,
    rng: StdRng,
    pub(crate) outages: Outages,
    drained: Option<Host>,
    labelled: Option<Host>,
    /// The services whose newest version may be a bad one.
    doubtful: BTreeSet<Service>,
    step: u32,
    began: Instant,
    journal: Vec<String>,
    outcomes: BTreeMap<Action, Vec<Outcome>>,
}

impl<'a> Operator<'a> {
    pub(crate) fn new(lab: &'a Lab, shared: &'a Path, seed: u64) -> Self {
        Self {
            lab,
            shared,
            rng: StdRng::seed_from_u64(seed),
            outages: Outages::default(),
            drained: None,
            labelled: None,
            doubtful: BTreeSet::new(),
            step: 0,
            began: Instant::now(),
            journal: Vec::new(),
            outcomes: BTreeMap::new(),
        }
    }

    /// Does one thing, and pauses.
    pub(crate) fn step(&mut self, step: u32) -> anyhow::Result<()> {
        self.step = step;
        loop {
            let (action, _) = *WEIGHTS.choose_weighted(&mut self.rng, |(_, weight)| *weight)?;
            let outcome = self.act(action)?;
            if outcome != Outcome::Skipped {
                self.outcomes.entry(action).or_default().push(outcome);
                self.pause();
                return Ok(());
            }
        }
    }

    /// Brings all hosts back, and gives each service a good version.
    pub(crate) fn mend_all(&mut self) -> anyhow::Result<()> {
        self.step += 1;
        while let Some(outage) = self.outages.present().pop() {
            self.repair(outage)?;
        }
        self.activate()?;
        self.reset_label()?;
        for service in std::mem::take(&mut self.doubtful) {
            let (name, image) = (service.name(), service.image());
            self.insist(&format!("service update -d --no-resolve-image --image {image} --env-add FAULT= {name}"))?;
        }
        self.insist(&format!("service update -q --timeout 100s --replicas {MIN_REPLICAS} web"))
    }

    /// A manager that is not away.
    pub(crate) fn manager(&self) -> Host {
        let from_step = MANAGERS.into_iter().cycle().skip(self.step as usize % MANAGERS.len());
        from_step.take(MANAGERS.len()).find(|manager| self.outages.is_well(manager)).expect("one manager is left")
    }

    pub(crate) fn tasks(&self) -> String {
        let ask = |line: &str| self.ask(line).map_or_else(|error| format!("{error:#}"), |it| it.stdout + &it.stderr);
        ask("node ls") + &ask("service ls") + &ask("service ps web db-volume db-shared")
    }

    pub(crate) fn last_steps(&self) -> String {
        self.journal[self.journal.len().saturating_sub(LAST_LINES)..].join("\n")
    }

    pub(crate) fn tally(&self) -> String {
        let line = |(action, outcomes): (&Action, &Vec<Outcome>)| {
            let refused = outcomes.iter().filter(|outcome| **outcome == Outcome::Refused).count();
            format!("{:>4} × {action:?}, {refused} refused", outcomes.len())
        };
        self.outcomes.iter().map(line).collect::<Vec<_>>().join("\n")
    }

    fn act(&mut self, action: Action) -> anyhow::Result<Outcome> {
        let service = self.pick(&[Service::Web, Service::Web, Service::Volume, Service::Shared]);
        let host = self.pick(&HOSTS);
        let fault = self.pick(&FAULTS);
        match action {
            Action::Update(version) => self.update(service, version),
            Action::Rollback => {
                self.doubtful.insert(service);
                self.shoal(&format!("service rollback -d {}", service.name()))
            }
            Action::Scale => {
                let replicas = self.rng.random_range(MIN_REPLICAS..=MAX_REPLICAS);
                self.shoal(&format!("service scale -d web={replicas}"))
            }
            Action::Drain if self.drained.is_some() => self.activate(),
            Action::Drain => {
                let force = if self.rng.random_ratio(1, 4) && self.can_spare(host) { "--force" } else { "" };
                self.drained = Some(host);
                self.shoal(&format!("node update --availability drain {force} {host}"))
            }
            Action::Label if self.labelled.is_some() => self.reset_label(),
            Action::Label => {
                self.labelled = Some(host);
                self.shoal(&format!("node update --label-add web=no {host}"))
            }
            Action::Rebalance => self.shoal("service rebalance -d"),
            Action::MoveVolume => self.shoal(&format!("volume move --to {host} rows")),
            Action::CreateAgain => self.create_again(),
            Action::RotateSecret => self.rotate_secret(),
            Action::RestartDaemon if self.may_break(host, Fault::DaemonStopped) => {
                self.interrupt(host, Fault::DaemonStopped, Duration::ZERO)
            }
            Action::BreakHost if self.may_break(host, fault) => self.break_host(host, fault),
            Action::BreakLeader => match self.leader() {
                Some(leader) if self.may_break(leader, fault) => self.break_host(leader, fault),
                Some(_) | None => Ok(Outcome::Skipped),
            },
            Action::BreakQuorum if self.lacks_manager() => {
                let lasts = self.rng.random_range(Duration::ZERO..MAX_PAUSE);
                self.interrupt(self.manager(), Fault::DaemonKilled, lasts)
            }
            Action::Repair => match self.outages.present().choose(&mut self.rng) {
                Some(outage) => self.repair(*outage),
                None => Ok(Outcome::Skipped),
            },
            Action::RestartDaemon | Action::BreakHost | Action::BreakQuorum => Ok(Outcome::Skipped),
        }
    }

    fn update(&mut self, service: Service, version: Version) -> anyhow::Result<Outcome> {
        let (image, fault) = match version {
            Version::Good => (service.image(), ""),
            Version::FailsAtOnce => (service.image(), "start"),
            Version::FailsLate => (service.image(), "late"),
            Version::LacksImage => (MISSING_IMAGE, ""),
        };
        let own = match service {
            Service::Web => self.pick(&["--update-order stop-first", "--update-order start-first"]),
            Service::Volume | Service::Shared => self.pick(&["--replace-after default", "--replace-after 20s"]),
        };
        let (step, name, on_failure) = (self.step, service.name(), self.pick(&["pause", "rollback"]));
        let outcome = self.shoal(&format!(
            "service update -d --no-resolve-image --image {image} --env-add FAULT={fault} --env-add STEP={step} \
             --update-failure-action {on_failure} {own} {name}"
        ))?;
        if version != Version::Good {
            self.doubtful.insert(service);
        }
        Ok(outcome)
    }

    fn activate(&mut self) -> anyhow::Result<Outcome> {
        let Some(host) = self.drained.take() else { return Ok(Outcome::Skipped) };
        self.insist(&format!("node update --availability active {host}")).map(|()| Outcome::Done)
    }

    fn reset_label(&mut self) -> anyhow::Result<Outcome> {
        let Some(host) = self.labelled.take() else { return Ok(Outcome::Skipped) };
        self.insist(&format!("node update --label-add web=yes {host}")).map(|()| Outcome::Done)
    }

    fn create_again(&mut self) -> anyhow::Result<Outcome> {
        let database = self.pick(&DATABASES);
        let outcome = self.shoal(&format!("service rm {}", database.name()))?;
        self.note(&format!("service create {}", database.name()));
        eventually("the database exists again", INSIST_TIMEOUT, || {
            let created = self.lab.shoal(self.manager(), database.create(self.shared))?.success();
            created.or_else(|error| self.ask(&format!("service inspect {}", database.name()))?.success().context(error))
        })?;
        Ok(outcome)
    }

    /// Changes the content of nginx's secret, or replaces the secret as users of Swarm do.
    fn rotate_secret(&mut self) -> anyhow::Result<Outcome> {
        let in_place = self.rng.random();
        let spec = self.lab.shoal(self.manager(), ["service", "inspect", "--format", "{{json .Spec}}", "web"])?.stdout;
        let Some(old) = spec.split('"').find(|word| word.starts_with("key-")) else { return Ok(Outcome::Skipped) };
        let (new, file) = (format!("key-{}", self.step), services::secret(self.lab, self.step)?);
        if in_place {
            return self.shoal(&format!("secret update {old} {file}"));
        }
        self.shoal(&format!("secret create {new} {file}"))?;
        let outcome =
            self.shoal(&format!("service update -d --secret-rm {old} --secret-add source={new},target=key web"))?;
        self.pause();
        self.shoal(&format!("secret rm {old}"))?;
        Ok(outcome)
    }

    fn may_break(&self, host: Host, fault: Fault) -> bool {
        self.outages.is_well(host)
            && self.outages.present().len() < MAX_AWAY
            && !(MANAGERS.contains(&host) && self.lacks_manager())
            && (!fault.hides_tasks() || self.can_spare(host))
    }

    fn lacks_manager(&self) -> bool {
        !MANAGERS.iter().all(|manager| self.outages.is_well(manager))
    }

    /// Whether nginx has a server on the other hosts, besides one that an update may be stopping.
    fn can_spare(&self, host: Host) -> bool {
        let servers = processes::nginx(self.lab.name());
        servers.values().filter(|other| *other != host && self.outages.is_well(other)).count() >= 2
    }

    fn leader(&self) -> Option<Host> {
        let nodes = self.ask("node ls --format {{.Hostname}}={{.Raft}}").ok()?.stdout;
        MANAGERS.into_iter().find(|manager| nodes.lines().any(|line| line == format!("{manager}=leader")))
    }

    fn break_host(&mut self, host: Host, fault: Fault) -> anyhow::Result<Outcome> {
        let verb = match fault {
            Fault::DaemonStopped => "stop",
            Fault::DaemonKilled => "kill",
            Fault::PowerOff => "power-off",
            Fault::Partition => "partition",
        };
        self.outages.begin(host, fault);
        self.lab(&[verb, host])
    }

    fn interrupt(&mut self, host: Host, fault: Fault, lasts: Duration) -> anyhow::Result<Outcome> {
        self.break_host(host, fault)?;
        thread::sleep(lasts);
        self.start(host)
    }

    fn repair(&mut self, outage: Outage) -> anyhow::Result<Outcome> {
        if outage.fault != Fault::Partition {
            return self.start(outage.host);
        }
        self.lab(&["heal"])?;
        for healed in self.outages.present().into_iter().filter(|outage| outage.fault == Fault::Partition) {
            self.outages.end(healed.host);
        }
        Ok(Outcome::Done)
    }

    fn start(&mut self, host: Host) -> anyhow::Result<Outcome> {
        self.lab(&["start", host])?;
        self.outages.end(host);
        Ok(Outcome::Done)
    }

    fn lab(&mut self, args: &[&str]) -> anyhow::Result<Outcome> {
        self.note(&format!("lab {}", args.join(" ")));
        self.lab.lab(args)?.success().map(|_| Outcome::Done)
    }

    fn shoal(&mut self, line: &str) -> anyhow::Result<Outcome> {
        self.note(line);
        let said = self.ask(line)?;
        if said.status.success() {
            return Ok(Outcome::Done);
        }
        ensure!(said.status.code().is_some_and(|code| code != USAGE && code < BROKEN), "{said}");
        self.note(&format!("  {}: {}", said.status, said.stderr.trim().replace('\n', " ")));
        Ok(Outcome::Refused)
    }

    fn insist(&mut self, line: &str) -> anyhow::Result<()> {
        self.note(line);
        eventually(line, INSIST_TIMEOUT, || self.ask(line)?.success()).map(drop)
    }

    fn ask(&self, line: &str) -> anyhow::Result<Output> {
        self.lab.shoal(self.manager(), line.split_whitespace())
    }

    fn note(&mut self, what: &str) {
        let line = format!("{:>3} {:>7.1}s  {what}", self.step, self.began.elapsed().as_secs_f64());
        println!("{line}");
        self.journal.push(line);
    }

    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        *all.choose(&mut self.rng).expect("there is a choice")
    }

    fn pause(&mut self) {
        thread::sleep(self.rng.random_range(Duration::ZERO..MAX_PAUSE));
    }
}
