//! Assignments. Their maps are sent as lists whose entries contain the keys. Duplicate keys are refused, because
//! otherwise the two sides could have different maps.

use crate::pb;
use prost::Message as _;
use shoal_common::{
    Generation, Invalid, LogIndex, Mtu, NetworkId, NodeId, ServiceId, Timestamp, WorkloadId,
    assignment::{
        Assignment, AssignmentDelta, ContainerAssignment, Endpoints, LinkAssignment, MapDelta, NetworkAssignment,
        NetworkKind, NodeAssignment, ServiceAssignment,
    },
    floating::Duty,
    owner::Owner,
    policy::PolicyMode,
    timeline::Timeline,
    tunnel::Turn,
};
use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hasher as _},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use super::{
    container::ports,
    endpoints::{endpoints, network_endpoints},
    field::{
        A_SOCKET_ADDRESS, AN_IPV4_ADDRESS, AN_IPV6_ADDRESS, Inside, address, enumerated, gone, id, map, message,
        millis, parsed, port, read, read_unless_empty, required, subnet, text,
    },
    guest::{guest, guest_entry},
    ingress::{ingress, ingress_entry, ingress_node, ingress_node_entry},
    network::{bridge_options, mtu},
    preparation::{paths, paths_entry, preparation, preparation_entry},
    reach::{allowed, duties, mesh_config, texts, with_duty},
    run::{exposed, published, recorded},
    tasks::{task_entries, tasks},
    tunnel::{duty, duty_message, tunnel, tunnel_entry},
    volume::{claimed, claimed_entries},
};

impl TryFrom<pb::NodeAssignment> for NodeAssignment {
    type Error = Invalid;

    fn try_from(n: pb::NodeAssignment) -> Result<Self, Invalid> {
        Ok(Self {
            mesh: mesh_config(&n)?,
            floating: duties(&n)?,
            id: id("id", n.id, NodeId)?,
            role: enumerated::<pb::Role, _>("role", n.role)?,
            data_path_port: port("data_path_port", n.data_path_port)?,
            managers: managers(&n.managers)?,
            #[cfg(feature = "next-level")]
            next_level: n.next_level,
            tunnel: duty(n.tunnel)?,
            key_turn: (n.key_turn != 0).then_some(Turn(n.key_turn)),
            views: parsed("views", &n.views)?,
            hostname: n.hostname,
            labels: n.labels,
            claimed: claimed(n.claimed)?,
            trust: super::trust(n.trust),
            timeline: (n.timeline_from != 0).then_some(Timeline { id: n.timeline, from: LogIndex(n.timeline_from) }),
            cut_off: n.cut_off.into_iter().map(NodeId).collect(),
            keeps_logs: n.keeps_logs.into_iter().map(ServiceId).collect(),
            copies: super::copy::copies(n.copies)?,
            reports_mounts: n.reports_mounts,
            given_up: super::lan::addresses("given_up", &n.given_up)?,
            barriers: n.barriers.iter().map(|it| subnet("barriers", it)).collect::<Result<_, _>>()?,
            out_of_reach: n.out_of_reach.iter().map(|it| subnet("out_of_reach", it)).collect::<Result<_, _>>()?,
            proxy: n.proxy.map(TryInto::try_into).transpose().inside("proxy")?,
            snapshots: n.snapshots.unwrap_or_default().try_into().inside("snapshots")?,
        })
    }
}

/// Where each manager listens.
pub fn managers(on_wire: &BTreeMap<u64, String>) -> Result<BTreeMap<NodeId, SocketAddr>, Invalid> {
    on_wire
        .iter()
        .map(|(k, addr)| {
            let field = format!("managers.{k}");
            Ok((id(&*field, *k, NodeId)?, read(&*field, addr, A_SOCKET_ADDRESS)?))
        })
        .collect()
}

