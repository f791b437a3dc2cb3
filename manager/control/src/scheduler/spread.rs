//! Chooses the best node for a task: the fewest failed starts of its service, then the fewest tasks of its service,
//! then the fewest tasks overall, then round-robin. A node with a condition that makes tasks fail only gets what fits
//! nowhere else. After a failure, a slot returns to where it has served, and then tries the nodes where it has not failed.
//!
//! The nodes that fit are in heaps ([`branch`]), so each placed task costs one pop and one push. Nodes only get fuller while a
//! service is being placed, so a node that refuses once is out until the next call, except for the slots that it keeps a place for.

use std::collections::{BTreeMap, BTreeSet};

use shoal_common::{NodeId, node::Availability, task::Slot};
use shoal_state::{Node, Service, TriedHosts};

use super::{
    branch::{self, Branch},
    choice::Choice,
    data::Data,
    filter::{self, Refusal},
    resting::Resting,
    sentence::Refusals,
};
use crate::board::{Board, Replaced, reserves};

/// Where the tasks of a service are. Each node comes once for each task.
#[derive(Debug, Default)]
pub(crate) struct Occupancy {
    /// The tasks that `max_replicas_per_node` counts: the live ones, and those that are being prepared.
    pub(crate) present: Vec<NodeId>,
    /// The tasks that the slots will have once their replacements are over.
    pub(crate) lasting: Vec<NodeId>,
    /// The tasks that recently could not start.
    pub(crate) unstarted: Vec<NodeId>,
}

/// What one new task asks of its node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Wish<'w> {
    pub(crate) slot: Slot,
    /// The live task that it replaces.
    pub(crate) old: Option<Replaced<'w>>,
    /// The only node that it may have.
    pub(crate) only: Option<NodeId>,
    /// Whether the slot's data is being moved to that node. Otherwise the data must be there already.
    pub(crate) moves_data: bool,
    pub(crate) avoids: &'w BTreeSet<NodeId>,
}

impl Wish<'_> {
    pub(crate) fn of(slot: Slot) -> Self {
        static NONE: BTreeSet<NodeId> = BTreeSet::new();
        Self { slot, old: None, only: None, moves_data: false, avoids: &NONE }
    }
}

/// Places the tasks of one version of a service in one decision.
#[derive(Debug)]
pub(crate) struct Spread<'s> {
    service: &'s Service,
    choices: Branch,
    /// The nodes with a condition to avoid.
    last_resort: Branch,
    present: BTreeMap<NodeId, u32>,
    data: Data<'s>,
    refusals: Refusals,
    resting: Resting,
    /// The resting slots of this service whose nodes have refused another task for their sake.
    awaited: BTreeMap<Slot, Choice>,
    /// The node of each slot's last task, once that has mattered.
    last_nodes: Option<BTreeMap<Slot, NodeId>>,
}

impl<'s> Spread<'s> {
    pub(crate) fn new(board: &Board<'_>, service: &'s Service, occupancy: &Occupancy, data: Data<'s>) -> Self {
        let of_service = count(occupancy.lasting.iter().copied().chain(data.resting()));
        let (present, unstarted) =
            (count(occupancy.present.iter().copied()), count(occupancy.unstarted.iter().copied()));
        let (choices, last_resort, refusals, resting, awaited, last_nodes) = Default::default();
        let mut spread = Self { service, choices, last_resort, present, data, refusals, resting, awaited, last_nodes };
        let nodes = board.state.nodes.len().max(1) as u64;
        for (i, node) in board.state.nodes.values().enumerate() {
            match filter::standing(board.state, node, &service.spec.placement) {
                Ok(()) => {
                    let choice = Choice {
                        unstarted: unstarted.get(&node.id).copied().unwrap_or(0),
                        of_service: of_service.get(&node.id).copied().unwrap_or(0) + board.placed(service.id, node.id),
                        of_all: board.live(node.id),
                        turn: (i as u64 + nodes - service.id.0 % nodes) % nodes,
                        node: node.id,
                    };
                    spread.push(node, (choice.of_service + choice.unstarted).cast_signed(), choice);
                }
                Err(refusal) => spread.refusals.note(refusal, board.left(node, None)),
            }
        }
        spread
    }

