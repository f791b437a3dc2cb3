//! Gives routed names the certificates that need no CA: those of secrets, and self-signed ones. It also forgets old names.

use shoal_common::route::HostName;
use shoal_control::{
    Decision,
    certificates::{Candidate, Duty, Flaw, Verdict, due, judge},
};
use shoal_rt::{Paced, clock};
use shoal_state::{Certificate, CertificateSource, RouteChange, State};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::time::sleep;

use super::{PAUSE, driver::drive};
use crate::{Manager, routes::pem};

/// Duties also arise because time passes.
const CHECK_EVERY: Duration = Duration::from_secs(1);

pub(super) async fn run(manager: Manager) {
    drive(manager, 2 * PAUSE, |state, now| {
        let all = due(state, now).into_iter().flat_map(|(host, duty)| changes(state, host, duty));
        Decision {
            commands: all.map(Into::into).collect(),
            wake_at: (!state.domains.is_empty()).then(|| now + CHECK_EVERY),
        }
    })
    .await;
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
        Duty::Get(source) | Duty::Hasten { source, .. } => source,
    };
    let made = match &source {
        CertificateSource::Acme(_) => return Vec::new(),
        // Visitors of this name have had the certificate of its wildcard, so they keep it until their own is there.
        CertificateSource::SelfSigned => state
            .source_of_wildcard(&host)
            .and_then(|source| pem::read(&host, source.clone(), state.secret_of(&source)).ok())
            .map_or_else(|| pem::self_signed(&host), Ok),
        CertificateSource::Secret(..) => pem::read(&host, source.clone(), state.secret_of(&source)),
    };
    let outcome = match made {
        Ok(certificate) => replacement(state, host.clone(), certificate),
        Err(why) => RouteChange::Fail { host: host.clone(), error: unusable(&source, &why), retry_after: None },
    };
    match outcome {
        RouteChange::Store { .. } => vec![outcome],
        _ => vec![RouteChange::Attempt { host, source, addresses: BTreeSet::new(), is_hastened: false }, outcome],
    }
}

/// Stores a certificate, or records that the name keeps a better one. Every certificate gets into the log this way.
pub(super) fn replacement(state: &State, host: HostName, certificate: Certificate) -> RouteChange {
    let (domain, source) = (state.domains.get(&host), &certificate.source);
    let is_asked = domain.is_some_and(|domain| domain.renews_from(source));
    let candidate = Candidate { source, validity: Some(certificate.not_before..certificate.not_after), is_asked };
    match judge(domain.and_then(|domain| domain.certificate()), &candidate, clock::now()) {
        // It has been issued already, and the CA counts it.
        Verdict::Replace | Verdict::AtRenewal => RouteChange::Store { host, certificate },
        Verdict::Worse(flaw) => {
            let retry_after = if let Flaw::ValidFrom(time) = flaw { Some(time) } else { None };
            RouteChange::Fail { host, error: unusable(source, &flaw.to_string()), retry_after }
        }
    }
}

fn unusable(source: &CertificateSource, why: &str) -> String {
    match source {
        CertificateSource::Secret(name, _) => format!("secret {name} cannot be used: {why}"),
        CertificateSource::SelfSigned | CertificateSource::Acme(_) => why.to_owned(),
    }
}
