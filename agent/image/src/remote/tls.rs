//! Which certificates of a registry this host trusts, and which client certificate it presents.
//!
//! Three sources are combined: the system's trust store, the registry's settings, and Docker's `certs.d`.

use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject as _},
    server::ParsedCertificate,
    sign::{CertifiedKey, SingleCertAndKey},
};
use shoal_common::registry::RegistrySettings;
use shoal_rt::tls::provider;
use std::{fs, io, path::Path, sync::Arc};
use x509_parser::{certificate::X509Certificate, parse_x509_certificate};

/// This directory has a subdirectory for each registry, named `HOST[:PORT]`.
pub(super) const CERTS_D: &str = "/etc/docker/certs.d";

/// The certificates that were configured for one registry.
#[derive(Debug, Default)]
pub(super) struct Certificates {
    trusted: Vec<CertificateDer<'static>>,
    client: Option<CertifiedKey>,
}

impl Certificates {
    pub(super) fn of(settings: &RegistrySettings) -> Result<Self, String> {
        let trusted = settings.ca.as_ref().map(|pem| authorities(pem.as_bytes()).map_err(|e| format!("--ca {e}")));
        let client = settings
            .client
            .as_ref()
            .map(|own| identity(("--cert", own.cert.as_bytes()), ("--key", own.key.as_bytes())));
        Ok(Self { trusted: trusted.transpose()?.unwrap_or_default(), client: client.transpose()? })
    }

    /// Adds each `*.crt` as trusted, and the first `*.cert` with its `*.key` unless there is a client certificate.
    pub(super) fn add_directory(&mut self, dir: &Path) -> Result<(), String> {
        let read = |path: &Path| fs::read(path).map_err(|e| format!("cannot read {}: {e}", path.display()));
        let mut paths: Vec<_> = match fs::read_dir(dir) {
            Ok(entries) => entries.flatten().map(|entry| entry.path()).collect(),
            // Without root, Docker's directories may be unreadable.
            Err(e) if matches!(e.kind(), io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied) => return Ok(()),
            Err(e) => return Err(format!("cannot read {}: {e}", dir.display())),
        };
        paths.sort();
        for path in paths {
            let name = path.to_string_lossy();
            if name.ends_with(".crt") {
                self.trusted.extend(authorities(&read(&path)?).map_err(|e| format!("{name} {e}"))?);
            } else if name.ends_with(".cert") && self.client.is_none() {
                let key = path.with_extension("key");
                self.client = Some(identity((&name, &read(&path)?), (&key.to_string_lossy(), &read(&key)?))?);
            }
        }
        Ok(())
    }

    /// Reads the system's trust store, which may be empty: plain HTTP and a registry's own CA work without it.
    pub(super) fn config(mut self) -> ClientConfig {
        self.trusted.extend(rustls_native_certs::load_native_certs().certs);
        let provider = provider();
        let verifier = Verifier::new(self.trusted, provider.signature_verification_algorithms);
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("the provider has cipher suites for TLS 1.2 and 1.3")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        match self.client {
            Some(own) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own))),
            None => builder.with_no_client_auth(),
        }
    }
}

fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    match all.ok().filter(|all| all.iter().all(|der| parse_x509_certificate(der).is_ok())) {
        None => Err("has a damaged certificate".to_owned()),
        Some(all) if all.is_empty() => Err("has no certificate: expected PEM, with BEGIN CERTIFICATE".to_owned()),
        Some(all) => Ok(all),
    }
}

fn authorities(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let all = certificates(pem)?;
    let usable = all.iter().try_for_each(|der| RootCertStore::empty().add(der.clone()));
    usable.map(|()| all).map_err(|e| format!("has a certificate that cannot be used: {e}"))
}

/// Parses a client certificate and its key. Each argument has a file's name, for errors, and its content.
fn identity((cert_name, cert): (&str, &[u8]), (key_name, key): (&str, &[u8])) -> Result<CertifiedKey, String> {
    let chain = certificates(cert).map_err(|e| format!("{cert_name} {e}"))?;
    let key = PrivateKeyDer::from_pem_slice(key)
        .map_err(|_| format!("{key_name} has no private key: expected PEM, without a passphrase"))?;
    let key = provider().key_provider.load_private_key(key).map_err(|_| {
        format!("{key_name} cannot be used: expected RSA of 2048 to 4096 bits, ECDSA on P-256 or P-384, or Ed25519")
    })?;
    // rustls' own comparison refuses certificates of version 1, which `openssl x509 -req` writes and servers accept.
    let public = parse_x509_certificate(&chain[0]).ok().map(|(_, own)| own.tbs_certificate.subject_pki.raw);
    if key.public_key().as_deref() != public {
        return Err(format!("{key_name} is not the key of the first certificate in {cert_name}"));
    }
    Ok(CertifiedKey::new(chain, key))
}

