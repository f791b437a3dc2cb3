//! The identity of this host: key, certificate and the cluster's CA, in one file that is replaced as a whole.

use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use shoal_common::{NodeId, Timestamp, machine::Introduction, node::Role, trust::Trust};
use std::{net::SocketAddr, path::Path, sync::Arc};
use tokio::sync::watch;

use crate::{
    durable,
    line::Switchboard,
    peer::{self, PeerIdentity},
    token::CaDigest,
    turns::Turns,
};

/// A node's certificate with its key, and the CA that signed it.
pub struct Identity {
    pub node: NodeId,
    pub role: Role,
    pub expires: Timestamp,
    pub issued: Timestamp,
    pub certificate: CertificateDer<'static>,
    pub ca: CertificateDer<'static>,
    pub trust: Trust,
    /// The CA of the cluster when this host joined it. A manager's store identifies its cluster by this digest.
    pub first_ca: CaDigest,
    key: PrivatePkcs8KeyDer<'static>,
}

impl std::fmt::Debug for Identity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Identity").field("node", &self.node).field("role", &self.role).finish_non_exhaustive()
    }
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    File(durable::Error),
    #[error(
        "the identity file {path} is damaged ({what}); leave the cluster with 'shoal leave --force' and join again"
    )]
    Damaged { path: String, what: String },
    #[error("the certificate does not belong to a Shoal node")]
    NotANode(#[source] peer::Unreadable),
}

/// Sections of the file: a tag, a length (big endian), the bytes.
const SECTIONS: [&[u8; 4]; 5] = [b"key ", b"cert", b"ca  ", b"1st ", b"trst"];
/// The number of sections that every file has. The others exist only after a rotation of the CA.
const REQUIRED: usize = 3;

impl Identity {
    pub fn new(key: Vec<u8>, certificate: Vec<u8>, ca: Vec<u8>) -> Result<Self, Error> {
        let (who, validity) = PeerIdentity::of_certificate(&certificate).map_err(Error::NotANode)?;
        Ok(Self {
            node: who.node,
            role: who.role,
            issued: validity.0,
            expires: validity.1,
            certificate: certificate.into(),
            first_ca: CaDigest::of(&ca),
            ca: ca.into(),
            trust: Trust::default(),
            key: key.into(),
        })
    }

    /// Returns this identity with `trust` as its trusted CAs, unless the CAs that it already trusts are newer.
    #[must_use]
    pub fn trusting(&self, trust: &Trust) -> Self {
        let trust = if trust.step > self.trust.step { trust } else { &self.trust };
        let (certificate, ca, key) = (self.certificate.clone(), self.ca.clone(), self.key.clone_key());
        Self { certificate, ca, key, trust: trust.clone(), ..*self }
    }

    /// Returns this new identity, with the first CA and the trusted CAs carried over from `before`.
    #[must_use]
    pub fn after(&self, before: &Self) -> Self {
        Self { first_ca: before.first_ca, ..self.trusting(&before.trust) }
    }

