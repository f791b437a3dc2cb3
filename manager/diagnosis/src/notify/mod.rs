//! Notifications: when a finding counts as begun or ended, and what the webhook reads.

pub mod message;
#[cfg(test)]
mod tests;
mod watch;

use shoal_common::finding::Code;
use shoal_proto::pb;
use shoal_state::{Object, Rights, State};

pub use watch::Watch;

pub(crate) fn findings(state: &State, rights: Rights<'_>) -> Vec<pb::Finding> {
    let faults = state.notifications.faults.iter().filter(|_| rights.sees(Object::All));
    faults.map(|(hook, why)| pb::Finding::new(Code::NotifyFailing.as_str(), "", hook.flag(), why.clone())).collect()
}