impl From<NodeAssignment> for pb::NodeAssignment {
    fn from(n: NodeAssignment) -> Self {
        Self {
            id: n.id.0,
            role: pb::Role::from(n.role).into(),
            data_path_port: n.data_path_port.into(),
            managers: n.managers.into_iter().map(|(k, addr)| (k.0, addr.to_string())).collect(),
            #[cfg(feature = "next-level")]
            next_level: n.next_level,
            tunnel: duty_message(n.tunnel),
            joins_halves: n.mesh.is_some_and(|own| own.joins_halves),
            key_turn: n.key_turn.map_or(0, |turn| turn.0),
            views: n.views.to_string(),
            hostname: n.hostname,
            labels: n.labels,
            claimed: claimed_entries(n.claimed),
            trust: super::trust_message(n.trust),
            reports_mounts: n.reports_mounts,
            given_up: super::lan::messages(&n.given_up),
            barriers: n.barriers.iter().map(ToString::to_string).collect(),
            out_of_reach: n.out_of_reach.iter().map(ToString::to_string).collect(),
            cut_off: n.cut_off.iter().map(|node| node.0).collect(),
            keeps_logs: n.keeps_logs.iter().map(|service| service.0).collect(),
            copies: super::copy::messages(n.copies),
            timeline: n.timeline.map_or(0, |it| it.id),
            timeline_from: n.timeline.map_or(0, |it| it.from.0),
            seat: n.mesh.map_or(0, |own| own.index.into()),
            relay_underlay: n.mesh.map_or(0, |own| own.underlay.get()),
            holds: with_duty(&n.floating, Duty::Hold),
            takes_over: with_duty(&n.floating, Duty::TakeOver),
            stands_by: with_duty(&n.floating, Duty::StandBy),
            proxy: n.proxy.map(Into::into),
            snapshots: (!n.snapshots.is_empty()).then(|| n.snapshots.into()),
        }
    }
}

fn network(n: pb::NetworkAssignment) -> Result<(NetworkId, NetworkAssignment), Invalid> {
    let value = NetworkAssignment {
        name: parsed("name", &n.name)?,
        kind: kind(&n)?,
        subnets: n
            .subnets
            .into_iter()
            .enumerate()
            .map(|(i, s)| s.try_into().inside(format!("subnets[{i}]")))
            .collect::<Result<_, _>>()?,
        internal: n.internal,
        ipv6_is_outgoing: n.ipv6_is_outgoing,
        hosts: super::network::static_names(&n.hosts)?,
        named_by: (!n.named_by.is_empty())
            .then(|| parsed("named_by", &n.named_by))
            .transpose()?
            .map(|stack| Owner { stack, is_team: true }),
        is_growing: n.is_growing,
        mtu: mtu("mtu", n.mtu)?,
        underlay: mtu("underlay_mtu", n.underlay_mtu)?,
        policy: if n.policy.is_empty() { PolicyMode::Open } else { n.policy.parse()? },
    };
    Ok((id("id", n.id, NetworkId)?, value))
}

/// The part of a network's assignment that depends on the driver.
fn kind(n: &pb::NetworkAssignment) -> Result<NetworkKind, Invalid> {
    match (n.vni, &n.bridge, n.macvlan_parent.as_str()) {
        (0, Some(bridge), "") => {
            let node = parsed("bridge.node", &bridge.node)?;
            Ok(NetworkKind::Bridge(bridge_options(bridge.clone(), node).inside("bridge")?))
        }
        (0, None, parent) if !parent.is_empty() => Ok(NetworkKind::Macvlan {
            parent: parsed("macvlan_parent", parent)?,
            mode: parsed("macvlan_mode", &n.macvlan_mode)?,
        }),
        (0, None, "") if n.encrypted_vni != 0 => {
            let vni = n.encrypted_vni.try_into().map_err(|e: Invalid| e.at("encrypted_vni"))?;
            Ok(NetworkKind::Overlay { vni, encrypted: true })
        }
        (vni, None, "") => Ok(NetworkKind::Overlay { vni: vni.try_into()?, encrypted: false }),
        _ => Err(Invalid::new("vni", n.vni, "exactly one of vni, bridge and macvlan_parent")),
    }
}

fn network_entry((key, n): (NetworkId, NetworkAssignment)) -> pb::NetworkAssignment {
    let of = match n.kind {
        NetworkKind::Overlay { vni, encrypted: false } => {
            pb::NetworkAssignment { vni: vni.get(), ..Default::default() }
        }
        NetworkKind::Overlay { vni, encrypted: true } => {
            pb::NetworkAssignment { encrypted_vni: vni.get(), ..Default::default() }
        }
        NetworkKind::Bridge(options) => pb::NetworkAssignment { bridge: Some(options.into()), ..Default::default() },
        NetworkKind::Macvlan { parent, mode } => pb::NetworkAssignment {
            macvlan_parent: parent.into(),
            macvlan_mode: mode.to_string(),
            ..Default::default()
        },
    };
    pb::NetworkAssignment {
        id: key.0,
        name: n.name.into(),
        subnets: n.subnets.into_iter().map(Into::into).collect(),
        internal: n.internal,
        ipv6_is_outgoing: n.ipv6_is_outgoing,
        hosts: super::network::static_texts(&n.hosts),
        named_by: text(n.named_by.map(|it| it.stack)),
        is_growing: n.is_growing,
        mtu: n.mtu.map_or(0, Mtu::get),
        underlay_mtu: n.underlay.map_or(0, Mtu::get),
        policy: text(Some(n.policy).filter(|policy| !policy.is_open())),
        ..of
    }
}

