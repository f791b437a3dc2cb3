//! One run. The seed decides how many managers there are, what users do, and which faults occur when. Then all faults
//! end, and the managers must have a leader, serve writes, and agree.

mod faults;
mod users;

use futures::channel::oneshot;
use openraft::async_runtime::AsyncRuntime as _;
use parking_lot::Mutex;
use shoal_common::{Level, NodeId};
use shoal_state::{Command, Reply};
use std::{
    cell::RefCell,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc, Once,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use super::{
    clock,
    cluster::{Cluster, Counts, now},
    commands,
    dice::{self, Dice},
    disk::Loss,
    machines,
    mutant::{self, Mutant},
    net::Net,
    oracle,
    runtime::Runtime,
};
use crate::{Consensus, ProposeError, rt, types::Logged};

/// The time between two checks of the cluster.
const TICK: Duration = Duration::from_millis(50);
/// How long the managers may take to have a leader again: ten election timeouts, plus the time for a member to learn of
/// it.
const HEAL_TIMEOUT: Duration = Duration::from_millis(12_500);
/// How long lagging members may take to receive their snapshots and entries.
const AGREEMENT_TIMEOUT: Duration = Duration::from_secs(20);
/// The time to add the first members, or one that returns.
const MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(60);
/// One in this many seeds plays a fault of [`machines`].
const MACHINES_EVERY: u64 = 6;

#[derive(Debug, Clone, Copy)]
pub struct Plan {
    pub seed: u64,
    pub mutant: Option<Mutant>,
    /// Whether to keep the text of every event.
    pub shown: bool,
}

#[derive(Debug, Clone)]
pub struct Report {
    pub seed: u64,
    pub voters: u64,
    pub counts: Counts,
    /// A digest of all events, which is equal for equal runs.
    pub trace: String,
    /// The simulated time.
    pub took: Duration,
    pub wrong: Option<String>,
    /// All events, if `shown` was set.
    pub events: Vec<String>,
}

thread_local! {
    static PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// The runtime catches panics in tasks. They are recorded here, because openraft's assertions are panics.
fn hear_panics() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let usual = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            if clock::since_start().is_some() {
                PANIC.with_borrow_mut(|first| *first = first.take().or_else(|| Some(info.to_string())));
            } else {
                usual(info);
            }
        }));
    });
}

pub fn run(plan: Plan) -> Report {
    hear_panics();
    PANIC.set(None);
    let mut dice = Dice::new(plan.seed);
    dice::begin(dice.next());
    mutant::begin(plan.mutant);
    oracle::begin(plan.shown);
    let mut runtime = Runtime::with_seed(dice.next());
    let begun = Arc::new(Mutex::new((0, Counts::default())));
    let told = Arc::clone(&begun);
    let ended = catch_unwind(AssertUnwindSafe(|| runtime.block_on(scenario(plan.seed, dice, told))));
    let took = ended.as_ref().map_or(Duration::ZERO, |took| *took);
    // Drops the remaining tasks inside of the runtime.
    drop(runtime);
    mutant::begin(None);
    let (voters, counts) = *begun.lock();
    let wrong = oracle::is_wrong().or_else(|| PANIC.take().map(|p| format!("a panic: {p}")));
    Report { seed: plan.seed, voters, counts, trace: oracle::digest_of_run(), took, wrong, events: oracle::events() }
}

/// Plays one run. It ends early if a property is violated.
async fn scenario(seed: u64, mut dice: Dice, told: Arc<Mutex<(u64, Counts)>>) -> Duration {
    let begun = now();
    if seed.is_multiple_of(MACHINES_EVERY) {
        let played = machines::play(dice).await;
        *told.lock() = played;
        return now() - begun;
    }
    let voters = *dice.pick(&[3, 3, 5, 5, 7]).unwrap_or(&3);
    let mut scenario = Scenario {
        cluster: Cluster::new(dice.fork(2)),
        changes_members: dice.percent(50),
        old: *dice.pick(&[Level(0), Level(7), Level::OLDEST, Level::KNOWN]).unwrap_or(&Level::KNOWN),
        rots: dice.percent(40),
        dice: dice.fork(3),
        ending: Arc::default(),
        counts: Arc::default(),
        registered: voters,
        changing: Vec::new(),
    };
    let clients = scenario.tell(voters, &mut dice).await;
    scenario.ending.store(true, Ordering::Relaxed);
    drop(clients);
    if is_wrong() {
        scenario.cluster.describe();
    }
    let mut counts = scenario.cluster.counts;
    counts.add(*scenario.counts.lock());
    *told.lock() = (voters, counts);
    now() - begun
}

