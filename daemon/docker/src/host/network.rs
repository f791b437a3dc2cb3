//! The networks, ports and names of a new container.

use shoal_common::{Invalid, network::BridgeOptions, port::ExposedPort};
use shoal_json::Object;
use shoal_proto::pb;
use std::collections::BTreeSet;

use crate::{container::client_config::ClientConfig, id};

/// The fields of an endpoint that the daemon assigns. Clients that copy a container send them back. Docker ignores them
/// too.
const ASSIGNED: [&str; 10] = [
    "NetworkID",
    "EndpointID",
    "Gateway",
    "IPAddress",
    "IPPrefixLen",
    "IPv6Gateway",
    "GlobalIPv6Address",
    "GlobalIPv6PrefixLen",
    "DNSNames",
    "Link",
];

/// Reads the network settings, and returns a spec that has only those.
pub(super) fn read(config: &Object, host: &Object, sent: &mut ClientConfig) -> Result<pb::RunSpec, Invalid> {
    sent.network_mode = host.get("NetworkMode")?;
    sent.publish_all_ports = host.get("PublishAllPorts")?;
    let mode = if config.get("NetworkDisabled")? { "none" } else { &sent.network_mode };
    let mut networks = attachments(config, mode)?;
    let (stack, stack_of) = match (mode, mode.strip_prefix("container:")) {
        ("host" | "none", _) => (mode, String::new()),
        (_, Some(other)) => ("container", id::own(other)),
        (_, None) => ("own", String::new()),
    };
    if stack != "own" {
        if let Some(other) = networks.iter().find(|wish| **wish != plain(mode) && **wish != plain("")) {
            let expected = format!("no other networks, addresses or aliases with the NetworkMode {mode}");
            return Err(Invalid::new("NetworkingConfig.EndpointsConfig", &other.network, expected));
        }
        networks.clear();
    }
    Ok(pb::RunSpec {
        stack: stack.to_owned(),
        stack_of,
        networks,
        ports: ports(&host.object("PortBindings")?)?,
        exposed: config.set("ExposedPorts")?,
        links: links(host)?,
        ..Default::default()
    })
}

pub(super) fn resolving(host: &Object, to: &mut pb::ContainerSpec) -> Result<(), Invalid> {
    to.dns_servers = host.get("Dns")?;
    to.dns_search = host.get("DnsSearch")?;
    to.dns_options = host.get("DnsOptions")?;
    for text in host.get::<Vec<String>>("ExtraHosts")? {
        let parts = text.split_once('=').or_else(|| text.split_once(':'));
        let (name, address) = parts.ok_or_else(|| Invalid::new(host.path_of("ExtraHosts"), &text, "NAME:ADDRESS"))?;
        let address = address.trim_matches(['[', ']']).to_owned();
        to.extra_hosts.push(pb::ExtraHost { name: name.to_owned(), address });
    }
    Ok(())
}

/// Publishes each exposed port on a free host port, unless it is published already.
pub(super) fn publish_all(spec: &mut pb::RunSpec, image: &pb::InspectImageReply) -> Result<(), Invalid> {
    let exposed = spec.exposed.iter().chain(&image.exposed_ports).map(|text| text.parse());
    for port in exposed.collect::<Result<BTreeSet<ExposedPort>, _>>()?.into_iter().map(on_a_free_port) {
        if spec.ports.iter().all(|own| (own.container_port, &own.protocol) != (port.container_port, &port.protocol)) {
            spec.ports.push(port);
        }
    }
    Ok(())
}

fn plain(network: &str) -> pb::Attachment {
    let network = if matches!(network, "" | "default") { BridgeOptions::DEFAULT_NAME } else { network };
    pb::Attachment { network: id::own(network), ..Default::default() }
}

/// As in Docker, `NetworkMode` adds a network only if there are no endpoints. Otherwise its network is moved to the
/// front.
fn attachments(config: &Object, mode: &str) -> Result<Vec<pb::Attachment>, Invalid> {
    let mut all = Vec::new();
    for (network, entry) in config.object("NetworkingConfig")?.object("EndpointsConfig")?.entries() {
        all.push(attachment(network, &entry.object(network)?)?);
    }
    let first = plain(mode);
    all.sort_by_key(|wish| wish.network != first.network);
    if all.is_empty() {
        all.push(first);
    }
    if let Some((first, mac)) = all.first_mut().zip(config.text("MacAddress")?) {
        first.mac = mac;
    }
    Ok(all)
}

fn attachment(network: &str, endpoint: &Object) -> Result<pb::Attachment, Invalid> {
    let addresses = endpoint.object("IPAMConfig")?;
    endpoint.ignore(&ASSIGNED);
    Ok(pb::Attachment {
        aliases: endpoint.get("Aliases")?,
        v4: addresses.get("IPv4Address")?,
        v6: addresses.get("IPv6Address")?,
        mac: endpoint.get("MacAddress")?,
        gw_priority: endpoint.get("GwPriority")?,
        links: links(endpoint)?,
        ..plain(network)
    })
}

/// Reads links of the form `CONTAINER[:ALIAS]`, or `/CONTAINER:/OWNER/ALIAS` as `inspect` shows them.
fn links(of: &Object) -> Result<Vec<pb::ContainerLink>, Invalid> {
    let link = |text: &String| {
        let (container, alias) = text.split_once(':').unwrap_or((text, text));
        let last = |path: &str| path.rsplit('/').next().unwrap_or(path).to_owned();
        pb::ContainerLink { container: id::own(&last(container)), alias: last(alias) }
    };
    Ok(of.get::<Vec<String>>("Links")?.iter().map(link).collect())
}

fn ports(bindings: &Object) -> Result<Vec<pb::PortSpec>, Invalid> {
    let mut all = Vec::new();
    for (port, entry) in bindings.entries() {
        let exposed: ExposedPort = port.parse().map_err(|e: Invalid| e.at("HostConfig.PortBindings"))?;
        all.extend(entry.each(port, |binding| port_binding(binding, exposed))?);
    }
    Ok(all)
}

fn port_binding(binding: &Object, exposed: ExposedPort) -> Result<pb::PortSpec, Invalid> {
    let range: String = binding.get("HostPort")?;
    let (first, last) = range.split_once('-').unwrap_or((&range, ""));
    let number = |text: &str| match text {
        "" => Ok(0),
        _ => text.parse::<u16>().map_err(|_| binding.invalid("HostPort", "a port, or FIRST-LAST")),
    };
    let (host_port, host_port_last) = (number(first)?.into(), number(last)?.into());
    Ok(pb::PortSpec { host_ip: binding.get("HostIp")?, host_port, host_port_last, ..on_a_free_port(exposed) })
}

fn on_a_free_port(port: ExposedPort) -> pb::PortSpec {
    pb::PortSpec { container_port: port.number.into(), protocol: port.protocol.to_string(), ..Default::default() }
}
