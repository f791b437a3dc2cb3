//! Runs in which one machine is reverted, copied or reinstalled. A revert may leave two histories, so these runs have laws of
//! their own:
//!
//! - A host never goes on from one history to another.
//! - No id or address has two living holders, and no acknowledged write is lost, unless a loss is reported.
//! - No two managers go on with different histories.
//! - A node is one machine in the end, and that is the original.
//! - A manager that was reinstalled counts in no majority.
//!
//! The log, the state and its verdicts on hosts are real. The calls between hosts and managers are modelled.

use futures::FutureExt as _;
use shoal_common::{
    Level, NodeId,
    machine::{Introduction, Machine},
    node::{Liveness, NodeDescription, Role},
    task::Slot,
    timeline::Position,
};
use shoal_state::{Command, MachineChange, Recognition, Reply, State, TaskChange};
use std::{collections::BTreeSet, sync::Arc, time::Duration};

use super::{
    cluster::{Cluster, Counts, now},
    commands,
    dice::Dice,
    disk::{Disk, Loss},
    oracle,
};
use crate::{Consensus, rt};

const TICK: Duration = Duration::from_millis(50);
/// The time for an election, or for a change of the members.
const TIMEOUT: Duration = Duration::from_secs(30);
const FIRST: NodeId = NodeId(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    RevertOnlyManager,
    RevertToAlone,
    RevertOneOfThree,
    CopyWorker,
    ReinstallManager,
}

/// A machine with a worker's key.
#[derive(Debug, Clone)]
struct Worker {
    node: NodeId,
    machine: Machine,
    /// The state from which it got its assignment. `None` for a copy that has stood down.
    seen: Option<Arc<State>>,
}

struct Scenario {
    cluster: Cluster,
    dice: Dice,
    workers: Vec<Worker>,
    /// The services whose creation was acknowledged. None is ever removed, so their names tell histories apart.
    acknowledged: BTreeSet<String>,
    is_loss_reported: bool,
}

/// Plays one run. Returns the number of managers, and what happened.
pub(super) async fn play(mut dice: Dice) -> (u64, Counts) {
    use Fault::{CopyWorker, ReinstallManager, RevertOneOfThree, RevertOnlyManager, RevertToAlone};
    let all = [RevertOnlyManager, RevertToAlone, RevertOneOfThree, CopyWorker, ReinstallManager];
    let fault = *dice.pick(&all).unwrap_or(&RevertOnlyManager);
    oracle::note(&format!("{fault:?}"));
    let (workers, acknowledged, is_loss_reported) = Default::default();
    let mut it = Scenario { cluster: Cluster::new(dice.fork(2)), dice, workers, acknowledged, is_loss_reported };
    if let Err(what) = it.play(fault).await {
        oracle::wrong(format!("{fault:?}: {what}"));
        it.cluster.describe();
    }
    (it.cluster.hosts.len() as u64, Counts { acknowledged: it.acknowledged.len() as u64, ..it.cluster.counts })
}

fn names(state: &State) -> BTreeSet<String> {
    state.services.values().map(|service| service.spec.name.to_string()).collect()
}

impl Scenario {
    async fn play(&mut self, fault: Fault) -> Result<(), String> {
        self.found().await?;
        let alone = self.disk_of(FIRST);
        if fault != Fault::RevertOnlyManager {
            self.add_manager(2).await?;
            self.add_manager(3).await?;
            self.until("three managers vote", |it| it.voters().len() == 3).await?;
        }
        self.work().await?;
        let victim = self.dice.pick(&Vec::from_iter(self.cluster.hosts.keys().copied())).copied().unwrap_or(FIRST);
        let earlier = self.disk_of(victim);
        self.work().await?;
        match fault {
            Fault::RevertOnlyManager | Fault::RevertOneOfThree => self.revert(victim, earlier).await?,
            Fault::RevertToAlone => self.revert(FIRST, alone).await?,
            Fault::CopyWorker => self.copy_worker(),
            Fault::ReinstallManager => self.reinstall(victim).await?,
        }
        self.work().await?;
        self.cluster.net.mend();
        self.work().await?;
        self.pass(Duration::from_secs(10)).await?;
        self.judge()
    }

