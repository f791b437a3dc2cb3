//! What the hosts have observed during a trace.

use shoal_common::NodeId;
use shoal_proto::pb;
use std::collections::BTreeMap;

/// The probe results and packet captures of one trace. An `Err` in a field says why a host has not answered.
#[derive(Debug)]
pub struct Evidence {
    /// The source port of the first probe. Each further probe uses the next port.
    pub first_port: u32,
    /// The results of [`super::Route::probe_request`], in its order.
    pub results: Result<Vec<pb::ProbeResult>, String>,
    /// The results of [`super::Route::mesh_probe_request`], in its order.
    pub mesh_results: Vec<pb::ProbeResult>,
    /// The packet capture of each host on the route.
    pub reports: BTreeMap<NodeId, Result<pb::WitnessReply, String>>,
}

impl Evidence {
    pub(crate) fn report(&self, node: NodeId) -> Option<&pb::WitnessReply> {
        self.reports.get(&node)?.as_ref().ok()
    }
}
