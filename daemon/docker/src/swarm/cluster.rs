//! Nodes, and the cluster itself.
//!
//! Managers keep no version numbers for these objects, so the API uses a hash of the spec as the version. An update
//! names only what it changes, so two concurrent updates keep each other's changes.

use serde::Serialize;
use serde_json::Value;
use shoal_json::Object;
use shoal_proto::pb;

use super::{
    Refused, check_version,
    objects::{EncryptionConfig, Orchestration, SwarmSpec, value},
    removed,
};
use crate::{
    Labels, Version,
    cluster::{Cluster, ClusterInfo, HostStatus, Info, SystemInfo},
    id, node,
};

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Node {
    #[serde(flatten)]
    inspected: node::Node,
    version: Version,
    updated_at: String,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Swarm {
    #[serde(flatten)]
    inspected: ClusterInfo,
    version: Version,
    updated_at: String,
    join_tokens: JoinTokens,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct JoinTokens {
    pub worker: String,
    pub manager: String,
}

/// Hashes a spec to a version number. It is above 0, and small enough for a client that reads numbers as floats.
fn version(spec: &impl Serialize) -> Version {
    Version { index: 1 + (id::hash(&value(spec).to_string()) >> 32) }
}

pub fn node(found: &pb::Node) -> Node {
    let mut inspected = node::inspected(found);
    inspected.id = id::long(&inspected.id);
    let updated_at = inspected.status.since.clone().max(inspected.created_at.clone());
    Node { version: version(&inspected.spec), updated_at, inspected }
}

pub fn parse_node_update(
    body: &[u8],
    sent_version: &str,
    present: &pb::Node,
) -> Result<pb::UpdateNodeRequest, Refused> {
    let sent = &Object::parse(body)?;
    let role = match sent.one_of("Role", &["worker", "manager"])?.as_str() {
        "worker" => pb::Role::Worker,
        "manager" => pb::Role::Manager,
        _ => present.role(),
    };
    let availability = match sent.one_of("Availability", &["active", "pause", "drain"])?.as_str() {
        "active" => pb::Availability::Active,
        "pause" => pb::Availability::Pause,
        "drain" => pb::Availability::Drain,
        _ => present.availability(),
    };
    let mut labels: Labels = sent.get("Labels")?;
    sent.refuse_unread()?;
    check_version(sent_version, node(present).version.index)?;
    let labels_remove = removed(&present.labels, &labels);
    labels.retain(|key, value| present.labels.get(key) != Some(value));
    Ok(pb::UpdateNodeRequest {
        node: format!("node-{}", present.id),
        availability: if availability == present.availability() { 0 } else { availability.into() },
        role: if role == present.role() { 0 } else { role.into() },
        labels_add: labels,
        labels_remove,
        ..Default::default()
    })
}

pub fn swarm(found: pb::GetClusterReply, join_tokens: JoinTokens) -> Swarm {
    let inspected = described(found);
    Swarm { version: version(&inspected.spec), updated_at: inspected.created_at.clone(), join_tokens, inspected }
}

/// The answer to `/info`. Only a manager knows its cluster.
pub fn info(host: pb::StatusReply, cluster: Option<pb::GetClusterReply>) -> SystemInfo {
    let mut host = HostStatus::from(host);
    host.node = id::long(&host.node);
    let mut shown = Info { host, cluster: cluster.clone().map(Cluster::from) }.shown();
    shown.swarm.cluster = cluster.map(described);
    shown
}

fn described(cluster: pb::GetClusterReply) -> ClusterInfo {
    ClusterInfo { spec: Some(spec(&cluster)), ..Cluster::from(cluster).shown() }
}

fn spec(cluster: &pb::GetClusterReply) -> Value {
    value(SwarmSpec {
        name: "default",
        orchestration: Orchestration { task_history_retention_limit: cluster.task_history_limit },
        encryption_config: EncryptionConfig { auto_lock_managers: cluster.autolock },
        ..SwarmSpec::default()
    })
}

pub fn parse_swarm_update(
    body: &[u8],
    sent_version: &str,
    present: &pb::GetClusterReply,
) -> Result<pb::UpdateClusterRequest, Refused> {
    let (sent, shown) = (Object::parse(body)?, spec(present));
    let limit = sent.object("Orchestration")?.optional("TaskHistoryRetentionLimit")?;
    let request = pb::UpdateClusterRequest {
        task_history_limit: limit.filter(|limit| *limit != present.task_history_limit),
        autolock: sent.object("EncryptionConfig")?.optional("AutoLockManagers")?.filter(|it| *it != present.autolock),
        ..Default::default()
    };
    sent.refuse_unread_except(&shown)?;
    check_version(sent_version, version(&shown).index).map(|()| request)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_update_of_a_node_names_only_its_changes_and_needs_the_version_that_was_read() {
        let labels = [("kept", "1"), ("gone", "2")].map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let (role, availability) = (pb::Role::Worker.into(), pb::Availability::Active.into());
        let mut w1 = pb::Node { id: 2, role, availability, labels, ..Default::default() };
        let read = node(&w1).version.index.to_string();
        let body = br#"{"Role":"worker","Availability":"drain","Labels":{"kept":"1","new":"3"}}"#;
        let wanted = pb::UpdateNodeRequest {
            node: "node-2".into(),
            availability: pb::Availability::Drain.into(),
            labels_add: [("new".to_owned(), "3".to_owned())].into(),
            labels_remove: vec!["gone".into()],
            ..Default::default()
        };
        assert_eq!(parse_node_update(body, &read, &w1), Ok(wanted));
        w1.labels.clear();
        assert_eq!(parse_node_update(body, &read, &w1), Err(Refused::OutOfSequence));
    }
}