struct Scenario {
    cluster: Cluster,
    dice: Dice,
    changes_members: bool,
    /// The level that the hosts know at first.
    old: Level,
    rots: bool,
    ending: Arc<AtomicBool>,
    /// The counts of the clients.
    counts: Arc<Mutex<Counts>>,
    /// The number of hosts that were ever registered.
    registered: u64,
    /// Changes of the managers that are in progress.
    changing: Vec<Changing>,
}

/// A manager that is demoted and promoted again.
struct Changing {
    node: NodeId,
    step: Step,
}

enum Step {
    Demoting,
    Leaving,
    Promoting,
}

fn is_wrong() -> bool {
    oracle::is_wrong().is_some() || PANIC.with_borrow(Option::is_some)
}

impl Scenario {
    async fn tell(&mut self, voters: u64, dice: &mut Dice) -> Vec<oneshot::Receiver<()>> {
        oracle::set_earlier_release(self.old < Level::OLDEST);
        let is_founded = self.found(voters).await;
        oracle::set_earlier_release(false);
        if !is_founded {
            return Vec::new();
        }
        let clients = (0..dice.between(2, 4)).map(|nth| self.client(nth, dice.fork(10 + nth))).collect();
        if self.old < Level::OLDEST && !self.skip_releases().await {
            return clients;
        }
        let faults = dice.between(6, 16);
        for _ in 0..faults {
            let pause = self.dice.between(50, 1200);
            self.pass(Duration::from_millis(pause)).await;
            if is_wrong() {
                return clients;
            }
            self.inject_fault().await;
        }
        let pause = self.dice.between(0, 1000);
        self.pass(Duration::from_millis(pause)).await;
        if !is_wrong() {
            self.heal().await;
        }
        clients
    }

    /// Starts the first manager, then the others.
    async fn found(&mut self, voters: u64) -> bool {
        let first = NodeId(1);
        self.cluster.add(first, self.old).await;
        let members = self.cluster.net.members();
        let Some((_, member)) = members.first().cloned() else { return false };
        if let Err(error) = member.bootstrap(commands::address(1)).await {
            oracle::wrong(format!("the first manager cannot begin: {error}"));
        }
        let (old, mut request) = (self.old, 0);
        let mut propose = async |command| {
            request += 1;
            let proposal = commands::proposal(request, command);
            match old < Level::OLDEST && request > 1 {
                // An earlier release has logged these, which this one would refuse to.
                true => member.propose_as_leader(Logged(Arc::new(proposal))).await.map_err(|why| format!("{why:?}")),
                false => member.propose(proposal).await.map_err(|why| why.to_string()),
            }
        };
        if let Err(error) = propose(commands::init(self.old)).await {
            oracle::wrong(format!("the cluster cannot be initialised: {error}"));
            return false;
        }
        for nth in 2..=voters {
            match propose(commands::register(nth, self.old)).await {
                Ok((_, Ok(Reply::Node(node)))) => self.cluster.add(node, self.old).await,
                other => oracle::wrong(format!("host {nth} cannot be registered: {other:?}")),
            }
        }
        let ready = self.cluster.hosts.keys().map(|n| (*n, shoal_common::node::Liveness::Ready)).collect();
        let _ = propose(Command::SetLiveness { nodes: ready }).await;
        self.until(MEMBERSHIP_TIMEOUT, "all managers vote", |scenario| scenario.is_settled()).await
    }

