//! The settings that a client sent for a container and that its spec lacks, or spells differently.
//!
//! Clients compare `inspect` with what they would send, and replace a container that differs. So Shoal keeps these
//! settings in a label, which listings and events leave out. The label has no values of environment variables and no
//! volume options. Anybody can set a label, so `inspect` shows a spelling only if it means the same as the spec.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use shoal_proto::pb;
use std::collections::BTreeMap;

use crate::Labels;

pub const LABEL: &str = "shoal.docker.sent";

/// The settings as the client sent them. They are stored in a label, so fields may be added but must never change.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ClientConfig {
    /// Whether the container's stdin closes when an attached client closes its own.
    pub stdin_once: bool,
    /// Rows and columns.
    pub console_size: [u32; 2],
    pub(crate) attach_stdin: bool,
    pub(crate) attach_stdout: bool,
    pub(crate) attach_stderr: bool,
    pub(crate) unset_env: Vec<String>,
    pub(crate) volumes: Vec<String>,
    pub(crate) binds: Vec<String>,
    /// The targets of `Mounts`.
    pub(crate) mounts: Vec<String>,
    pub(crate) tmpfs: BTreeMap<String, String>,
    pub(crate) volumes_from: Vec<String>,
    pub(crate) network_mode: String,
    pub(crate) publish_all_ports: bool,
    pub(crate) cap_add: Vec<String>,
    pub(crate) cap_drop: Vec<String>,
    pub(crate) security_opt: Vec<String>,
    pub(crate) log_driver: String,
    pub(crate) log_options: BTreeMap<String, String>,
    pub(crate) ipc_mode: String,
    pub(crate) cgroupns_mode: String,
    pub(crate) isolation: String,
    pub(crate) runtime: String,
    /// The container's name, if it is too long to be its name in Shoal.
    pub(crate) long_name: String,
}

impl ClientConfig {
    /// Empty for a container that was not created through the API.
    pub fn of(container: &pb::ContainerSpec) -> Self {
        container.labels.get(LABEL).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
    }

    pub(crate) fn store(&self, labels: &mut Labels) {
        labels.remove(LABEL);
        if let [Ok(Value::Object(mut own)), Ok(usual)] = [self, &Self::default()].map(serde_json::to_value) {
            own.retain(|name, value| usual.get(name) != Some(&*value));
            labels.extend((!own.is_empty()).then(|| (LABEL.to_owned(), Value::Object(own).to_string())));
        }
    }
}
