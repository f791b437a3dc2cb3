//! What a host has found out about its own health. [`crate::probes`] keeps it up to date.

mod paths;

use shoal_common::finding::Code;
use shoal_proto::pb;
use std::net::SocketAddr;

pub(crate) use paths::Paths;

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct HealthReport {
    pub(crate) paths: Paths,
    /// The servers of resolv.conf, if none of them answers.
    pub(crate) silent_upstream: Option<Vec<SocketAddr>>,
    pub(crate) symptoms: Vec<pb::Symptom>,
}

impl HealthReport {
    /// What becomes a condition of the host.
    pub(crate) fn faults(&self) -> Vec<(Code, String)> {
        let upstream = self.silent_upstream.iter().map(|servers| {
            let servers = servers.iter().map(|server| server.ip().to_string()).collect::<Vec<_>>().join(", ");
            (Code::UpstreamDnsDown, format!("no name server of resolv.conf answers ({servers})"))
        });
        self.paths.faults(None).into_iter().chain(upstream).collect()
    }
}
