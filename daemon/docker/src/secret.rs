//! Secrets and configs.

use data_encoding::BASE64;
use serde::Serialize;
use shoal_proto::pb;

use crate::{
    Driver, Labels, Version,
    text::{listed, time},
};

/// A row of `secret ls` and `config ls`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Row {
    /// The same as the name, for scripts that use Docker's `ID`.
    #[serde(rename = "ID")]
    id: String,
    pub name: String,
    /// The number of the newest version.
    pub version: String,
    pub created_at: String,
    pub updated_at: String,
    labels: String,
    /// The services that use it.
    pub services: String,
}

impl From<pb::File> for Row {
    fn from(file: pb::File) -> Self {
        Self {
            id: file.name.clone(),
            version: file.versions.first().map(|newest| newest.number.to_string()).unwrap_or_default(),
            created_at: time(file.created_ms),
            updated_at: time(file.updated_ms),
            labels: listed(&file.labels),
            services: file.services.join(","),
            name: file.name,
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct SecretOrConfig {
    #[serde(rename = "ID")]
    pub id: String,
    pub version: Version,
    pub created_at: String,
    pub updated_at: String,
    pub spec: Spec,
    // Shoal's own fields.
    pub versions: Vec<StoredVersion>,
    pub services: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Spec {
    pub name: String,
    pub labels: Labels,
    /// The content in base 64. Only configs show it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub templating: Option<Driver>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct StoredVersion {
    pub version: u64,
    pub created_at: String,
    pub size: u64,
}

pub fn inspected(file: &pb::File) -> SecretOrConfig {
    let newest = file.versions.first();
    let version =
        |v: &pb::FileVersion| StoredVersion { version: v.number, created_at: time(v.created_ms), size: v.size_bytes };
    SecretOrConfig {
        id: file.name.clone(),
        version: Version { index: newest.map_or(0, |newest| newest.number) },
        created_at: time(file.created_ms),
        updated_at: time(file.updated_ms),
        spec: Spec {
            name: file.name.clone(),
            labels: file.labels.clone(),
            data: newest.filter(|newest| !newest.content.is_empty()).map(|newest| BASE64.encode(&newest.content)),
            templating: newest.filter(|newest| newest.template).map(|_| Driver { name: "golang".to_owned() }),
        },
        versions: file.versions.iter().map(version).collect(),
        services: file.services.clone(),
    }
}
