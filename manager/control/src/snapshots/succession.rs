//! Which of the clusters that share a past may write to its repositories.
//!
//! A restored cluster has the id of the original, and a later epoch. It only reads until a user lets it take over. From then
//! on each state that it saves says so, and an earlier cluster that reads this stops writing.

use shoal_common::{
    LogIndex,
    snapshot::{Access, Listed, Listing, Tags},
};
use shoal_state::{Location, State};

/// The tags of a state that the cluster saves.
pub fn tags(state: &State) -> Tags {
    Tags { index: state.applied, take_over: took_over(state), ..Tags::default() }
}

fn took_over(state: &State) -> Option<LogIndex> {
    state.snapshots.setup.as_ref()?.took_over
}

/// Whether the cluster's repository has a state of a cluster that has taken it over from this one.
pub fn is_taken_over(state: &State, saved: &Listing) -> bool {
    saved.snapshots.iter().any(|it| it.tags.as_ref().is_some_and(|tags| tags.take_over > took_over(state)))
}

/// What a setup finds at a location with these saved states. `None`: nothing that the log knows. An error refuses the setup.
pub fn judge_setup(
    state: &State,
    access: &Access,
    saved: &Listing,
    takes_over: bool,
) -> Result<Option<Location>, String> {
    let Some(newest) = saved.snapshots.last().map(Listed::index) else { return Ok(None) };
    let (epoch, setup) = (state.applied.epoch(), state.snapshots.writable());
    let is_taken_over = is_taken_over(state, saved);
    if newest.epoch() > epoch && (is_taken_over || takes_over || setup.is_none()) {
        return Err(format!(
            "{access} is used by a cluster that was restored later than this one: choose another location"
        ));
    }
    let is_present = setup.is_some_and(|it| it.access.url() == access.url() || newest >= it.entry);
    match is_present || newest.epoch() == epoch {
        true if !is_taken_over => Ok(is_present.then_some(Location::Same)),
        _ if takes_over => Ok(Some(Location::TakenOver)),
        _ => Err(format!(
            "this cluster was restored, and the original may still write to {access}. If this one replaces it for good, \
             add --take-over: the original then takes no more snapshots. For a drill, choose another location"
        )),
    }
}
