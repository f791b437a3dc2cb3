//! What managers do for routes outside the cluster's state: they read and make certificates, talk to an ACME CA, and send
//! requests to the hosts' proxies.

pub(crate) mod acme;
pub(crate) mod pem;
pub(crate) mod probe;
pub(crate) mod proxies;
mod transport;

use shoal_common::route::HostName;
use std::{collections::BTreeSet, net::IpAddr, time::Duration};
use tokio::{net::lookup_host, time::timeout};

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_ADDRESSES: usize = 32;

/// The addresses of a name, as this host's resolver gives them. There are none after a failure, and for `localhost`.
pub(crate) async fn addresses(host: &HostName) -> BTreeSet<IpAddr> {
    if host.is_localhost() {
        return BTreeSet::new();
    }
    let found = timeout(LOOKUP_TIMEOUT, lookup_host((host.as_str(), 0))).await;
    let all = BTreeSet::from_iter(found.into_iter().flatten().flatten().map(|addr| addr.ip()));
    all.into_iter().take(MAX_ADDRESSES).collect()
}
