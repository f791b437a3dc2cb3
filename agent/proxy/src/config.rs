//! What a proxy serves, as a plain value.

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use shoal_common::route::{HostName, Options};
use std::{collections::BTreeMap, net::SocketAddr};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Config {
    /// See [`shoal_common::route::TRACE_HEADER`].
    pub cluster: String,
    /// The thumbprint of the ACME account's key.
    pub thumbprint: Option<String>,
    /// The senders whose `X-Forwarded-*` headers are believed.
    pub trusted: Vec<IpNet>,
    /// Whether those senders may begin with a header of the PROXY protocol.
    pub proxy_protocol: bool,
    /// A name without shares is only kept from its wildcard.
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
    pub options: Options,
    /// The path and query with which the managers check the route.
    pub check: Option<String>,
    pub backends: Vec<Backend>,
}

/// A task, as this host reaches it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backend {
    pub name: String,
    /// The same on all hosts, and another for each task.
    pub id: u64,
    pub addr: SocketAddr,
    pub is_h2c: bool,
    /// Otherwise it only finishes its requests.
    pub serves: bool,
}
