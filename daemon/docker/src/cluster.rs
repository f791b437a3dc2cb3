//! The output of `info`: this host, and its cluster if this host is a manager.

use serde::Serialize;
use shoal_common::node::Role;
use shoal_proto::pb;

use crate::{
    node::{NodeCondition, conditions},
    text::{host, some_id, time, word},
};

#[derive(Debug)]
pub struct Info {
    pub host: HostStatus,
    /// `None` on a host that is not a manager.
    pub cluster: Option<Cluster>,
}

#[derive(Debug)]
pub struct HostStatus {
    pub version: String,
    pub hostname: String,
    /// inactive, joining, active or error.
    pub state: String,
    /// The reason for `state`.
    pub message: String,
    pub warning: String,
    pub waiting_tasks: Vec<String>,
    pub conditions: Vec<pb::Condition>,
    pub node: String,
    /// worker, manager, or empty on a host in no cluster.
    pub role: String,
    pub advertise_addr: String,
    pub data_dir: String,
    pub generation: u64,
    pub converged_generation: u64,
    pub failed_operations: u32,
    pub containers: u32,
    pub containers_running: u32,
    pub images: u32,
    pub connected: bool,
    pub unconnected: String,
    pub certificate_expires: String,
}

/// The output of `info`.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct SystemInfo {
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    pub server_version: String,
    pub containers: u32,
    pub containers_running: u32,
    pub containers_stopped: u32,
    pub images: u32,
    pub docker_root_dir: String,
    pub swarm: SwarmInfo,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct SwarmInfo {
    #[serde(rename = "NodeID")]
    pub node_id: String,
    pub node_addr: String,
    pub local_node_state: String,
    pub control_available: bool,
    pub error: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub nodes: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub managers: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterInfo>,
    // Shoal's own fields.
    pub warning: String,
    pub waiting_tasks: Vec<String>,
    pub conditions: Vec<NodeCondition>,
    pub role: String,
    pub connected: bool,
    pub unconnected: String,
    pub generation: u64,
    pub converged_generation: u64,
    pub failed_operations: u32,
    pub certificate_expires: String,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ClusterInfo {
    #[serde(rename = "ID")]
    pub id: String,
    pub created_at: String,
    pub default_addr_pool: Vec<String>,
    pub subnet_size: u32,
    pub data_path_port: u32,
    /// Set only in Docker's API, not in the output of commands.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spec: Option<serde_json::Value>,
    // Shoal's own fields.
    pub leader: String,
    pub term: u64,
    pub applied: u64,
    pub voters: Vec<String>,
    pub level: Option<u32>,
    #[serde(rename = "ULAPrefix")]
    pub ula_prefix: String,
    #[serde(rename = "CADigest")]
    pub ca_digest: String,
    pub encrypted: bool,
    pub names: String,
    pub acme_directory: String,
    pub proxy_constraints: Vec<String>,
    pub proxy_trusted: Vec<String>,
    pub has_notify_url: bool,
    pub has_heartbeat_url: bool,
    pub auto_lock_managers: bool,
    pub task_history_retention_limit: u32,
}

impl Info {
    pub fn shown(&self) -> SystemInfo {
        let (h, c) = (&self.host, self.cluster.as_ref());
        SystemInfo {
            id: h.node.clone(),
            name: h.hostname.clone(),
            server_version: h.version.clone(),
            containers: h.containers,
            containers_running: h.containers_running,
            containers_stopped: h.containers.saturating_sub(h.containers_running),
            images: h.images,
            docker_root_dir: h.data_dir.clone(),
            swarm: SwarmInfo {
                node_id: h.node.clone(),
                node_addr: host(&h.advertise_addr).to_owned(),
                // Docker's name for the state `joining` is `pending`.
                local_node_state: if h.state == "joining" { "pending" } else { &h.state }.to_owned(),
                control_available: c.is_some(),
                error: h.message.clone(),
                nodes: c.map(|c| c.nodes),
                managers: c.map(|c| c.managers),
                cluster: c.map(Cluster::shown),
                warning: h.warning.clone(),
                waiting_tasks: h.waiting_tasks.clone(),
                conditions: conditions(&h.conditions),
                role: h.role.clone(),
                connected: h.connected,
                unconnected: h.unconnected.clone(),
                generation: h.generation,
                converged_generation: h.converged_generation,
                failed_operations: h.failed_operations,
                certificate_expires: h.certificate_expires.clone(),
            },
        }
    }
}

impl Cluster {
    pub fn shown(&self) -> ClusterInfo {
        ClusterInfo {
            id: self.id.clone(),
            created_at: self.created.clone(),
            default_addr_pool: self.address_pools.clone(),
            subnet_size: self.subnet_prefix_len,
            data_path_port: self.data_path_port,
            spec: None,
            leader: self.leader.clone(),
            term: self.term,
            applied: self.applied,
            voters: self.voters.clone(),
            level: self.level,
            ula_prefix: self.ula_prefix.clone(),
            ca_digest: self.ca_sha256.clone(),
            encrypted: self.encrypted,
            names: self.names.clone(),
            acme_directory: self.acme_directory.clone(),
            proxy_constraints: self.proxy_constraints.clone(),
            proxy_trusted: self.proxy_trusted.clone(),
            has_notify_url: self.has_notify_url,
            has_heartbeat_url: self.has_heartbeat_url,
            auto_lock_managers: self.autolock,
            task_history_retention_limit: self.task_history_limit,
        }
    }
}

impl From<pb::StatusReply> for HostStatus {
    fn from(s: pb::StatusReply) -> Self {
        Self {
            version: s.version,
            hostname: s.hostname,
            state: s.state,
            message: s.message,
            warning: s.warning,
            waiting_tasks: s.waiting_tasks,
            conditions: s.conditions,
            node: some_id("node", s.node),
            role: if s.role == 0 { String::new() } else { word::<pb::Role, Role>(s.role) },
            advertise_addr: s.advertise_addr,
            data_dir: s.data_dir,
            generation: s.generation,
            converged_generation: s.converged_generation,
            failed_operations: s.failed_operations,
            containers: s.containers,
            containers_running: s.containers_running,
            images: s.images,
            connected: s.connected,
            unconnected: s.unconnected,
            certificate_expires: time(s.certificate_expires_ms),
        }
    }
}

#[derive(Debug)]
pub struct Cluster {
    pub id: String,
    pub created: String,
    /// Empty if there is no leader.
    pub leader: String,
    pub term: u64,
    pub applied: u64,
    pub nodes: u32,
    pub managers: u32,
    pub voters: Vec<String>,
    /// The feature level. It is `None` if the managers are too old to report one.
    pub level: Option<u32>,
    pub address_pools: Vec<String>,
    pub subnet_prefix_len: u32,
    pub ula_prefix: String,
    pub data_path_port: u32,
    pub ca_sha256: String,
    /// Whether all overlays and the routing mesh are encrypted.
    pub encrypted: bool,
    /// Why the cluster is neither encrypted nor plain. Empty if it is, and below level 9.
    pub encryption_awaits: String,
    /// The additional naming schemes that the resolvers answer.
    pub names: String,
    /// Whether managers need an unlock key after each start.
    pub autolock: bool,
    pub task_history_limit: u32,
    pub has_notify_url: bool,
    pub has_heartbeat_url: bool,
    /// Empty if no CA is contacted for the certificates of routes.
    pub acme_directory: String,
    pub proxy_constraints: Vec<String>,
    pub proxy_trusted: Vec<String>,
    pub proxy_protocol: bool,
}

impl From<pb::GetClusterReply> for Cluster {
    fn from(c: pb::GetClusterReply) -> Self {
        Self {
            id: c.id,
            created: time(c.created_ms),
            leader: some_id("node", c.leader),
            term: c.term,
            applied: c.applied,
            nodes: c.nodes,
            managers: c.managers,
            level: c.level,
            voters: c.voters.into_iter().map(|n| some_id("node", n)).collect(),
            address_pools: c.address_pools,
            subnet_prefix_len: c.subnet_prefix_len,
            ula_prefix: c.ula_prefix,
            data_path_port: c.data_path_port,
            ca_sha256: c.ca_sha256,
            names: c.names,
            acme_directory: c.acme_directory,
            proxy_constraints: c.proxy_constraints,
            proxy_trusted: c.proxy_trusted,
            proxy_protocol: c.proxy_protocol,
            autolock: c.autolock,
            has_notify_url: c.has_notify_url,
            has_heartbeat_url: c.has_heartbeat_url,
            task_history_limit: c.task_history_limit,
            encrypted: c.encrypted,
            encryption_awaits: c.encryption_awaits,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn it_has_dockers_shape_with_and_without_a_manager() {
        let host = pb::StatusReply {
            hostname: "m1".into(),
            state: "joining".into(),
            node: 1,
            advertise_addr: "172.31.0.11:2377".into(),
            containers: 3,
            containers_running: 2,
            ..Default::default()
        };
        let alone = json!(Info { host: host.clone().into(), cluster: None }.shown());
        assert_eq!(
            (&alone["Name"], &alone["ContainersStopped"], &alone["ID"]),
            (&json!("m1"), &json!(1), &json!("node-1"))
        );
        assert_eq!(alone["Swarm"]["LocalNodeState"], "pending");
        assert_eq!(alone["Swarm"]["NodeAddr"], "172.31.0.11");
        assert_eq!(alone["Swarm"]["ControlAvailable"], false);
        assert_eq!(alone["Swarm"].get("Cluster"), None);
        let cluster = pb::GetClusterReply { id: "c".into(), nodes: 5, managers: 3, ..Default::default() };
        let led = json!(Info { host: host.into(), cluster: Some(cluster.into()) }.shown());
        assert_eq!(led["Swarm"]["ControlAvailable"], true);
        assert_eq!((&led["Swarm"]["Nodes"], &led["Swarm"]["Cluster"]["ID"]), (&json!(5), &json!("c")));
    }
}