    /// Chooses the node for one more task and counts the task there, or says why no node fits.
    pub(crate) fn place(&mut self, board: &mut Board<'_>, wish: Wish<'_>) -> Result<NodeId, String> {
        if let Some(choice) = self.awaited.remove(&wish.slot).filter(|it| self.choice(it.node).is_none()) {
            self.push(&board.state.nodes[&choice.node], 0, choice);
        }
        let takes_tasks = |node: &&Node| filter::standing(board.state, node, &self.service.spec.placement).is_ok();
        let own = wish.old.and_then(|old| board.state.nodes.get(&old.task.node?)).filter(takes_tasks);
        own.into_iter().for_each(|own| self.recount(own, -1));
        let found = match (wish.only, wish.slot) {
            (Some(node), _) if wish.moves_data => self.only(board, node, wish),
            (Some(node), _) | (None, Slot::Node(node)) => {
                self.data.check_is_on(wish.slot, node).and_then(|()| self.only(board, node, wish))
            }
            (None, Slot::Replica(_)) => self.data.hosts(wish.slot).and_then(|hosts| match hosts {
                Some(hosts) => self.among(board, &hosts, wish),
                None => {
                    let found = self.after_failure(board, wish).map_or_else(|| self.anywhere(board, own, wish), Ok);
                    found.map(|node| self.unless_it_shuts_down(board, node, wish))
                }
            }),
        };
        match &found {
            Ok(node) => board.place(*node, self.service, wish.old),
            Err(_) => own.into_iter().for_each(|own| self.recount(own, 1)),
        }
        found
    }

    /// Starts a slot's task again on a paused node, if that fits in all other respects.
    pub(crate) fn restart_in_place(&mut self, board: &mut Board<'_>, node: &Node, slot: Slot) -> bool {
        let has_data = match slot {
            Slot::Replica(_) => self.data.hosts(slot).is_ok_and(|hosts| hosts.is_none_or(|it| it.contains(&node.id))),
            Slot::Node(_) => self.data.check_is_on(slot, node.id).is_ok(),
        };
        let fits = has_data
            && filter::standing_at(Availability::Active, board.state, node, &self.service.spec.placement).is_ok()
            && self.check(board, node, Wish::of(slot)).is_ok();
        if fits {
            board.place(node.id, self.service, None);
        }
        fits
    }

    fn check(&mut self, board: &Board<'_>, node: &Node, wish: Wish<'_>) -> Result<(), Refusal> {
        let present = self.present.get(&node.id).copied().unwrap_or(0) + board.placed(self.service.id, node.id);
        let freed = u32::from(wish.old.and_then(|old| old.freed_on(node.id)).is_some());
        match self.service.spec.placement.max_replicas_per_node {
            most @ 1.. if present >= most + freed => return Err(Refusal::Full),
            _ => filter::check_capacity(board, node, &self.service.spec, wish.old)?,
        }
        self.data.check_shares(wish.slot, node.id)?;
        if reserves(&self.service.spec) { self.check_resting(board, node, wish) } else { Ok(()) }
    }

    /// Checks that the task fits beside the slots that rest on the node. They do not count against each other, because each
    /// would otherwise wait for the other.
    fn check_resting(&mut self, board: &Board<'_>, node: &Node, wish: Wish<'_>) -> Result<(), Refusal> {
        let resting = self.resting.on(node.id, board.state);
        if resting.is_empty() || resting.contains_key(&(self.service.id, wish.slot)) {
            return Ok(());
        }
        let specs = resting.iter().filter_map(|((service, _), version)| {
            board.state.services.get(service).map(|service| service.spec_at(*version).unwrap_or(&service.spec))
        });
        filter::check_capacity(&board.with_more(node.id, specs), node, &self.service.spec, wish.old)
            .or(Err(Refusal::Kept))
    }