/// A digest that is equal for equal assignments, within one build. If another build computes another digest, the whole
/// assignment is sent.
pub fn digest(assignment: &pb::Assignment) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(&assignment.encode_to_vec());
    hasher.finish()
}

fn service(s: pb::ServiceAssignment) -> Result<((NetworkId, ServiceId), ServiceAssignment), Invalid> {
    let value = ServiceAssignment {
        name: parsed("name", &s.name)?,
        aliases: s
            .aliases
            .iter()
            .enumerate()
            .map(|(i, a)| parsed(format!("aliases[{i}]"), a))
            .collect::<Result<_, _>>()?,
        mode: parsed("mode", &s.mode)?,
        vip4: read_unless_empty("vip4", &s.vip4, AN_IPV4_ADDRESS)?,
        vip6: read_unless_empty("vip6", &s.vip6, AN_IPV6_ADDRESS)?,
        ports: ports("ports", s.ports)?,
        allowed: allowed(&s.allow_from, &s.allow_to)?,
        is_removed: s.is_removed,
        resolves_to_self: s.resolves_to_self,
        owner: s.owner.map(TryInto::try_into).transpose()?,
    };
    Ok(((id("network", s.network, NetworkId)?, id("service", s.service, ServiceId)?), value))
}

fn service_entry(((network, service), s): ((NetworkId, ServiceId), ServiceAssignment)) -> pb::ServiceAssignment {
    pb::ServiceAssignment {
        network: network.0,
        service: service.0,
        name: s.name.into(),
        aliases: s.aliases.into_iter().map(Into::into).collect(),
        mode: s.mode.to_string(),
        vip4: text(s.vip4),
        vip6: text(s.vip6),
        ports: s.ports.into_iter().map(Into::into).collect(),
        allow_from: texts(s.allowed.from),
        allow_to: texts(s.allowed.to),
        is_removed: s.is_removed,
        resolves_to_self: s.resolves_to_self,
        owner: s.owner.map(Into::into),
    }
}

fn container(c: pb::ContainerAssignment) -> Result<(WorkloadId, Arc<ContainerAssignment>), Invalid> {
    let endpoints = c.endpoints.into_iter().enumerate();
    let gateways = c.gateways.iter().enumerate();
    let value = ContainerAssignment {
        spec: recorded(
            required("spec", c.spec)?,
            |network| parsed("network", network),
            |container| parsed("stack_of", container),
        )
        .inside("spec")?,
        created: Timestamp(c.created_ms),
        endpoints: endpoints
            .map(|(i, e)| e.try_into().inside(format!("endpoints[{i}]")))
            .collect::<Result<_, Invalid>>()?,
        ports: published("ports", c.ports)?,
        links: c
            .links
            .into_iter()
            .enumerate()
            .map(|(i, l)| link(l).inside(format!("links[{i}]")))
            .collect::<Result<_, _>>()?,
        gateways: gateways.map(|(i, ip)| address(format!("gateways[{i}]"), ip)).collect::<Result<_, _>>()?,
        stop_grace: Duration::from_millis(c.stop_grace_ms),
        blocks_link_local: c.blocks_link_local,
        after: c.member.map(|it| it.after.iter().map(|name| parsed("after", name)).collect()).transpose()?,
        wanted: parsed("wanted", &c.wanted)?,
        start: c.start,
        known: message("known", c.known)?,
    };
    Ok((id("id", c.id, WorkloadId)?, Arc::new(value)))
}

fn link(l: pb::LinkAssignment) -> Result<LinkAssignment, Invalid> {
    Ok(LinkAssignment {
        alias: parsed("alias", &l.alias)?,
        name: parsed("name", &l.name)?,
        hostname: l.hostname,
        v4: read_unless_empty("v4", &l.v4, AN_IPV4_ADDRESS)?,
        v6: read_unless_empty("v6", &l.v6, AN_IPV6_ADDRESS)?,
        env: l.env,
        exposed: exposed(&l.exposed)?,
        image: l.image,
    })
}

