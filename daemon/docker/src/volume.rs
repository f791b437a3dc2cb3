//! Volumes of hosts.

use serde::Serialize;
use shoal_common::data::VolumeInstanceId;
use shoal_proto::pb;
use std::collections::BTreeMap;

use crate::{
    Labels,
    text::{listed, time},
};

/// A row of `volume ls`.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Row {
    pub driver: String,
    pub name: String,
    pub scope: String,
    pub mountpoint: String,
    pub labels: String,
    /// The host that has the volume.
    pub node: String,
    /// The containers and tasks that use it.
    pub users: String,
}

pub fn row(v: &pb::HostVolume, node: &str) -> Row {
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

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Volume {
    pub name: String,
    pub driver: &'static str,
    pub scope: &'static str,
    pub mountpoint: String,
    pub options: BTreeMap<String, String>,
    pub labels: Labels,
    pub created_at: String,
    // Shoal's own fields.
    pub anonymous: bool,
    pub copy: String,
    pub users: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct VolumeList {
    pub volumes: Vec<Volume>,
    pub warnings: Vec<String>,
}

pub fn inspected(v: &pb::HostVolume) -> Volume {
    Volume {
        name: v.name.clone(),
        driver: "local",
        scope: "local",
        mountpoint: v.path.clone(),
        options: v.options.clone(),
        labels: v.labels.clone(),
        created_at: time(v.created_ms),
        anonymous: v.anonymous,
        copy: copy(v.copy),
        users: v.users.clone(),
    }
}

/// A row of `volume claims`.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Claim {
    pub task: String,
    pub volume: String,
    pub node: String,
    pub copy: String,
    /// `present`, `moving` or `missing`.
    pub state: String,
    /// Whether the claim's service exists and mounts the volume.
    pub used: bool,
}

pub fn claim(c: pb::Claim) -> Claim {
    Claim { task: c.slot, volume: c.volume, node: c.host, copy: copy(c.copy), state: c.state, used: c.used }
}

fn copy(id: Option<u64>) -> String {
    id.map(|id| VolumeInstanceId(id).to_string()).unwrap_or_default()
}