    async fn found(&mut self) -> Result<(), String> {
        self.cluster.add(FIRST, Level::KNOWN).await;
        let member = self.any_member().ok_or("the first manager does not run")?;
        member.bootstrap(commands::address(1)).await.map_err(|error| error.to_string())?;
        self.insist(commands::init(Level::KNOWN)).await?;
        self.until("the level is raised", |_| oracle::state().level == Level::KNOWN).await?;
        for nth in 11..14 {
            let description = NodeDescription { boot_id: Some(nth), ..commands::description(nth, Level::KNOWN) };
            let machine = Machine { boot: nth, address: description.control_addr };
            let node = self.register(Role::Worker, description).await?;
            self.workers.push(Worker { node, machine, seen: Some(Arc::default()) });
        }
        for _ in 0..4 {
            let network = commands::create_network(&mut self.dice);
            self.propose(network).await;
        }
        Ok(())
    }

    async fn register(&mut self, role: Role, description: NodeDescription) -> Result<NodeId, String> {
        let public_key_sha256 = self.dice.next().to_string();
        match self.insist(Command::RegisterNode { role, description, public_key_sha256 }).await? {
            Reply::Node(node) => {
                self.insist(Command::SetLiveness { nodes: vec![(node, Liveness::Ready)] }).await.map(|_| node)
            }
            other => Err(format!("a registration is answered with {other:?}")),
        }
    }

    async fn add_manager(&mut self, nth: u64) -> Result<NodeId, String> {
        let node = self.register(Role::Manager, commands::description(nth, Level::KNOWN)).await?;
        self.cluster.add(node, Level::KNOWN).await;
        Ok(node)
    }

    fn disk_of(&self, node: NodeId) -> Option<Disk> {
        self.cluster.hosts.get(&node).map(|host| host.disk.certain())
    }

    /// The machine may be cut off for a while afterwards, so that it goes on by itself.
    async fn revert(&mut self, node: NodeId, disk: Option<Disk>) -> Result<(), String> {
        // Nothing can report the loss of a write that only the reverted machine knew.
        self.pass(Duration::from_millis(500)).await?;
        oracle::allow_two_histories();
        self.cluster.crash(node, Loss::All);
        if let Some((host, disk)) = self.cluster.hosts.get_mut(&node).zip(disk) {
            disk.calm();
            host.disk = disk;
        }
        for other in self.cluster.hosts.keys().copied().filter(|_| self.dice.percent(60)) {
            self.cluster.net.cut(other, node);
            self.cluster.net.cut(node, other);
        }
        self.until("the machine has booted", |it| it.cluster.hosts.values().all(|host| host.back.is_none())).await
    }

    /// The copy has another address, or the same one as behind a router that translates it.
    fn copy_worker(&mut self) {
        let Some(mut copy) = self.dice.pick(&self.workers).cloned() else { return };
        copy.machine.boot += 100;
        if self.dice.percent(50) {
            copy.machine.address = commands::address(100);
        }
        self.workers.push(copy);
    }

    /// Afterwards another manager fails for good, which the cluster has to survive.
    async fn reinstall(&mut self, old: NodeId) -> Result<(), String> {
        let address = oracle::state().nodes.get(&old).map(|node| node.description.control_addr);
        let nth = (1..=3).find(|nth| Some(commands::address(*nth)) == address).ok_or("the manager has no address")?;
        self.switch_off(old);
        let new = self.add_manager(nth).await?;
        self.insist(Command::SetLiveness { nodes: vec![(old, Liveness::Down)] }).await?;
        if !mutant!(ReplacedManagerStays) {
            self.insist(Command::ChangeMachine { node: old, change: MachineChange::Replaced { by: new } }).await?;
        }
        self.until("the new manager votes", |it| it.voters().contains(&new)).await?;
        self.pass(Duration::from_secs(2)).await?;
        let others = Vec::from_iter(self.voters().into_iter().filter(|node| *node != old));
        let other = *self.dice.pick(&others).ok_or("no manager leads")?;
        self.switch_off(other);
        self.insist(Command::SetLiveness { nodes: vec![(other, Liveness::Down)] }).await.map(drop)
    }