fn container_entry((key, c): (WorkloadId, Arc<ContainerAssignment>)) -> pb::ContainerAssignment {
    let c = Arc::unwrap_or_clone(c);
    let link = |l: LinkAssignment| pb::LinkAssignment {
        alias: l.alias.into(),
        name: l.name.into(),
        hostname: l.hostname,
        v4: text(l.v4),
        v6: text(l.v6),
        env: l.env,
        exposed: l.exposed.iter().map(ToString::to_string).collect(),
        image: l.image,
    };
    pb::ContainerAssignment {
        id: key.0,
        spec: Some(c.spec.into()),
        created_ms: c.created.0,
        endpoints: c.endpoints.into_iter().map(Into::into).collect(),
        ports: c.ports.into_iter().map(Into::into).collect(),
        links: c.links.into_iter().map(link).collect(),
        gateways: c.gateways.iter().map(ToString::to_string).collect(),
        stop_grace_ms: millis(c.stop_grace),
        member: c
            .after
            .as_ref()
            .map(|all| pb::Member { after: all.iter().map(ToString::to_string).collect(), ..Default::default() }),
        blocks_link_local: c.blocks_link_local,
        wanted: c.wanted.to_string(),
        start: c.start,
        known: Some(c.known.into()),
    }
}

fn service_key(k: pb::ServiceKey) -> Result<(NetworkId, ServiceId), Invalid> {
    Ok((id("network", k.network, NetworkId)?, id("service", k.service, ServiceId)?))
}

fn node(n: Option<pb::NodeAssignment>) -> Result<Option<NodeAssignment>, Invalid> {
    n.map(|n| n.try_into().inside("node")).transpose()
}

impl TryFrom<pb::Assignment> for Assignment {
    type Error = Invalid;

    fn try_from(a: pb::Assignment) -> Result<Self, Invalid> {
        Ok(Self {
            generation: Generation(a.generation),
            node: node(a.node)?,
            networks: map("networks", a.networks, network)?,
            endpoints: endpoints(&BTreeMap::new(), a.endpoints)?
                .into_iter()
                .filter(|(_, rows)| !rows.upsert.is_empty())
                .map(|(network, rows)| (network, rows.upsert.into()))
                .collect(),
            services: map("services", a.services, service)?,
            tasks: tasks(a.tasks)?,
            containers: map("containers", a.containers, container)?,
            guests: map("guests", a.guests, guest)?,
            preparations: map("pulls", a.pulls, preparation)?,
            paths: map("paths", a.paths, paths)?.into_iter().collect(),
            ingress: map("ingress", a.ingress, ingress)?,
            tunnels: map("tunnels", a.tunnels, tunnel)?.into_iter().collect(),
            ingress_nodes: map("entries", a.entries, ingress_node)?.into_iter().collect(),
        })
    }
}

impl From<Assignment> for pb::Assignment {
    fn from(a: Assignment) -> Self {
        Self {
            generation: a.generation.0,
            node: a.node.map(Into::into),
            networks: a.networks.into_iter().map(network_entry).collect(),
            endpoints: a
                .endpoints
                .into_iter()
                .map(|(network, rows)| {
                    let upsert = rows.into_iter().collect();
                    network_endpoints(network, &Endpoints::new(), MapDelta { upsert, remove: Vec::new() })
                })
                .collect(),
            services: a.services.into_iter().map(service_entry).collect(),
            tasks: task_entries(&a.tasks),
            containers: a.containers.into_iter().map(container_entry).collect(),
            guests: a.guests.into_iter().map(guest_entry).collect(),
            pulls: a.preparations.into_iter().map(preparation_entry).collect(),
            paths: a.paths.into_iter().map(paths_entry).collect(),
            ingress: a.ingress.into_iter().map(ingress_entry).collect(),
            tunnels: a.tunnels.into_iter().map(tunnel_entry).collect(),
            entries: a.ingress_nodes.into_iter().map(ingress_node_entry).collect(),
        }
    }
}

impl TryFrom<pb::AssignmentDelta> for AssignmentDelta {
    type Error = Invalid;

