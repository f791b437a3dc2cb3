//! Hosts of the cluster.

use serde::{Deserialize, Serialize};
use shoal_common::{
    build::NodeVersion,
    condition::Condition,
    node::{Availability, Liveness, Role},
    service::generic::Offer,
};
use shoal_proto::pb;

use crate::{
    Labels, Platform, is_default,
    text::{capital, host, some_id, time, word},
};

/// A row of `node ls`. `shoal lab` parses it too.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Row {
    #[serde(rename = "ID")]
    pub id: String,
    pub hostname: String,
    /// Unknown, Ready, Down, Outdated or Stalled. The last two mean that the host sends heartbeats but applies no changes. It is
    /// Outdated if it is too old for the cluster's feature level.
    pub status: String,
    /// Active, Pause or Drain.
    pub availability: String,
    /// Leader, Reachable, Unreachable, Learner or Joining; empty for a worker.
    pub manager_status: String,
    pub engine_version: String,
    /// True for the host that answered.
    #[serde(rename = "Self")]
    pub is_self: bool,
    /// worker or manager.
    pub role: String,
    /// leader, voter, learner, or empty.
    pub raft: String,
    pub tasks: u32,
    /// The codes of the node's conditions, separated by commas.
    #[serde(default)]
    pub conditions: String,
}

pub fn row(n: &pb::Node) -> Row {
    let description = n.description.clone().unwrap_or_default();
    let is_stalled = description.conditions.iter().any(|condition| condition.code == Condition::STALLED);
    Row {
        id: some_id("node", n.id),
        hostname: description.hostname,
        status: match n.liveness() {
            pb::Liveness::Ready if !n.outdated.is_empty() => "Outdated".to_owned(),
            pb::Liveness::Ready if is_stalled => Condition::STALLED.to_owned(),
            _ => capital(&word::<pb::Liveness, Liveness>(n.liveness)),
        },
        availability: capital(&word::<pb::Availability, Availability>(n.availability)),
        manager_status: manager_status(n).to_owned(),
        engine_version: NodeVersion::parse(&description.version).number.to_owned(),
        is_self: n.is_self,
        role: word::<pb::Role, Role>(n.role),
        raft: n.raft.clone(),
        tasks: n.tasks,
        conditions: description.conditions.iter().map(|c| c.code.as_str()).collect::<Vec<_>>().join(","),
    }
}

pub fn conditions(conditions: &[pb::Condition]) -> Vec<NodeCondition> {
    conditions
        .iter()
        .map(|c| NodeCondition { code: c.code.clone(), message: c.message.clone(), avoided: c.avoid })
        .collect()
}