    fn switch_off(&mut self, node: NodeId) {
        self.cluster.crash(node, Loss::All);
        if let Some(host) = self.cluster.hosts.get_mut(&node) {
            (host.back, host.refused) = (None, true);
        }
    }

    /// Creates some services with a task each.
    async fn work(&mut self) -> Result<(), String> {
        for _ in 0..self.dice.between(1, 8) {
            let networks = Vec::from_iter(oracle::state().networks.keys().copied());
            let (Some(&network), Some(worker)) = (self.dice.pick(&networks), self.dice.pick(&self.workers)) else {
                return Err("there is no network or no worker".to_owned());
            };
            let (node, name) = (Some(worker.node), format!("service-{}", self.dice.next()));
            let (Some(member), create) = (self.any_member(), commands::service(&name, network, Vec::new())) else {
                continue;
            };
            if let Ok((_, Ok(Reply::Service(service, spec_version)))) = member.propose(self.proposal(create)).await {
                self.acknowledged.insert(name);
                let (slot, why_pending) = (Slot::Replica(1), String::new());
                let changes = vec![TaskChange::Create { service, spec_version, slot, node, why_pending }];
                drop(member.propose(self.proposal(Command::Orchestrate { changes })).await);
            }
            let pause = Duration::from_millis(self.dice.between(0, 400));
            self.pass(pause).await?;
        }
        Ok(())
    }

    fn any_member(&mut self) -> Option<Consensus> {
        self.dice.pick(&self.cluster.net.members()).map(|(_, member)| member.clone())
    }

    fn voters(&self) -> BTreeSet<NodeId> {
        let all = self.cluster.net.members().into_iter().map(|(_, member)| member.leadership().borrow().clone());
        all.filter(|it| it.is_self).flat_map(|it| it.voters).collect()
    }

    fn proposal(&mut self, command: Command) -> shoal_state::Proposal {
        commands::proposal(u128::from(self.dice.next()), command)
    }

    async fn propose(&mut self, command: Command) {
        if let Some(member) = self.any_member() {
            drop(member.propose(self.proposal(command)).await);
        }
    }

    /// Repeats a write until it is acknowledged.
    async fn insist(&mut self, command: Command) -> Result<Reply, String> {
        let (proposal, end) = (self.proposal(command), now() + TIMEOUT);
        loop {
            let member = self.any_member().ok_or("no manager runs")?;
            match member.propose(proposal.clone()).await {
                Ok((_, outcome)) => return outcome.map_err(|refusal| refusal.to_string()),
                Err(error) if now() > end => return Err(format!("the managers take no write: {error}")),
                Err(_) => rt::sleep(TICK).await,
            }
        }
    }

    async fn until(&mut self, what: &str, holds: impl Fn(&Self) -> bool) -> Result<(), String> {
        let end = now() + TIMEOUT;
        while !holds(self) {
            if now() > end {
                return Err(format!("this did not happen within {TIMEOUT:?}: {what}"));
            }
            self.pass(TICK).await?;
        }
        Ok(())
    }

    async fn pass(&mut self, time: Duration) -> Result<(), String> {
        let end = now() + time;
        while now() < end {
            rt::sleep(TICK).await;
            self.cluster.tend().await;
            for (node, member) in self.cluster.net.members() {
                if member.contradicted().now_or_never().is_some() {
                    self.is_loss_reported = true;
                    self.switch_off(node);
                }
            }
            for at in 0..self.workers.len() {
                self.call(at).await?;
            }
        }
        Ok(())
    }

