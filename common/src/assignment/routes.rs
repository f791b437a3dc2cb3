//! What a host's proxy has to know.

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::{
    LogIndex, Name, NodeId, Timestamp,
    file::{FileKind, FileName},
    route::{Authority, HostName, Route},
    task::Slot,
};

/// The routes of one service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RoutesAssignment {
    pub service: Name,
    /// Each route with its tasks: those that serve, and those that are finishing their requests.
    pub routes: Vec<(Route, Vec<RouteBackend>)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RouteBackend {
    pub slot: Slot,
    pub node: NodeId,
    /// One of [`crate::route::TASK_PORTS`], which leads to this task on its node.
    pub port: u16,
    pub is_h2c: bool,
    pub serves: bool,
}

/// The settings of a host's proxy. The keys are not among them, because a host stores its assignment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ProxyAssignment {
    pub cluster: String,
    pub authority: Option<Authority>,
    /// The thumbprint of the ACME account's key, from which every proxy can answer a challenge.
    pub thumbprint: Option<String>,
    pub trusted: Vec<IpNet>,
    /// The entry that last changed a certificate. Hosts store their assignments, so they fetch the certificates and
    /// their keys with a call of their own.
    pub certificates: LogIndex,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub proxy_protocol: bool,
    /// The password files and pages of all routes, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub files: Vec<RouteFile>,
    /// The names below a wildcard that belong to other stacks. The wildcard gets none of their requests, even while they
    /// have no route.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reserved: Vec<HostName>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RouteFile {
    pub kind: FileKind,
    pub name: FileName,
    /// When its newest content was stored. A version's number would repeat in a file that is removed and created again.
    pub stored: Timestamp,
}

impl RoutesAssignment {
    /// Whether a task that serves here does not serve in `next`.
    pub fn loses_backends(&self, next: Option<&Self>) -> bool {
        let serving = |of: &Self| -> std::collections::BTreeSet<_> {
            let all = of.routes.iter().flat_map(|(_, backends)| backends);
            all.filter(|it| it.serves).map(|it| (it.node, it.port)).collect()
        };
        !serving(self).is_subset(&next.map(serving).unwrap_or_default())
    }
}
