use super::*;
use shoal_common::{LogIndex, file::Content};
use shoal_state::Certificate;

const MINUTE: u64 = 60_000;
const DAY: u64 = 24 * 60 * MINUTE;

fn duty(domain: &Domain, wanted: &CertificateSource, now: Timestamp) -> Option<Duty> {
    super::duty(domain, wanted, false, now)
}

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
    Some(Attempts { source, count, hastened: 0, last, addresses: [].into(), error, retry_after: None })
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
    let if_moved = Duty::Hasten { source: acme(), if_reached: false, if_moved: true };
    assert_eq!([at(&domain, 14), at(&domain, 15)], [None, Some(if_moved)]);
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

/// The times of the attempts for a name whose every order fails, with a probe that passes at the times of `is_reached`.
fn attempts(days: u64, moves: bool, is_reached: impl Fn(u64) -> bool) -> Vec<u64> {
    let (mut domain, mut times, mut hastened) = (with(CertificateSource::SelfSigned, 365, None), Vec::new(), 0);
    for now in (0..days * DAY).step_by(15_000) {
        match super::duty(&domain, &acme(), true, Timestamp(now)) {
            Some(Duty::Hasten { if_reached: true, .. }) if is_reached(now) => hastened += 1,
            Some(Duty::Hasten { if_moved: true, .. }) if moves => {}
            Some(Duty::Get(_)) => {}
            _ => continue,
        }
        times.push(now);
        domain.attempts = failed(acme(), times.len() as u32, now).map(|it| Attempts { hastened, ..it });
    }
    times
}

/// Let's Encrypt allows five failures at once, and gives one of them back every 12 minutes.
fn is_within_limit(times: &[u64]) -> bool {
    let from = |first: usize| (0..).zip(&times[first..]).all(|(n, at)| n < 5 + (at - times[first]) / (12 * MINUTE));
    (0..times.len()).all(from)
}

#[test]
fn an_order_follows_the_first_passed_probe_at_once_and_failures_stay_within_the_limit() {
    for mended in (0..80).map(|step| step * 15_000).chain([47 * MINUTE, 48 * MINUTE, 600 * MINUTE, DAY]) {
        for moves in [false, true] {
            let times = attempts(1 + mended / DAY, moves, |now| now >= mended);
            assert!(times.iter().any(|at| (mended..=mended + 15_000).contains(at)), "{mended}: {times:?}");
            assert!(is_within_limit(&times), "{mended}: {times:?}");
        }
    }
}

#[test]
fn a_probe_that_passes_while_the_ca_fails_leaves_one_attempt_a_day() {
    for period in [1, 2, 7, 100] {
        let times = attempts(10, false, |now| (now / 15_000).is_multiple_of(period));
        assert!(is_within_limit(&times), "{period}: {times:?}");
        assert!(times.iter().filter(|at| **at >= 5 * DAY).count() <= 5, "{period}: {times:?}");
    }
}

#[test]
fn a_probe_does_not_end_a_pause_that_the_ca_has_set() {
    let attempts = failed(acme(), 3, 0).map(|it| Attempts { retry_after: Some(Timestamp(DAY)), ..it });
    let domain = Domain { attempts, ..with(CertificateSource::SelfSigned, 365, None) };
    assert_eq!(super::duty(&domain, &acme(), true, Timestamp(DAY - 1)), None);
}

#[test]
fn a_secret_that_is_not_valid_yet_is_read_again_when_it_is() {
    let secret = CertificateSource::Secret("tls".parse().unwrap(), 2);
    let attempts = failed(secret.clone(), 1, 0).map(|it| Attempts { retry_after: Some(Timestamp(DAY)), ..it });
    let domain = Domain { attempts, ..with(acme(), 90, None) };
    assert_eq!([DAY - 1, DAY].map(|now| duty(&domain, &secret, Timestamp(now))), [None, Some(Duty::Get(secret))]);
}

#[test]
fn a_renewal_that_a_user_has_asked_for_is_due_at_once() {
    for source in [acme(), CertificateSource::SelfSigned] {
        let domain = Domain { renew_from: Some(source.clone()), ..with(source.clone(), 90, None) };
        assert_eq!(duty(&domain, &source, Timestamp(1)), Some(Duty::Get(source)));
    }
}
