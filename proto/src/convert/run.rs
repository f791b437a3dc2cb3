//! Converts the specs of standalone containers.

use crate::pb;
use shoal_common::{
    Invalid, NetworkId, Reference, WorkloadId,
    container::{Attachment, ContainerLink, Kind, Networking, RunSpec, RunStatus},
    health::Health,
    port::{ExposedPort, PortSpec, PublishedPort},
    service::{ContainerSpec, Dns, Resources},
};
use std::collections::BTreeSet;

use super::field::{
    AN_ADDRESS, AN_IPV4_ADDRESS, AN_IPV6_ADDRESS, Inside, message, parsed, port, read_unless_empty, text,
};

/// Converts the spec of a requested container. Its networks, and the container whose network it shares, are names or ids,
/// which `resolve` and `container` resolve.
pub fn run_spec<E: From<Invalid>>(
    r: pb::RunSpec,
    resolve: impl Fn(&str) -> Result<NetworkId, E>,
    container: impl Fn(&str) -> Result<WorkloadId, E>,
) -> Result<RunSpec, E> {
    let spec = recorded(r, resolve, container)?;
    spec.container.check_names()?;
    spec.container.tuning.check_swap(&spec.resources)?;
    if spec.container.tuning.host.network {
        return Err(Invalid::because(
            "host_network",
            true,
            "a standalone container selects the host's network with stack=host",
        )
        .into());
    }
    if let Some(sysctl) = spec.container.tuning.network_sysctl().filter(|_| spec.networking == Networking::Host) {
        return Err(Invalid::because(
            "sysctl",
            sysctl,
            "the container uses the host's network, and cannot change its settings",
        )
        .into());
    }
    Ok(spec)
}

/// Converts the spec of an existing container. Add no new checks here: if an older release accepted a container that fails them,
/// its host could no longer read its assignment.
pub(super) fn recorded<E: From<Invalid>>(
    r: pb::RunSpec,
    resolve: impl Fn(&str) -> Result<NetworkId, E>,
    container: impl Fn(&str) -> Result<WorkloadId, E>,
) -> Result<RunSpec, E> {
    let mut attachments = Vec::new();
    for a in r.networks {
        attachments.push(attachment(a, &resolve)?);
    }
    let networking = match r.stack.as_str() {
        "own" => Networking::Own(attachments),
        stack @ ("none" | "host" | "container") if !attachments.is_empty() => {
            return Err(Invalid::new("networks", stack, format!("no other networks beside {stack}")).into());
        }
        "none" => Networking::None,
        "host" => Networking::Host,
        "container" => Networking::Of(container(&r.stack_of)?),
        other => return Err(Invalid::new("stack", other, "none, host, own or container").into()),
    };
    let kind: Kind = parsed("kind", &r.kind)?;
    let spec: ContainerSpec = message("container", r.container)?;
    match kind {
        Kind::Container | Kind::Sidecar => drop(spec.image.parse::<Reference>().inside("container")?),
        Kind::Pod if spec.image.is_empty() => {}
        Kind::Pod => {
            return Err(Invalid::because("image", spec.image, "a pod runs no program, so it has no image").into());
        }
    }
    if networking.shared().is_some() {
        refuse_own_stack(&r.ports, &spec)?;
    }
    let links = links(r.links)?;
    if let Some(link) = links.first().filter(|_| !matches!(networking, Networking::Own(_))) {
        let reason =
            format!("there are no links on the network {}: its containers have no addresses of their own", r.stack);
        return Err(Invalid::because("link", &link.container, &reason).into());
    }
    let ports = r.ports.into_iter().enumerate();
    let resources: Resources = r.resources.unwrap_or_default().try_into().inside("resources")?;
    resources.check("memory")?;
    Ok(RunSpec {
        name: parsed("name", &r.name)?,
        container: spec,
        resources,
        networking,
        ports: ports
            .map(|(n, p)| PortSpec::try_from(p).inside(format!("ports[{n}]")))
            .collect::<Result<_, Invalid>>()?,
        restart: parsed("restart", &r.restart)?,
        auto_remove: r.auto_remove,
        exposed: exposed(&r.exposed)?,
        links,
        kind,
        ipc_of: (!r.ipc_of.is_empty()).then(|| container(&r.ipc_of)).transpose()?,
    })
}

