//! An image on this machine that is ready to be uploaded.

use serde::Deserialize;
use shoal_common::{Platform, upload::Digest};
use std::{collections::BTreeMap, io, path::PathBuf, sync::Arc};
use tempfile::TempDir;

/// An image for one or more platforms. Its layers are temporary files, which are deleted with the last clone.
#[derive(Debug, Clone, Default)]
pub struct LocalImage {
    pub(super) configs: Vec<Vec<u8>>,
    /// By diff ID. A file may be compressed.
    pub(super) layers: BTreeMap<Digest, PathBuf>,
    platforms: Vec<Platform>,
    dirs: Vec<Arc<TempDir>>,
}

#[derive(Deserialize)]
struct Config {
    #[serde(default)]
    os: String,
    #[serde(default)]
    architecture: String,
    variant: Option<String>,
    rootfs: RootFs,
}

#[derive(Deserialize)]
struct RootFs {
    diff_ids: Option<Vec<Digest>>,
}

impl LocalImage {
    /// `layers` are files in `dir`, in the order of the configuration.
    pub(super) fn new(config: Vec<u8>, layers: Vec<PathBuf>, dir: Arc<TempDir>) -> io::Result<Self> {
        let damaged = |error| io::Error::other(format!("its configuration is damaged: {error}"));
        let Config { os, architecture, variant, rootfs } = serde_json::from_slice(&config).map_err(damaged)?;
        let diff_ids = rootfs.diff_ids.unwrap_or_default();
        if diff_ids.len() != layers.len() {
            return Err(io::Error::other("its configuration and its manifest differ in the number of layers"));
        }
        let platforms = Platform::new(&os, &architecture, &variant.unwrap_or_default()).into_iter().collect();
        Ok(Self {
            configs: vec![config],
            layers: diff_ids.into_iter().zip(layers).collect(),
            platforms,
            dirs: vec![dir],
        })
    }

    /// Adds the platforms of another image.
    pub fn merge(&mut self, other: Self) {
        if other.configs.iter().any(|config| !self.configs.contains(config)) {
            self.configs.extend(other.configs);
            self.layers.extend(other.layers);
            self.platforms.extend(other.platforms);
            self.dirs.extend(other.dirs);
        }
    }

    pub fn platforms(&self) -> &[Platform] {
        &self.platforms
    }

    pub fn layer_count(&self) -> usize {
        self.layers.len()
    }
}