fn manager_status(n: &pb::Node) -> &'static str {
    let is_manager = n.role() == pb::Role::Manager;
    match n.raft.as_str() {
        "leader" => "Leader",
        _ if is_manager && (n.liveness() == pb::Liveness::Down || !n.raft_fault.is_empty()) => "Unreachable",
        "voter" => "Reachable",
        "learner" => "Learner",
        _ if is_manager => "Joining",
        _ => "",
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Node {
    #[serde(rename = "ID")]
    pub id: String,
    pub created_at: String,
    pub spec: Spec,
    pub description: Description,
    pub status: Status,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub manager_status: Option<ManagerStatus>,
    // Shoal's own fields.
    #[serde(rename = "Self")]
    pub is_self: bool,
    pub raft: String,
    pub tasks: u32,
    #[serde(rename = "VTEP")]
    pub vtep: String,
    pub underlay: Vec<String>,
    pub overlapped_underlay: Vec<String>,
    pub routes: Vec<String>,
    pub conditions: Vec<NodeCondition>,
    #[serde(rename = "UnderlayMTU")]
    pub underlay_mtu: u32,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Spec {
    pub role: String,
    pub availability: String,
    pub labels: Labels,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Description {
    pub hostname: String,
    pub platform: Platform,
    pub resources: Resources,
    pub engine: Engine,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Resources {
    #[serde(rename = "NanoCPUs")]
    pub nano_cpus: u64,
    pub memory_bytes: u64,
    #[serde(skip_serializing_if = "is_default")]
    pub generic_resources: Vec<GenericResource>,
}

/// A resource that a host offers to tasks, such as a GPU.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all_fields = "PascalCase")]
pub enum GenericResource {
    DiscreteResourceSpec { kind: String, value: usize },
    NamedResourceSpec { kind: String, value: String },
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Engine {
    pub engine_version: String,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Status {
    pub state: String,
    pub addr: String,
    pub since: String,
    pub message: String,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ManagerStatus {
    pub leader: bool,
    pub reachability: &'static str,
    pub addr: String,
    // Shoal's own fields.
    pub error: String,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct NodeCondition {
    pub code: String,
    pub message: String,
    pub avoided: bool,
}

pub fn inspected(n: &pb::Node) -> Node {
    let description = n.description.clone().unwrap_or_default();
    let capacity = description.capacity.unwrap_or_default();
    let manager = || ManagerStatus {
        leader: n.raft == "leader",
        reachability: reachability(n),
        addr: description.control_addr.clone(),
        error: n.raft_fault.clone(),
    };
    Node {
        id: some_id("node", n.id),
        created_at: time(n.joined_ms),
        spec: Spec {
            role: word::<pb::Role, Role>(n.role),
            availability: word::<pb::Availability, Availability>(n.availability),
            labels: n.labels.clone(),
        },
        manager_status: (n.role() == pb::Role::Manager).then(manager),
        status: Status {
            state: word::<pb::Liveness, Liveness>(n.liveness),
            addr: host(&description.control_addr).to_owned(),
            since: time(n.liveness_since_ms),
            message: n.outdated.clone(),
        },
        description: Description {
            hostname: description.hostname,
            platform: Platform { architecture: description.arch, os: description.os },
            resources: Resources {
                nano_cpus: capacity.nano_cpus,
                memory_bytes: capacity.memory_bytes,
                generic_resources: things(&description.generic),
            },
            engine: Engine { engine_version: NodeVersion::parse(&description.version).number.to_owned() },
        },
        is_self: n.is_self,
        raft: n.raft.clone(),
        tasks: n.tasks,
        vtep: description.vtep,
        underlay: description.underlay,
        overlapped_underlay: n.overlapped.clone(),
        routes: description.routes,
        conditions: conditions(&description.conditions),
        underlay_mtu: description.underlay_mtu,
    }
}

/// Whether the other managers reach this one. Heartbeats do not prove that, so only a voter counts as reachable.
fn reachability(n: &pb::Node) -> &'static str {
    match n.liveness() {
        pb::Liveness::Ready if !n.raft_fault.is_empty() => "unreachable",
        pb::Liveness::Ready if matches!(n.raft.as_str(), "leader" | "voter") => "reachable",
        pb::Liveness::Down => "unreachable",
        pb::Liveness::Ready | pb::Liveness::Unknown | pb::Liveness::Unspecified => "unknown",
    }
}

fn things(generic: &str) -> Vec<GenericResource> {
    let offer: Offer = generic.parse().unwrap_or_default();
    let mut shown = Vec::new();
    for (kind, things) in &offer.0 {
        let (numbered, named): (Vec<_>, Vec<_>) = things.iter().partition(|thing| thing.parse::<u32>().is_ok());
        if !numbered.is_empty() {
            shown.push(GenericResource::DiscreteResourceSpec { kind: kind.clone(), value: numbered.len() });
        }
        shown.extend(
            named
                .into_iter()
                .map(|thing| GenericResource::NamedResourceSpec { kind: kind.clone(), value: thing.clone() }),
        );
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn inspected(n: &pb::Node) -> Value {
        json!(super::inspected(n))
    }

    use std::collections::BTreeMap;

    fn node(role: pb::Role, raft: &str, liveness: pb::Liveness) -> pb::Node {
        let description = pb::NodeDescription {
            hostname: "m1".into(),
            control_addr: "[fd00::11]:2377".into(),
            vtep: "fd00::11".into(),
            underlay_mtu: 1500,
            underlay: vec!["fd00::/64".into()],
            capacity: Some(pb::Amount { nano_cpus: 2_000_000_000, memory_bytes: 1 << 30 }),
            os: "linux".into(),
            arch: "x86_64".into(),
            version: "0.1.0".into(),
            ..Default::default()
        };
        pb::Node {
            id: 1,
            description: Some(description),
            role: role.into(),
            availability: pb::Availability::Drain.into(),
            liveness: liveness.into(),
            liveness_since_ms: 2_000,
            labels: BTreeMap::from([("disk".to_owned(), "ssd".to_owned())]),
            joined_ms: 1_000,
            raft: raft.into(),
            is_self: true,
            tasks: 3,
            raft_fault: String::new(),
            outdated: String::new(),
            log_index: 0,
            overlapped: vec![],
        }
    }

    #[test]
    fn a_row_has_dockers_names_and_words() {
        let want = json!({
            "ID": "node-1", "Hostname": "m1", "Status": "Ready", "Availability": "Drain", "ManagerStatus": "Leader",
            "EngineVersion": "0.1.0", "Self": true, "Role": "manager", "Raft": "leader", "Tasks": 3,
            "Conditions": "",
        });
        assert_eq!(json!(&row(&node(pb::Role::Manager, "leader", pb::Liveness::Ready))), want);
        for (role, raft, liveness, status) in [
            (pb::Role::Manager, "voter", pb::Liveness::Ready, "Reachable"),
            (pb::Role::Manager, "voter", pb::Liveness::Down, "Unreachable"),
            (pb::Role::Manager, "learner", pb::Liveness::Ready, "Learner"),
            (pb::Role::Manager, "", pb::Liveness::Ready, "Joining"),
            (pb::Role::Worker, "", pb::Liveness::Down, ""),
        ] {
            assert_eq!(manager_status(&node(role, raft, liveness)), status, "{role:?} {raft} {liveness:?}");
        }
    }

    #[test]
    fn a_manager_that_does_not_vote_yet_is_not_called_reachable() {
        for (raft, liveness, reachability) in [
            ("voter", pb::Liveness::Ready, "reachable"),
            ("learner", pb::Liveness::Ready, "unknown"),
            ("", pb::Liveness::Ready, "unknown"),
            ("learner", pb::Liveness::Down, "unreachable"),
        ] {
            let shown = inspected(&node(pb::Role::Manager, raft, liveness));
            assert_eq!(shown["ManagerStatus"]["Reachability"], reachability, "{raft} {liveness:?}");
        }
    }

    #[test]
    fn things_have_dockers_shape() {
        let expected = json!([
            { "NamedResourceSpec": { "Kind": "gpu", "Value": "/dev/nvidia0" } },
            { "DiscreteResourceSpec": { "Kind": "licence", "Value": 3 } },
        ]);
        assert_eq!(json!(things("gpu=/dev/nvidia0,licence=1,licence=2,licence=3")), expected);
    }

    #[test]
    fn inspect_has_dockers_shape_and_our_own_fields() {
        let want = json!({
            "ID": "node-1",
            "CreatedAt": "1970-01-01T00:00:01.000Z",
            "Spec": { "Role": "manager", "Availability": "drain", "Labels": { "disk": "ssd" } },
            "Description": {
                "Hostname": "m1",
                "Platform": { "Architecture": "x86_64", "OS": "linux" },
                "Resources": { "NanoCPUs": 2_000_000_000_u64, "MemoryBytes": 1_073_741_824_u64 },
                "Engine": { "EngineVersion": "0.1.0" },
            },
            "Status": { "State": "ready", "Addr": "fd00::11", "Since": "1970-01-01T00:00:02.000Z", "Message": "" },
            "ManagerStatus": { "Leader": true, "Reachability": "reachable", "Addr": "[fd00::11]:2377", "Error": "" },
            "Self": true, "Raft": "leader", "Tasks": 3, "VTEP": "fd00::11", "Underlay": ["fd00::/64"],
            "OverlappedUnderlay": [], "Routes": [], "Conditions": [],
            "UnderlayMTU": 1500,
        });
        assert_eq!(inspected(&node(pb::Role::Manager, "leader", pb::Liveness::Ready)), want);
        let faulty = pb::Node {
            raft_fault: "E-LOG-MISSING: it is gone".into(),
            ..node(pb::Role::Manager, "voter", pb::Liveness::Ready)
        };
        assert_eq!(manager_status(&faulty), "Unreachable");
        let status = &inspected(&faulty)["ManagerStatus"];
        assert_eq!((&status["Reachability"], &status["Error"]), (&json!("unreachable"), &json!(faulty.raft_fault)));
        let outdated = pb::Node { outdated: "too old".into(), ..node(pb::Role::Worker, "", pb::Liveness::Ready) };
        assert_eq!(
            (row(&outdated).status.as_str(), &inspected(&outdated)["Status"]["Message"]),
            ("Outdated", &json!("too old"))
        );
        let worker = inspected(&node(pb::Role::Worker, "", pb::Liveness::Ready));
        assert_eq!(worker.get("ManagerStatus"), None);
    }
}