    /// The node for a slot whose last task has failed, because its host may have been the cause.
    fn after_failure(&mut self, board: &Board<'_>, wish: Wish<'_>) -> Option<NodeId> {
        // A task on a host with broken overlays is no success, so the search for a host goes on after it.
        let is_broken = |node: NodeId| board.state.nodes.get(&node).is_some_and(|it| it.data_path.is_broken());
        let is_last = |it: &&TriedHosts| {
            !it.failed.is_empty()
                && wish.old.is_none_or(|old| old.task.id < it.task || old.task.node.is_some_and(is_broken))
        };
        let tried = board.state.tried.get(&(self.service.id, wish.slot)).filter(is_last)?;
        // The failures of another version may be its own, so they keep this one only from hosts that never had it.
        let is_excused = |node: &NodeId| tried.version != self.service.spec_version && Some(*node) == tried.served;
        let failed = Vec::from_iter(tried.failed.iter().copied().filter(|node| !is_excused(node)));
        let avoids = &wish.avoids.iter().chain(&failed).copied().collect();
        let is_well = |id: &NodeId| board.state.nodes.get(id).is_some_and(|node| !node.is_avoided());
        let served = tried.served.filter(is_well).and_then(|node| self.again(board, node, Wish { avoids, ..wish }));
        served
            .or_else(|| self.best(board, Wish { avoids, ..wish }).ok())
            .or_else(|| failed.iter().find_map(|node| self.again(board, *node, wish)))
    }

    /// A node that shuts down may be off already, and would never store the task. So the slot rather stays on the node of its
    /// last task, which waits for the successors of its tasks.
    fn unless_it_shuts_down(&mut self, board: &Board<'_>, found: NodeId, wish: Wish<'_>) -> NodeId {
        let Some(node) = board.state.nodes.get(&found).filter(|node| node.description.shuts_down()) else {
            return found;
        };
        let placed = || board.state.tasks_of_service(self.service.id).filter_map(|task| Some((task.slot, task.node?)));
        let last = self.last_nodes.get_or_insert_with(|| placed().collect()).get(&wish.slot).copied();
        let kept = last.filter(|last| *last != found).and_then(|last| self.again(board, last, wish));
        kept.inspect(|_| self.recount(node, -1)).unwrap_or(found)
    }

    /// A node that the slot has had before, if it still fits.
    fn again(&mut self, board: &Board<'_>, node: NodeId, wish: Wish<'_>) -> Option<NodeId> {
        let shares = self.choice(node)?.of_service > 0 && self.data.is_exclusive(node);
        (!shares).then(|| self.only(board, node, wish).ok()).flatten()
    }

    /// `own` is the node of the task that is replaced.
    fn anywhere(&mut self, board: &Board<'_>, own: Option<&Node>, wish: Wish<'_>) -> Result<NodeId, String> {
        if let Some(own) = own.filter(|own| self.is_as_good_as_any(board, own, wish)) {
            return self.only(board, own.id, wish);
        }
        // The own node may have refused an earlier task, which could not have the resources of `old`.
        self.best(board, wish).or_else(|why| self.only(board, own.ok_or(&why)?.id, wish).or(Err(why)))
    }

    /// Whether a new version may stay on the old task's node, which has the layers of the old image.
    fn is_as_good_as_any(&mut self, board: &Board<'_>, own: &Node, wish: Wish<'_>) -> bool {
        let rank = |choice: Choice| (choice.unstarted, choice.of_service);
        let Some((choice, best)) = self.choices.get(own.id).zip(self.choices.first()) else { return false };
        wish.old.is_some_and(|old| old.task.spec.container.image != self.service.spec.container.image)
            && rank(choice) <= rank(best)
            && !wish.avoids.contains(&own.id)
            && !(choice.of_service > 0 && self.data.is_exclusive(own.id))
            && self.check(board, own, wish).is_ok()
    }

