//! Docker Engine's plugins for networks and addresses (docs/remote.md and docs/ipam.md of moby/libnetwork).
//!
//! Docker sends HTTP requests to a socket: the path names the call, and the body is JSON. [`read`] turns them into a
//! [`Call`]. Docker never says which container it is about, only the ID of an endpoint.

mod answer;

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    str::FromStr,
};

use serde_json::{Map, Value};
use shoal_common::{
    Invalid, MacAddr, Name,
    port::{PortSpec, Protocol},
};

pub use answer::{Answer, failure};

use crate::{
    fields::{self, Fields},
    names::names,
};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Call {
    /// Calls with a fixed answer.
    Fixed(Answer),
    /// Docker sends this for `docker network create --ipam-opt network=NAME`.
    RequestPool {
        pool: Pool,
        subnet: Option<String>,
    },
    /// Docker asks for the address of a container, or for that of the gateway.
    RequestAddress {
        pool: Pool,
        address: Option<IpAddr>,
        is_gateway: bool,
    },
    ReleaseAddress {
        network: String,
        address: IpAddr,
    },
    /// Docker creates a network. It does not repeat this call, or the network's name, after it was restarted.
    CreateNetwork {
        id: String,
        network: String,
        /// Whether the user gave `--ipv6`.
        has_v6: bool,
    },
    DeleteNetwork {
        id: String,
    },
    CreateEndpoint(Box<Endpoint>),
    /// Docker is about to move the link into the container.
    Join {
        endpoint: String,
    },
    /// The endpoint has become the container's way out, and so gets its ports. With none, it has ceased to be that.
    Publish {
        endpoint: String,
        ports: Vec<PortSpec>,
    },
    DeleteEndpoint {
        endpoint: String,
    },
}

/// An address pool. Docker has a separate one for each family.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pool {
    pub network: String,
    pub is_v6: bool,
}

impl Pool {
    /// The suffix of an IPv6 pool's ID. It is unambiguous, because no network has a `/` in its name.
    const V6: &str = "/6";

    fn of(id: &str) -> Self {
        match id.strip_suffix(Self::V6) {
            Some(network) => Self { network: network.to_owned(), is_v6: true },
            None => Self { network: id.to_owned(), is_v6: false },
        }
    }

