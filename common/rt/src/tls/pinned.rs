//! Recognizes a cluster by the digest of its current CA, or of an earlier one.

use rustls::{
    CertificateError, ClientConfig, ConfigBuilder, DigitallySignedStruct, Error as TlsError, OtherError,
    SignatureScheme,
    client::{
        WantsClientCert, WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    crypto::CryptoProvider,
    pki_types::{CertificateDer, ServerName, UnixTime},
};
use shoal_common::trust::Trust;
use std::{error::Error, io, sync::Arc};

use super::{Purpose, SetupError, provider, roots, setup};
use crate::{peer::server_name, token::CaDigest};

/// Why a handshake with a pinned CA has refused the server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum WrongPeer {
    /// The server belongs to another cluster, or is an impostor.
    #[error("the manager's CA is not the one in the join token")]
    OtherCa,
    /// The server belongs to the cluster, but is no manager.
    #[error("the host's certificate is not a manager's")]
    OtherName,
}

impl WrongPeer {
    /// Searches an error and its causes.
    pub fn in_error(error: &(dyn Error + 'static)) -> Option<Self> {
        match error.downcast_ref() {
            Some(TlsError::Other(OtherError(own))) => own.downcast_ref().copied(),
            Some(TlsError::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) => Some(Self::OtherName),
            // The source of an `io::Error` skips the error that it wraps.
            Some(_) | None => match error.downcast_ref().and_then(io::Error::get_ref) {
                Some(wrapped) => Self::in_error(wrapped),
                None => Self::in_error(error.source()?),
            },
        }
    }
}

/// The limit of a server's chain: its own certificate, two roots, and the links from earlier CAs. Checking a longer
/// chain would only cost time.
const CHAIN: usize = 2 + 2 * Trust::ROTATIONS;

/// An old CA vouches for its successor by issuing a certificate for this name. It cannot sign the successor's CA
/// certificate, because its path length is 0 (RFC 5280 §4.2.1.9).
pub fn successor_name(successor: CaDigest) -> String {
    format!("{successor}.ca.shoal")
}

/// The configuration for a joining host, which has no certificate. It sends nothing before the CA's digest has matched.
pub fn joiner(ca: CaDigest) -> Result<Arc<ClientConfig>, SetupError> {
    let mut config = pinned(ca)?.with_no_client_auth();
    config.alpn_protocols = vec![Purpose::Calls.protocol()];
    Ok(Arc::new(config))
}

pub(super) fn pinned(ca: CaDigest) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, SetupError> {
    Ok(ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(setup)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(PinnedCa { ca, provider: provider() })))
}

/// Accepts a server whose certificate is valid under the CA with the pinned digest, or under one of its successors.
#[derive(Debug)]
struct PinnedCa {
    ca: CaDigest,
    provider: Arc<CryptoProvider>,
}

impl PinnedCa {
    fn under(&self, cas: &[&CertificateDer<'_>]) -> Result<Arc<WebPkiServerVerifier>, TlsError> {
        let cas = cas.iter().map(|ca| CertificateDer::from(ca.to_vec())).collect();
        let verifier = WebPkiServerVerifier::builder_with_provider(roots(cas)?, self.provider.clone()).build();
        verifier.map_err(|e| TlsError::General(e.to_string()))
    }

    fn successor<'c, 'd>(
        &self,
        of: &CertificateDer<'_>,
        sent: &'c [CertificateDer<'d>],
        now: UnixTime,
    ) -> Option<&'c CertificateDer<'d>> {
        let verifier = self.under(&[of]).ok()?;
        sent.iter().find(|candidate| {
            let name = server_name(successor_name(CaDigest::of(candidate)));
            sent.iter().any(|succession| verifier.verify_server_cert(succession, &[], &name, &[], now).is_ok())
        })
    }
}

impl ServerCertVerifier for PinnedCa {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, TlsError> {
        let sent = &intermediates[..intermediates.len().min(CHAIN)];
        let pinned = sent.iter().find(|c| CaDigest::of(c) == self.ca);
        let mut ca = pinned.ok_or_else(|| TlsError::Other(OtherError(Arc::new(WrongPeer::OtherCa))))?;
        let verify = |ca| self.under(&[ca])?.verify_server_cert(end_entity, &[], server_name, ocsp, now);
        for _ in 0..Trust::ROTATIONS {
            let Err(refusal) = verify(ca) else { return Ok(ServerCertVerified::assertion()) };
            ca = self.successor(ca, sent, now).ok_or(refusal)?;
        }
        verify(ca)
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        Err(TlsError::General("TLS 1.2 is not offered".to_owned()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        rustls::crypto::verify_tls13_signature(message, cert, signed, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
