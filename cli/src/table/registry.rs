//! Registries.

use serde::Serialize;
use shoal_proto::pb;

/// A row of `registry ls`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Row {
    pub(crate) name: String,
    #[serde(rename = "HTTP")]
    pub(crate) http: bool,
    #[serde(rename = "CA")]
    pub(crate) ca: bool,
    pub(crate) client_certificate: bool,
    pub(crate) login: bool,
    pub(crate) mirrors: Vec<String>,
    /// Each as `REPOSITORIES to STACKS`.
    pub(crate) grants: Vec<String>,
}

impl From<pb::Registry> for Row {
    fn from(registry: pb::Registry) -> Self {
        let pb::RegistrySettings { http, ca, cert, mirrors, .. } = registry.settings.unwrap_or_default();
        let (ca, client_certificate) = (!ca.is_empty(), !cert.is_empty());
        let grants = registry.grants.iter().map(|it| format!("{} to {}", it.repositories, it.stacks)).collect();
        Self { name: registry.name, http, ca, client_certificate, login: registry.has_login, mirrors, grants }
    }
}
