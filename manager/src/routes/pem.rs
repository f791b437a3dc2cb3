//! Checks the certificates of routed names before the log gets them, and makes self-signed ones.

use data_encoding::BASE64;
use rcgen::{CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, KeyPair};
use rustls::{
    RootCertStore,
    client::verify_server_name,
    crypto::ring,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject as _},
    server::ParsedCertificate,
    sign::CertifiedKey,
};
use shoal_common::{Timestamp, file::Content, route::HostName};
use shoal_state::{Certificate, CertificateSource};
use time::{Duration, OffsetDateTime};
use x509_parser::{parse_x509_certificate, time::ASN1Time};

const SELF_SIGNED_LIFE: Duration = Duration::days(365);
/// The limit of a chain together with its key.
const MAX_BYTES: usize = 64 << 10;

pub(crate) fn chain(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let all: Vec<_> =
        CertificateDer::pem_slice_iter(pem).collect::<Result<_, _>>().map_err(|_| "its PEM is damaged")?;
    Some(all)
        .filter(|all| !all.is_empty())
        .ok_or_else(|| "it has no certificate: expected BEGIN CERTIFICATE".to_owned())
}

pub(crate) fn roots(pem: &str) -> Result<RootCertStore, String> {
    let mut roots = RootCertStore::empty();
    let added = chain(pem.as_bytes())?.into_iter().try_for_each(|der| roots.add(der));
    added.map(|()| roots).map_err(|error| format!("it has a certificate that cannot be used: {error}"))
}

/// Reads a chain and its key from one PEM text. The first certificate must be that of the name.
pub(crate) fn read(host: &HostName, source: CertificateSource, pem: &[u8]) -> Result<Certificate, String> {
    if pem.len() > MAX_BYTES {
        return Err(format!("it is larger than {} KiB", MAX_BYTES >> 10));
    }
    let key =
        PrivateKeyDer::from_pem_slice(pem).map_err(|_| "it has no private key: expected PEM, without a passphrase")?;
    let label = match key {
        PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
        PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
        _ => "PRIVATE KEY",
    };
    let key_text = encode(label, key.secret_der());
    let pair = CertifiedKey::from_der(chain(pem)?, key, &ring::default_provider()).map_err(|error| match error {
        rustls::Error::InconsistentKeys(_) => "its key is not that of its first certificate".to_owned(),
        other => format!("its key or its first certificate cannot be used: {other}"),
    })?;
    let own = pair.end_entity_cert().map_err(|error| error.to_string())?;
    let name = ServerName::try_from(host.as_str()).map_err(|error| error.to_string())?;
    let is_for_name = ParsedCertificate::try_from(own).and_then(|own| verify_server_name(&own, &name));
    is_for_name.map_err(|_| format!("its first certificate is not for {host}"))?;
    let (_, own) = parse_x509_certificate(own).map_err(|error| format!("its first certificate is damaged: {error}"))?;
    let at = |time: ASN1Time| Timestamp(u64::try_from(time.timestamp()).unwrap_or(0).saturating_mul(1000));
    Ok(Certificate {
        source,
        chain: pair.cert.iter().map(|der| encode("CERTIFICATE", der)).collect(),
        key: Content(key_text.into_bytes()),
        not_before: at(own.validity().not_before),
        not_after: at(own.validity().not_after),
        suggested_renewal: None,
    })
}

fn encode(label: &str, der: &[u8]) -> String {
    let lines: String = der.chunks(48).map(|line| BASE64.encode(line) + "\n").collect();
    format!("-----BEGIN {label}-----\n{lines}-----END {label}-----\n")
}

pub(crate) fn self_signed(host: &HostName) -> Result<Certificate, String> {
    read(host, CertificateSource::SelfSigned, sign(host).map_err(|error| error.to_string())?.as_bytes())
}

fn sign(host: &HostName) -> Result<String, rcgen::Error> {
    let (key, mut params) = (KeyPair::generate()?, CertificateParams::new([host.to_string()])?);
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, "Shoal self-signed");
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    // A client's clock may be slow.
    params.not_before = OffsetDateTime::now_utc() - Duration::HOUR;
    params.not_after = params.not_before + SELF_SIGNED_LIFE;
    Ok(params.self_signed(&key)?.pem() + &key.serialize_pem())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_chain_for_the_name_with_its_own_key_is_taken() {
        let [a, b]: [HostName; 2] = ["a.test", "b.test"].map(|name| name.parse().unwrap());
        let [own, other] = [&a, &a].map(|host| self_signed(host).unwrap());
        let with = |host, key: &[u8]| read(host, CertificateSource::SelfSigned, &[key, own.chain.as_bytes()].concat());
        assert_eq!(with(&a, &own.key.0), Ok(own.clone()));
        assert_eq!(with(&b, &own.key.0).unwrap_err(), "its first certificate is not for b.test");
        assert!(with(&a, &other.key.0).unwrap_err().starts_with("its key is not that of"));
        assert!(with(&a, b"").unwrap_err().starts_with("it has no private key"));
        assert!(read(&a, CertificateSource::SelfSigned, &own.key.0).unwrap_err().starts_with("it has no certificate"));
    }
}
