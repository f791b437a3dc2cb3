//! Mounts, as Docker's API shows them in a service's spec.

pub(crate) mod parse;

use serde::Serialize;
use shoal_proto::pb;
use std::collections::BTreeMap;

use crate::{Labels, is_default};

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Mount {
    pub r#type: String,
    pub source: String,
    pub target: String,
    #[serde(skip_serializing_if = "is_default")]
    pub read_only: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub bind_options: BindOptions,
    #[serde(skip_serializing_if = "is_default")]
    pub volume_options: VolumeOptions,
    #[serde(skip_serializing_if = "is_default")]
    pub tmpfs_options: TmpfsOptions,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct BindOptions {
    #[serde(skip_serializing_if = "is_default")]
    pub propagation: String,
    #[serde(skip_serializing_if = "is_default")]
    pub create_mountpoint: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub non_recursive: bool,
    // Shoal's own fields.
    #[serde(skip_serializing_if = "is_default")]
    pub data: String,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct VolumeOptions {
    #[serde(skip_serializing_if = "is_default")]
    pub no_copy: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub labels: Labels,
    #[serde(skip_serializing_if = "is_default")]
    pub subpath: String,
    #[serde(skip_serializing_if = "is_default")]
    pub driver_config: DriverConfig,
    // Shoal's own fields.
    #[serde(skip_serializing_if = "is_default")]
    pub anywhere: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct DriverConfig {
    pub options: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct TmpfsOptions {
    #[serde(skip_serializing_if = "is_default")]
    pub size_bytes: u64,
    #[serde(skip_serializing_if = "is_default")]
    pub mode: u32,
    #[serde(skip_serializing_if = "is_default")]
    pub exec: bool,
    #[serde(rename = "UID", skip_serializing_if = "is_default")]
    pub uid: u32,
    #[serde(rename = "GID", skip_serializing_if = "is_default")]
    pub gid: u32,
    /// Set only in Docker's API, and only for services.
    #[serde(skip_serializing_if = "is_default")]
    pub options: Vec<[&'static str; 1]>,
}

impl From<pb::Mount> for Mount {
    fn from(m: pb::Mount) -> Self {
        Self {
            r#type: m.r#type,
            source: if m.anonymous { String::new() } else { m.source },
            target: m.target,
            read_only: m.read_only,
            bind_options: BindOptions {
                propagation: m.propagation,
                create_mountpoint: m.create_source,
                non_recursive: m.not_recursive,
                data: m.bind_data,
            },
            volume_options: VolumeOptions {
                no_copy: m.no_copy,
                labels: m.volume_labels,
                subpath: m.subpath,
                driver_config: DriverConfig { options: m.volume_options },
                anywhere: m.anywhere,
            },
            tmpfs_options: TmpfsOptions {
                size_bytes: m.tmpfs_size_bytes,
                mode: m.tmpfs_mode.unwrap_or(0),
                exec: m.tmpfs_exec,
                uid: m.tmpfs_uid.unwrap_or(0),
                gid: m.tmpfs_gid.unwrap_or(0),
                options: Vec::new(),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn specified(mount: &pb::Mount) -> Value {
        json!(Mount::from(mount.clone()))
    }

    #[test]
    fn only_the_options_that_are_set_are_shown() {
        let mut mount =
            pb::Mount { r#type: "volume".into(), source: "data".into(), target: "/d".into(), ..<_>::default() };
        assert_eq!(specified(&mount), json!({ "Type": "volume", "Source": "data", "Target": "/d" }));
        mount.volume_options = [("type".to_owned(), "nfs".to_owned())].into();
        let options = json!({ "DriverConfig": { "Options": { "type": "nfs" } } });
        assert_eq!(specified(&mount)["VolumeOptions"], options);
    }
}
