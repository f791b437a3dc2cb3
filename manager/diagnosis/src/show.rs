//! Small conversions from the state to the fields of a message.

use shoal_common::{NetworkId, NodeId};
use shoal_state::State;

pub(crate) fn count(n: usize) -> u32 {
    u32::try_from(n).unwrap_or(u32::MAX)
}

/// Returns an empty name for `None`.
pub(crate) fn host_name(state: &State, node: Option<NodeId>) -> String {
    node.map(|node| state.hostname(node)).unwrap_or_default()
}

pub(crate) fn network_names(state: &State, ids: impl Iterator<Item = NetworkId>) -> Vec<String> {
    ids.filter_map(|id| Some(state.networks.get(&id)?.name().to_string())).collect()
}

/// How many names one warning lists.
pub(crate) const MAX_NAMED: usize = 5;

/// `None` if there is nothing to list.
pub(crate) fn listed(all: impl Iterator<Item: ToString>) -> Option<String> {
    let all: Vec<String> = all.map(|one| one.to_string()).collect();
    let more = all.len().checked_sub(MAX_NAMED).filter(|more| *more > 0).map(|more| format!(" and {more} more"));
    (!all.is_empty()).then(|| all[..all.len().min(MAX_NAMED)].join(", ") + &more.unwrap_or_default())
}