    fn try_from(d: pb::AssignmentDelta) -> Result<Self, Invalid> {
        Ok(Self {
            from: Generation(d.from),
            to: Generation(d.to),
            node: node(d.node)?,
            networks: MapDelta {
                upsert: map("networks", d.networks, network)?,
                remove: gone("networks_gone", d.networks_gone, |n| id("id", n, NetworkId))?,
            },
            endpoints: endpoints(&BTreeMap::new(), d.endpoints)?,
            services: MapDelta {
                upsert: map("services", d.services, service)?,
                remove: gone("services_gone", d.services_gone, service_key)?,
            },
            tasks: MapDelta {
                upsert: tasks(d.tasks)?,
                remove: gone("tasks_gone", d.tasks_gone, |t| id("id", t, WorkloadId))?,
            },
            containers: MapDelta {
                upsert: map("containers", d.containers, container)?,
                remove: gone("containers_gone", d.containers_gone, |t| id("id", t, WorkloadId))?,
            },
            paths: MapDelta {
                upsert: map("paths", d.paths, paths)?,
                remove: gone("paths_gone", d.paths_gone, |s| id("id", s, ServiceId))?,
            },
            preparations: MapDelta {
                upsert: map("pulls", d.pulls, preparation)?,
                remove: gone("pulls_gone", d.pulls_gone, |p| id("id", p, WorkloadId))?,
            },
            guests: MapDelta {
                upsert: map("guests", d.guests, guest)?,
                remove: gone("guests_gone", d.guests_gone, |g| id("id", g, WorkloadId))?,
            },
            ingress: MapDelta {
                upsert: map("ingress", d.ingress, ingress)?,
                remove: gone("ingress_gone", d.ingress_gone, |s| id("id", s, ServiceId))?,
            },
            ingress_nodes: MapDelta {
                upsert: map("entries", d.entries, ingress_node)?,
                remove: gone("entries_gone", d.entries_gone, |n| id("id", n, NodeId))?,
            },
            tunnels: MapDelta {
                upsert: map("tunnels", d.tunnels, tunnel)?,
                remove: gone("tunnels_gone", d.tunnels_gone, |n| id("id", n, NodeId))?,
            },
        })
    }
}

impl From<AssignmentDelta> for pb::AssignmentDelta {
    fn from(d: AssignmentDelta) -> Self {
        Self {
            from: d.from.0,
            to: d.to.0,
            ingress_patches: Vec::new(),
            keeps_node: false,
            node: d.node.map(Into::into),
            networks: d.networks.upsert.into_iter().map(network_entry).collect(),
            networks_gone: d.networks.remove.into_iter().map(|n| n.0).collect(),
            endpoints: d
                .endpoints
                .into_iter()
                .map(|(network, rows)| network_endpoints(network, &Endpoints::new(), rows))
                .collect(),
            services: d.services.upsert.into_iter().map(service_entry).collect(),
            services_gone: d
                .services
                .remove
                .into_iter()
                .map(|(n, s)| pb::ServiceKey { network: n.0, service: s.0 })
                .collect(),
            tasks: task_entries(&d.tasks.upsert),
            tasks_gone: d.tasks.remove.into_iter().map(|t| t.0).collect(),
            containers: d.containers.upsert.into_iter().map(container_entry).collect(),
            containers_gone: d.containers.remove.into_iter().map(|t| t.0).collect(),
            guests: d.guests.upsert.into_iter().map(guest_entry).collect(),
            guests_gone: d.guests.remove.into_iter().map(|g| g.0).collect(),
            paths: d.paths.upsert.into_iter().map(paths_entry).collect(),
            paths_gone: d.paths.remove.into_iter().map(|s| s.0).collect(),
            pulls: d.preparations.upsert.into_iter().map(preparation_entry).collect(),
            pulls_gone: d.preparations.remove.into_iter().map(|p| p.0).collect(),
            ingress: d.ingress.upsert.into_iter().map(ingress_entry).collect(),
            ingress_gone: d.ingress.remove.into_iter().map(|s| s.0).collect(),
            tunnels: d.tunnels.upsert.into_iter().map(tunnel_entry).collect(),
            tunnels_gone: d.tunnels.remove.into_iter().map(|n| n.0).collect(),
            entries: d.ingress_nodes.upsert.into_iter().map(ingress_node_entry).collect(),
            entries_gone: d.ingress_nodes.remove.into_iter().map(|n| n.0).collect(),
        }
    }
}
