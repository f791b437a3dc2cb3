//! Placement preferences: a tree with a level for each of them, whose branches are the values that nodes have.
//!
//! A task goes to the branch with the fewest tasks of its service, whatever its size, then to the best node in it. A
//! branch whose nodes all refuse is empty, so the others get its share.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap},
};

use shoal_common::{
    NodeId,
    service::{Placement, Preference},
};
use shoal_state::Node;

use super::choice::Choice;

/// The values of a node, one for each preference. `None` if it lacks the label.
pub(crate) type Path = Vec<Option<String>>;

pub(crate) fn path(node: &Node, placement: &Placement) -> Path {
    let value = |preference: &Preference| Some(node.value_of(&preference.spread)?.into_owned());
    placement.preferences.iter().map(value).collect()
}

/// A branch of the tree. Without preferences, the root holds the nodes directly.
#[derive(Debug, Default)]
pub(super) struct Branch {
    /// How many tasks of the service are on the branch's nodes, or could not start there.
    load: u32,
    nodes: BinaryHeap<Reverse<Choice>>,
    below: BTreeMap<Option<String>, Branch>,
}

impl Branch {
    /// Adds a node, whose `load` is added to each branch above it.
    pub(super) fn push(&mut self, path: &[Option<String>], load: i32, choice: Choice) {
        self.load = self.load.saturating_add_signed(load);
        match path {
            [] => self.nodes.push(Reverse(choice)),
            [value, rest @ ..] => self.below.entry(value.clone()).or_default().push(rest, load, choice),
        }
    }

    /// Removes the best node. Its tasks still count.
    pub(super) fn pop(&mut self) -> Option<Choice> {
        if let Some(Reverse(choice)) = self.nodes.pop() {
            return Some(choice);
        }
        let full = self.below.iter().filter(|(_, branch)| !branch.is_empty());
        let best = full.min_by_key(|(value, branch)| (value.is_none(), branch.load)).map(|(value, _)| value.clone())?;
        self.below.get_mut(&best)?.pop()
    }

    /// The best node, if there are no preferences.
    pub(super) fn first(&self) -> Option<Choice> {
        self.nodes.peek().map(|Reverse(choice)| *choice)
    }

    /// The node, unless it has refused a task.
    pub(super) fn get(&self, node: NodeId) -> Option<Choice> {
        let own = self.nodes.iter().map(|Reverse(choice)| *choice).find(|choice| choice.node == node);
        own.or_else(|| self.below.values().find_map(|branch| branch.get(node)))
    }

    /// Removes one node. Its tasks still count.
    pub(super) fn remove(&mut self, node: NodeId) {
        self.nodes.retain(|Reverse(choice)| choice.node != node);
        self.below.values_mut().for_each(|branch| branch.remove(node));
    }

    fn is_empty(&self) -> bool {
        self.nodes.is_empty() && self.below.values().all(Self::is_empty)
    }
}