    /// The CAs whose certificates this host accepts.
    pub fn roots(&self) -> Vec<CertificateDer<'static>> {
        match self.trust.is_empty() {
            true => vec![self.ca.clone()],
            false => self.trust.roots.iter().map(|root| root.0.clone().into()).collect(),
        }
    }

    /// Whether the certificate is from the CA that currently issues certificates.
    pub fn has_present_issuer(&self) -> bool {
        self.trust.roots.first().is_none_or(|issuer| issuer.0 == *self.ca)
    }

    pub fn is_valid(&self, now: Timestamp) -> bool {
        (self.issued..self.expires).contains(&now)
    }

    pub fn key(&self) -> PrivateKeyDer<'static> {
        PrivateKeyDer::Pkcs8(self.key.clone_key())
    }

    pub fn key_der(&self) -> &[u8] {
        self.key.secret_pkcs8_der()
    }

    /// Returns `None` if there is no file, which means that the host is in no cluster.
    pub fn load(path: &Path) -> Result<Option<Self>, Error> {
        let Some(bytes) = durable::read(path).map_err(Error::File)? else { return Ok(None) };
        let damaged = |what: &str| Error::Damaged { path: path.display().to_string(), what: what.to_owned() };
        let mut rest = bytes.as_slice();
        let mut parts = Vec::with_capacity(SECTIONS.len());
        for tag in SECTIONS {
            if parts.len() == REQUIRED && rest.is_empty() {
                break;
            }
            let (head, tail) = rest.split_at_checked(8).ok_or_else(|| damaged("it is cut short"))?;
            if &head[..4] != tag {
                return Err(damaged("a section is missing"));
            }
            let len = u32::from_be_bytes([head[4], head[5], head[6], head[7]]) as usize;
            let (body, tail) = tail.split_at_checked(len).ok_or_else(|| damaged("it is cut short"))?;
            parts.push(body.to_vec());
            rest = tail;
        }
        let rotated = parts.split_off(REQUIRED);
        let [key, certificate, ca] = <[Vec<u8>; 3]>::try_from(parts).map_err(|_| damaged("a section is missing"))?;
        let mut identity = Self::new(key, certificate, ca)?;
        if let [first_ca, trust] = rotated.as_slice() {
            identity.first_ca = CaDigest(first_ca.as_slice().try_into().map_err(|_| damaged("a digest is cut short"))?);
            identity.trust = serde_json::from_slice(trust).map_err(|e| damaged(&e.to_string()))?;
        }
        Ok(Some(identity))
    }

    /// Writes the identity durably. Readers see the old file or the new one.
    pub fn store(&self, path: &Path) -> Result<(), Error> {
        let mut bytes = Vec::new();
        let trust = serde_json::to_vec(&self.trust).expect("it has only numbers and lists");
        let bodies = [self.key_der(), self.certificate.as_ref(), self.ca.as_ref(), &self.first_ca.0, &trust];
        let count = if self.trust.is_empty() { REQUIRED } else { SECTIONS.len() };
        for (tag, body) in SECTIONS.iter().zip(bodies).take(count) {
            bytes.extend_from_slice(*tag);
            bytes.extend_from_slice(&u32::try_from(body.len()).unwrap_or(u32::MAX).to_be_bytes());
            bytes.extend_from_slice(body);
        }
        durable::replace(path, &bytes).map_err(Error::File)
    }
}

/// The current identity. All clones see renewals.
#[derive(Debug, Clone)]
pub struct Credentials {
    identity: watch::Sender<Arc<Identity>>,
    pub(crate) turns: Turns,
    switchboard: Switchboard,
    /// The address at which this host connects to itself, if that differs from the one that other hosts use.
    pub(crate) itself: watch::Sender<Option<SocketAddr>>,
    introduction: watch::Sender<Introduction>,
}

impl Credentials {
    pub fn new(identity: Identity) -> Self {
        Self {
            identity: watch::Sender::new(Arc::new(identity)),
            turns: Turns::default(),
            switchboard: Switchboard::default(),
            itself: watch::Sender::default(),
            introduction: watch::Sender::default(),
        }
    }

    /// Sets the address at which a host behind NAT connects to itself, because many routers do not support hairpin NAT.
    pub fn reach_itself_at(&self, local: Option<SocketAddr>) {
        self.itself.send_replace(local);
    }

    /// Changes what this host says about itself on the channels that it opens from now on.
    pub fn introduce(&self, change: impl FnOnce(&mut Introduction)) {
        self.introduction.send_modify(change);
    }

    /// The lines of the listener that has these credentials.
    pub fn switchboard(&self) -> &Switchboard {
        &self.switchboard
    }

    pub fn introduction(&self) -> Introduction {
        *self.introduction.borrow()
    }

    pub fn current(&self) -> Arc<Identity> {
        self.identity.borrow().clone()
    }

    pub fn replace(&self, identity: Identity) {
        self.identity.send_replace(Arc::new(identity));
    }

    pub fn changes(&self) -> watch::Receiver<Arc<Identity>> {
        self.identity.subscribe()
    }
}
