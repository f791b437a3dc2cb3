//! Which machine a node is, and whether that machine belongs to this history of the cluster.

use serde::{Deserialize, Serialize};
use shoal_common::{
    LogIndex, NodeId, Timestamp,
    machine::{Introduction, Machine},
};
use std::time::Duration;

/// What the log knows about the machines that have had a node's key or its address.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Machines {
    /// Other machines that were alive beside the node's own. Their calls are refused.
    pub copies: Vec<KnownCopy>,
    pub(crate) displaced: Option<Displaced>,
    /// The generation on which the host has acted, if that is not in this log. The host gets no assignments and no tasks.
    pub lost_generation: Option<LogIndex>,
    /// Whether the host had acted on a lost history when the cluster was continued. It may have data from that history.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_witness: bool,
    /// The node that answers at this one's address, for as long as this one is down.
    pub replaced_by: Option<NodeId>,
    /// The last id that was given out when the node last changed its address. Nodes with higher ids have joined since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) moved_after_id: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KnownCopy {
    pub machine: Machine,
    /// Whether an admin has chosen another machine, or the copy has left. It is no finding then.
    pub is_settled: bool,
}

/// The boot whose place another took while the node was not down. After a quick reboot it never calls again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Displaced {
    boot: u64,
    at: Timestamp,
    /// How often the two have taken the place back from each other.
    returns: u8,
}

impl Displaced {
    /// A machine that returns later was not the one that served.
    const LIFE: Duration = Duration::from_secs(60);
    /// This many returns prove that both are alive: one may be a late message of a dead boot. The number is odd, so that the
    /// earlier machine has the place in the end.
    const PROOF: u8 = 3;

    fn is(&self, boot: u64, now: Timestamp) -> bool {
        self.boot == boot && now.since(self.at) < Self::LIFE
    }
}

/// What the log says about a machine that has a node's key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Recognition {
    /// It is the node, or nothing can show otherwise.
    Node,
    /// It is the copy that was found in this boot.
    Copy(u64),
    /// It is a copy, which the log has yet to record.
    NewCopy,
    /// It has another address. It is a copy if another machine still answers as the node at the recorded one.
    Moved,
}

impl Machines {
    /// Further copies are refused only while the node's own machine answers.
    pub const MAX_COPIES: usize = 64;

    pub(crate) fn is_unused(&self) -> bool {
        *self == Self::default()
    }

    /// The copies about which no admin has decided.
    pub fn open_copies(&self) -> impl Iterator<Item = Machine> {
        self.copies.iter().filter(|copy| !copy.is_settled).map(|copy| copy.machine)
    }

    /// Whether `own` has taken the place of `other` at the same address, while the node was not down.
    pub fn has_displaced(&self, own: Machine, other: Machine) -> bool {
        own != other
            && own.address == other.address
            && self.displaced.is_some_and(|it| it.boot == other.boot && it.returns == 0)
    }

    /// Notes that the boot `new` has taken the place of `old`.
    pub(crate) fn note_boot(&mut self, [old, new]: [u64; 2], was_down: bool, at: Timestamp) {
        let returns = self.displaced.filter(|it| it.is(new, at)).map_or(0, |it| it.returns.saturating_add(1));
        self.displaced = (!was_down || returns > 0).then_some(Displaced { boot: old, at, returns });
    }

    /// `own` is the machine that the log has for the node.
    pub(crate) fn recognise(&self, own: Option<Machine>, caller: &Introduction, now: Timestamp) -> Recognition {
        let Some((machine, own)) = caller.machine.zip(own).filter(|(it, own)| it != own) else {
            return Recognition::Node;
        };
        let is_it = |copy: &&KnownCopy| copy.machine == machine || Some(copy.machine.boot) == caller.copied_in;
        if let Some(copy) = self.copies.iter().find(is_it) {
            return Recognition::Copy(copy.machine.boot);
        }
        match self.displaced.filter(|it| it.is(machine.boot, now)) {
            Some(displaced) if displaced.returns >= Displaced::PROOF => Recognition::NewCopy,
            Some(displaced) if displaced.returns.is_multiple_of(2) => Recognition::Node,
            Some(_) | None if machine.address == own.address => Recognition::Node,
            Some(_) | None => Recognition::Moved,
        }
    }
}
