//! The configuration of an image, which says how to run it. Docker and OCI agree on the fields that are read here.

use serde::{Deserialize, Deserializer, Serialize, de::IgnoredAny};
use shoal_common::{
    Platform,
    health::{HealthCheck, HealthTest},
};
use std::{collections::BTreeMap, time::Duration};

/// The image configuration. The digest of this file is the image's ID.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageConfig {
    #[serde(default)]
    pub architecture: String,
    /// The variant of the architecture, such as `v7`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub variant: Option<String>,
    #[serde(default)]
    pub os: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created: Option<String>,
    #[serde(default, deserialize_with = "or_default")]
    pub config: RunConfig,
    pub rootfs: RootFs,
}

impl ImageConfig {
    pub fn platform(&self) -> Option<Platform> {
        Platform::new(&self.os, &self.architecture, self.variant.as_deref().unwrap_or_default()).ok()
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RootFs {
    #[serde(rename = "type")]
    pub kind: String,
    /// Digests of the layers' uncompressed archives, lowest first.
    #[serde(default, deserialize_with = "or_default")]
    pub diff_ids: Vec<String>,
}

/// Docker writes `null` for unset values, so all fields are optional.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RunConfig {
    pub user: Option<String>,
    pub env: Option<Vec<String>>,
    pub entrypoint: Option<Vec<String>>,
    pub cmd: Option<Vec<String>>,
    pub working_dir: Option<String>,
    #[serde(deserialize_with = "keys")]
    pub exposed_ports: Option<Keys>,
    /// Directories whose content must outlive the container.
    #[serde(deserialize_with = "keys")]
    pub volumes: Option<Keys>,
    pub labels: Option<BTreeMap<String, String>>,
    pub stop_signal: Option<String>,
    pub healthcheck: Option<ImageHealthCheck>,
}

/// A set, as Go writes it: the values are empty objects.
type Keys = BTreeMap<String, BTreeMap<String, String>>;

fn keys<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Keys>, D::Error> {
    let map = Option::<BTreeMap<String, IgnoredAny>>::deserialize(from)?;
    Ok(map.map(|map| map.into_keys().map(|key| (key, BTreeMap::new())).collect()))
}

/// Go writes `null` for an empty list, and for a part that is not set.
fn or_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(from: D) -> Result<T, D::Error> {
    Option::deserialize(from).map(Option::unwrap_or_default)
}

/// Times are in nanoseconds. 0 means that the image does not set the value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ImageHealthCheck {
    pub test: Option<Vec<String>>,
    pub interval: u64,
    pub timeout: u64,
    pub start_period: u64,
    pub start_interval: u64,
    pub retries: u32,
}

impl ImageHealthCheck {
    /// An invalid test counts as none.
    pub fn read(&self) -> HealthCheck {
        let given = |nanos: u64| (nanos > 0).then(|| Duration::from_nanos(nanos));
        HealthCheck {
            test: HealthTest::of_words(self.test.as_deref().unwrap_or_default()).unwrap_or_default(),
            interval: given(self.interval),
            timeout: given(self.timeout),
            start_period: given(self.start_period),
            start_interval: given(self.start_interval),
            retries: Some(self.retries).filter(|n| *n > 0),
        }
    }
}