    /// Upgrades the managers of a cluster below [`Level::OLDEST`], one after the other and amid faults. Nobody can change the
    /// members meanwhile, so no disk rots.
    async fn skip_releases(&mut self) -> bool {
        let allowed = (std::mem::take(&mut self.rots), std::mem::take(&mut self.changes_members));
        for node in self.cluster.managers() {
            self.inject_fault().await;
            let pause = self.dice.between(50, 1200);
            self.pass(Duration::from_millis(pause)).await;
            self.cluster.crash(node, Loss::Nothing);
            oracle::knows(node, Level::KNOWN);
        }
        self.end_faults().await;
        (self.rots, self.changes_members) = allowed;
        self.old = Level::OLDEST;
        self.until(MEMBERSHIP_TIMEOUT, "the level is raised", |_| !oracle::state().needs_raise()).await
    }

    /// All wanted managers vote, and no others do; and the last change of the members is committed.
    fn is_settled(&self) -> bool {
        let wanted = self.cluster.managers();
        let committed = oracle::voters();
        committed.len() == 1
            && committed[0] == wanted.iter().map(|node| node.0).collect()
            && self.cluster.net.members().iter().any(|(_, member)| {
                let now = member.leadership().borrow().clone();
                now.is_self && now.voters == wanted && now.learners.is_empty()
            })
    }

    /// Lets time pass, in steps.
    async fn pass(&mut self, time: Duration) {
        let end = now() + time;
        while now() < end && !is_wrong() {
            rt::sleep(TICK).await;
            self.step().await;
        }
    }

    async fn step(&mut self) {
        self.cluster.tend().await;
        self.cluster.look();
        self.cluster.agents();
        self.begin_new().await;
        self.go_on_changing().await;
        if self.dice.percent(5)
            && let Err(what) = self.cluster.majority_holds()
        {
            oracle::wrong(what);
        }
    }

    async fn until(&mut self, limit: Duration, what: &str, mut holds: impl FnMut(&Self) -> bool) -> bool {
        let end = now() + limit;
        while !holds(self) {
            if is_wrong() {
                return false;
            }
            if now() > end {
                oracle::wrong(format!("this did not happen within {limit:?}: {what}"));
                return false;
            }
            rt::sleep(TICK).await;
            self.step().await;
        }
        true
    }

    /// Starts the hosts that have become managers.
    async fn begin_new(&mut self) {
        let state = oracle::state();
        for manager in state.managers() {
            if !self.cluster.hosts.contains_key(&manager.id) {
                oracle::note(&format!("{} becomes a manager", manager.id));
                self.cluster.add(manager.id, manager.description.level).await;
            }
        }
    }

    /// Demotes and promotes members that refused to start, as their error message asks users to do.
    async fn go_on_changing(&mut self) {
        let known: Vec<NodeId> = self.changing.iter().map(|c| c.node).collect();
        let refused = self.cluster.hosts.iter().filter(|(node, h)| h.refused && !known.contains(node));
        self.changing.extend(refused.map(|(node, _)| Changing { node: *node, step: Step::Demoting }));
        for Changing { node, step } in std::mem::take(&mut self.changing) {
            if let Some(step) = self.next_step(node, step).await {
                self.changing.push(Changing { node, step });
            }
        }
    }

    async fn next_step(&mut self, node: NodeId, step: Step) -> Option<Step> {
        // Retry only now and then, because a change without a leader takes its whole deadline.
        let try_again = self.dice.percent(10);
        Some(match step {
            Step::Demoting if !oracle::state().is_manager(node) => Step::Leaving,
            Step::Demoting => {
                if try_again {
                    rt::spawn(self.cluster.demote(node));
                }
                Step::Demoting
            }
            // An earlier promotion succeeded after all. Its answer was lost.
            Step::Leaving if oracle::state().is_manager(node) => Step::Demoting,
            Step::Leaving => {
                let out = oracle::voters().iter().all(|config| !config.contains(&node.0)) && self.is_out(node);
                if !out {
                    return Some(Step::Leaving);
                }
                oracle::note(&format!("{node} is out"));
                self.cluster.crash(node, Loss::All);
                if let Some(host) = self.cluster.hosts.get_mut(&node) {
                    host.refused = true;
                    host.back = None;
                }
                Step::Promoting
            }
            Step::Promoting if oracle::state().is_manager(node) => {
                self.cluster.promote_again(node).await;
                return None;
            }
            Step::Promoting => {
                if try_again {
                    rt::spawn(self.cluster.promote(node));
                }
                Step::Promoting
            }
        })
    }

