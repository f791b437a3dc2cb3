//! The answers to Docker's calls.

use std::net::IpAddr;

use ipnet::IpNet;
use serde_json::{Value, json};
use shoal_common::MacAddr;

use super::{Object, Pool};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    Activated,
    /// `Scope` is `local`, because Docker's `global` scope means its own Swarm, which refuses such plugins.
    Scopes,
    Needs,
    Spaces,
    Done,
    NoInfo,
    Pool {
        pool: Pool,
        subnet: IpNet,
        gateway: IpAddr,
    },
    Address {
        address: IpAddr,
        prefix_len: u8,
    },
    /// Docker keeps the MAC address that its user has given, and refuses another one.
    Endpoint {
        mac: Option<MacAddr>,
    },
    /// Docker moves `link` into the container, and gives it its addresses there.
    Joined {
        link: String,
        /// One gateway for each family that has a default route.
        gateways: Vec<IpAddr>,
    },
}

impl Answer {
    pub fn json(&self) -> String {
        let value = match self {
            Answer::Activated => json!({"Implements": ["NetworkDriver", "IpamDriver"]}),
            Answer::Scopes => json!({"Scope": "local", "ConnectivityScope": "global"}),
            Answer::Needs => json!({"RequiresMACAddress": false, "RequiresRequestReplay": false}),
            Answer::Spaces => json!({"LocalDefaultAddressSpace": "shoal", "GlobalDefaultAddressSpace": "shoal"}),
            Answer::Done => json!({}),
            Answer::NoInfo => json!({"Value": {}}),
            Answer::Pool { pool, subnet, gateway } => {
                let gateway = format!("{gateway}/{}", subnet.prefix_len());
                json!({"PoolID": pool.id(), "Pool": subnet, "Data": {"com.docker.network.gateway": gateway}})
            }
            Answer::Address { address, prefix_len } => {
                json!({"Address": format!("{address}/{prefix_len}"), "Data": {}})
            }
            Answer::Endpoint { mac } => {
                let interface: Object =
                    mac.iter().map(|mac| ("MacAddress".to_owned(), Value::from(mac.to_string()))).collect();
                json!({"Interface": interface})
            }
            Answer::Joined { link, gateways } => {
                let mut joined = json!({"InterfaceName": {"SrcName": link, "DstPrefix": "eth"}});
                for gateway in gateways {
                    joined[if gateway.is_ipv4() { "Gateway" } else { "GatewayIPv6" }] = gateway.to_string().into();
                }
                // Without an IPv4 gateway, Docker would add a second link with a default route.
                if !gateways.iter().any(IpAddr::is_ipv4) {
                    joined["DisableGatewayService"] = true.into();
                }
                joined
            }
        };
        value.to_string()
    }
}

/// The answer for an error. Docker's network and IPAM drivers each read the message from a different key.
pub fn failure(message: &str) -> String {
    json!({"Err": message, "Error": message}).to_string()
}
