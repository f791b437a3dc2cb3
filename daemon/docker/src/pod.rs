//! Pods.

use serde::Serialize;
use shoal_common::container::{Phase, Wanted};
use shoal_proto::pb;
use std::{collections::BTreeMap, time::Duration};

use crate::{
    Labels,
    container::{EndpointSettings, NodeRef, PortMap, inspected as of_container, ports},
    phase,
    text::{approximately, some_id, time},
    wanted,
};

/// A row of `pod ls`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Row {
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    pub status: String,
    pub created: String,
    /// How many of its containers run.
    pub containers: String,
    pub addresses: String,
    pub ports: String,
    pub node: String,
}

pub fn row(pod: &pb::Container, members: &[pb::Container], now_ms: u64) -> Row {
    let ago = |ms: u64| approximately(Duration::from_millis(now_ms.saturating_sub(ms)));
    let run = members.iter().filter(|c| c.status.as_ref().and_then(phase) == Some(Phase::Running)).count();
    let addresses = pod.endpoints.iter().flat_map(|e| [e.v4.clone(), e.v6.clone()]).filter(|ip| !ip.is_empty());
    Row {
        id: some_id("task", pod.id),
        name: pod.spec.clone().unwrap_or_default().name,
        status: status(pod, ago),
        created: format!("{} ago", ago(pod.created_ms)),
        containers: format!("{run}/{}", members.len()),
        addresses: addresses.collect::<Vec<_>>().join(", "),
        ports: ports(&pod.ports).join(", "),
        node: pod.node_name.clone(),
    }
}

fn status(pod: &pb::Container, ago: impl Fn(u64) -> String) -> String {
    let status = pod.status.clone().unwrap_or_default();
    match (wanted(pod), phase(&status)) {
        (Some(Wanted::Removed), _) => "Removal In Progress".to_owned(),
        (_, Some(Phase::Running)) if pod.host_down => "Unknown (its host is down)".to_owned(),
        (Some(Wanted::Stopped), Some(Phase::Running)) => "Stopping".to_owned(),
        (_, Some(Phase::Running)) => format!("Up {}", ago(status.since_ms)),
        (_, Some(Phase::Exited)) if status.unstarted => format!("Failed: {}", status.message),
        (Some(Wanted::Running), _) => "Starting".to_owned(),
        (_, Some(Phase::Exited)) => format!("Stopped {} ago", ago(status.since_ms)),
        (_, _) => "Created".to_owned(),
    }
}

/// The output of `pod inspect`.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Pod {
    pub id: String,
    pub name: String,
    pub created: String,
    pub node: NodeRef,
    pub state: State,
    pub hostname: String,
    pub labels: Labels,
    pub ports: PortMap,
    pub networks: BTreeMap<String, EndpointSettings>,
    pub containers: Vec<Member>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct State {
    pub status: String,
    pub error: String,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Member {
    pub id: String,
    pub name: String,
    pub image: String,
    pub state: String,
}

pub fn inspected(pod: &pb::Container, members: &[pb::Container]) -> Pod {
    let all = of_container(pod, None, None);
    let member = |c: &pb::Container| {
        let spec = c.spec.clone().unwrap_or_default();
        Member {
            id: some_id("task", c.id),
            name: spec.name,
            image: spec.container.unwrap_or_default().image,
            state: c.status.clone().unwrap_or_default().phase,
        }
    };
    Pod {
        id: all.id,
        name: pod.spec.clone().unwrap_or_default().name,
        created: time(pod.created_ms),
        node: all.node,
        state: State { status: all.state.status, error: all.state.error },
        hostname: all.config.hostname,
        labels: all.config.labels,
        ports: all.network_settings.ports,
        networks: all.network_settings.networks,
        containers: members.iter().map(member).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_says_what_becomes_of_a_pod() {
        let status = |wanted: &str, phase: &str, message: &str| {
            let status = pb::RunStatus {
                phase: phase.to_owned(),
                message: message.to_owned(),
                unstarted: !message.is_empty(),
                ..Default::default()
            };
            status_of(&pb::Container { wanted: wanted.to_owned(), status: Some(status), ..Default::default() })
        };
        for (wanted, phase, message, shown) in [
            ("created", "created", "", "Created"),
            ("running", "created", "", "Starting"),
            ("running", "running", "", "Up 1 s"),
            ("stopped", "running", "", "Stopping"),
            ("stopped", "exited", "", "Stopped 1 s ago"),
            ("stopped", "exited", "port 80 is taken", "Failed: port 80 is taken"),
            ("running", "exited", "", "Starting"),
            ("removed", "running", "", "Removal In Progress"),
        ] {
            assert_eq!(status(wanted, phase, message), shown, "{wanted} {phase}");
        }
    }

    fn status_of(pod: &pb::Container) -> String {
        status(pod, |_| "1 s".to_owned())
    }
}
