//! Joins a simulated host to the cluster as a real one joins: with a token and its own key.

use std::{net::Ipv4Addr, sync::Arc, time::Duration};

use anyhow::Context as _;
use rcgen::{CertificateParams, KeyPair};
use shoal_common::{
    Level, Mtu,
    node::NodeDescription,
    service::Amount,
    tunnel::{HostTunnel, PublicKey},
};
use shoal_proto::pb::{self, certificate_authority_client::CertificateAuthorityClient};
use shoal_rt::{Backoff, Identity, peer::MANAGER_NAME, tls};
use tokio::time::{sleep, timeout};

use super::{Common, NAME, session::Host, wire};
use crate::stage::FIRST_ADDRESS;

/// The same limit as in `shoal join`.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);
/// Managers refuse joins while they are overloaded; a user would try again too.
const TRIES: usize = 10;
const RETRY: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(3));

/// Joins through one manager after another, and starts a session.
pub(super) async fn join(number: usize, common: Arc<Common>) -> anyhow::Result<Arc<Host>> {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let address = Ipv4Addr::from_bits(FIRST_ADDRESS.to_bits() + u32::try_from(number)?);
    let mut backoff = Backoff::new(RETRY.0, RETRY.1);
    let mut failure = None;
    for attempt in 0..TRIES {
        match timeout(ANSWER_TIMEOUT, ask(number, attempt, address, &key, &common)).await {
            Ok(Ok(identity)) => return Ok(Host::start(identity, address, description(number, address), common)),
            Ok(Err(error)) => failure = Some(error),
            Err(elapsed) => failure = Some(elapsed.into()),
        }
        sleep(backoff.delay()).await;
    }
    Err(failure.context("there is a try")?).with_context(|| format!("host {number} cannot join after {TRIES} tries"))
}

async fn ask(
    number: usize,
    attempt: usize,
    address: Ipv4Addr,
    key: &KeyPair,
    common: &Common,
) -> anyhow::Result<Identity> {
    let manager = common.managers.values().cycle().nth(number % common.managers.len() + attempt);
    let config = tls::joiner(common.token.ca)?;
    let received = Arc::clone(&common.tally.wire);
    let channel =
        wire::connect(address, *manager.context("no manager")?, MANAGER_NAME.to_owned(), config, received).await?;
    let request = pb::JoinRequest {
        secret: common.token.secret.clone(),
        signing_request_der: CertificateParams::default().serialize_request(key)?.der().to_vec(),
        description: Some(description(number, address).into()),
        availability: pb::Availability::Active.into(),
        is_direct: false,
    };
    let granted = CertificateAuthorityClient::new(channel).join(request).await?.into_inner();
    Ok(Identity::new(key.serialize_der(), granted.certificate_der, granted.ca_der)?)
}

/// An encrypted cluster admits a host only with a key of its own. A program that knows no such field ignores it.
fn tunnel(address: Ipv4Addr) -> HostTunnel {
    let key = PublicKey(std::array::from_fn(|nth| address.octets()[nth % 4]));
    HostTunnel { passes_trial: true, ..HostTunnel::with(key) }
}

/// Has no default bridge, because that would take a subnet for each host.
fn description(number: usize, address: Ipv4Addr) -> NodeDescription {
    NodeDescription {
        boot_id: None,
        unplugged: Vec::new(),
        tunnel: Some(tunnel(address)),
        keys: Default::default(),
        generic: Default::default(),
        routes: Vec::new(),
        conditions: Vec::new(),
        hostname: format!("{NAME}{number}"),
        control_addr: (address, 2377).into(),
        vtep: address.into(),
        underlay_mtu: Mtu::ETHERNET,
        underlay: Vec::new(),
        capacity: Amount { nano_cpus: 64_000_000_000, memory_bytes: 256 << 30 },
        os: "linux".to_owned(),
        arch: std::env::consts::ARCH.to_owned(),
        version: shoal_common::VERSION.to_owned(),
        level: Level::KNOWN,
        addresses: vec![address.into()],
        default_bridge: None,
        floating: Default::default(),
        own: Default::default(),
        supports_mesh: true,
        unreached: Default::default(),
        unreached_only: Default::default(),
    }
}
