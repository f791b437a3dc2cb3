//! The parts of a delta that only make sense beside the assignment that the host has.

use prost::{Message as _, bytes::Bytes};
use shoal_common::{
    Invalid, NodeId, ServiceId,
    assignment::{Assignment, AssignmentDelta, BackendsPatch, IngressHost, IngressNodes, IngressPatch},
};
use std::sync::Arc;

use super::{
    endpoints::endpoints,
    field::{id, map},
    ingress::{ingress_host, ingress_host_entry},
    reach::{addresses, mesh_peer_entry, texts},
    route::{backend, backend_entry},
};
use crate::pb;

/// One element of `ingress_patches`, for hosts that have `known`. A key is most of an entry, so it is not sent a second time.
pub fn ingress_patch(service: ServiceId, patch: IngressPatch, known: &IngressNodes) -> Bytes {
    let host = |(node, host): (NodeId, IngressHost)| {
        let is_entry = host.mesh.is_some_and(|it| it.to.tunnel.is_some() && known.get(&node) == Some(&it.to));
        let entry = ingress_host_entry((node, host));
        pb::IngressHost { seated: entry.seated.filter(|_| !is_entry), is_entry, ..entry }
    };
    let IngressPatch { hosts, hosts_gone, own, own_gone, routes } = patch;
    let backends = |BackendsPatch { gone, added }| pb::BackendsPatch {
        gone: gone.into_iter().map(|at| at as u64).collect(),
        added: added.into_iter().map(|(at, it)| (at as u64, backend_entry(it))).collect(),
    };
    let message = pb::IngressPatch {
        service: service.0,
        hosts: hosts.into_iter().map(host).collect(),
        hosts_gone: hosts_gone.into_iter().map(|node| node.0).collect(),
        own: texts(own),
        own_gone: texts(own_gone),
        routes: routes.into_iter().map(backends).collect(),
    };
    message.encode_to_vec().into()
}

fn decoded(bytes: Bytes, known: &IngressNodes) -> Result<(ServiceId, IngressPatch), Invalid> {
    let pb::IngressPatch { service, hosts, hosts_gone, own, own_gone, routes } = pb::IngressPatch::decode(bytes)
        .map_err(|error| Invalid::new("ingress_patches", error, "an encoded IngressPatch"))?;
    // Such a place fits no list.
    let place = |at: u64| usize::try_from(at).unwrap_or(usize::MAX);
    let backends = |pb::BackendsPatch { gone, added }| {
        let added = added.into_iter().map(|(at, it)| Ok((place(at), backend(it)?))).collect::<Result<_, Invalid>>()?;
        Ok(BackendsPatch { gone: gone.into_iter().map(place).collect(), added })
    };
    let host = |mut entry: pb::IngressHost| {
        if entry.is_entry {
            let node = NodeId(entry.node);
            let peer = known.get(&node).ok_or_else(|| Invalid::new("node", node, "a node among the host's entries"))?;
            entry.seated = Some(mesh_peer_entry((node, *peer)));
        }
        ingress_host(entry)
    };
    let patch = IngressPatch {
        hosts: map("hosts", hosts, host)?,
        hosts_gone: hosts_gone.into_iter().map(NodeId).collect(),
        own: addresses("own", &own)?,
        own_gone: addresses("own_gone", &own_gone)?,
        routes: routes.into_iter().map(backends).collect::<Result<_, Invalid>>()?,
    };
    Ok((id("service", service, ServiceId)?, patch))
}

/// Reads a delta for a host that has `held`. The result has whole rows.
pub fn delta_after(held: &Assignment, mut message: pb::AssignmentDelta) -> Result<AssignmentDelta, Invalid> {
    let (patches, keeps_node) = (std::mem::take(&mut message.ingress_patches), message.keeps_node);
    let endpoints = endpoints(&held.endpoints, std::mem::take(&mut message.endpoints))?;
    let mut delta = AssignmentDelta { endpoints, ..message.try_into()? };
    if keeps_node {
        delta.node.clone_from(&held.node);
    }
    for patch in patches {
        let (service, patch) = decoded(patch, &held.ingress_nodes)?;
        let row = held.ingress.get(&service).and_then(|row| patch.applied_to(row));
        let row = row.ok_or_else(|| Invalid::new("ingress_patches", service, "a patch that fits the host's row"))?;
        delta.ingress.upsert.insert(service, Arc::new(row));
    }
    Ok(delta)
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_common::{
        mesh::{MeshBackend, MeshPeer},
        tunnel::{PublicKey, TunnelPeer},
    };

    #[test]
    fn a_patch_leaves_out_only_the_keys_that_its_host_has() {
        let peer = |key: u8| MeshPeer {
            index: 7.try_into().unwrap(),
            vtep: [192, 0, 2, 7].into(),
            tunnel: Some(TunnelPeer { key: PublicKey([key; 32]), is_behind_nat: false }),
        };
        let mesh = Some(MeshBackend { to: peer(1), has_v4: true, has_v6: false });
        let hosts = [(NodeId(7), IngressHost { v4: None, v6: None, tasks: 1, is_silent: false, mesh })].into();
        let patch = IngressPatch {
            hosts,
            hosts_gone: Default::default(),
            own: Default::default(),
            own_gone: Default::default(),
            routes: Vec::new(),
        };
        let knowing = |key| IngressNodes::unit(NodeId(7), peer(key));
        for (known, has_key) in [(IngressNodes::new(), true), (knowing(2), true), (knowing(1), false)] {
            let bytes = ingress_patch(ServiceId(1), patch.clone(), &known);
            assert_eq!(bytes.windows(32).any(|it| it == [1; 32]), has_key);
            assert_eq!(decoded(bytes.clone(), &known), Ok((ServiceId(1), patch.clone())));
            assert_eq!(decoded(bytes, &IngressNodes::new()).is_ok(), has_key);
        }
    }
}