/// A container that shares the network of another one also gets that one's hostname, DNS settings and ports.
pub(super) fn refuse_own_stack(ports: &[pb::PortSpec], spec: &ContainerSpec) -> Result<(), Invalid> {
    let set = [
        ("publish", ports.first().map(|port| port.container_port.to_string())),
        ("network", spec.tuning.host.network.then(|| "host".to_owned())),
        ("hostname", spec.hostname.clone()),
        ("add-host", spec.extra_hosts.first().map(|(name, _)| name.clone())),
        ("dns", (spec.dns != Dns::default()).then(|| "settings".to_owned())),
    ];
    match set.into_iter().find_map(|(field, value)| Some((field, value?))) {
        Some((field, value)) => {
            Err(Invalid::because(field, value, "this setting comes from the container or pod whose network is shared"))
        }
        None => Ok(()),
    }
}

/// Converts `--link`. Each alias leads to one container.
fn links(links: Vec<pb::ContainerLink>) -> Result<Vec<ContainerLink>, Invalid> {
    let mut out: Vec<ContainerLink> = Vec::new();
    for l in links {
        let link = ContainerLink { container: parsed("link", &l.container)?, alias: parsed("link", &l.alias)? };
        if let Some(other) = out.iter().find(|other| other.alias == link.alias) {
            let text = format!("{}:{}", link.container, link.alias);
            let reason = format!("the alias {} refers to {} already", other.alias, other.container);
            return Err(Invalid::because("link", text, &reason));
        }
        out.push(link);
    }
    Ok(out)
}

pub(super) fn exposed(ports: &[String]) -> Result<BTreeSet<ExposedPort>, Invalid> {
    ports.iter().map(|port| parsed("expose", port)).collect()
}

fn link_on_the_wire(l: ContainerLink) -> pb::ContainerLink {
    pb::ContainerLink { container: l.container.into(), alias: l.alias.into() }
}

/// Converts the settings for one network.
pub fn attachment<E: From<Invalid>>(
    a: pb::Attachment,
    resolve: impl Fn(&str) -> Result<NetworkId, E>,
) -> Result<Attachment, E> {
    let aliases = a.aliases.iter().enumerate();
    Ok(Attachment {
        network: resolve(&a.network)?,
        aliases: aliases
            .map(|(n, alias)| parsed(format!("network-alias[{n}]"), alias))
            .collect::<Result<_, Invalid>>()?,
        v4: read_unless_empty("ip", &a.v4, AN_IPV4_ADDRESS)?,
        v6: read_unless_empty("ip6", &a.v6, AN_IPV6_ADDRESS)?,
        mac: if a.mac.is_empty() { None } else { Some(parsed("mac-address", &a.mac)?) },
        gw_priority: a.gw_priority,
        links: links(a.links)?,
    })
}

impl From<Attachment> for pb::Attachment {
    fn from(a: Attachment) -> Self {
        Self {
            network: a.network.to_string(),
            aliases: a.aliases.into_iter().map(Into::into).collect(),
            v4: text(a.v4),
            v6: text(a.v6),
            mac: text(a.mac),
            gw_priority: a.gw_priority,
            links: a.links.into_iter().map(link_on_the_wire).collect(),
        }
    }
}

impl From<RunSpec> for pb::RunSpec {
    fn from(r: RunSpec) -> Self {
        let stack_of = text(r.networking.shared());
        let (stack, networks) = match r.networking {
            Networking::None => ("none", Vec::new()),
            Networking::Host => ("host", Vec::new()),
            Networking::Own(attachments) => ("own", attachments),
            Networking::Of(_) => ("container", Vec::new()),
        };
        Self {
            name: r.name.into(),
            container: Some(r.container.into()),
            resources: Some(r.resources.into()),
            stack: stack.to_owned(),
            networks: networks.into_iter().map(Into::into).collect(),
            ports: r.ports.into_iter().map(Into::into).collect(),
            restart: r.restart.to_string(),
            auto_remove: r.auto_remove,
            links: r.links.into_iter().map(link_on_the_wire).collect(),
            exposed: r.exposed.iter().map(ToString::to_string).collect(),
            kind: r.kind.to_string(),
            stack_of,
            ipc_of: text(r.ipc_of),
        }
    }
}

impl TryFrom<pb::PortSpec> for PortSpec {
    type Error = Invalid;