/// The usual verification, except that a server may present a certificate that is itself trusted, as OpenSSL and Go allow. webpki
/// refuses such a certificate if it says `CA:TRUE`, as those of `openssl req -x509` do.
#[derive(Debug)]
struct Verifier {
    trusted: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    fn new(trusted: Vec<CertificateDer<'static>>, algorithms: WebPkiSupportedAlgorithms) -> Self {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().cloned());
        Self { trusted, roots, algorithms }
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        shown: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let parsed = ParsedCertificate::try_from(shown)?;
        let (_, fields) = parse_x509_certificate(shown).map_err(|_| CertificateError::BadEncoding)?;
        if self.trusted.iter().any(|trusted| trusted.as_ref() == shown.as_ref()) {
            check_validity(&fields, now)?;
            if !has_only_the_common_name(&fields, name) {
                verify_server_name(&parsed, name)?;
            }
        } else if fields.is_ca() {
            // Without this, the error would be `CaUsedAsEndEntity`, which does not tell the user that trusting the
            // certificate helps.
            return Err(CertificateError::UnknownIssuer.into());
        } else {
            verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, intermediates, now, self.algorithms.all)?;
            verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

fn check_validity(certificate: &X509Certificate<'_>, now: UnixTime) -> Result<(), CertificateError> {
    let (validity, now) = (certificate.validity(), i64::try_from(now.as_secs()).unwrap_or(i64::MAX));
    match now {
        _ if now < validity.not_before.timestamp() => Err(CertificateError::NotValidYet),
        _ if now > validity.not_after.timestamp() => Err(CertificateError::Expired),
        _ => Ok(()),
    }
}

/// `openssl req -x509` writes no subjectAltName by default. The common name then counts, as it does for curl.
fn has_only_the_common_name(certificate: &X509Certificate<'_>, name: &ServerName<'_>) -> bool {
    let mut common = certificate.subject().iter_common_name().filter_map(|common| common.as_str().ok());
    matches!(certificate.subject_alternative_name(), Ok(None))
        && common.any(|common| common.eq_ignore_ascii_case(&name.to_str()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair, date_time_ymd};
    use std::time::Duration;

    /// Creates a certificate with `CA:TRUE` that is valid from 2020 to 2030.
    fn self_signed(alternative_names: &[&str]) -> (rcgen::Certificate, KeyPair) {
        let names: Vec<String> = alternative_names.iter().map(|name| (*name).to_owned()).collect();
        let (mut params, key) = (CertificateParams::new(names).unwrap(), KeyPair::generate().unwrap());
        params.distinguished_name.push(DnType::CommonName, "common.test");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        (params.not_before, params.not_after) = (date_time_ymd(2020, 1, 1), date_time_ymd(2030, 1, 1));
        (params.self_signed(&key).unwrap(), key)
    }

    #[test]
    fn a_trusted_self_signed_certificate_counts_for_its_names_and_its_time_only() {
        let [named, bare, stranger] =
            [&["r.test"][..], &[], &["r.test"]].map(|names| self_signed(names).0.der().clone());
        let verifier = Verifier::new(vec![named.clone(), bare.clone()], provider().signature_verification_algorithms);
        for (shown, name, year, verdict) in [
            (&named, "r.test", 2025, "Ok"),
            (&named, "other.test", 2025, "NotValidForName"),
            (&named, "common.test", 2025, "NotValidForName"),
            (&named, "r.test", 2019, "NotValidYet"),
            (&named, "r.test", 2031, "Expired"),
            (&bare, "common.test", 2025, "Ok"),
            (&bare, "r.test", 2025, "NotValidForName"),
            (&stranger, "r.test", 2025, "UnknownIssuer"),
        ] {
            let now = UnixTime::since_unix_epoch(Duration::from_secs((year - 1970) * 365 * 86_400));
            let got = format!("{:?}", verifier.verify_server_cert(shown, &[], &name.try_into().unwrap(), &[], now));
            assert!(got.contains(verdict), "{name} in {year}: {got}");
        }
    }

    #[test]
    fn a_directory_of_certs_d_gives_authorities_and_a_client_certificate() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, pem: &str| fs::write(dir.path().join(name), pem).unwrap();
        let read = || {
            let mut found = Certificates::default();
            found.add_directory(dir.path()).map(|()| (found.trusted.len(), found.client.is_some()))
        };
        let ((one, key), (other, other_key)) = (self_signed(&[]), self_signed(&[]));
        write("ca.crt", &(one.pem() + &other.pem()));
        write("README", "ignored");
        assert_eq!(read(), Ok((2, false)));
        write("client.cert", &one.pem());
        assert!(read().unwrap_err().contains("client.key"));
        write("client.key", &other_key.serialize_pem());
        assert!(read().unwrap_err().contains("client.key is not the key of"));
        write("client.key", &key.serialize_pem());
        assert_eq!(read(), Ok((2, true)));
        write("empty.crt", "");
        assert!(read().unwrap_err().contains("empty.crt has no certificate"));
    }
}
