//! The output of `info`: this host, and its cluster if this host is a manager.

use serde_json::{Value, json};
use shoal_common::node::Role;
use shoal_proto::pb;

use super::{host, some_id, time, word};

#[derive(Debug)]
pub(crate) struct Info {
    pub(crate) host: Host,
    /// `None` on a host that is not a manager.
    pub(crate) cluster: Option<Cluster>,
}

#[derive(Debug)]
pub(crate) struct Host {
    pub(crate) version: String,
    pub(crate) hostname: String,
    /// inactive, joining, active or error.
    pub(crate) state: String,
    /// The reason for that state.
    pub(crate) message: String,
    pub(crate) warning: String,
    pub(crate) waiting_tasks: Vec<String>,
    pub(crate) conditions: Vec<pb::Condition>,
    pub(crate) node: String,
    /// worker, manager, or empty on a host in no cluster.
    pub(crate) role: String,
    pub(crate) advertise_addr: String,
    pub(crate) data_dir: String,
    pub(crate) generation: u64,
    pub(crate) converged_generation: u64,
    pub(crate) failed_operations: u32,
    pub(crate) containers: u32,
    pub(crate) containers_running: u32,
    pub(crate) images: u32,
    pub(crate) connected: bool,
    pub(crate) unconnected: String,
    pub(crate) certificate_expires: String,
}

impl Info {
    /// Docker's shape, with Shoal's own fields added.
    pub(crate) fn shown(&self) -> Value {
        let (h, c) = (&self.host, &self.cluster);
        let mut swarm = json!({
            "NodeID": h.node,
            "NodeAddr": host(&h.advertise_addr),
            // Docker calls it pending.
            "LocalNodeState": if h.state == "joining" { "pending" } else { &h.state },
            "ControlAvailable": c.is_some(),
            "Error": h.message,
            // Shoal's own fields.
            "Warning": h.warning,
            "WaitingTasks": h.waiting_tasks,
            "Conditions": super::node::conditions(&h.conditions),
            "Role": h.role,
            "Connected": h.connected,
            "Unconnected": h.unconnected,
            "Generation": h.generation,
            "ConvergedGeneration": h.converged_generation,
            "FailedOperations": h.failed_operations,
            "CertificateExpires": h.certificate_expires,
        });
        if let (Some(swarm), Some(c)) = (swarm.as_object_mut(), c) {
            swarm.insert("Nodes".to_owned(), json!(c.nodes));
            swarm.insert("Managers".to_owned(), json!(c.managers));
            swarm.insert("Cluster".to_owned(), c.shown());
        }
        json!({
            "ID": h.node,
            "Name": h.hostname,
            "ServerVersion": h.version,
            "Containers": h.containers,
            "ContainersRunning": h.containers_running,
            "ContainersStopped": h.containers.saturating_sub(h.containers_running),
            "Images": h.images,
            "DockerRootDir": h.data_dir,
            "Swarm": swarm,
        })
    }
}

impl Cluster {
    pub(crate) fn shown(&self) -> Value {
        json!({
            "ID": self.id,
            "CreatedAt": self.created,
            "DefaultAddrPool": self.address_pools,
            "SubnetSize": self.subnet_prefix_len,
            "DataPathPort": self.data_path_port,
            // Shoal's own fields.
            "Leader": self.leader,
            "Term": self.term,
            "Applied": self.applied,
            "Voters": self.voters,
            "Level": self.level,
            "ULAPrefix": self.ula_prefix,
            "CADigest": self.ca_sha256,
            "Encrypted": self.encrypted,
            "KeyLifeSeconds": self.key_life_ms / 1000,
            "KeysSince": self.keys_since,
            "Names": self.names,
            "AutoLockManagers": self.autolock,
        })
    }
}

impl From<pb::StatusReply> for Host {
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
pub(crate) struct Cluster {
    pub(crate) id: String,
    pub(crate) created: String,
    /// Empty if there is no leader.
    pub(crate) leader: String,
    pub(crate) term: u64,
    pub(crate) applied: u64,
    pub(crate) nodes: u32,
    pub(crate) managers: u32,
    pub(crate) voters: Vec<String>,
    /// The feature level; `None` if the managers are too old to say it.
    pub(crate) level: Option<u32>,
    pub(crate) address_pools: Vec<String>,
    pub(crate) subnet_prefix_len: u32,
    pub(crate) ula_prefix: String,
    pub(crate) data_path_port: u32,
    pub(crate) ca_sha256: String,
    /// Whether overlays are encrypted if their users do not say.
    pub(crate) encrypted: bool,
    pub(crate) key_life_ms: u64,
    /// Empty if no overlay was ever encrypted.
    pub(crate) keys_since: String,
    /// Other schemas in which resolvers show names.
    pub(crate) names: String,
    /// Whether managers need an unlock key after each start.
    pub(crate) autolock: bool,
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
            autolock: c.autolock,
            encrypted: c.encrypted,
            key_life_ms: c.key_life_ms,
            keys_since: if c.keys_since_ms == 0 { String::new() } else { time(c.keys_since_ms) },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
        let alone = Info { host: host.clone().into(), cluster: None }.shown();
        assert_eq!(
            (&alone["Name"], &alone["ContainersStopped"], &alone["ID"]),
            (&json!("m1"), &json!(1), &json!("node-1"))
        );
        assert_eq!(alone["Swarm"]["LocalNodeState"], "pending");
        assert_eq!(alone["Swarm"]["NodeAddr"], "172.31.0.11");
        assert_eq!(alone["Swarm"]["ControlAvailable"], false);
        assert_eq!(alone["Swarm"].get("Cluster"), None);
        let cluster = pb::GetClusterReply { id: "c".into(), nodes: 5, managers: 3, ..Default::default() };
        let led = Info { host: host.into(), cluster: Some(cluster.into()) }.shown();
        assert_eq!(led["Swarm"]["ControlAvailable"], true);
        assert_eq!((&led["Swarm"]["Nodes"], &led["Swarm"]["Cluster"]["ID"]), (&json!(5), &json!("c")));
    }
}
