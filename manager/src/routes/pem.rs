//! Checks the certificates of routed names before the log gets them, and makes self-signed ones.

mod blocks;
#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod tests;

use rcgen::{CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose};
use rustls::{
    RootCertStore,
    client::verify_server_name,
    crypto::aws_lc_rs::sign::any_supported_type,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName},
    server::ParsedCertificate,
};
use shoal_common::{Timestamp, file::Content, route::HostName, text::cut};
use shoal_state::{Certificate, CertificateSource};
use time::{Duration, OffsetDateTime};
use x509_parser::{
    certificate::X509Certificate, extensions::GeneralName, oid_registry::OID_SIG_ED25519, parse_x509_certificate,
    prelude::FromDer as _, public_key::PublicKey, time::ASN1Time, x509::SubjectPublicKeyInfo,
};

use blocks::Blocks;
pub(crate) use blocks::encode_certificate;

const SELF_SIGNED_LIFE: Duration = Duration::days(365);
/// The limit of a chain together with its key.
const MAX_BYTES: usize = 64 << 10;
/// How much of the names in a certificate is shown.
const SHOWN_BYTES: usize = 100;

/// The certificates in a text, in its order. There is at least one.
pub(crate) fn chain(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    Ok(Blocks::read(pem)?.certificates()?.to_vec())
}

pub(crate) fn roots(pem: &str) -> Result<RootCertStore, String> {
    let mut roots = RootCertStore::empty();
    let added = chain(pem.as_bytes())?.into_iter().try_for_each(|der| roots.add(der));
    added.map(|()| roots).map_err(|error| format!("it has a certificate that cannot be used: {error}"))
}

/// Reads the certificate of a name, its key and its chain from one PEM text, which may have them in any order.
pub(crate) fn read(host: &HostName, source: CertificateSource, pem: &[u8]) -> Result<Certificate, String> {
    if pem.len() > MAX_BYTES {
        return Err(format!("it is larger than {} KiB", MAX_BYTES >> 10));
    }
    let blocks = Blocks::read(pem)?;
    let mut all: Vec<Parsed<'_>> = Vec::new();
    for (number, der) in (1..).zip(blocks.certificates()?) {
        let (_, fields) = parse_x509_certificate(der).map_err(|_| format!("its certificate {number} is damaged"))?;
        if all.iter().all(|other| other.der != der) {
            all.push(Parsed { der, fields });
        }
    }
    let (index, key) = own_certificate(host, &all, blocks.keys()?)?;
    let own = all.remove(index);
    if own.fields.extended_key_usage().ok().flatten().is_some_and(|usage| !usage.value.server_auth) {
        return Err("its certificate is not for servers".to_owned());
    }
    let (validity, chain) = (own.fields.validity().clone(), ordered(own, all));
    // Clients need the certificate of the issuer, unless that is a root. They may know a newer one of any CA above it.
    let issuer = chain.get(1).filter(|it| it.has_issued(&chain[0]) && !it.has_issued(it));
    let not_after = issuer.map_or(validity.not_after, |it| it.fields.validity().not_after.min(validity.not_after));
    if not_after < validity.not_before {
        return Err("the certificate of its issuer has expired: take the chain that came with it".to_owned());
    }
    let at = |time: ASN1Time| Timestamp(u64::try_from(time.timestamp()).unwrap_or(0).saturating_mul(1000));
    Ok(Certificate {
        source,
        key: Content(blocks::encode_key(key).into_bytes()),
        not_before: at(validity.not_before),
        not_after: at(not_after),
        chain: chain.iter().map(|it| encode_certificate(it.der)).collect(),
        suggested_renewal: None,
    })
}

struct Parsed<'a> {
    der: &'a CertificateDer<'static>,
    fields: X509Certificate<'a>,
}

impl Parsed<'_> {
    fn names(&self) -> Vec<&str> {
        let extension = self.fields.subject_alternative_name().ok().flatten();
        let all = extension.into_iter().flat_map(|it| &it.value.general_names);
        all.filter_map(|name| if let GeneralName::DNSName(name) = name { Some(*name) } else { None }).collect()
    }

    fn has_issued(&self, other: &Self) -> bool {
        self.fields.subject().as_raw() == other.fields.issuer().as_raw()
    }

    fn covers(&self, host: &HostName) -> bool {
        if host.is_wildcard() {
            return self.names().iter().any(|name| name.eq_ignore_ascii_case(host.as_str()));
        }
        let both = ParsedCertificate::try_from(self.der).ok().zip(ServerName::try_from(host.as_str()).ok());
        both.is_some_and(|(certificate, name)| verify_server_name(&certificate, &name).is_ok())
    }
}

