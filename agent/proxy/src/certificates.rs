//! Chooses a certificate by the name in a client's handshake (SNI).

use parking_lot::Mutex;
use rustls::{
    ServerConfig,
    crypto::aws_lc_rs::Ticketer,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};
use serde::{Deserialize, Serialize};
use shoal_common::{file::Content, route::HostName};
use shoal_rt::tls::provider;
use std::{
    collections::{BTreeMap, HashMap},
    error::Error,
    sync::Arc,
};
use tokio::sync::watch;

use crate::table::Table;

pub(crate) const H2: &[u8] = b"h2";

/// A certificate chain and its key, as PEM.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyPair {
    pub chain: String,
    pub key: Content,
}

#[derive(Debug)]
pub(crate) struct Certificates {
    named: Mutex<HashMap<HostName, Arc<CertifiedKey>>>,
    /// For a handshake without a known name, as that of a load balancer. It is self-signed, and names no route.
    fallback: Arc<CertifiedKey>,
    table: watch::Receiver<Arc<Table>>,
}

impl Certificates {
    pub(crate) fn new(table: watch::Receiver<Arc<Table>>) -> Result<Self, Box<dyn Error + Send + Sync>> {
        let key = rcgen::KeyPair::generate()?;
        let made = rcgen::CertificateParams::new(["shoal.invalid".to_owned()])?.self_signed(&key)?;
        let pair = KeyPair { chain: made.pem(), key: Content(key.serialize_pem().into()) };
        Ok(Self { named: Mutex::default(), fallback: load(&pair, None)?, table })
    }

    pub(crate) fn has_any(&self) -> bool {
        !self.named.lock().is_empty()
    }

    pub(crate) fn replace(&self, all: &BTreeMap<HostName, KeyPair>) {
        let before = self.named.lock().clone();
        let usable = all.iter().filter_map(|(host, pair)| {
            let key = load(pair, before.get(host));
            Some((
                host.clone(),
                key.inspect_err(|error| tracing::warn!(%host, %error, "cannot use a certificate")).ok()?,
            ))
        });
        let usable = usable.collect();
        *self.named.lock() = usable;
    }

    pub(crate) fn server(self: Arc<Self>) -> Result<ServerConfig, rustls::Error> {
        let builder = ServerConfig::builder_with_provider(provider());
        let mut config = builder.with_safe_default_protocol_versions()?.with_no_client_auth().with_cert_resolver(self);
        config.alpn_protocols = vec![H2.to_vec(), b"http/1.1".to_vec(), b"http/1.0".to_vec()];
        config.ticketer = Ticketer::new()?;
        Ok(config)
    }
}

/// Reading a key takes long, so it stays if the chain is that of `before`.
fn load(pair: &KeyPair, before: Option<&Arc<CertifiedKey>>) -> Result<Arc<CertifiedKey>, Box<dyn Error + Send + Sync>> {
    let chain: Vec<_> = CertificateDer::pem_slice_iter(pair.chain.as_bytes()).collect::<Result<_, _>>()?;
    if let Some(same) = before.filter(|it| it.cert == chain) {
        return Ok(Arc::clone(same));
    }
    Ok(Arc::new(CertifiedKey::from_der(chain, PrivateKeyDer::from_pem_slice(&pair.key.0)?, &provider())?))
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let (named, name) = (self.named.lock(), hello.server_name().unwrap_or_default().trim_end_matches('.'));
        // A name keeps its certificate after its last route, when a wildcard may serve it.
        let wildcard = || named.get(HostName::wildcard_of(name)?.as_str());
        let own = if self.table.borrow().has_site(name) { named.get(name) } else { wildcard().or(named.get(name)) };
        // Without any certificate, a failed handshake sends clients to another host.
        own.or((!named.is_empty()).then_some(&self.fallback)).cloned()
    }
}
