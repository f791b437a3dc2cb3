//! Chooses the best node for a task: the fewest failed starts of its service, then the fewest tasks of its service,
//! then the fewest tasks overall, then round-robin. A node with a condition that makes tasks fail only gets what fits
//! nowhere else.
//!
//! The nodes that fit are in heaps ([`branch`]), so each placed task costs one pop and one push. Nodes only get fuller while a
//! service is being placed, so a node that refuses once is out until the next call.

use std::collections::{BTreeMap, BTreeSet};

use shoal_common::{NodeId, TaskId, task::Slot};
use shoal_state::{Service, State};

use super::{
    branch::{self, Branch},
    choice::Choice,
    data::Data,
    filter::{self, Refusal},
    sentence::Refusals,
};
use crate::board::{Board, TaskView};

/// Places the tasks of one service in one call.
#[derive(Debug)]
pub(crate) struct Spread<'b, 'a> {
    board: &'b mut Board<'a>,
    service: &'b Service,
    choices: Branch,
    /// The nodes with a condition to avoid.
    last_resort: Branch,
    data: Data<'b>,
    refusals: Refusals,
    /// The message, once no node is left.
    nowhere: Option<String>,
}

impl<'b, 'a> Spread<'b, 'a> {
    /// `staying` are the service's live tasks that this decision does not end. `replaced` are those of them that end as
    /// soon as their successors run. `unstarted` are the nodes of tasks that recently could not start.
    pub(crate) fn new(
        board: &'b mut Board<'a>,
        service: &'b Service,
        staying: impl Iterator<Item = TaskView<'a>> + Clone,
        replaced: &BTreeSet<TaskId>,
        unstarted: impl Iterator<Item = NodeId>,
        data: Data<'b>,
    ) -> Self {
        let present = count(staying.clone().filter_map(|view| Some(view.node?.id)));
        let lasting = staying.filter(|view| !replaced.contains(&view.task.id));
        let of_service = count(lasting.filter_map(|view| Some(view.node?.id)).chain(data.resting()));
        let unstarted = count(unstarted);
        let mut refusals = Refusals::default();
        let (mut choices, mut last_resort) = (Branch::default(), Branch::default());
        let nodes = board.state.nodes.len().max(1) as u64;
        for (i, node) in board.state.nodes.values().enumerate() {
            match filter::standing(board.state, node, &service.spec.placement) {
                Ok(()) => {
                    let choice = Choice {
                        unstarted: unstarted.get(&node.id).copied().unwrap_or(0),
                        of_service: of_service.get(&node.id).copied().unwrap_or(0),
                        of_all: board.live(node.id),
                        turn: (i as u64 + nodes - service.id.0 % nodes) % nodes,
                        node: node.id,
                        present: present.get(&node.id).copied().unwrap_or(0),
                    };
                    let path = branch::path(node, &service.spec.placement);
                    let tree = if node.description.is_avoided() { &mut last_resort } else { &mut choices };
                    tree.push(&path, choice.of_service + choice.unstarted, choice);
                }
                Err(refusal) => refusals.note(refusal, board.left(node)),
            }
        }
        Self { board, service, choices, last_resort, data, refusals, nowhere: None }
    }

