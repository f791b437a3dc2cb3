//! The assignment as the release 65deef2 stored it: one file, with a format number and MessagePack.

use serde::Deserialize;
use shoal_common::{
    Generation, NetworkId, ServiceId, WorkloadId,
    assignment::{
        Assignment, ContainerAssignment, EndpointAssignment, IngressAssignment, NetworkAssignment, NodeAssignment,
        ServiceAssignment, TaskAssignment,
    },
};
use std::{collections::BTreeMap, sync::Arc};

const FORMAT: [u8; 4] = 2_u32.to_be_bytes();

/// The rows have the current types. Only the endpoints differ: they were in one flat map.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct First {
    generation: Generation,
    node: Option<NodeAssignment>,
    networks: BTreeMap<NetworkId, NetworkAssignment>,
    endpoints: BTreeMap<(NetworkId, WorkloadId), Arc<EndpointAssignment>>,
    services: BTreeMap<(NetworkId, ServiceId), ServiceAssignment>,
    tasks: BTreeMap<WorkloadId, Arc<TaskAssignment>>,
    containers: BTreeMap<WorkloadId, Arc<ContainerAssignment>>,
    ingress: BTreeMap<ServiceId, Arc<IngressAssignment>>,
}

pub(super) fn read(bytes: &[u8]) -> Result<Assignment, String> {
    let encoded = bytes.strip_prefix(&FORMAT).ok_or("its format is unknown")?;
    let First { generation, node, networks, endpoints, services, tasks, containers, ingress } =
        shoal_rt::msgpack::from_slice(encoded).map_err(|error| error.to_string())?;
    let mut found =
        Assignment { generation, node, networks, services, tasks, containers, ingress, ..Default::default() };
    for ((network, id), endpoint) in endpoints {
        found.endpoints.entry(network).or_default().insert(id, endpoint);
    }
    Ok(found)
}
