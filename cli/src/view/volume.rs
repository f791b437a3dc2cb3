//! Volumes of hosts.

use serde::Serialize;
use serde_json::{Value, json};
use shoal_common::data::CopyId;
use shoal_proto::pb;

use super::{listed, time};

/// A row of `volume ls`.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Row {
    pub(crate) driver: String,
    pub(crate) name: String,
    pub(crate) scope: String,
    pub(crate) mountpoint: String,
    pub(crate) labels: String,
    /// Its host.
    pub(crate) node: String,
    /// Containers and tasks.
    pub(crate) users: String,
}

pub(crate) fn row(v: &pb::HostVolume, node: &str) -> Row {
    Row {
        driver: "local".to_owned(),
        name: v.name.clone(),
        scope: "local".to_owned(),
        mountpoint: v.path.clone(),
        labels: listed(&v.labels),
        node: node.to_owned(),
        users: v.users.join(", "),
    }
}

pub(crate) fn inspected(v: &pb::HostVolume) -> Value {
    json!({
        "Name": v.name,
        "Driver": "local",
        "Scope": "local",
        "Mountpoint": v.path,
        "Options": v.options,
        "Labels": v.labels,
        "CreatedAt": time(v.created_ms),
        // Not in Docker.
        "Anonymous": v.anonymous,
        "Copy": copy(v.copy),
        "Users": v.users,
    })
}

/// A row of `volume claims`.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Claim {
    pub(crate) task: String,
    pub(crate) volume: String,
    pub(crate) node: String,
    pub(crate) copy: String,
    /// `present`, `moving` or `missing`.
    pub(crate) state: String,
    /// Its service exists, and mounts the volume.
    pub(crate) used: bool,
}

pub(crate) fn claim(c: pb::Claim) -> Claim {
    Claim { task: c.slot, volume: c.volume, node: c.host, copy: copy(c.copy), state: c.state, used: c.used }
}

fn copy(id: Option<u64>) -> String {
    id.map(|id| CopyId(id).to_string()).unwrap_or_default()
}
