//! What a host has found out about its own health. [`crate::probes`] keeps it up to date.
//!
//! What changes too often for the log travels with a heartbeat. Each manager keeps its hosts' last reports in memory,
//! and `doctor` collects them from all managers.

mod backends;
mod drops;
mod paths;
mod ports;
mod quality;
mod requests;
mod sizes;

use shoal_common::{NodeId, WorkloadId, condition::Condition, finding::Code, node::Transport};
use shoal_plan::Publisher;
use shoal_proto::pb;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

pub(crate) use backends::Backends;
pub(crate) use drops::Drops;
pub(crate) use paths::{Opening, Paths};
use paths::{sources, way};
pub(crate) use ports::Ports;
pub(crate) use quality::BURST;
pub(crate) use requests::Requests;
pub(crate) use sizes::{Sizes, Target};

/// A port at which nothing listens, so that the kernel answers and no program notices.
pub(crate) const CLOSED_PORT: u16 = 1;

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct HealthReport {
    pub(crate) paths: Paths,
    /// See [`shoal_common::node::NodeDescription::unreached`].
    pub(crate) unreached: BTreeSet<NodeId>,
    /// See [`shoal_common::node::NodeDescription::unreached_only`].
    pub(crate) unreached_only: BTreeMap<NodeId, Transport>,
    /// The hosts where a probe of the last round has got no answer at all.
    pub(crate) unanswered: BTreeSet<NodeId>,
    /// The servers of resolv.conf, if none of them answers.
    pub(crate) silent_upstream: Option<Vec<SocketAddr>>,
    pub(crate) conditions: Vec<WorkloadCondition>,
    pub(crate) notes: Vec<WorkloadCondition>,
    pub(crate) drops: Vec<pb::ReportedDrops>,
}

/// A condition that changes too often for the Raft log, so only health reports carry it.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct WorkloadCondition {
    /// The container or the service that it concerns. `None` stands for the whole host.
    pub(crate) subject: Option<Publisher>,
    /// The published port that it concerns.
    pub(crate) port: Option<u16>,
    pub(crate) condition: Condition,
}

impl WorkloadCondition {
    pub(crate) fn of_host(condition: Condition) -> Self {
        Self { subject: None, port: None, condition }
    }

    pub(crate) fn of_container(id: WorkloadId, condition: Condition) -> Self {
        Self { subject: Some(Publisher::Container(id)), port: None, condition }
    }
}

impl From<&WorkloadCondition> for pb::Symptom {
    fn from(WorkloadCondition { subject, port, condition }: &WorkloadCondition) -> Self {
        let (workload, service) = match subject {
            Some(Publisher::Container(id)) => (id.0, 0),
            Some(Publisher::Service(id)) => (0, id.0),
            None => (0, 0),
        };
        let port = port.map_or(0, u32::from);
        Self { code: condition.code().to_owned(), message: condition.message().to_owned(), workload, service, port }
    }
}

impl HealthReport {
    /// The conditions that go into the host's description, and so into the Raft log.
    pub(crate) fn host_conditions(&self) -> Vec<Condition> {
        let upstream = self.silent_upstream.iter().map(|servers| {
            let servers = servers.iter().map(|server| server.ip().to_string()).collect::<Vec<_>>().join(", ");
            Condition::warning(Code::UpstreamDnsDown, &format!("no name server of resolv.conf answers ({servers})"))
        });
        self.paths.conditions(None).into_iter().chain(upstream).collect()
    }
}