    fn try_from(p: pb::PortSpec) -> Result<Self, Invalid> {
        let unless_zero = |n: u32| if n == 0 { Ok(None) } else { port("host_port", n).map(Some) };
        let (host_port, host_port_last) = (unless_zero(p.host_port)?, unless_zero(p.host_port_last)?);
        if host_port_last.is_some() && host_port_last < host_port {
            let range = format!("{}-{}", p.host_port, p.host_port_last);
            return Err(Invalid::new("host_port", range, "a range whose last port is not below its first"));
        }
        Ok(Self {
            host_ip: read_unless_empty("host_ip", &p.host_ip, AN_ADDRESS)?,
            host_port,
            container_port: port("container_port", p.container_port)?,
            protocol: parsed("protocol", &p.protocol)?,
            host_port_last,
        })
    }
}

impl From<PortSpec> for pb::PortSpec {
    fn from(p: PortSpec) -> Self {
        Self {
            host_ip: text(p.host_ip),
            host_port: p.host_port.unwrap_or(0).into(),
            container_port: p.container_port.into(),
            protocol: p.protocol.to_string(),
            host_port_last: p.host_port_last.unwrap_or(0).into(),
        }
    }
}

impl TryFrom<pb::PortSpec> for PublishedPort {
    type Error = Invalid;

    fn try_from(p: pb::PortSpec) -> Result<Self, Invalid> {
        Ok(Self {
            host_ip: read_unless_empty("host_ip", &p.host_ip, AN_ADDRESS)?,
            host_port: port("host_port", p.host_port)?,
            container_port: port("container_port", p.container_port)?,
            protocol: parsed("protocol", &p.protocol)?,
        })
    }
}

impl From<PublishedPort> for pb::PortSpec {
    fn from(p: PublishedPort) -> Self {
        PortSpec {
            host_ip: p.host_ip,
            host_port: Some(p.host_port),
            container_port: p.container_port,
            protocol: p.protocol,
            host_port_last: None,
        }
        .into()
    }
}

impl TryFrom<pb::RunStatus> for RunStatus {
    type Error = Invalid;

    fn try_from(s: pb::RunStatus) -> Result<Self, Invalid> {
        Ok(Self {
            phase: parsed("phase", &s.phase)?,
            start: s.start,
            since: shoal_common::Timestamp(s.since_ms),
            message: s.message,
            exit_code: s.exit_code,
            restarts: s.restarts,
            health: health(&s.health)?,
            unstarted: s.unstarted,
        })
    }
}

impl From<RunStatus> for pb::RunStatus {
    fn from(s: RunStatus) -> Self {
        Self {
            phase: s.phase.to_string(),
            start: s.start,
            since_ms: s.since.0,
            message: s.message,
            exit_code: s.exit_code,
            restarts: s.restarts,
            health: text(s.health),
            unstarted: s.unstarted,
        }
    }
}

pub(super) fn health(text: &str) -> Result<Option<Health>, Invalid> {
    if text.is_empty() { Ok(None) } else { parsed("health", text).map(Some) }
}

pub(super) fn published(field: &str, ports: Vec<pb::PortSpec>) -> Result<Vec<PublishedPort>, Invalid> {
    ports.into_iter().enumerate().map(|(i, p)| p.try_into().inside(format!("{field}[{i}]"))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_that_an_older_release_accepted_can_still_be_read() {
        let container = |cap: &str, signal: &str| pb::RunSpec {
            name: "web".into(),
            container: Some(pb::ContainerSpec {
                image: "page".into(),
                cap_add: vec![cap.into()],
                stop_signal: signal.into(),
                ..Default::default()
            }),
            stack: "own".into(),
            kind: Kind::Container.to_string(),
            restart: "no".into(),
            ..Default::default()
        };
        let network = |_: &str| Ok(NetworkId(1));
        let other = |_: &str| Ok(WorkloadId(1));
        let read = |spec| recorded::<Invalid>(spec, network, other).map(drop);
        let asked = |spec| run_spec::<Invalid>(spec, network, other).map_err(|e| e.to_string());
        for (cap, signal, field) in [("FLY", "SIGTERM", "cap-add"), ("ALL", "SIGSLEEP", "stop-signal")] {
            assert_eq!(read(container(cap, signal)), Ok(()));
            assert!(asked(container(cap, signal)).unwrap_err().contains(field));
        }
        assert!(asked(container("cap_net_admin", "2")).is_ok());
    }
}
