//! Converts the specs of services.

use crate::pb;
use shoal_common::{
    Invalid, NetworkId, Reference,
    port::{Binding, IngressPort, Publish, PublishMode},
    service::{
        ContainerSpec, EndpointMode, FixedAddresses, HOST_NETWORK, Job, Member, Mode, NO_NETWORK, NetworkAttachment,
        Resources, RestartPolicy, ServiceSpec, Sidecar, UpdatePolicy,
    },
};

use super::{
    field::{AN_IPV4_ADDRESS, AN_IPV6_ADDRESS, Inside, each, labels, message, parsed, port, read_unless_empty, text},
    reach::{allowed, texts},
    run::refuse_own_stack,
};

/// Converts a service's spec. Its networks are names or ids, which `resolve` resolves.
pub fn service_spec<E: From<Invalid>>(
    s: pb::ServiceSpec,
    resolve: impl Fn(&str) -> Result<NetworkId, E>,
) -> Result<ServiceSpec, E> {
    let spec = ServiceSpec::try_from(s)?;
    spec.check()?;
    spec.resolved(resolve)
}

/// The spec as a manager would read it, or why a manager would refuse it in any cluster.
pub fn checked_service(spec: ServiceSpec<String>) -> Result<ServiceSpec<String>, Invalid> {
    let spec = ServiceSpec::try_from(pb::ServiceSpec::from(spec))?;
    spec.check()?;
    spec.resolved(|name| Ok(name.to_owned()))
}

impl TryFrom<pb::ServiceSpec> for ServiceSpec<String> {
    type Error = Invalid;

    fn try_from(s: pb::ServiceSpec) -> Result<Self, Invalid> {
        let resources: Resources = s.resources.unwrap_or_default().try_into().inside("resources")?;
        let mut container: ContainerSpec = message("container", s.container)?;
        container.image.parse::<Reference>().inside("container")?;
        // A service selects the host's network in its list of networks, not here.
        container.tuning.host.network = false;
        let mut spec = Self {
            name: parsed("name", &s.name)?,
            labels: labels("labels", s.labels)?,
            mode: mode(s.mode)?,
            endpoint_mode: match s.endpoint_mode.as_str() {
                "" => EndpointMode::default(),
                given => parsed("endpoint_mode", given)?,
            },
            networks: Vec::new(),
            container,
            resources,
            restart: match s.restart {
                Some(p) => p.try_into().inside("restart")?,
                None => RestartPolicy::default(),
            },
            placement: s.placement.unwrap_or_default().try_into().inside("placement")?,
            update: match s.update {
                Some(p) => p.try_into().inside("update")?,
                None => UpdatePolicy::default(),
            },
            publish: s
                .publish
                .into_iter()
                .enumerate()
                .map(|(i, p)| p.try_into().inside(format!("publish[{i}]")))
                .collect::<Result<_, _>>()?,
            sidecars: sidecars(s.sidecars)?,
            forced: s.forced,
            rollback: match s.rollback {
                Some(p) => p.try_into().inside("rollback")?,
                None => UpdatePolicy::default(),
            },
            job: s.job.map(|job| Job {
                max_concurrent: job.max_concurrent,
                schedule: Some(job.schedule).filter(|schedule| !schedule.is_empty()),
            }),
            generic: s.generic.parse()?,
            allowed: allowed(&s.allow_from, &s.allow_to)?,
            snapshots: s.snapshots.unwrap_or_default().into(),
            resolve_early: s.resolve_early,
            routes: s.routes.iter().map(|route| route.parse()).collect::<Result<_, _>>()?,
        };
        for (n, pb::NetworkAttachment { network, aliases, ip, ip6, requires_ip, mac }) in
            s.networks.into_iter().enumerate()
        {
            let aliases = each(&format!("networks[{n}].aliases"), aliases, |field, alias| parsed(field, &alias))?;
            let v4 = read_unless_empty(&format!("networks[{n}].ip"), &ip, AN_IPV4_ADDRESS)?;
            let v6 = read_unless_empty(&format!("networks[{n}].ip6"), &ip6, AN_IPV6_ADDRESS)?;
            let mac = (!mac.is_empty()).then(|| parsed(format!("networks[{n}].mac"), &mac)).transpose()?;
            let mut fixed = FixedAddresses::new(v4, v6, mac);
            fixed.is_required &= requires_ip;
            spec.join(NetworkAttachment { network, aliases, fixed });
        }
        Ok(spec)
    }
}