/// Finds the certificate of the name, and its key. Of several, it takes the one that lasts longest.
fn own_certificate<'k>(
    host: &HostName,
    all: &[Parsed<'_>],
    keys: &'k [PrivateKeyDer<'static>],
) -> Result<(usize, &'k PrivateKeyDer<'static>), String> {
    let keys = Vec::from_iter(keys.iter().filter_map(|key| Some((key, public_key(key)?))));
    if keys.is_empty() {
        return Err("its key cannot be used: expected RSA of 2048 to 4096 bits, P-256, P-384 or Ed25519".to_owned());
    }
    let key_of = |it: &Parsed<'_>| keys.iter().find(|(_, public)| public == it.fields.public_key().raw);
    let with_key = Vec::from_iter(all.iter().enumerate().filter_map(|(index, it)| Some((index, it, key_of(it)?.0))));
    let own = with_key.iter().filter(|(_, it, _)| it.covers(host));
    if let Some((index, _, key)) = own.max_by_key(|(_, it, _)| it.fields.validity().not_after.timestamp()) {
        return Ok((*index, key));
    }
    let Some((_, other, _)) = with_key.first().filter(|_| !all.iter().any(|it| it.covers(host))) else {
        return Err("its key does not belong to its certificate".to_owned());
    };
    Err(match other.names().join(", ") {
        names if names.is_empty() => "its certificate has no DNS name as subjectAltName, which clients need".to_owned(),
        names => format!("its certificate is for {}, and not for {host}", shown(&names)),
    })
}

/// `None` unless the proxies of all hosts can sign with the key. Those of the last release lack P-521, ML-DSA and longer
/// RSA keys.
fn public_key(key: &PrivateKeyDer<'_>) -> Option<Vec<u8>> {
    let public = any_supported_type(key).ok()?.public_key()?.to_vec();
    let (_, info) = SubjectPublicKeyInfo::from_der(&public).ok()?;
    let is_usable = match info.parsed() {
        Ok(PublicKey::RSA(rsa)) => rsa.key_size() <= 4096,
        Ok(PublicKey::EC(point)) => point.key_size() <= 384,
        _ => info.algorithm.algorithm == OID_SIG_ED25519,
    };
    is_usable.then_some(public)
}

/// Puts each certificate before its issuer. Other CAs come last, because a client may find another path through them.
fn ordered<'a>(own: Parsed<'a>, mut others: Vec<Parsed<'a>>) -> Vec<Parsed<'a>> {
    others.retain(|it| it.fields.public_key().raw != own.fields.public_key().raw);
    // Of two certificates of one CA, the one that lasts longer counts.
    others.sort_by_key(|it| std::cmp::Reverse(it.fields.validity().not_after));
    let mut chain = vec![own];
    while let Some(next) = chain.last().and_then(|last| others.iter().position(|it| it.has_issued(last))) {
        chain.push(others.remove(next));
    }
    chain.extend(others.into_iter().filter(|it| it.fields.is_ca()));
    chain
}

/// Who has signed a certificate, such as `Let's Encrypt R11`.
pub(crate) fn issuer(certificate: &Certificate) -> Option<String> {
    let chain = chain(certificate.chain.as_bytes()).ok()?;
    let (_, own) = parse_x509_certificate(chain.first()?).ok()?;
    let organization = own.issuer().iter_organization().find_map(|it| it.as_str().ok()).unwrap_or_default();
    let name = own.issuer().iter_common_name().find_map(|it| it.as_str().ok()).unwrap_or_default();
    Some(if name.contains(organization) { shown(name) } else { shown(format!("{organization} {name}").trim()) })
}

fn shown(text: &str) -> String {
    cut(text.replace(char::is_control, " "), SHOWN_BYTES)
}

pub(crate) fn self_signed(host: &HostName) -> Result<Certificate, String> {
    read(host, CertificateSource::SelfSigned, sign(host).map_err(|error| error.to_string())?.as_bytes())
}

fn sign(host: &HostName) -> Result<String, rcgen::Error> {
    let (key, mut params) = (rcgen::KeyPair::generate()?, CertificateParams::new([host.to_string()])?);
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, "Shoal self-signed");
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    // A client's clock may be slow.
    params.not_before = OffsetDateTime::now_utc() - Duration::HOUR;
    params.not_after = params.not_before + SELF_SIGNED_LIFE;
    Ok(params.self_signed(&key)?.pem() + &key.serialize_pem())
}
