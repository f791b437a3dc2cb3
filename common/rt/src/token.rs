//! Join tokens: `SHOAL-1-<digest of the CA>-<secret>`, both base32 (RFC 4648 §6), lower case, unpadded.
//!
//! The digest lets the joining host recognise the cluster before it sends anything. The secret lets the cluster
//! recognise the host and its role. A token that expires has `<signature>-<end>` in its place: the end in Unix seconds, and
//! 128 bits of its HMAC-SHA256 with the secret. So the managers store nothing for it.

use data_encoding::BASE32_NOPAD;
use ring::hmac;
use sha2::{Digest, Sha256};
use shoal_common::{Invalid, Timestamp};
use std::{fmt, str::FromStr, time::Duration};

/// SHA-256 of a CA certificate in DER.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct CaDigest(pub [u8; 32]);

impl CaDigest {
    pub fn of(ca_der: &[u8]) -> Self {
        Self(Sha256::digest(ca_der).into())
    }
}

impl fmt::Display for CaDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&base32(&self.0))
    }
}

impl fmt::Debug for CaDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    pub ca: CaDigest,
    /// 128 random bits as text, or a signed end.
    pub secret: String,
}

impl JoinToken {
    pub fn new_secret() -> String {
        base32(&rand::random::<[u8; 16]>())
    }

    /// The end of a token for which nobody has named one. It is a full hour, so that scripts which compare tokens see the same.
    pub fn default_end(now: Timestamp) -> Timestamp {
        const HOUR_MS: u64 = 3_600_000;
        Timestamp((now + Duration::from_hours(24)).0.next_multiple_of(HOUR_MS))
    }

    /// A token for the cluster's `secret` that is valid until `end`, rounded up to a second, or else until a rotation.
    pub fn issue(ca: CaDigest, secret: &str, end: Option<Timestamp>) -> Self {
        Self { ca, secret: signed(secret, end) }
    }

    pub fn end(&self) -> Option<Timestamp> {
        end_of(&self.secret)
    }
}

/// The end that a token's secret claims.
pub fn end_of(given: &str) -> Option<Timestamp> {
    given.split_once('-')?.1.parse::<u64>().ok()?.checked_mul(1000).map(Timestamp)
}

/// Whether a token's secret was issued for the cluster's `secret`. Compares digests, so that the duration reveals nothing.
pub fn is_issued_for(given: &str, secret: &str) -> bool {
    Sha256::digest(given) == Sha256::digest(signed(secret, end_of(given)))
}

fn signed(secret: &str, end: Option<Timestamp>) -> String {
    let Some(seconds) = end.map(|end| end.0.div_ceil(1000).to_string()) else { return secret.to_owned() };
    let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()), seconds.as_bytes());
    format!("{}-{seconds}", base32(&signature.as_ref()[..16]))
}

pub(crate) fn from_base32(text: &str) -> Option<[u8; 32]> {
    BASE32_NOPAD.decode(text.to_ascii_uppercase().as_bytes()).ok()?.try_into().ok()
}

pub(crate) fn base32(bytes: &[u8]) -> String {
    BASE32_NOPAD.encode(bytes).to_ascii_lowercase()
}

impl fmt::Display for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SHOAL-1-{}-{}", self.ca, self.secret)
    }
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SHOAL-1-{}-(secret)", self.ca)
    }
}

impl FromStr for JoinToken {
    type Err = Invalid;
    fn from_str(s: &str) -> Result<Self, Invalid> {
        // The error does not quote the token: it may be almost right, and many people read logs.
        let bad =
            || Invalid::new("token", "(not shown)", "SHOAL-1-…-… as printed by 'shoal join-token worker|manager'");
        let rest = s.trim().strip_prefix("SHOAL-1-").ok_or_else(bad)?;
        let (digest, secret) = rest.split_once('-').ok_or_else(bad)?;
        let ca = CaDigest(from_base32(digest).ok_or_else(bad)?);
        let (bits, end) = secret.split_once('-').unwrap_or((secret, "0"));
        let is_plain = |text: &str| text.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit());
        let fits = bits.len() == 26 && is_plain(bits) && end.len() <= 20 && is_plain(end);
        if fits { Ok(Self { ca, secret: secret.to_owned() }) } else { Err(bad()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_reads_back_what_it_prints_and_debug_hides_the_secret() {
        let token = JoinToken { ca: CaDigest::of(b"ca"), secret: JoinToken::new_secret() };
        assert_eq!(token.to_string().parse(), Ok(token.clone()));
        assert!(!format!("{token:?}").contains(&token.secret));
        for bad in ["", "SHOAL-1-", "SHOAL-1-abc-def", "SWMTKN-1-x-y", &token.to_string()[..40]] {
            assert!(bad.parse::<JoinToken>().is_err(), "{bad}");
        }
    }

    #[test]
    fn nobody_can_move_or_remove_the_end_of_a_token() {
        let secret = JoinToken::new_secret();
        let token = JoinToken::issue(CaDigest::of(b"ca"), &secret, Some(Timestamp(1_500)));
        assert_eq!(token.to_string().parse(), Ok(token.clone()));
        assert_eq!(token.end(), Some(Timestamp(2_000)));
        assert!(is_issued_for(&token.secret, &secret) && is_issued_for(&secret, &secret));
        assert!(!token.secret.contains(&secret) && !is_issued_for(&token.secret, &JoinToken::new_secret()));
        for end in ["", "-", "-3", "-02", "-+2", "-x", "-18446744073709551615"] {
            assert!(!is_issued_for(&format!("{}{end}", &token.secret[..26]), &secret), "{end}");
        }
    }

    #[test]
    fn a_token_lasts_a_day_and_stays_the_same_within_an_hour() {
        let hours = |minutes: u64| JoinToken::default_end(Timestamp(minutes * 60_000)).0 / 3_600_000;
        assert_eq!([0, 1, 60, 61].map(hours), [24, 25, 25, 26]);
    }
}
