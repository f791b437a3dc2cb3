//! The key of a user, as text: `SHOAL-TOKEN-1-<digest of the CA>-<seed>`, in the base32 of join tokens.
//!
//! Tokens, invitations and the keys of certificates are all Ed25519 keys, which their holder proves in the TLS handshake.
//! So no secret is ever sent, and neither the log nor a backup contains one.

use rcgen::{KeyPair, PublicKeyData as _};
use sha2::{Digest as _, Sha256};
use shoal_common::{
    Invalid,
    user::{KeyDigest, KeyKind},
};
use socket2::{SockRef, TcpKeepalive};
use std::{fmt, io, str::FromStr, time::Duration};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};

use crate::{
    peer, tls,
    token::{CaDigest, base32, from_base32},
};

/// The bytes that precede an Ed25519 seed in PKCS #8 (RFC 8410 §7).
const PKCS8: [u8; 16] =
    [0x30, 0x2e, 0x02, 0x01, 0x00, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20];

/// After this silence, TCP keepalive checks whether the manager has vanished. A live manager pings an idle connection
/// more often.
const SILENCE: Duration = Duration::from_secs(20);

#[derive(Clone, PartialEq, Eq)]
pub struct UserKey {
    pub kind: KeyKind,
    /// The digest by which the key's holder recognises the cluster.
    pub ca: CaDigest,
    seed: [u8; 32],
}

impl UserKey {
    pub fn generate(kind: KeyKind, ca: CaDigest) -> Self {
        Self { kind, ca, seed: rand::random() }
    }

    pub fn digest(&self) -> KeyDigest {
        KeyDigest(Sha256::digest(self.pair().subject_public_key_info()).into())
    }

    /// Runs the TLS handshake with a manager of the key's cluster. The resulting stream carries HTTP/2.
    pub async fn connect(&self, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        stream.set_nodelay(true)?;
        SockRef::from(&stream)
            .set_tcp_keepalive(&TcpKeepalive::new().with_time(SILENCE).with_interval(SILENCE / 10))?;
        let connector = TlsConnector::from(tls::user::client(&self.pair(), self.ca).map_err(io::Error::other)?);
        connector.connect(peer::server_name(peer::MANAGER_NAME.to_owned()), stream).await
    }

    fn pair(&self) -> KeyPair {
        KeyPair::try_from([&PKCS8[..], &self.seed].concat()).expect("any 32 bytes are the seed of a key")
    }
}

/// A key for a program with an ordinary TLS library. It is on the curve P-256, which all of them have.
#[derive(Clone)]
pub struct PemKey {
    pub digest: KeyDigest,
    /// A self-signed certificate. Only the managers decide how long the key is valid.
    pub certificate: String,
    /// PKCS #8.
    pub private: String,
}

impl PemKey {
    pub fn generate() -> io::Result<Self> {
        let pair = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(io::Error::other)?;
        let mut params = rcgen::CertificateParams::default();
        params.distinguished_name.push(rcgen::DnType::CommonName, "a user of Shoal");
        let certificate = params.self_signed(&pair).map_err(io::Error::other)?.pem();
        let digest = KeyDigest(Sha256::digest(pair.subject_public_key_info()).into());
        Ok(Self { digest, certificate, private: pair.serialize_pem() })
    }
}

impl fmt::Debug for PemKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (secret)", self.digest)
    }
}

fn prefix(kind: KeyKind) -> &'static str {
    match kind {
        KeyKind::Invitation => "SHOAL-INVITATION-1-",
        KeyKind::Certificate => "SHOAL-KEY-1-",
        KeyKind::Token => "SHOAL-TOKEN-1-",
    }
}

impl fmt::Display for UserKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}-{}", prefix(self.kind), self.ca, base32(&self.seed))
    }
}

impl fmt::Debug for UserKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}-(secret)", prefix(self.kind), self.ca)
    }
}

impl FromStr for UserKey {
    type Err = Invalid;

    fn from_str(s: &str) -> Result<Self, Invalid> {
        let read = |kind| {
            let (ca, seed) = s.trim().strip_prefix(prefix(kind))?.split_once('-')?;
            Some(Self { kind, ca: CaDigest(from_base32(ca)?), seed: from_base32(seed)? })
        };
        // The error does not quote the key: it may be almost right, and many people read the logs of a pipeline.
        let expected = "the whole text that 'shoal token create' or 'shoal user create' printed";
        let found = [KeyKind::Invitation, KeyKind::Certificate, KeyKind::Token].into_iter().find_map(read);
        found.ok_or_else(|| Invalid::new("key", "(not shown)", expected))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_reads_back_what_it_prints_and_only_display_shows_the_seed() {
        let key = UserKey::generate(KeyKind::Token, CaDigest::of(b"ca"));
        let text = key.to_string();
        assert_eq!(format!("{text}\r\n").parse::<UserKey>().map(|read| read.digest()), Ok(key.digest()));
        let seed = text.rsplit('-').next().unwrap();
        let cut = text[..text.len() - 1].parse::<UserKey>().unwrap_err();
        assert!(!format!("{key:?} {cut}").contains(&seed[..20]));
    }

    #[test]
    fn a_server_reads_the_same_digest_from_the_certificate() {
        let key = UserKey::generate(KeyKind::Certificate, CaDigest::of(b"ca"));
        let certificate = rcgen::CertificateParams::default().self_signed(&key.pair()).unwrap();
        assert_eq!(tls::user::key_of(certificate.der()), Some(key.digest()));
    }
}