    fn id(&self) -> String {
        format!("{}{}", self.network, if self.is_v6 { Self::V6 } else { "" })
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// Docker's ID of the network.
    pub network: String,
    pub id: String,
    pub v4: Ipv4Addr,
    pub v6: Option<Ipv6Addr>,
    pub mac: Option<MacAddr>,
    pub names: Vec<Name>,
    pub ports: Vec<PortSpec>,
}

/// The options by which the user names Shoal's network, and a container.
const NETWORK: &str = "network";
const NAME: &str = "shoal.name";

/// Parses a call. Returns `None` for one that we do not implement; Docker goes on without some of them.
pub fn read(path: &str, body: &[u8]) -> Result<Option<Call>, Invalid> {
    let map = fields::parse(body)?;
    let body = Fields::root(&map);
    Ok(Some(match path {
        "/Plugin.Activate" => Call::Fixed(Answer::Activated),
        "/NetworkDriver.GetCapabilities" => Call::Fixed(Answer::Scopes),
        "/IpamDriver.GetCapabilities" => Call::Fixed(Answer::Needs),
        "/IpamDriver.GetDefaultAddressSpaces" => Call::Fixed(Answer::Spaces),
        "/IpamDriver.RequestPool" => request_pool(&body)?,
        "/IpamDriver.RequestAddress" => request_address(&body)?,
        "/IpamDriver.ReleaseAddress" => {
            let Pool { network, .. } = Pool::of(body.required("PoolID", POOL)?);
            Call::ReleaseAddress { network, address: address(&body, "Address", "an IP address")? }
        }
        "/NetworkDriver.CreateNetwork" => create_network(&body)?,
        "/NetworkDriver.DeleteNetwork" => Call::DeleteNetwork { id: id(&body, "NetworkID")? },
        "/NetworkDriver.CreateEndpoint" => Call::CreateEndpoint(Box::new(endpoint(&body)?)),
        "/NetworkDriver.Join" => Call::Join { endpoint: id(&body, "EndpointID")? },
        "/NetworkDriver.DeleteEndpoint" => Call::DeleteEndpoint { endpoint: id(&body, "EndpointID")? },
        "/NetworkDriver.EndpointOperInfo" => Call::Fixed(Answer::NoInfo),
        "/IpamDriver.ReleasePool"
        | "/NetworkDriver.Leave"
        | "/NetworkDriver.DiscoverNew"
        | "/NetworkDriver.DiscoverDelete" => Call::Fixed(Answer::Done),
        "/NetworkDriver.ProgramExternalConnectivity" => match ports(&body.object("Options")?)? {
            ports if ports.is_empty() => Call::Fixed(Answer::Done),
            ports => Call::Publish { endpoint: id(&body, "EndpointID")?, ports },
        },
        "/NetworkDriver.RevokeExternalConnectivity" => {
            Call::Publish { endpoint: id(&body, "EndpointID")?, ports: Vec::new() }
        }
        _ => return Ok(None),
    }))
}

const POOL: &str = "the id of a pool that Shoal has given out";
const HOW: &str = "the name of one of Shoal's networks; use the command that 'shoal network export docker' prints";

fn id(body: &Fields<'_>, key: &str) -> Result<String, Invalid> {
    let id = body.required(key, "a Docker id")?;
    let fits = id.len() <= 64 && id.bytes().all(|b| b.is_ascii_alphanumeric());
    if fits { Ok(id.to_owned()) } else { Err(body.invalid(key, "a Docker id")) }
}

fn request_pool(body: &Fields<'_>) -> Result<Call, Invalid> {
    let is_v6 = body.get("V6").and_then(Value::as_bool) == Some(true);
    let network = body.object("Options")?.required(NETWORK, HOW)?.to_owned();
    if let Some(part) = body.text("SubPool")? {
        return Err(Invalid::because("ip-range", part, "set it on Shoal's network instead"));
    }
    Ok(Call::RequestPool { pool: Pool { network, is_v6 }, subnet: body.text("Pool")?.map(str::to_owned) })
}

fn request_address(body: &Fields<'_>) -> Result<Call, Invalid> {
    let kind = body.object("Options")?.text("RequestAddressType")?;
    Ok(Call::RequestAddress {
        pool: Pool::of(body.required("PoolID", POOL)?),
        address: body.text("Address")?.map(|_| address(body, "Address", "an IP address")).transpose()?,
        is_gateway: kind == Some("com.docker.network.gateway"),
    })
}

/// Reads an address, with or without the length of a prefix.
fn address<A: FromStr>(body: &Fields<'_>, key: &str, expected: &str) -> Result<A, Invalid> {
    let text = body.required(key, expected)?;
    let ip = text.split_once('/').map_or(text, |(ip, _)| ip);
    ip.parse().map_err(|_| body.invalid(key, expected))
}

fn create_network(body: &Fields<'_>) -> Result<Call, Invalid> {
    let all = body.object("Options")?;
    let has_v6 = all.get("com.docker.network.enable_ipv6").and_then(Value::as_bool) == Some(true);
    let options = all.object("com.docker.network.generic")?;
    if let Some(key) = options.keys().find(|key| *key != NETWORK) {
        return Err(Invalid::new("opt", key, "network=NAME"));
    }
    let network = options.required(NETWORK, HOW)?.to_owned();
    Ok(Call::CreateNetwork { id: id(body, "NetworkID")?, network, has_v6 })
}

const V6: &str = "AddressIPv6";

fn endpoint(body: &Fields<'_>) -> Result<Endpoint, Invalid> {
    let (interface, options) = (body.object("Interface")?, body.object("Options")?);
    let endpoint = Endpoint {
        network: id(body, "NetworkID")?,
        id: id(body, "EndpointID")?,
        v4: address(&interface, "Address", "an IPv4 address")?,
        v6: interface.text(V6)?.map(|_| address(&interface, V6, "an IPv6 address")).transpose()?,
        mac: interface.mac("MacAddress")?,
        names: names(options.text(NAME)?),
        ports: ports(&options)?,
    };
    interface.refuse_unread(&[])?;
    // Docker applies its own options itself, or repeats in them what `Interface` has.
    options.refuse_unread(&["com.docker.network."]).map(|()| endpoint)
}

/// Parses the published ports. Docker sends the protocol as its IP number, and a range with its last port.
fn ports(options: &Fields<'_>) -> Result<Vec<PortSpec>, Invalid> {
    let mut ports = BTreeMap::new();
    for port in options.objects("com.docker.network.portmap")? {
        let protocol = match port.get("Proto").and_then(Value::as_u64) {
            Some(6) => Protocol::Tcp,
            Some(17) => Protocol::Udp,
            Some(132) => Protocol::Sctp,
            _ => return Err(port.invalid("Proto", "6, 17 or 132")),
        };
        let host_ip = port.text("HostIP")?.map(str::parse::<IpAddr>).transpose();
        let host_ip = host_ip.map_err(|_| port.invalid("HostIP", "an IP address"))?;
        let Some(container_port) = port.port("Port")?.filter(|port| *port > 0) else { continue };
        let first = port.port("HostPort")?.filter(|port| *port > 0);
        let last = port.port("HostPortEnd")?.filter(|last| first.is_some_and(|first| first < *last));
        // Docker sends a port once for each family of the host.
        let host_ip = host_ip.filter(|ip| !ip.is_unspecified());
        let spec = PortSpec { host_ip, host_port: first, container_port, protocol, host_port_last: last };
        ports.insert((host_ip, first, container_port, protocol), spec);
    }
    Ok(ports.into_values().collect())
}

/// A JSON object.
type Object = Map<String, Value>;

#[cfg(test)]
mod tests;
