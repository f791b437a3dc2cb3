//! How registries and archives describe an image: an index refers to one manifest per platform, and a manifest refers
//! to the image's configuration and layers.

use serde::{Deserialize, Deserializer};
use shoal_common::Platform;
use std::collections::BTreeMap;

/// An index may refer to other indexes, but only to this depth.
pub(crate) const INDEX_DEPTH: usize = 3;

/// What a registry returns for an image's name.
#[derive(Debug)]
pub(crate) enum Document {
    Index(Index),
    Manifest(Box<Manifest>),
}

#[derive(Debug, Deserialize)]
pub(crate) struct Index {
    #[serde(deserialize_with = "or_null")]
    pub(crate) manifests: Vec<Descriptor>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Manifest {
    pub(crate) config: Descriptor,
    #[serde(default, deserialize_with = "or_null")]
    pub(crate) layers: Vec<Descriptor>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Descriptor {
    pub(crate) digest: String,
    #[serde(default)]
    pub(crate) size: u64,
    #[serde(default)]
    pub(crate) media_type: String,
    platform: Option<PlatformFields>,
    #[serde(default, deserialize_with = "or_null")]
    pub(crate) annotations: BTreeMap<String, String>,
    artifact_type: Option<String>,
    /// The content itself, in base 64.
    data: Option<String>,
}

/// A platform as an index entry or an image's configuration states it.
#[derive(Debug, Clone, Default, Deserialize)]
pub(crate) struct PlatformFields {
    os: Option<String>,
    architecture: Option<String>,
    variant: Option<String>,
}

/// Go writes `null` for an empty list or map.
fn or_null<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(from: D) -> Result<T, D::Error> {
    Option::deserialize(from).map(Option::unwrap_or_default)
}

impl Document {
    /// Tells a manifest from an index by the fields, because `mediaType` is optional.
    pub(crate) fn parse(bytes: &[u8]) -> Result<Self, String> {
        let damaged = |e| format!("cannot parse its manifest: {e}");
        let fields: BTreeMap<String, serde::de::IgnoredAny> = serde_json::from_slice(bytes).map_err(damaged)?;
        if fields.contains_key("fsLayers") {
            return Err("its manifest has Docker's obsolete schema 1; push the image again with a current tool".into());
        }
        match fields.contains_key("manifests") {
            true => serde_json::from_slice(bytes).map(Self::Index).map_err(damaged),
            false => serde_json::from_slice(bytes).map(Self::Manifest).map_err(damaged),
        }
    }
}

impl Index {
    /// The entries that are images or indexes: no attestations, signatures or other artifacts.
    pub(crate) fn images(&self) -> impl Iterator<Item = &Descriptor> {
        self.manifests.iter().filter(|entry| !entry.is_artifact())
    }

    /// The entries that have a rank, each with it, the best first. Those without a platform are last.
    pub(crate) fn ranked(&self, rank: impl Fn(&Platform) -> Option<usize>) -> Vec<(usize, &Descriptor)> {
        let rank = |entry: &Descriptor| entry.platform().map_or(Some(usize::MAX), |own| rank(&own));
        let mut ranked: Vec<_> = self.images().filter_map(|entry| Some((rank(entry)?, entry))).collect();
        ranked.sort_by_key(|(rank, _)| *rank);
        ranked
    }
}

impl Descriptor {
    /// Returns the digest if it is a valid sha256 digest. No other kind can be verified here, and arbitrary text could
    /// change the path of a URL.
    pub(crate) fn sha256(&self) -> Result<&str, String> {
        if is_sha256(&self.digest) {
            Ok(&self.digest)
        } else {
            Err(format!("{:?} is not a sha256 digest", self.digest))
        }
    }

    pub(crate) fn platform(&self) -> Option<Platform> {
        self.platform.as_ref()?.platform()
    }

    /// The content, if the descriptor carries it. The caller must check its digest.
    pub(crate) fn embedded(&self) -> Option<Vec<u8>> {
        data_encoding::BASE64.decode(self.data.as_ref()?.as_bytes()).ok()
    }

    fn is_artifact(&self) -> bool {
        // Some tools give the type of an image's configuration as its artifact type.
        let is_an_image = |kind: &str| kind.is_empty() || is_image_config(kind);
        self.annotations.contains_key("vnd.docker.reference.type")
            || self.artifact_type.as_deref().is_some_and(|kind| !is_an_image(kind))
            || self.platform().is_some_and(|platform| platform.os() == "unknown")
    }
}

impl PlatformFields {
    pub(crate) fn platform(&self) -> Option<Platform> {
        let variant = self.variant.as_deref().unwrap_or_default();
        Platform::new(self.os.as_deref()?, self.architecture.as_deref()?, variant).ok()
    }
}

pub(crate) fn is_sha256(digest: &str) -> bool {
    let hex = digest.strip_prefix("sha256:").unwrap_or_default();
    hex.len() == 64 && hex.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'))
}

pub(crate) fn is_image_config(media_type: &str) -> bool {
    matches!(media_type, "application/vnd.oci.image.config.v1+json" | "application/vnd.docker.container.image.v1+json")
}