/// The most containers that a task may have beside its own.
const SIDECARS: usize = 16;

fn sidecars(all: Vec<pb::Sidecar>) -> Result<Vec<Sidecar>, Invalid> {
    if all.len() > SIDECARS {
        return Err(Invalid::new("sidecars", all.len(), format!("at most {SIDECARS}")));
    }
    let mut found: Vec<Sidecar> = Vec::new();
    for (n, sidecar) in all.into_iter().enumerate() {
        let sidecar = Sidecar::try_from(sidecar).inside(format!("sidecars[{n}]"))?;
        if found.iter().any(|other| other.name == sidecar.name) {
            return Err(Invalid::because("sidecar", &sidecar.name, "this name is given twice"));
        }
        let mut after = sidecar.member.iter().flat_map(|it| &it.after);
        if let Some(name) = after.find(|name| found.iter().all(|earlier| earlier.name != **name)) {
            return Err(Invalid::new(format!("sidecars[{n}].after"), name, "the name of an earlier sidecar"));
        }
        found.push(sidecar);
    }
    Ok(found)
}

impl TryFrom<pb::Sidecar> for Sidecar {
    type Error = Invalid;

    fn try_from(s: pb::Sidecar) -> Result<Self, Invalid> {
        let container: ContainerSpec = message("container", s.container)?;
        container.image.parse::<Reference>().inside("container")?;
        container.check_names()?;
        refuse_own_stack(&[], &container)?;
        let resources: Resources = s.resources.unwrap_or_default().try_into().inside("resources")?;
        resources.check("memory")?;
        let member = |it: pb::Member| -> Result<Member, Invalid> {
            Ok(Member {
                restart: parsed("restart", &it.restart)?,
                after: each("after", it.after, |field, name| parsed(field, &name))?,
            })
        };
        Ok(Self { name: parsed("name", &s.name)?, container, resources, member: s.member.map(member).transpose()? })
    }
}

impl From<Sidecar> for pb::Sidecar {
    fn from(s: Sidecar) -> Self {
        let member = s.member.map(|it| pb::Member {
            restart: it.restart.to_string(),
            after: it.after.into_iter().map(Into::into).collect(),
        });
        Self { name: s.name.into(), container: Some(s.container.into()), resources: Some(s.resources.into()), member }
    }
}

impl TryFrom<pb::Publish> for Publish {
    type Error = Invalid;

    fn try_from(p: pb::Publish) -> Result<Self, Invalid> {
        Ok(Self {
            published: if p.published == 0 { None } else { Some(port("published", p.published)?) },
            target: port("target", p.target)?,
            protocol: parsed("protocol", &p.protocol)?,
            mode: match p.mode.as_str() {
                "" => PublishMode::default(),
                given => parsed("mode", given)?,
            },
            host_ip: host_ip(&p)?,
        })
    }
}

impl From<Publish> for pb::Publish {
    fn from(p: Publish) -> Self {
        Self {
            published: p.published.unwrap_or(0).into(),
            target: p.target.into(),
            protocol: p.protocol.to_string(),
            mode: p.mode.to_string(),
            host_ip: super::field::text(p.host_ip),
            relay_port: 0,
        }
    }
}

fn host_ip(p: &pb::Publish) -> Result<Option<std::net::IpAddr>, Invalid> {
    (!p.host_ip.is_empty()).then(|| super::field::address("host_ip", &p.host_ip)).transpose()
}