    /// A worker asks some manager for its assignment, and the manager checks it as the daemon does.
    async fn call(&mut self, at: usize) -> Result<(), String> {
        let (Worker { node, machine, seen: Some(seen) }, Some(member)) = (self.workers[at].clone(), self.any_member())
        else {
            return Ok(());
        };
        let state = member.state().borrow().clone();
        let Some(known) = state.nodes.get(&node) else { return Ok(()) };
        let position = shoal_state::assignment(&seen, node).map_or_else(Position::default, |it| it.position());
        let caller = Introduction { machine: Some(machine), position, ..Introduction::default() };
        let proposal = self.proposal(Command::SetLiveness { nodes: Vec::new() });
        let command = match (known.recognise(&caller, proposal.at), known.machine()) {
            (Recognition::Copy(_), _) if !mutant!(CopiesAdmitted) => {
                self.workers[at].seen = None;
                return Ok(());
            }
            (Recognition::Moved | Recognition::NewCopy, Some(first)) => {
                Command::ChangeMachine { node, change: MachineChange::Copied { first, copy: machine } }
            }
            (Recognition::Node, own) if own != Some(machine) => {
                let (boot_id, control_addr) = (Some(machine.boot), machine.address);
                Command::DescribeNode {
                    node,
                    description: NodeDescription { boot_id, control_addr, ..known.description.clone() },
                }
            }
            _ => return self.assign(at, (&seen, position), &member).await,
        };
        drop(member.propose(shoal_state::Proposal { command, ..proposal }).await);
        Ok(())
    }

    async fn assign(
        &mut self,
        at: usize,
        (seen, position): (&State, Position),
        member: &Consensus,
    ) -> Result<(), String> {
        let (node, state) = (self.workers[at].node, member.state().borrow().clone());
        let is_ahead = position.index > state.applied;
        let newest = if is_ahead { rt::timeout(TICK, member.read()).await.ok().and_then(Result::ok) } else { None };
        if newest.as_ref().unwrap_or(&state).has_lost(node, position, newest.is_some()) {
            self.is_loss_reported = true;
        } else if !is_ahead {
            if !names(seen).is_subset(&names(&state)) {
                return Err(format!("{node} goes on from entry {} in another history", position.index));
            }
            self.workers[at].seen = Some(state);
        }
        Ok(())
    }

    fn judge(&self) -> Result<(), String> {
        let members = self.cluster.net.members();
        let histories = Vec::from_iter(members.iter().map(|(node, member)| (node, names(&member.state().borrow()))));
        let (longest, all) = histories.iter().max_by_key(|(_, names)| names.len()).ok_or("no manager goes on")?;
        if let Some((other, _)) = histories.iter().find(|(_, names)| !names.is_subset(all)) {
            return Err(format!("{longest} and {other} go on with different histories"));
        }
        let living = || self.workers.iter().filter_map(|worker| Some((worker, worker.seen.as_ref()?)));
        // The originals come first.
        if !living().map(|(worker, _)| worker.machine).eq(self.workers.iter().take(3).map(|worker| worker.machine)) {
            return Err(format!(
                "these machines have assignments: {:?}",
                Vec::from_iter(living().map(|it| it.0.machine))
            ));
        }
        if self.is_loss_reported {
            return Ok(());
        }
        if let Some(lost) = self.acknowledged.difference(all).next() {
            return Err(format!("{lost} was acknowledged, and is lost in silence"));
        }
        let (mut ids, mut addresses) = (BTreeSet::new(), BTreeSet::new());
        for task in living().flat_map(|(worker, seen)| seen.tasks_of_node(worker.node)) {
            if !ids.insert(task.id)
                || !task.endpoints.iter().flat_map(|it| it.addresses()).all(|ip| addresses.insert(ip))
            {
                return Err(format!("the id or an address of {} has two holders", task.id));
            }
        }
        Ok(())
    }
}
