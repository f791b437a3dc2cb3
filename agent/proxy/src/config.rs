//! What a proxy serves, as a plain value.

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use shoal_common::route::HostName;
use std::{collections::BTreeMap, net::SocketAddr};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Config {
    /// See [`shoal_common::route::TRACE_HEADER`].
    pub cluster: String,
    /// The thumbprint of the ACME account's key.
    pub thumbprint: Option<String>,
    /// The senders whose `X-Forwarded-*` headers are believed.
    pub trusted: Vec<IpNet>,
    pub sites: BTreeMap<HostName, Site>,
}

/// All routes of one name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Site {
    /// Whether the proxy answers the CA's challenges for the name.
    pub is_ordered: bool,
    /// Whether plain HTTP is redirected to HTTPS.
    pub redirects: bool,
    pub shares: Vec<Share>,
}

/// One service's part of a route.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Share {
    pub path: String,
    pub service: String,
    /// See [`shoal_common::route::Route::weight`].
    pub weight: Option<u8>,
    pub backends: Vec<Backend>,
}

/// A task, as this host reaches it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backend {
    pub name: String,
    pub addr: SocketAddr,
    pub is_h2c: bool,
    /// Otherwise it only finishes its requests.
    pub serves: bool,
}
