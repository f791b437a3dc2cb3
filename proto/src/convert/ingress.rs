//! The rows of an assignment for services with published ports or routes.

use crate::pb;
use prost::{Message as _, bytes::Bytes};
use shoal_common::{
    Invalid, LogIndex, NodeId, ServiceId,
    assignment::{FormerIngress, IngressAssignment, IngressHost},
    mesh::{MeshBackend, MeshPeer},
};
use std::sync::Arc;

use super::{
    field::{AN_IPV4_ADDRESS, AN_IPV6_ADDRESS, Inside, decoded, id, map, read_unless_empty, text},
    reach::{addresses, mesh_peer, mesh_peer_entry, texts},
    route::{route_entries, routes},
};

pub(super) fn ingress_host(h: pb::IngressHost) -> Result<(NodeId, IngressHost), Invalid> {
    let host = IngressHost {
        v4: read_unless_empty("v4", &h.v4, AN_IPV4_ADDRESS)?,
        v6: read_unless_empty("v6", &h.v6, AN_IPV6_ADDRESS)?,
        tasks: h.tasks,
        is_silent: h.is_silent,
        mesh: h.seated.map(mesh_peer).transpose()?.map(|(_, to)| MeshBackend {
            to,
            has_v4: h.has_v4,
            has_v6: h.has_v6,
        }),
    };
    Ok((id("node", h.node, NodeId)?, host))
}

pub(super) fn ingress_host_entry((node, h): (NodeId, IngressHost)) -> pb::IngressHost {
    pb::IngressHost {
        node: node.0,
        v4: text(h.v4),
        v6: text(h.v6),
        tasks: h.tasks,
        seated: h.mesh.map(|backend| mesh_peer_entry((node, backend.to))),
        has_v4: h.mesh.is_some_and(|backend| backend.has_v4),
        has_v6: h.mesh.is_some_and(|backend| backend.has_v6),
        is_entry: false,
        is_silent: h.is_silent,
    }
}

pub(super) fn ingress(bytes: Bytes) -> Result<(ServiceId, Arc<IngressAssignment>), Invalid> {
    let a: pb::IngressAssignment = decoded(bytes)?;
    let ports = a.ports.into_iter().enumerate();
    let value = IngressAssignment {
        ports: ports.map(|(i, p)| p.try_into().inside(format!("ports[{i}]"))).collect::<Result<_, _>>()?,
        hosts: map("hosts", a.hosts, ingress_host)?,
        own: addresses("own", &a.own)?,
        former: map("former", a.former, |former| {
            let ports = former.ports.into_iter().map(TryInto::try_into).collect::<Result<_, Invalid>>()?;
            let tasks = former.tasks.into_iter().map(|(node, tasks)| (NodeId(node), tasks)).collect();
            Ok((LogIndex(former.spec_version), FormerIngress { ports, tasks }))
        })?,
        encrypted: a.encrypted,
        routes: routes(&a.name, a.routes)?,
    };
    Ok((id("service", a.service, ServiceId)?, Arc::new(value)))
}

/// One element of `ingress`.
pub fn ingress_entry((key, a): (ServiceId, Arc<IngressAssignment>)) -> Bytes {
    let a = Arc::unwrap_or_clone(a);
    let former = |(version, former): (LogIndex, FormerIngress)| pb::FormerIngress {
        spec_version: version.0,
        ports: former.ports.into_iter().map(Into::into).collect(),
        tasks: former.tasks.into_iter().map(|(node, tasks)| (node.0, tasks)).collect(),
    };
    let (name, routes) = route_entries(a.routes);
    let message = pb::IngressAssignment {
        service: key.0,
        name,
        routes,
        former: a.former.into_iter().map(former).collect(),
        ports: a.ports.into_iter().map(Into::into).collect(),
        hosts: a.hosts.into_iter().map(ingress_host_entry).collect(),
        own: texts(a.own),
        encrypted: a.encrypted,
    };
    message.encode_to_vec().into()
}

pub(super) fn ingress_node(bytes: Bytes) -> Result<(NodeId, MeshPeer), Invalid> {
    mesh_peer(decoded(bytes)?)
}

/// One element of `entries`.
pub fn ingress_node_entry(row: (NodeId, MeshPeer)) -> Bytes {
    mesh_peer_entry(row).encode_to_vec().into()
}
