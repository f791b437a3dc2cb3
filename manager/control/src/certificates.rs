//! Which routed names need a certificate now.
//!
//! Every name first gets a self-signed certificate, so that HTTPS answers while the right one is on its way. A certificate
//! is only ever replaced, so no failure takes one away, and [`judge()`] decides on each replacement.

mod judge;

use shoal_common::{Timestamp, route::HostName};
use shoal_state::{Attempts, CertificateSource, Domain, State};

pub use judge::{Candidate, Flaw, Trust, Verdict, judge};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Duty {
    /// Get a certificate from this source.
    Get(CertificateSource),
    /// The name waits after a failure. Order its certificate now if one of these conditions holds.
    Hasten {
        source: CertificateSource,
        /// A request through the name reaches a proxy.
        if_reached: bool,
        /// The name no longer resolves as it did at the last attempt.
        if_moved: bool,
    },
    Forget,
}

pub fn due(state: &State, now: Timestamp) -> Vec<(HostName, Duty)> {
    let sources = state.certificate_sources();
    // Proxies answer a probe with the account's thumbprint.
    let probes = state.proxy.present_account().is_some();
    let duties = state.domains.iter().filter_map(|(host, domain)| {
        let duty = match sources.get(host) {
            Some(wanted) => duty(domain, wanted, probes, now),
            None => domain.unused_since.filter(|since| now.since(*since) >= Domain::KEPT_FOR).map(|_| Duty::Forget),
        };
        Some((host.clone(), duty?))
    });
    duties.collect()
}

/// The verdict on a certificate that the name would get from this source now.
pub fn verdict(domain: &Domain, source: &CertificateSource, now: Timestamp) -> Verdict {
    judge(domain.certificate(), &Candidate { source, validity: None, is_asked: domain.renews_from(source) }, now)
}

fn duty(domain: &Domain, wanted: &CertificateSource, probes: bool, now: Timestamp) -> Option<Duty> {
    let (present, attempts) = (domain.certificate(), domain.attempts_at(wanted));
    let lacks_it = present.is_none_or(|present| present.source != *wanted) || domain.renews_from(wanted);
    let needs_any = present.is_none_or(|it| it.source == CertificateSource::SelfSigned && now >= it.renewal());
    // A version of a secret never changes, so it is read once, and again when its certificate becomes valid.
    let is_unread = attempts.is_none_or(|it| it.error.is_empty() || it.retry_after.is_some_and(|at| at <= now));
    let may_replace = || verdict(domain, wanted, now) == Verdict::Replace;
    match wanted {
        CertificateSource::Secret(..) if lacks_it && is_unread => Some(Duty::Get(wanted.clone())),
        _ if needs_any => Some(Duty::Get(CertificateSource::SelfSigned)),
        CertificateSource::Secret(..) => None,
        CertificateSource::SelfSigned => (lacks_it && may_replace()).then(|| Duty::Get(wanted.clone())),
        CertificateSource::Acme(_) if !may_replace() => None,
        CertificateSource::Acme(_) => match attempts.filter(|attempts| now < attempts.next()) {
            Some(attempts) => hasten(attempts, probes, now),
            None => Some(Duty::Get(wanted.clone())),
        },
    }
}

fn hasten(attempts: &Attempts, probes: bool, now: Timestamp) -> Option<Duty> {
    let (if_reached, if_moved) = (probes && now >= attempts.next_if_reached(), now >= attempts.next_if_moved());
    (if_reached || if_moved).then(|| Duty::Hasten { source: attempts.source.clone(), if_reached, if_moved })
}

#[cfg(test)]
mod tests;