    /// Whether the leader no longer has the node as a member.
    fn is_out(&self, node: NodeId) -> bool {
        self.cluster.net.members().iter().any(|(_, member)| {
            let now = member.leadership().borrow().clone();
            now.is_self && !now.voters.contains(&node) && !now.learners.contains(&node)
        })
    }

    async fn end_faults(&mut self) {
        oracle::note("all faults end");
        self.cluster.net.end_faults();
        for host in self.cluster.hosts.values_mut() {
            host.disk.calm();
            if let Some((at, _)) = &mut host.back {
                *at = now();
            }
        }
        self.step().await;
    }

    /// Ends all faults, and checks that the managers recover.
    async fn heal(&mut self) {
        self.end_faults().await;
        let led = |scenario: &Self| {
            scenario.cluster.net.members().iter().filter(|(_, m)| m.leadership().borrow().is_self).count() == 1
        };
        if !self.until(HEAL_TIMEOUT, "one member leads", led).await || !self.write_everywhere().await {
            return;
        }
        let settled =
            |scenario: &Self| scenario.changing.is_empty() && scenario.is_settled() && !scenario.is_any_refused();
        if !self.until(MEMBERSHIP_TIMEOUT, "the members are as they are wanted", settled).await {
            return;
        }
        self.ending.store(true, Ordering::Relaxed);
        self.pass(Duration::from_secs(4)).await;
        if self.write_everywhere().await {
            self.until(AGREEMENT_TIMEOUT, "all members have applied the same", Self::agree).await;
        }
        if let Err(what) = self.cluster.majority_holds() {
            oracle::wrong(what);
        }
        self.cluster.counts.snapshots = self.cluster.snapshots();
    }

    fn is_any_refused(&self) -> bool {
        self.cluster.hosts.values().any(|h| h.refused || h.rotten)
    }

    fn agree(&self) -> bool {
        let managers = self.cluster.managers();
        let members = self.cluster.net.members();
        let at: Vec<_> = members.iter().filter(|(node, _)| managers.contains(node)).collect();
        let at: Vec<_> = at.iter().map(|(_, m)| m.state().borrow().applied).collect();
        at.len() == managers.len() && at.windows(2).all(|two| two[0] == two[1])
    }

    /// Writes and reads through every manager that is not being changed. The read has to show all acknowledged changes.
    async fn write_everywhere(&mut self) -> bool {
        let end = now() + HEAL_TIMEOUT;
        let is_changing = |node: &NodeId| self.changing.iter().any(|c| c.node == *node);
        let managers: Vec<NodeId> = self.cluster.managers().into_iter().filter(|node| !is_changing(node)).collect();
        for node in managers {
            let command = commands::any(&mut self.dice, &oracle::state());
            let proposal = commands::proposal(u128::from(self.dice.next()), command);
            let floor = oracle::floor();
            if let Some((index, outcome)) =
                self.patiently(end, node, async |member| member.propose(proposal.clone()).await).await
            {
                oracle::acknowledged(floor, index, &outcome);
            }
            let floor = oracle::floor();
            if let Some(state) = self.patiently(end, node, async |member| member.read().await).await {
                oracle::read(floor, &state);
            }
        }
        !is_wrong()
    }

    /// Repeats an attempt until it succeeds or the time is over.
    async fn patiently<T>(
        &mut self,
        end: rt::Instant,
        node: NodeId,
        attempt: impl AsyncFn(Consensus) -> Result<T, ProposeError>,
    ) -> Option<T> {
        loop {
            let member = self.cluster.net.members().into_iter().find(|(of, _)| *of == node).map(|(_, member)| member);
            let failed = match member {
                Some(member) => match attempt(member).await {
                    Ok(done) => return Some(done),
                    Err(error) => error.to_string(),
                },
                None => "it is down".to_owned(),
            };
            if !oracle::state().is_manager(node) || self.changing.iter().any(|c| c.node == node) {
                return None;
            }
            if now() >= end {
                oracle::wrong(format!("{node} serves nobody although all faults have ended: {failed}"));
                return None;
            }
            oracle::note(&format!("{node} is asked again: {failed}"));
            rt::sleep(TICK).await;
            self.step().await;
        }
    }
}
