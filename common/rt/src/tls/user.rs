//! TLS between a user and a manager. The user's certificate is self-signed: the managers look its key up at each call, so
//! it needs no revocation, and outlives a rotation of the CA.

use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error as TlsError, ServerConfig,
    SignatureScheme,
    client::danger::HandshakeSignatureValid,
    crypto::CryptoProvider,
    pki_types::{CertificateDer, PrivateKeyDer, UnixTime},
    server::danger::{ClientCertVerified, ClientCertVerifier},
};
use sha2::{Digest as _, Sha256};
use shoal_common::user::KeyDigest;
use std::sync::Arc;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::{SetupError, chain, pinned::pinned, provider, setup};
use crate::{Identity, token::CaDigest};

/// The ALPN name with which Shoal's own client connects to the port of the hosts. The protocol is HTTP/2. Other clients offer
/// `h2`, as hosts do.
pub(crate) const PROTOCOL: &[u8] = b"shoal-user";

pub(crate) fn server(identity: &Identity) -> Result<Arc<ServerConfig>, SetupError> {
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(setup)?
        .with_client_cert_verifier(Arc::new(AnyKey(provider())))
        .with_single_cert(chain(identity), identity.key())
        .map_err(setup)?;
    config.alpn_protocols = vec![PROTOCOL.to_vec()];
    Ok(Arc::new(config))
}

pub(crate) fn client(pair: &rcgen::KeyPair, ca: CaDigest) -> Result<Arc<ClientConfig>, SetupError> {
    let certificate = rcgen::CertificateParams::default().self_signed(pair).map_err(setup)?;
    let private = PrivateKeyDer::Pkcs8(pair.serialize_der().into());
    let mut config = pinned(ca)?.with_client_auth_cert(vec![certificate.der().clone()], private).map_err(setup)?;
    config.alpn_protocols = vec![PROTOCOL.to_vec()];
    Ok(Arc::new(config))
}

/// The key of a user's certificate, which is one that names itself as its issuer. A node's certificate names the CA.
///
/// The handshake and the choice of a server both ask this function. So a certificate that no CA has signed never counts as a
/// node's, whatever names it has.
pub(crate) fn key_of(certificate: &[u8]) -> Option<KeyDigest> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    let is_own = certificate.issuer().as_raw() == certificate.subject().as_raw();
    is_own.then(|| KeyDigest(Sha256::digest(certificate.public_key().raw).into()))
}

/// Only checks that the client has the private key of its certificate.
#[derive(Debug)]
struct AnyKey(Arc<CryptoProvider>);

impl ClientCertVerifier for AnyKey {
    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, TlsError> {
        key_of(certificate).map(|_| ClientCertVerified::assertion()).ok_or(CertificateError::UnknownIssuer.into())
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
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
        rustls::crypto::verify_tls13_signature(message, cert, signed, &self.0.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519, SignatureScheme::ECDSA_NISTP256_SHA256]
    }
}