    pub(crate) fn state(&self) -> &'a State {
        self.board.state
    }

    /// Counts one more task on a node that the caller has chosen.
    pub(crate) fn put_on(&mut self, node: NodeId) {
        self.board.place(node, &self.service.spec);
    }

    /// Chooses the node for one more task and counts the task there, or says why no node fits.
    pub(crate) fn place(&mut self, slot: Slot) -> Result<NodeId, String> {
        match slot {
            Slot::Replica(_) => match self.data.hosts(slot)? {
                None => self.best(),
                Some(hosts) => {
                    let node = self.among(slot, &hosts)?;
                    self.data.take(slot, node);
                    Ok(node)
                }
            },
            Slot::Node(node) => self.data.check_is_on(slot, node).and_then(|()| self.only(node)),
        }
    }

    /// Like [`Self::place`], but takes the `preferred` node if the task fits there.
    pub(crate) fn place_preferring(&mut self, slot: Slot, preferred: NodeId) -> Result<NodeId, String> {
        let is_free = matches!(slot, Slot::Replica(_)) && self.data.hosts(slot)?.is_none_or(|h| h.contains(&preferred));
        if is_free && self.among(slot, &[preferred].into()).is_ok() {
            self.data.take(slot, preferred);
            return Ok(preferred);
        }
        self.place(slot)
    }

    /// The best of the nodes that have the task's data, or the reason why it waits for them.
    fn among(&mut self, slot: Slot, hosts: &BTreeSet<NodeId>) -> Result<NodeId, String> {
        let state = self.state();
        let mut refused = Vec::new();
        let mut best: Option<Choice> = None;
        for node in hosts.iter().filter_map(|id| state.nodes.get(id)) {
            let choice = self.choices.get(node.id).or_else(|| self.last_resort.get(node.id));
            let fits = filter::standing(state, node, &self.service.spec.placement).and_then(|()| match choice {
                Some(choice) if self.is_full(&choice) => Err(Refusal::Full),
                Some(_) | None => filter::check_capacity(self.board, node, &self.service.spec),
            });
            match (fits, choice) {
                (Ok(()), Some(choice)) => best = Some(best.map_or(choice, |best| best.min(choice))),
                // The node refused an earlier task of this decision, because it had become full.
                (Ok(()), None) => refused.push((node, Refusal::Full)),
                (Err(refusal), _) => refused.push((node, refusal)),
            }
        }
        let Some(choice) = best else { return Err(self.data.sentence(slot, &refused, self.board)) };
        self.choices.remove(choice.node);
        self.last_resort.remove(choice.node);
        self.put(choice);
        Ok(choice.node)
    }

    fn is_full(&self, choice: &Choice) -> bool {
        let most = self.service.spec.placement.max_replicas_per_node;
        most != 0 && choice.present >= most
    }

    /// Counts one more task on the chosen node.
    fn put(&mut self, choice: Choice) {
        let Some(node) = self.state().nodes.get(&choice.node) else { return };
        self.board.place(choice.node, &self.service.spec);
        let fuller = Choice {
            of_service: choice.of_service + 1,
            of_all: choice.of_all + 1,
            present: choice.present + 1,
            ..choice
        };
        let tree = if node.description.is_avoided() { &mut self.last_resort } else { &mut self.choices };
        tree.push(&branch::path(node, &self.service.spec.placement), 1, fuller);
    }

    fn best(&mut self) -> Result<NodeId, String> {
        while let Some(choice) = self.choices.pop().or_else(|| self.last_resort.pop()) {
            let Some(node) = self.state().nodes.get(&choice.node) else { continue };
            let is_full = self.is_full(&choice);
            match if is_full {
                Err(Refusal::Full)
            } else {
                filter::check_capacity(self.board, node, &self.service.spec)
            } {
                Ok(()) => {
                    self.put(choice);
                    return Ok(node.id);
                }
                Err(refusal) => self.refusals.note(refusal, self.board.left(node)),
            }
        }
        Err(self.nowhere.get_or_insert_with(|| self.refusals.sentence(self.service)).clone())
    }

    fn only(&mut self, id: NodeId) -> Result<NodeId, String> {
        let mut refusals = Refusals::default();
        if let Some(node) = self.state().nodes.get(&id) {
            match filter::standing(self.state(), node, &self.service.spec.placement)
                .and_then(|()| filter::check_capacity(self.board, node, &self.service.spec))
            {
                Ok(()) => {
                    self.board.place(id, &self.service.spec);
                    return Ok(id);
                }
                Err(refusal) => refusals.note(refusal, self.board.left(node)),
            }
        }
        Err(refusals.sentence(self.service))
    }
}

fn count(nodes: impl Iterator<Item = NodeId>) -> BTreeMap<NodeId, u32> {
    let mut counts = BTreeMap::new();
    for node in nodes {
        *counts.entry(node).or_default() += 1;
    }
    counts
}
