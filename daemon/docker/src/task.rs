//! Tasks.

use serde::Serialize;
use shoal_common::task::{DesiredState, TaskState};
use shoal_proto::{convert::enumerated, pb};

use crate::{
    Driver, Labels, Version,
    service::PortConfig,
    text::{ago, capital, some_id, time, word},
};

/// A row of `service ps` and `node ps`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Row {
    #[serde(rename = "ID")]
    pub id: String,
    /// Such as web.1.
    pub name: String,
    pub image: String,
    /// Empty if the task has no node yet.
    pub node: String,
    /// Running or Shutdown.
    pub desired_state: String,
    /// Such as `Running 2 minutes ago`.
    pub current_state: String,
    /// Why the task failed or what is wrong with it; the exit code if there is no other reason.
    pub error: String,
    /// Ports published on the task's host: `*:8080->80/tcp`.
    pub ports: String,
    /// pending, assigned, preparing, starting, running, complete, shutdown, failed, rejected or orphaned. A task of a
    /// silent host is unknown.
    pub state: String,
    /// The full reason for `state`.
    pub message: String,
    pub exit_code: Option<i32>,
    /// For a failed task: the number of consecutive failures in its slot, including its own.
    pub failures: u32,
    /// Whether the task's slot waits for a repair or for a user. `error` says why.
    pub blocked: bool,
    pub endpoints: Vec<Endpoint>,
    #[serde(rename = "NodeID")]
    pub node_id: String,
    pub service: String,
    /// The slot's number, or the node's id for a task of a global service.
    pub slot: String,
    pub created: String,
    #[serde(skip)]
    pub number: u64,
    #[serde(skip)]
    pub order: (u32, u64),
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Endpoint {
    pub network: String,
    pub mac_address: String,
    #[serde(rename = "IPv4")]
    pub v4: String,
    #[serde(rename = "IPv6")]
    pub v6: String,
}

pub fn row(t: &pb::Task, now_ms: u64) -> Row {
    let status = t.status.clone().unwrap_or_default();
    let (slot, order) = match t.slot.and_then(|s| s.slot) {
        Some(pb::slot::Slot::Replica(n)) => (n.to_string(), (n, 0)),
        Some(pb::slot::Slot::Node(n)) => (some_id("node", n), (0, n)),
        None => (String::new(), (0, 0)),
    };
    let reported = format!("{} {}", word::<pb::TaskState, TaskState>(status.state), ago(status.since_ms, now_ms));
    Row {
        id: some_id("task", t.id),
        name: t.name.clone(),
        image: crate::text::without_digest(&t.image),
        node: t.node_name.clone(),
        desired_state: capital(&desired(t)),
        current_state: if t.is_unknown { format!("Unknown, was {reported}") } else { capital(&reported) },
        error: error(t),
        failures: t.failures,
        blocked: t.is_blocked,
        ports: ports(t).join(", "),
        state: state(t),
        message: message(t),
        exit_code: status.exit_code,
        endpoints: t.endpoints.iter().map(endpoint).collect(),
        node_id: some_id("node", t.node),
        service: t.service_name.clone(),
        slot,
        created: time(t.created_ms),
        number: t.id,
        order,
    }
}

/// A proxy that routes by the list of tasks must not find the task of a silent host running.
fn state(t: &pb::Task) -> String {
    let reported = t.status.as_ref().map_or(0, |status| status.state);
    if t.is_unknown { "unknown".to_owned() } else { word::<pb::TaskState, TaskState>(reported) }
}

fn message(t: &pb::Task) -> String {
    if t.is_unknown { t.reason.clone() } else { t.status.clone().unwrap_or_default().message }
}

pub(crate) fn error(t: &pb::Task) -> String {
    let status = t.status.clone().unwrap_or_default();
    let error = match (status.state(), status.exit_code) {
        _ if t.is_unknown => String::new(),
        (pb::TaskState::Failed, Some(code)) if status.message.is_empty() => format!("ended with exit code {code}"),
        _ => status.message,
    };
    let error = if t.failures > 1 { format!("{error} ({} failures in a row)", t.failures) } else { error };
    let separator = if error.is_empty() || t.reason.is_empty() { "" } else { "; " };
    format!("{error}{separator}{}", t.reason)
}

