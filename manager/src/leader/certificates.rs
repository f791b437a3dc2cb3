//! Gives routed names the certificates that need no CA: those of secrets, and self-signed ones. It also forgets old names.

use shoal_common::{file::FileKind, route::HostName};
use shoal_control::certificates::{Duty, due};
use shoal_rt::{Paced, clock};
use shoal_state::{CertificateSource, RouteChange, State};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::time::sleep;

use super::{PAUSE, propose, retry};
use crate::{Manager, routes::pem};

/// Duties also arise because time passes.
const CHECK_EVERY: Duration = Duration::from_secs(1);

pub(super) async fn run(manager: Manager) {
    let (mut states, mut backoff) = (Paced::new(manager.consensus.state(), 2 * PAUSE), retry());
    while let Some(state) = next(&mut states).await {
        for (host, duty) in due(&state, clock::now()) {
            for change in changes(&state, host, duty) {
                match propose(&manager, change.into()).await {
                    true => backoff.reset(),
                    false => sleep(backoff.delay()).await,
                }
            }
        }
    }
}

/// Waits until a duty may have arisen. Returns `None` when the manager ends.
pub(super) async fn next(states: &mut Paced<Arc<State>>) -> Option<Arc<State>> {
    let has_names = !states.borrow_and_update().domains.is_empty();
    tokio::select! {
        changed = states.changed() => changed.ok()?,
        () = sleep(CHECK_EVERY), if has_names => {}
    }
    Some(states.borrow_and_update().clone())
}

fn changes(state: &State, host: HostName, duty: Duty) -> Vec<RouteChange> {
    let source = match duty {
        Duty::Forget => return vec![RouteChange::Forget { host }],
        Duty::Get(source) | Duty::GetIfMoved(source) => source,
    };
    let made = match &source {
        CertificateSource::Acme(_) => return Vec::new(),
        CertificateSource::SelfSigned => pem::self_signed(&host),
        CertificateSource::Secret(name, version) => {
            let file = state.files.get(&(FileKind::Secret, name.clone())).and_then(|file| file.versions.get(version));
            let read = pem::read(&host, source.clone(), file.map_or(&[], |file| &file.content.0));
            read.map_err(|why| format!("secret {name} cannot be used: {why}"))
        }
    };
    match made {
        Ok(certificate) => vec![RouteChange::Store { host, certificate }],
        Err(error) => vec![
            RouteChange::Attempt { host: host.clone(), source, addresses: BTreeSet::new() },
            RouteChange::Fail { host, error, retry_after: None },
        ],
    }
}