impl TryFrom<pb::Publish> for IngressPort {
    type Error = Invalid;

    fn try_from(p: pb::Publish) -> Result<Self, Invalid> {
        Ok(Self {
            port: port("published", p.published)?,
            target: port("target", p.target)?,
            protocol: parsed("protocol", &p.protocol)?,
            binding: match host_ip(&p)? {
                Some(host_ip) => Some(Binding { host_ip, mesh_port: port("relay_port", p.relay_port)? }),
                None => None,
            },
        })
    }
}

impl From<IngressPort> for pb::Publish {
    fn from(p: IngressPort) -> Self {
        let IngressPort { port, target, protocol, binding } = p;
        let publish =
            Publish { published: Some(port), target, protocol, mode: PublishMode::Ingress, host_ip: p.host_ip() };
        Self { relay_port: binding.map_or(0, |binding| binding.mesh_port.into()), ..publish.into() }
    }
}

fn mode(m: Option<pb::service_spec::Mode>) -> Result<Mode, Invalid> {
    match m {
        Some(pb::service_spec::Mode::Replicas(n)) if n > Mode::MAX_REPLICAS => {
            Err(Invalid::new("replicas", n, format!("at most {}", Mode::MAX_REPLICAS)))
        }
        Some(pb::service_spec::Mode::Replicas(replicas)) => Ok(Mode::Replicated { replicas }),
        Some(pb::service_spec::Mode::Global(true)) => Ok(Mode::Global),
        Some(pb::service_spec::Mode::Global(false)) => {
            Err(Invalid::new("global", false, "true, or a number of replicas instead"))
        }
        None => Err(Invalid::new("mode", "", "a number of replicas, or global")),
    }
}

impl<N: ToString> From<NetworkAttachment<N>> for pb::NetworkAttachment {
    fn from(n: NetworkAttachment<N>) -> Self {
        let FixedAddresses { v4, v6, is_required, mac } = n.fixed;
        Self {
            network: n.network.to_string(),
            aliases: n.aliases.into_iter().map(Into::into).collect(),
            ip: text(v4),
            ip6: text(v6),
            requires_ip: is_required,
            mac: text(mac),
        }
    }
}

impl<N: ToString> From<ServiceSpec<N>> for pb::ServiceSpec {
    fn from(s: ServiceSpec<N>) -> Self {
        let predefined =
            [(HOST_NETWORK, s.container.tuning.host.network), (NO_NETWORK, s.container.tuning.has_no_network)];
        let predefined = predefined.into_iter().filter(|(_, is_used)| *is_used);
        let predefined =
            predefined.map(|(name, _)| pb::NetworkAttachment { network: name.to_owned(), ..Default::default() });
        Self {
            name: s.name.into(),
            labels: s.labels,
            mode: Some(match s.mode {
                Mode::Replicated { replicas } => pb::service_spec::Mode::Replicas(replicas),
                Mode::Global => pb::service_spec::Mode::Global(true),
            }),
            endpoint_mode: s.endpoint_mode.to_string(),
            networks: s.networks.into_iter().map(Into::into).chain(predefined).collect(),
            container: Some(s.container.into()),
            resources: Some(s.resources.into()),
            restart: Some(s.restart.into()),
            placement: Some(s.placement.into()),
            update: Some(s.update.into()),
            publish: s.publish.into_iter().map(Into::into).collect(),
            sidecars: s.sidecars.into_iter().map(Into::into).collect(),
            forced: s.forced,
            rollback: Some(s.rollback.into()),
            job: s
                .job
                .map(|job| pb::Job { max_concurrent: job.max_concurrent, schedule: job.schedule.unwrap_or_default() }),
            generic: s.generic.to_string(),
            allow_from: texts(s.allowed.from),
            allow_to: texts(s.allowed.to),
            resolve_early: s.resolve_early,
            routes: texts(s.routes),
            snapshots: (!s.snapshots.is_unset()).then(|| s.snapshots.into()),
        }
    }
}
