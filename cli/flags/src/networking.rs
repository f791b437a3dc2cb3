//! The network settings of a container or pod: its networks, its published ports and its DNS settings.

use shoal_common::{
    Invalid, NetworkId, WorkloadId,
    container::{Kind, RestartMode},
    service::{ContainerSpec, Dns, HostAddress},
};
use shoal_docker::host::name;
use shoal_proto::{convert::run_spec, pb};

use crate::Usage;
use crate::{
    args::{container::Networking, network::Connect, pod},
    map, ports,
};

/// The network stack that a container or pod is to have.
pub(super) struct Joined {
    pub(super) stack: &'static str,
    /// The container whose network stack it shares, if any.
    pub(super) of: String,
    pub(super) networks: Vec<pb::Attachment>,
}

impl Default for Joined {
    fn default() -> Self {
        Self { stack: "own", of: String::new(), networks: Vec::new() }
    }
}

impl Joined {
    pub(super) fn of(container: &str) -> Self {
        Self { stack: "container", of: container.to_owned(), ..Self::default() }
    }
}

pub(super) fn joined(s: &Networking) -> Result<Joined, Usage> {
    let asks = s.ip.is_some() || s.ip6.is_some() || s.mac_address.is_some() || !s.network_alias.is_empty();
    let mut all = Vec::new();
    for text in &s.network {
        let joined = match text.as_str() {
            "host" => Some(Joined { stack: "host", ..Joined::default() }),
            "none" => Some(Joined { stack: "none", ..Joined::default() }),
            text => text.strip_prefix("container:").map(Joined::of),
        };
        match joined {
            Some(_) if s.network.len() > 1 => {
                return Err(Usage::new(format!("network: {text:?} cannot be combined with another network")));
            }
            Some(_) if asks => {
                return Err(Usage::new(format!(
                    "network: {text:?} is invalid with --ip, --ip6, --mac-address or --network-alias: the container \
                     gets no address of its own then"
                )));
            }
            Some(joined) => return Ok(joined),
            None if text == "default" => all.push(default_bridge()),
            None => all.push(attachment(text)?),
        }
    }
    if asks && all.is_empty() {
        all.push(default_bridge());
    }
    if asks && all.len() > 1 {
        return Err(Usage::new(
            "--ip, --ip6, --mac-address and --network-alias work with one network only: for several, use \
             --network name=NAME,ip=ADDRESS",
        ));
    }
    if let Some(first) = all.first_mut().filter(|_| asks) {
        first.v4 = s.ip.map(|ip| ip.to_string()).unwrap_or_default();
        first.v6 = s.ip6.map(|ip| ip.to_string()).unwrap_or_default();
        first.mac = s.mac_address.map(|mac| mac.to_string()).unwrap_or_default();
        first.aliases.extend(s.network_alias.iter().map(ToString::to_string));
    }
    Ok(Joined { networks: all, ..Joined::default() })
}

fn default_bridge() -> pb::Attachment {
    pb::Attachment { network: "bridge".to_owned(), ..Default::default() }
}

/// Turns `pod create` into a spec.
pub fn pod(c: &pod::Create, random: u64) -> Result<pb::RunSpec, Usage> {
    let Joined { stack, of, networks } = joined(&c.networking)?;
    let container = ContainerSpec { hostname: c.hostname.clone(), labels: map(&c.label), ..resolving(&c.networking)? };
    let spec = pb::RunSpec {
        name: c.name.as_ref().map_or_else(|| name::name(random), ToString::to_string),
        container: Some(container.into()),
        stack: stack.to_owned(),
        stack_of: of,
        kind: Kind::Pod.to_string(),
        networks,
        ports: published(&c.networking)?,
        restart: RestartMode::No.to_string(),
        ..Default::default()
    };
    check(&spec)?;
    Ok(spec)
}

/// Checks a spec as the managers will. Ids are not known here, so any network and any container passes.
pub(super) fn check(spec: &pb::RunSpec) -> Result<(), Invalid> {
    run_spec(spec.clone(), |_| Ok::<_, Invalid>(NetworkId(1)), |_| Ok(WorkloadId(1))).map(drop)
}

pub(super) fn published(s: &Networking) -> Result<Vec<pb::PortSpec>, Usage> {
    let mut ports = Vec::new();
    for text in &s.publish {
        ports.extend(ports::published(text)?);
    }
    Ok(ports)
}

/// The DNS settings and extra hosts, in an otherwise empty spec.
pub(super) fn resolving(s: &Networking) -> Result<ContainerSpec, Usage> {
    Ok(ContainerSpec {
        dns: Dns { servers: s.dns.clone(), search: s.dns_search.clone(), options: s.dns_option.clone() },
        extra_hosts: s.add_host.iter().map(|text| extra_host(text)).collect::<Result<_, _>>()?,
        ..Default::default()
    })
}

fn attachment(text: &str) -> Result<pb::Attachment, Usage> {
    if !text.contains('=') {
        return Ok(pb::Attachment { network: text.to_owned(), ..Default::default() });
    }
    let bad = |why: &str| Usage::new(format!("network: {text:?} is invalid: {why}"));
    let mut out = pb::Attachment::default();
    for part in text.split(',') {
        let (key, value) = part.split_once('=').ok_or_else(|| bad("expected KEY=VALUE, separated by commas"))?;
        match key {
            "name" => value.clone_into(&mut out.network),
            "alias" => out.aliases.push(value.to_owned()),
            "ip" => value.clone_into(&mut out.v4),
            "ip6" => value.clone_into(&mut out.v6),
            "mac-address" => value.clone_into(&mut out.mac),
            "gw-priority" => {
                out.gw_priority = value.parse().map_err(|_| bad("expected a whole number for gw-priority"))?
            }
            _ => return Err(bad("expected name, alias, ip, ip6, mac-address or gw-priority")),
        }
    }
    if out.network.is_empty() { Err(bad("name=NETWORK is missing")) } else { Ok(out) }
}

/// Turns the arguments of `network connect` into the attachment that it requests.
pub fn connect_request(c: &Connect) -> Result<pb::Attachment, Usage> {
    let wish = pb::Attachment {
        network: c.network.clone(),
        aliases: c.alias.iter().map(ToString::to_string).collect(),
        v4: c.ip.map(|ip| ip.to_string()).unwrap_or_default(),
        v6: c.ip6.map(|ip| ip.to_string()).unwrap_or_default(),
        mac: c.mac_address.map(|mac| mac.to_string()).unwrap_or_default(),
        gw_priority: c.gw_priority,
        links: c.link.iter().map(|text| link(text)).collect(),
    };
    shoal_proto::convert::attachment(wish.clone(), |_| Ok::<_, Invalid>(NetworkId(1)))?;
    Ok(wish)
}

/// Parses `CONTAINER[:ALIAS]`.
pub fn link(text: &str) -> pb::ContainerLink {
    let (container, alias) = text.split_once(':').unwrap_or((text, text));
    let bare = |name: &str| name.trim_start_matches('/').to_owned();
    pb::ContainerLink { container: bare(container), alias: bare(alias) }
}

pub fn extra_host(text: &str) -> Result<(String, HostAddress), Usage> {
    let bad = || Usage::new(format!("add-host: {text:?} is invalid: expected NAME:ADDRESS, or NAME:host-gateway"));
    let (name, address) = text.split_once('=').or_else(|| text.split_once(':')).ok_or_else(bad)?;
    let address: HostAddress = ports::unbracketed(address).and_then(|a| a.parse().ok()).ok_or_else(bad)?;
    Ok((name.to_owned(), address))
}
