//! The parts of a delta that only make sense beside the assignment that the host has.

use prost::{Message as _, bytes::Bytes};
use shoal_common::{
    Invalid, NodeId, ServiceId,
    assignment::{Assignment, AssignmentDelta, BackendsPatch, IngressPatch},
};
use std::sync::Arc;

use super::{
    endpoints::endpoints,
    field::{id, map},
    ingress::{ingress_host, ingress_host_entry},
    reach::{addresses, texts},
    route::{backend, backend_entry},
};
use crate::pb;

/// One element of `ingress_patches`.
pub fn ingress_patch(service: ServiceId, patch: IngressPatch) -> Bytes {
    let IngressPatch { hosts, hosts_gone, own, own_gone, routes } = patch;
    let backends = |BackendsPatch { gone, added }| pb::BackendsPatch {
        gone: gone.into_iter().map(|at| at as u64).collect(),
        added: added.into_iter().map(|(at, it)| (at as u64, backend_entry(it))).collect(),
    };
    let message = pb::IngressPatch {
        service: service.0,
        hosts: hosts.into_iter().map(ingress_host_entry).collect(),
        hosts_gone: hosts_gone.into_iter().map(|node| node.0).collect(),
        own: texts(own),
        own_gone: texts(own_gone),
        routes: routes.into_iter().map(backends).collect(),
    };
    message.encode_to_vec().into()
}

fn decoded(bytes: Bytes) -> Result<(ServiceId, IngressPatch), Invalid> {
    let pb::IngressPatch { service, hosts, hosts_gone, own, own_gone, routes } = pb::IngressPatch::decode(bytes)
        .map_err(|error| Invalid::new("ingress_patches", error, "an encoded IngressPatch"))?;
    // Such a place fits no list.
    let place = |at: u64| usize::try_from(at).unwrap_or(usize::MAX);
    let backends = |pb::BackendsPatch { gone, added }| {
        let added = added.into_iter().map(|(at, it)| Ok((place(at), backend(it)?))).collect::<Result<_, Invalid>>()?;
        Ok(BackendsPatch { gone: gone.into_iter().map(place).collect(), added })
    };
    let patch = IngressPatch {
        hosts: map("hosts", hosts, ingress_host)?,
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
        let (service, patch) = decoded(patch)?;
        let row = held.ingress.get(&service).and_then(|row| patch.applied_to(row));
        let row = row.ok_or_else(|| Invalid::new("ingress_patches", service, "a patch that fits the host's row"))?;
        delta.ingress.upsert.insert(service, Arc::new(row));
    }
    Ok(delta)
}
