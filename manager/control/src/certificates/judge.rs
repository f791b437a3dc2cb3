//! Whether one certificate may replace another. It must be at least as good for the name's visitors.

use shoal_common::Timestamp;
use shoal_state::{Certificate, CertificateSource};
use std::{fmt, ops::Range};

/// The hosts of the directories of CAs that browsers trust.
const PUBLIC: [&str; 4] =
    ["acme-v02.api.letsencrypt.org", "acme.zerossl.com", "dv.acme-v02.api.pki.goog", "acme.ssl.com"];
/// The CAs for tests whose URLs lack the word `staging`.
const FOR_TESTS: [&str; 2] = ["dv.acme-v02.test-api.pki.goog", "acme-try.ssl.com"];

/// A certificate that could replace the present one.
#[derive(Debug, Clone)]
pub struct Candidate<'a> {
    pub source: &'a CertificateSource,
    /// `None` if it is yet to be made.
    pub validity: Option<Range<Timestamp>>,
    /// Whether a user has asked for a new certificate from this source.
    pub is_asked: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Replace,
    /// It is not known to be better, so the present one serves until its renewal.
    AtRenewal,
    /// Clients would refuse it, so the present one serves for as long as it is valid.
    Worse(Flaw),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flaw {
    Expired,
    ValidFrom(Timestamp),
    SelfSigned,
    ForTests,
}

impl fmt::Display for Flaw {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Expired => "its certificate has expired",
            Self::ValidFrom(_) => "its certificate is not valid yet",
            Self::SelfSigned => "no CA is set for this name, and browsers refuse a self-signed certificate",
            Self::ForTests => "the cluster's CA is for tests, and browsers refuse its certificates",
        })
    }
}

/// Who trusts the certificates of a CA, as far as its URL tells.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Trust {
    Nobody,
    Unknown,
    Browsers,
}

impl Trust {
    pub fn of(directory: &str) -> Self {
        let url = directory.to_ascii_lowercase();
        let host = url.trim_start_matches("https://").split(['/', ':']).next().unwrap_or_default();
        if FOR_TESTS.contains(&host) || url.split(|c: char| !c.is_ascii_alphabetic()).any(|word| word == "staging") {
            Self::Nobody
        } else if PUBLIC.contains(&host) {
            Self::Browsers
        } else {
            Self::Unknown
        }
    }
}

/// Decides before a certificate is ordered or made, and again before it is stored.
pub fn judge(present: Option<&Certificate>, new: &Candidate<'_>, now: Timestamp) -> Verdict {
    use CertificateSource::{Acme, Secret, SelfSigned};
    let Some(present) = present.filter(|it| it.source != SelfSigned && now < it.not_after) else {
        return Verdict::Replace;
    };
    match (&new.validity, new.source) {
        (Some(valid), _) if valid.end <= now => return Verdict::Worse(Flaw::Expired),
        // If a CA has just issued it, this host's clock is slow.
        (Some(valid), Secret(..)) if now < valid.start => return Verdict::Worse(Flaw::ValidFrom(valid.start)),
        _ if new.is_asked => return Verdict::Replace,
        _ => {}
    }
    let is_for_tests = |source: &CertificateSource| matches!(source, Acme(url) if Trust::of(url) == Trust::Nobody);
    match (&present.source, new.source) {
        (old, new) if is_for_tests(new) && !is_for_tests(old) => Verdict::Worse(Flaw::ForTests),
        // A user has changed the route, or its secret.
        (_, Secret(..)) | (Secret(..) | SelfSigned, _) => Verdict::Replace,
        (Acme(_), SelfSigned) => Verdict::Worse(Flaw::SelfSigned),
        (Acme(old), Acme(new)) if Trust::of(old) < Trust::of(new) || now >= present.renewal() => Verdict::Replace,
        (Acme(_), Acme(_)) => Verdict::AtRenewal,
    }
}

#[cfg(test)]
mod tests {
    use super::{Flaw::*, Verdict::*, *};
    use shoal_common::file::Content;

    fn source(name: &str) -> CertificateSource {
        CertificateSource::Acme(match name {
            "self-signed" => return CertificateSource::SelfSigned,
            "secret" => return CertificateSource::Secret("tls".parse().unwrap(), 1),
            "public" => "https://acme-v02.api.letsencrypt.org/directory".to_owned(),
            "zerossl" => "https://acme.zerossl.com/v2/DV90".to_owned(),
            "staging" => "https://acme-staging-v02.api.letsencrypt.org/directory".to_owned(),
            private => format!("https://{private}.test/dir"),
        })
    }

    /// The present certificate is valid from 0 to 90, and due for renewal at 60.
    fn verdict(present: &str, new: &str, validity: Option<Range<u64>>, is_asked: bool, now: u64) -> Verdict {
        let present = Certificate {
            source: source(present),
            chain: String::new(),
            key: Content(Vec::new()),
            not_before: Timestamp(0),
            not_after: Timestamp(90),
            suggested_renewal: None,
        };
        let validity = validity.map(|it| Timestamp(it.start)..Timestamp(it.end));
        judge(Some(&present), &Candidate { source: &source(new), validity, is_asked }, Timestamp(now))
    }

    #[test]
    fn another_source_replaces_a_valid_certificate_early_only_if_it_is_better_or_a_user_asks() {
        let cases = [
            ("public", "staging", [Worse(ForTests), Worse(ForTests)]),
            ("private", "staging", [Worse(ForTests), Worse(ForTests)]),
            ("secret", "staging", [Worse(ForTests), Worse(ForTests)]),
            ("public", "self-signed", [Worse(SelfSigned), Worse(SelfSigned)]),
            ("public", "public", [AtRenewal, Replace]),
            ("public", "zerossl", [AtRenewal, Replace]),
            ("public", "private", [AtRenewal, Replace]),
            ("private", "other", [AtRenewal, Replace]),
            ("staging", "staging", [AtRenewal, Replace]),
            ("staging", "public", [Replace, Replace]),
            ("staging", "private", [Replace, Replace]),
            ("private", "public", [Replace, Replace]),
            ("self-signed", "staging", [Replace, Replace]),
            ("secret", "public", [Replace, Replace]),
            ("secret", "self-signed", [Replace, Replace]),
            ("public", "secret", [Replace, Replace]),
        ];
        for (present, new, expected) in cases {
            assert_eq!([59, 60].map(|now| verdict(present, new, None, false, now)), expected, "{present} to {new}");
            assert_eq!(verdict(present, new, None, false, 90), Replace, "expired {present} to {new}");
            assert_eq!(verdict(present, new, None, true, 1), Replace, "{present} to {new}, when asked");
        }
    }

    #[test]
    fn a_valid_certificate_gives_way_only_to_a_valid_one() {
        for is_asked in [false, true] {
            let at = |now| verdict("secret", "secret", Some(10..20), is_asked, now);
            assert_eq!([9, 10, 19, 20].map(at), [Worse(ValidFrom(Timestamp(10))), Replace, Replace, Worse(Expired)]);
        }
        assert_eq!(verdict("public", "public", Some(71..160), false, 70), Replace);
    }
}
