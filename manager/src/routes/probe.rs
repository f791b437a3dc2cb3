//! Fetches the answer to a challenge through a name, as a CA would. Unlike an order, that counts against no limit.

use futures::future::join_all;
use reqwest::redirect::Policy;
use shoal_common::route::{CHALLENGE_PATH, HostName};
use shoal_rt::connect::root_cause;
use std::{collections::BTreeSet, net::IpAddr, time::Duration};

use super::proxies::client_at;

const TIMEOUT: Duration = Duration::from_secs(5);
const MAX_REDIRECTS: usize = 2;
/// How many addresses of a name are asked.
const MAX_ASKED: usize = 8;

/// An address at which no proxy of this cluster answers.
#[derive(Debug)]
pub(crate) struct Miss {
    pub(crate) address: IpAddr,
    /// It never quotes the answer, because any user who may deploy can have any address asked.
    pub(crate) why: String,
    is_connected: bool,
}

/// The first of the name's addresses that does not lead to a proxy. The CA may choose any of them.
pub(crate) async fn first_miss(host: &HostName, addresses: &BTreeSet<IpAddr>, thumbprint: &str) -> Option<Miss> {
    let answers = join_all(addresses.iter().take(MAX_ASKED).map(|address| ask(host, *address, thumbprint))).await;
    // This host may lack IPv6. Let's Encrypt too falls back to IPv4 if it cannot connect.
    let has_v4 = addresses.iter().any(IpAddr::is_ipv4);
    answers.into_iter().filter_map(Result::err).find(|miss| miss.is_connected || miss.address.is_ipv4() || !has_v4)
}

async fn ask(host: &HostName, address: IpAddr, thumbprint: &str) -> Result<(), Miss> {
    // A cloud serves its metadata at such an address.
    if matches!(address.to_canonical(), IpAddr::V4(address) if address.is_link_local()) {
        return Err(Miss { address, why: "the address is link-local".to_owned(), is_connected: false });
    }
    let failed = |error: reqwest::Error| Miss { address, why: root_cause(&error), is_connected: !error.is_connect() };
    // A CDN may redirect to HTTPS, and CAs follow it.
    let name = host.clone();
    let within_name = Policy::custom(move |next| {
        let is_within = next.url().host_str() == Some(name.as_str()) && next.url().port().is_none();
        if is_within && next.previous().len() <= MAX_REDIRECTS { next.follow() } else { next.stop() }
    });
    let client = client_at(host, address).redirect(within_name).timeout(TIMEOUT).build().map_err(failed)?;
    let token = format!("shoal-probe-{:016x}", rand::random::<u64>());
    let mut answer = client.get(format!("http://{host}{CHALLENGE_PATH}{token}")).send().await.map_err(failed)?;
    let (expected, mut body) = (format!("{token}.{thumbprint}"), Vec::new());
    while body.len() < expected.len()
        && let Some(piece) = answer.chunk().await.map_err(failed)?
    {
        body.extend_from_slice(&piece);
    }
    if answer.status().is_success() && body == expected.as_bytes() {
        return Ok(());
    }
    Err(Miss { address, why: format!("another answer comes, with {}", answer.status().as_u16()), is_connected: true })
}
