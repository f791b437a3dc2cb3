//! Which routed names need a certificate now.
//!
//! Every name first gets a self-signed certificate, so that HTTPS answers while the right one is on its way. A certificate
//! is only ever replaced, so no failure takes one away.

use shoal_common::{Timestamp, route::HostName};
use shoal_state::{Attempts, CertificateSource, Domain, State};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Duty {
    /// Get a certificate from this source.
    Get(CertificateSource),
    /// Order a certificate from this source if the name no longer resolves as it did at the last attempt.
    GetIfMoved(CertificateSource),
    Forget,
}

pub fn due(state: &State, now: Timestamp) -> Vec<(HostName, Duty)> {
    let sources = state.certificate_sources();
    let duties = state.domains.iter().filter_map(|(host, domain)| {
        let is_forgotten = || domain.unused_since.is_some_and(|since| now.since(since) >= Domain::KEPT_FOR);
        let duty = sources.get(host).map_or_else(|| is_forgotten().then_some(Duty::Forget), |it| duty(domain, it, now));
        Some((host.clone(), duty?))
    });
    duties.collect()
}

fn duty(domain: &Domain, wanted: &CertificateSource, now: Timestamp) -> Option<Duty> {
    let (attempts, self_sign) = (domain.attempts_at(wanted), Some(Duty::Get(CertificateSource::SelfSigned)));
    let has_it = domain.certificate().is_some_and(|present| present.source == *wanted);
    // A version of a secret never changes, so it is read until that has succeeded or failed once.
    if matches!(wanted, CertificateSource::Secret(..)) && !has_it && attempts.is_none_or(|it| it.error.is_empty()) {
        return Some(Duty::Get(wanted.clone()));
    }
    let Some(present) = domain.certificate() else { return self_sign };
    match (wanted, &present.source) {
        (_, CertificateSource::SelfSigned) if now >= present.renewal() => self_sign,
        (CertificateSource::SelfSigned, CertificateSource::Secret(..)) => self_sign,
        // A certificate of a CA that is no longer set is better than a self-signed one, for as long as it lasts.
        (CertificateSource::SelfSigned, CertificateSource::Acme(_)) if now >= present.not_after => self_sign,
        (CertificateSource::Acme(_), _) if !has_it || now >= present.renewal() => match attempts {
            Some(attempts) if now < attempts.next() => {
                let may_hurry =
                    now >= (attempts.last + Attempts::LONG_PAUSE).max(attempts.retry_after.unwrap_or_default());
                may_hurry.then(|| Duty::GetIfMoved(wanted.clone()))
            }
            Some(_) | None => Some(Duty::Get(wanted.clone())),
        },
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_common::{LogIndex, file::Content};
    use shoal_state::Certificate;

    const MINUTE: u64 = 60_000;
    const DAY: u64 = 24 * 60 * MINUTE;

    fn acme() -> CertificateSource {
        CertificateSource::Acme("https://ca.test".to_owned())
    }

    fn with(source: CertificateSource, days: u64, suggested_renewal: Option<Timestamp>) -> Domain {
        let (not_before, not_after, key) = (Timestamp(0), Timestamp(days * DAY), Content(Vec::new()));
        let certificate = Certificate { source, chain: String::new(), key, not_before, not_after, suggested_renewal };
        Domain { certificate: Some((certificate.into(), LogIndex(1))), ..Domain::default() }
    }

    fn failed(source: CertificateSource, count: u32, last: u64) -> Option<Attempts> {
        let (last, error) = (Timestamp(last), "no".to_owned());
        Some(Attempts { source, count, last, addresses: [].into(), error, retry_after: None })
    }

    #[test]
    fn a_certificate_is_renewed_after_two_thirds_or_when_the_ca_suggests() {
        let cases =
            [(90, None, 60), (45, None, 30), (6, None, 4), (90, Some(10), 10), (90, Some(80), 80), (90, Some(95), 60)];
        for (days, suggested, expected) in cases {
            let domain = with(acme(), days, suggested.map(|day| Timestamp(day * DAY)));
            let first = (0..).find(|day| duty(&domain, &acme(), Timestamp(day * DAY)).is_some());
            assert_eq!(first, Some(expected), "{days} days, {suggested:?}");
        }
    }

    #[test]
    fn attempts_slow_down_to_one_a_day_and_stay_below_five_failures_an_hour() {
        let (mut domain, mut times) = (with(CertificateSource::SelfSigned, 365, None), Vec::new());
        for now in (0..10 * DAY).step_by(15_000) {
            if duty(&domain, &acme(), Timestamp(now)) == Some(Duty::Get(acme())) {
                times.push(now);
                domain.attempts = failed(acme(), times.len() as u32, now);
            }
        }
        let pauses = Vec::from_iter(times.windows(2).map(|pair| (pair[1] - pair[0]) / 1000));
        assert_eq!(pauses[..5], [15, 120, 900, 1800, 3600]);
        assert_eq!(pauses.last(), Some(&86_400));
        assert!(times.windows(6).all(|six| six[5] - six[0] > 60 * MINUTE));
    }

    #[test]
    fn another_dns_answer_cuts_a_pause_short_unless_the_ca_has_set_it() {
        let mut domain = Domain { attempts: failed(acme(), 9, 0), ..with(CertificateSource::SelfSigned, 365, None) };
        let at = |domain: &Domain, minutes| duty(domain, &acme(), Timestamp(minutes * MINUTE));
        assert_eq!([at(&domain, 14), at(&domain, 15)], [None, Some(Duty::GetIfMoved(acme()))]);
        domain.attempts.as_mut().unwrap().retry_after = Some(Timestamp(3 * DAY));
        assert_eq!([at(&domain, 2 * 24 * 60), at(&domain, 3 * 24 * 60)], [None, Some(Duty::Get(acme()))]);
    }

    #[test]
    fn a_name_has_some_certificate_first_and_keeps_a_good_one() {
        let (secret, own) = (CertificateSource::Secret("tls".parse().unwrap(), 2), CertificateSource::SelfSigned);
        let at = |domain: &Domain, wanted: &CertificateSource, day| duty(domain, wanted, Timestamp(day * DAY));
        assert_eq!(at(&Domain::default(), &acme(), 0), Some(Duty::Get(own.clone())));
        assert_eq!(at(&Domain::default(), &secret, 0), Some(Duty::Get(secret.clone())));
        let unreadable = failed(secret.clone(), 1, 0);
        assert_eq!(
            at(&Domain { attempts: unreadable.clone(), ..Domain::default() }, &secret, 0),
            Some(Duty::Get(own.clone()))
        );
        assert_eq!(at(&Domain { attempts: unreadable, ..with(acme(), 90, None) }, &secret, 1), None);
        let ordered = with(acme(), 90, None);
        assert_eq!([at(&ordered, &own, 89), at(&ordered, &own, 90)], [None, Some(Duty::Get(own))]);
    }
}
