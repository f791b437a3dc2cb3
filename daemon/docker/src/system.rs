//! The answers that only the API gives: its version, facts about the host, and errors.

use serde::Serialize;

use crate::cluster::SystemInfo;

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct SystemVersion {
    pub platform: Named,
    pub components: Vec<Component>,
    pub version: String,
    #[serde(flatten)]
    pub details: Details,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Named {
    pub name: &'static str,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Component {
    pub name: &'static str,
    pub version: String,
    pub details: Details,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Details {
    pub api_version: String,
    #[serde(rename = "MinAPIVersion")]
    pub min_api_version: String,
    pub os: &'static str,
    pub arch: &'static str,
    pub kernel_version: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub experimental: Option<&'static str>,
    #[serde(flatten)]
    pub unset: crate::unset::Version,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct HostInfo {
    #[serde(flatten)]
    pub info: SystemInfo,
    #[serde(rename = "NCPU")]
    pub cpus: usize,
    pub mem_total: u64,
    pub kernel_version: String,
    pub operating_system: String,
    #[serde(rename = "OSType")]
    pub os_type: &'static str,
    pub architecture: &'static str,
    pub system_time: String,
    pub driver: &'static str,
    pub plugins: Plugins,
    pub cgroup_version: &'static str,
    pub live_restore_enabled: bool,
    pub warnings: Vec<String>,
    #[serde(flatten)]
    pub unset: crate::unset::Info,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Plugins {
    pub volume: &'static [&'static str],
    pub network: &'static [&'static str],
    pub log: &'static [&'static str],
    pub authorization: &'static [&'static str],
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct LoginResult {
    pub status: &'static str,
    pub identity_token: &'static str,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct ErrorResponse {
    pub message: String,
}

/// The architecture of this program, as Go names it: `amd64`.
pub fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}
