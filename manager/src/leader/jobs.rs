//! Starts jobs when their schedule says so, and removes the one-offs that their clients have left.

use shoal_common::Timestamp;
use shoal_control::Decision;
use shoal_state::{Command, State};
use std::time::Duration;

use super::driver::drive;
use crate::{Manager, schedule};

/// The pause between two scans of all services, however often the state changes.
const PAUSE: Duration = Duration::from_secs(1);
/// The pause between two checks of a run that waits for the last one. The silence of a host lasts without a change of the state.
const OVERDUE_PAUSE: Duration = Duration::from_secs(30);

pub(super) async fn run(manager: Manager) {
    drive(manager, PAUSE, decide).await;
}

/// The runs that are due, and when the next one is. A run waits until the last one has ended. If several were due
/// meanwhile, there is only one.
fn decide(state: &State, now: Timestamp) -> Decision {
    let (mut commands, mut next) = (Vec::new(), None);
    for service in state.services.values() {
        let expires = shoal_control::one_off::expires(service, state);
        let Some(due) = expires.or_else(|| schedule::due(service, now)) else { continue };
        if due > now {
            next = Some(next.map_or(due, |next: Timestamp| next.min(due)));
        } else if expires.is_some() {
            commands.push(Command::RemoveService { service: service.id });
        } else if shoal_control::may_run_again(service, state, now) {
            commands.push(Command::RunJob { service: service.id, due: now });
        } else {
            next = next.into_iter().chain([now + OVERDUE_PAUSE]).min();
        }
    }
    Decision { commands, wake_at: next }
}