pub(crate) fn desired(t: &pb::Task) -> String {
    let state = t.status.clone().unwrap_or_default().state;
    // An ended task shows Shutdown, because it never runs again: another task replaces it.
    if enumerated::<pb::TaskState, TaskState>("state", state).is_ok_and(TaskState::is_terminal) {
        return DesiredState::Shutdown.to_string().to_lowercase();
    }
    word::<pb::DesiredState, DesiredState>(t.desired)
}

fn ports(t: &pb::Task) -> Vec<String> {
    t.ports.iter().map(|p| crate::text::published(&p.host_ip, p.host_port, p.container_port, &p.protocol)).collect()
}

fn endpoint(e: &pb::Endpoint) -> Endpoint {
    Endpoint { network: some_id("net", e.network), mac_address: e.mac.clone(), v4: e.v4.clone(), v6: e.v6.clone() }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Task<S = Spec> {
    #[serde(rename = "ID")]
    pub id: String,
    pub created_at: String,
    pub spec: S,
    #[serde(rename = "ServiceID")]
    pub service_id: String,
    /// 0 for a global service.
    pub slot: u32,
    #[serde(rename = "NodeID")]
    pub node_id: String,
    pub status: Status,
    pub desired_state: String,
    pub networks_attachments: Vec<Attachment>,
    // Shoal's own fields.
    pub name: String,
    pub failures: u32,
    pub service: String,
    pub node: String,
    pub spec_version: Version,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Spec {
    pub container_spec: ContainerSpec,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ContainerSpec {
    pub image: String,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Status {
    pub timestamp: String,
    pub state: String,
    pub message: String,
    /// Set only in Docker's API, not in `shoal inspect`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub err: Option<String>,
    pub container_status: ContainerStatus,
    pub port_status: PortStatus,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ContainerStatus {
    #[serde(rename = "ContainerID")]
    pub container_id: String,
    pub exit_code: Option<i32>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct PortStatus {
    pub ports: Vec<PortConfig>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Attachment {
    pub network: Network,
    pub addresses: Vec<String>,
    pub mac_address: String,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Network {
    #[serde(rename = "ID")]
    pub id: String,
    /// Set only in Docker's API, not in `shoal inspect`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spec: Option<NetworkSpec>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct NetworkSpec {
    pub name: String,
    pub labels: Labels,
    pub driver_configuration: Driver,
    pub scope: &'static str,
}

pub fn inspected(t: &pb::Task) -> Task {
    with_spec(t, Spec { container_spec: ContainerSpec { image: t.image.clone() } })
}

pub(crate) fn with_spec<S>(t: &pb::Task, spec: S) -> Task<S> {
    let status = t.status.clone().unwrap_or_default();
    let published = |p: &pb::PortSpec| PortConfig {
        protocol: p.protocol.clone(),
        target_port: p.container_port,
        published_port: p.host_port,
        publish_mode: "host".to_owned(),
        ..PortConfig::default()
    };
    let attachment = |e: &pb::Endpoint| Attachment {
        network: Network { id: some_id("net", e.network), spec: None },
        addresses: [&e.v4, &e.v6].into_iter().filter(|address| !address.is_empty()).cloned().collect(),
        mac_address: e.mac.clone(),
    };
    Task {
        id: some_id("task", t.id),
        created_at: time(t.created_ms),
        spec,
        service_id: some_id("svc", t.service),
        slot: match t.slot.and_then(|s| s.slot) {
            Some(pb::slot::Slot::Replica(n)) => n,
            Some(pb::slot::Slot::Node(_)) | None => 0,
        },
        node_id: some_id("node", t.node),
        status: Status {
            timestamp: time(status.since_ms),
            state: state(t),
            message: message(t),
            err: None,
            container_status: ContainerStatus { container_id: some_id("task", t.id), exit_code: status.exit_code },
            port_status: PortStatus { ports: t.ports.iter().map(published).collect() },
        },
        desired_state: desired(t),
        networks_attachments: t.endpoints.iter().map(attachment).collect(),
        name: t.name.clone(),
        failures: t.failures,
        service: t.service_name.clone(),
        node: t.node_name.clone(),
        spec_version: Version { index: t.spec_version },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn inspected(task: &pb::Task) -> Value {
        json!(super::inspected(task))
    }

    fn failed() -> pb::Task {
        let endpoint =
            pb::Endpoint { network: 4, mac: "02:00:00:00:00:01".into(), v4: "10.0.1.3".into(), ..Default::default() };
        let status = pb::TaskStatus {
            state: pb::TaskState::Failed.into(),
            since_ms: 2_000,
            message: String::new(),
            exit_code: Some(3),
        };
        let port = pb::PortSpec { host_port: 8080, container_port: 80, protocol: "tcp".into(), ..Default::default() };
        pb::Task {
            failures: 1,
            id: 13,
            name: "web.1".into(),
            service: 12,
            service_name: "web".into(),
            slot: Some(pb::Slot { slot: Some(pb::slot::Slot::Replica(1)) }),
            node: 5,
            node_name: "w1".into(),
            image: "demo:1".into(),
            desired: pb::DesiredState::Running.into(),
            status: Some(status),
            endpoints: vec![endpoint],
            created_ms: 1_000,
            spec_version: 20,
            ports: vec![port],
            ..Default::default()
        }
    }

    #[test]
    fn a_row_says_that_a_task_is_unknown_or_its_slot_is_given_up() {
        let given_up = row(&pb::Task { reason: "no further attempt".into(), is_blocked: true, ..failed() }, 7_000);
        assert_eq!((given_up.error.as_str(), given_up.blocked), ("ended with exit code 3; no further attempt", true));
        let status = Some(pb::TaskStatus { state: pb::TaskState::Running.into(), since_ms: 2_000, ..<_>::default() });
        let silent = pb::Task { status, is_unknown: true, reason: "w1 is silent".into(), ..failed() };
        let Row { state, current_state, error, .. } = row(&silent, 7_000);
        assert_eq!([state, current_state, error], ["unknown", "Unknown, was running 5 seconds ago", "w1 is silent"]);
        assert_eq!(inspected(&silent)["Status"]["State"], "unknown");
    }

    #[test]
    fn a_row_has_dockers_names_and_our_own() {
        let want = json!({
            "ID": "task-13", "Name": "web.1", "Image": "demo:1", "Node": "w1", "DesiredState": "Shutdown",
            "CurrentState": "Failed 5 seconds ago", "Error": "ended with exit code 3", "Ports": "*:8080->80/tcp",
            "State": "failed", "Message": "", "ExitCode": 3, "NodeID": "node-5", "Service": "web", "Slot": "1", "Failures": 1,
            "Created": "1970-01-01T00:00:01.000Z", "Blocked": false,
            "Endpoints": [{ "Network": "net-4", "MacAddress": "02:00:00:00:00:01", "IPv4": "10.0.1.3", "IPv6": "" }],
        });
        assert_eq!(json!(&row(&failed(), 7_000)), want);
    }

    #[test]
    fn inspect_has_dockers_shape_and_our_own_fields() {
        let want = json!({
            "ID": "task-13", "CreatedAt": "1970-01-01T00:00:01.000Z",
            "Spec": { "ContainerSpec": { "Image": "demo:1" } },
            "ServiceID": "svc-12", "Slot": 1, "NodeID": "node-5",
            "Status": {
                "Timestamp": "1970-01-01T00:00:02.000Z", "State": "failed", "Message": "",
                "ContainerStatus": { "ContainerID": "task-13", "ExitCode": 3 },
                "PortStatus": { "Ports": [
                    { "Protocol": "tcp", "TargetPort": 80, "PublishedPort": 8080, "PublishMode": "host" },
                ] },
            },
            "DesiredState": "shutdown",
            "NetworksAttachments": [
                { "Network": { "ID": "net-4" }, "Addresses": ["10.0.1.3"], "MacAddress": "02:00:00:00:00:01" },
            ],
            "Name": "web.1", "Service": "web", "Node": "w1", "SpecVersion": { "Index": 20 }, "Failures": 1,
        });
        assert_eq!(inspected(&failed()), want);
    }
}
