//! TLS 1.3 between hosts, both sides with certificates of the cluster's CA.

mod pinned;
pub(crate) mod user;

use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error as TlsError, RootCertStore,
    ServerConfig, SignatureScheme,
    client::danger::HandshakeSignatureValid,
    crypto::CryptoProvider,
    pki_types::{CertificateDer, UnixTime},
    server::{
        WebPkiClientVerifier,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};
use std::{sync::Arc, time::Duration};

use crate::{identity::Identity, peer::PeerIdentity};

pub use pinned::{WrongPeer, joiner, successor_name};

/// What a connection is for. The client says so in the handshake (ALPN, RFC 7301), and the server divides its
/// connections by it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    Calls,
    /// Messages between members of the Raft group.
    Raft,
    /// The heartbeats of an agent, which must not wait behind its assignments.
    Heartbeats,
}

impl Purpose {
    const ALL: [Self; 3] = [Self::Heartbeats, Self::Calls, Self::Raft];

    /// The ALPN name of this purpose. All of them speak HTTP/2.
    fn protocol(self) -> Vec<u8> {
        match self {
            Self::Calls => b"h2".to_vec(),
            Self::Raft => b"shoal-raft".to_vec(),
            Self::Heartbeats => b"shoal-heartbeats".to_vec(),
        }
    }

    /// The purpose for a negotiated ALPN name. `None` if the peers have agreed on none.
    pub(crate) fn agreed(protocol: Option<&[u8]>) -> Option<Self> {
        Self::ALL.into_iter().find(|purpose| protocol == Some(&purpose.protocol()))
    }
}

#[derive(Debug, thiserror::Error)]
#[error("cannot set up TLS from this node's certificate: {0}")]
pub struct SetupError(String);

fn setup(e: impl std::fmt::Display) -> SetupError {
    SetupError(e.to_string())
}

/// The cryptography of every TLS connection.
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}

fn roots(cas: Vec<CertificateDer<'static>>) -> Result<Arc<RootCertStore>, TlsError> {
    let mut store = RootCertStore::empty();
    cas.into_iter().try_for_each(|ca| store.add(ca))?;
    Ok(Arc::new(store))
}

/// The certificate chain that a server sends. Joining hosts and users know only the digest of a CA, which may be an
/// earlier one.
fn chain(identity: &Identity) -> Vec<CertificateDer<'static>> {
    let lineage = identity.trust.lineage.iter().map(|certificate| certificate.0.clone().into());
    [identity.certificate.clone()].into_iter().chain(identity.roots()).chain(lineage).collect()
}

/// The server's TLS configuration. It accepts a client with no certificate (a joining host) or an expired one (a host
/// that was off for long). The calls of such clients are limited later ([`crate::Peer::identity`] is `None`). It also
/// accepts a user's certificate, whose connection goes to the server for users. Any other invalid certificate is refused.
pub fn server(identity: &Identity) -> Result<Arc<ServerConfig>, SetupError> {
    let verifier = WebPkiClientVerifier::builder_with_provider(roots(identity.roots()).map_err(setup)?, provider())
        .allow_unauthenticated()
        .build()
        .map_err(setup)?;
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(setup)?
        .with_client_cert_verifier(Arc::new(Lenient(verifier)))
        .with_single_cert(chain(identity), identity.key())
        .map_err(setup)?;
    config.alpn_protocols = Purpose::ALL.map(Purpose::protocol).into();
    Ok(Arc::new(config))
}

/// Accepts the certificates that the wrapped verifier accepts, those whose only fault is that they have expired or are not valid
/// yet, and those of users.
#[derive(Debug)]
struct Lenient(Arc<dyn ClientCertVerifier>);

impl ClientCertVerifier for Lenient {
    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, TlsError> {
        if user::key_of(end_entity).is_some() {
            return Ok(ClientCertVerified::assertion());
        }
        let verified = self.0.verify_client_cert(end_entity, intermediates, now);
        let expired = matches!(
            verified,
            Err(TlsError::InvalidCertificate(
                CertificateError::Expired
                    | CertificateError::ExpiredContext { .. }
                    | CertificateError::NotValidYet
                    | CertificateError::NotValidYetContext { .. }
            ))
        );
        let life = PeerIdentity::of_certificate(end_entity).map(|(_, life)| life);
        let (true, Ok((issued, _))) = (expired, life) else { return verified };
        let then = UnixTime::since_unix_epoch(Duration::from_millis(issued.0));
        self.0.verify_client_cert(end_entity, intermediates, then)
    }

    fn offer_client_auth(&self) -> bool {
        self.0.offer_client_auth()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.0.client_auth_mandatory()
    }

    /// If the server named its CA, clients in Go and Java would withhold a self-signed certificate.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        self.0.verify_tls12_signature(message, cert, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        self.0.verify_tls13_signature(message, cert, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

/// The configuration with which a node of the cluster connects to another.
pub fn client(identity: &Identity, purpose: Purpose) -> Result<Arc<ClientConfig>, SetupError> {
    let mut provider = provider();
    if purpose == Purpose::Raft {
        // A manager of 0.5 gives Raft its own queue only if the first message has at most 1,024 bytes. Later ones ask for
        // the post-quantum key in a second round trip.
        Arc::make_mut(&mut provider).kx_groups.sort_by_key(|group| group.name() != rustls::NamedGroup::X25519);
    }
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(setup)?
        .with_root_certificates(roots(identity.roots()).map_err(setup)?)
        .with_client_auth_cert(vec![identity.certificate.clone()], identity.key())
        .map_err(setup)?;
    config.alpn_protocols = vec![purpose.protocol()];
    Ok(Arc::new(config))
}
