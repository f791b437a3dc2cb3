//! Small objects that Docker's API has and `inspect` lacks.

use serde::Serialize;
use serde_json::Value;

use crate::{Empty, Labels};

/// Converts to untyped JSON, in which a spec is compared with what a client has sent.
pub fn value(object: impl Serialize) -> Value {
    serde_json::to_value(object).expect("Docker's objects have only text as keys")
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct UnlockKey {
    pub unlock_key: String,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct NetworkCreated {
    pub id: String,
    pub warning: String,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct NetworksPruned {
    pub networks_deleted: Vec<String>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Distribution {
    pub(super) descriptor: Descriptor,
    pub(super) platforms: Vec<Platform>,
}

#[derive(Debug, Serialize)]
pub(super) struct Descriptor {
    pub(super) digest: String,
}

#[derive(Debug, Serialize)]
pub(super) struct Platform {
    pub(super) os: String,
    pub(super) architecture: String,
}

/// The empty objects are present because clients read their fields without checking for null.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct SwarmSpec {
    pub(super) name: &'static str,
    pub(super) labels: Labels,
    pub(super) orchestration: Orchestration,
    pub(super) encryption_config: EncryptionConfig,
    pub(super) raft: Empty,
    pub(super) dispatcher: Empty,
    #[serde(rename = "CAConfig")]
    pub(super) ca_config: Empty,
    pub(super) task_defaults: Empty,
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Orchestration {
    pub(super) task_history_retention_limit: u32,
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct EncryptionConfig {
    pub(super) auto_lock_managers: bool,
}

/// The spec of a task of which only the image is known.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ImageOnly<'a> {
    pub(super) container_spec: Image<'a>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Image<'a> {
    pub(super) image: &'a str,
}