    /// The best of the nodes that have the task's data, or the reason why it waits for them.
    fn among(&mut self, board: &Board<'_>, hosts: &BTreeSet<NodeId>, wish: Wish<'_>) -> Result<NodeId, String> {
        let (mut refused, mut fitting) = (Vec::new(), Vec::new());
        for node in hosts.difference(wish.avoids).filter_map(|id| board.state.nodes.get(id)) {
            let standing = filter::standing(board.state, node, &self.service.spec.placement);
            match standing.and_then(|()| self.check(board, node, wish)) {
                Ok(()) => fitting.push(node),
                Err(refusal) => refused.push((node, refusal)),
            }
        }
        let rank = |node: &&Node| (node.is_avoided(), self.choice(node.id));
        let best =
            fitting.into_iter().min_by_key(rank).ok_or_else(|| self.data.sentence(wish.slot, &refused, board))?;
        self.recount(best, 1);
        self.data.take(wish.slot, best.id);
        Ok(best.id)
    }

    fn best(&mut self, board: &Board<'_>, wish: Wish<'_>) -> Result<NodeId, String> {
        let (mut avoided, mut found) = (Vec::new(), None);
        while found.is_none()
            && let Some(choice) = self.choices.pop().or_else(|| self.last_resort.pop())
        {
            let Some(node) = board.state.nodes.get(&choice.node) else { continue };
            let shares = choice.of_service > 0 && self.data.is_exclusive(node.id);
            match if shares { Err(Refusal::Shares) } else { self.check(board, node, wish) } {
                Ok(()) if wish.avoids.contains(&node.id) => avoided.push((node, choice)),
                Ok(()) => {
                    self.push(node, 1, choice.with_more(1));
                    found = Some(node.id);
                }
                Err(refusal) => {
                    if refusal == Refusal::Kept {
                        let own = self.resting.on(node.id, board.state).keys().filter(|(of, _)| *of == self.service.id);
                        self.awaited.extend(own.map(|(_, slot)| (*slot, choice)));
                    }
                    self.refusals.note(refusal, board.left(node, wish.old));
                }
            }
        }
        avoided.into_iter().for_each(|(node, choice)| self.push(node, 0, choice));
        found.ok_or_else(|| self.refusals.sentence(self.service))
    }

    fn only(&mut self, board: &Board<'_>, id: NodeId, wish: Wish<'_>) -> Result<NodeId, String> {
        let mut refusals = Refusals::default();
        if let Some(node) = board.state.nodes.get(&id).filter(|_| !wish.avoids.contains(&id)) {
            let standing = filter::standing(board.state, node, &self.service.spec.placement);
            match standing.and_then(|()| self.check(board, node, wish)) {
                Ok(()) if matches!(wish.slot, Slot::Node(_)) => return Ok(id),
                Ok(()) => {
                    self.recount(node, 1);
                    return Ok(id);
                }
                Err(refusal) => refusals.note(refusal, board.left(node, wish.old)),
            }
        }
        Err(refusals.sentence(self.service))
    }

    /// The rank of a node, unless it has refused a task.
    fn choice(&self, node: NodeId) -> Option<Choice> {
        self.choices.get(node).or_else(|| self.last_resort.get(node))
    }

    /// Counts more or fewer tasks of the service on a node.
    fn recount(&mut self, node: &Node, more: i32) {
        if let Some(choice) = self.choice(node.id) {
            self.choices.remove(node.id);
            self.last_resort.remove(node.id);
            self.push(node, more, choice.with_more(more));
        }
    }

    fn push(&mut self, node: &Node, load: i32, choice: Choice) {
        let tree = if node.is_avoided() { &mut self.last_resort } else { &mut self.choices };
        tree.push(&branch::path(node, &self.service.spec.placement), load, choice);
    }
}

fn count(nodes: impl Iterator<Item = NodeId>) -> BTreeMap<NodeId, u32> {
    let mut counts = BTreeMap::new();
    for node in nodes {
        *counts.entry(node).or_default() += 1;
    }
    counts
}
