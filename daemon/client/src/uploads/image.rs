//! An image on this machine that is ready to be uploaded.

use shoal_common::{
    Platform,
    upload::{Config, Digest},
};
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

impl LocalImage {
    /// `layers` are files in `dir`, in the order of the configuration.
    pub(super) fn new(config: Vec<u8>, layers: Vec<PathBuf>, dir: Arc<TempDir>) -> io::Result<Self> {
        let damaged = |error| io::Error::other(format!("its configuration is damaged: {error}"));
        let read: Config = serde_json::from_slice(&config).map_err(damaged)?;
        if read.layers().len() != layers.len() {
            return Err(io::Error::other("its configuration and its manifest differ in the number of layers"));
        }
        let platforms = Vec::from_iter(read.platform().unwrap_or_default());
        Ok(Self {
            configs: vec![config],
            layers: read.layers().iter().copied().zip(layers).collect(),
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
