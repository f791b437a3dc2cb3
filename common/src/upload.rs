//! Uploads: the images that the managers keep, so that a cluster needs no registry.

use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr};

use crate::{Invalid, Platform};

pub const MAX_PLATFORMS: usize = 8;
pub const MAX_LAYERS: usize = 500;
/// The largest configuration of an image.
pub const CONFIG_MAX_BYTES: usize = 1 << 20;
/// The largest layer as it travels, and unpacked. Hosts take no larger one from a registry either.
pub const PACKED_MAX_BYTES: u64 = 64 << 30;
pub const UNPACKED_MAX_BYTES: u64 = 128 << 30;
/// The one file or directory in the layer of a [sent mount](crate::service::MountSource::Sent).
pub const SENT_ENTRY: &str = "content";

/// A SHA-256 digest, written as `sha256:…`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Digest(pub [u8; 32]);

/// A layer, or the configuration of an image.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Blob {
    /// The digest of the uncompressed content, because builders compress differently. For a layer, this is its diff ID.
    pub digest: Digest,
    /// The compressed size on the manager that took the upload.
    pub bytes: u64,
}

/// An image for one platform.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Variant {
    /// `None`: these are the files of a sent mount, which fit every host.
    pub platform: Option<Platform>,
    pub config: Blob,
    pub layers: Vec<Blob>,
}

impl Variant {
    pub fn blobs(&self) -> impl Iterator<Item = &Blob> {
        self.layers.iter().chain([&self.config])
    }
}

/// What an upload needs of an image's configuration (OCI image-spec, `config.md`). Other fields are ignored.
#[derive(Debug, Deserialize)]
pub struct Config {
    #[serde(default)]
    os: String,
    #[serde(default)]
    architecture: String,
    variant: Option<String>,
    rootfs: RootFs,
}

#[derive(Debug, Deserialize)]
struct RootFs {
    diff_ids: Option<Vec<Digest>>,
}

impl Config {
    /// See [`Variant::platform`].
    pub fn platform(&self) -> Result<Option<Platform>, Invalid> {
        if self.os.is_empty() && self.architecture.is_empty() {
            return Ok(None);
        }
        Platform::new(&self.os, &self.architecture, self.variant.as_deref().unwrap_or_default()).map(Some)
    }

    /// The diff IDs of the layers, the lowest first.
    pub fn layers(&self) -> &[Digest] {
        self.rootfs.diff_ids.as_deref().unwrap_or_default()
    }
}

impl FromStr for Digest {
    type Err = Invalid;

    fn from_str(s: &str) -> Result<Self, Invalid> {
        let bytes = s.strip_prefix("sha256:").and_then(|hex| HEXLOWER.decode(hex.as_bytes()).ok());
        let bad = || Invalid::new("digest", crate::text::cut(s.to_owned(), 100), "sha256: and 64 digits, 0-9 and a-f");
        bytes.and_then(|bytes| bytes.try_into().ok()).map(Self).ok_or_else(bad)
    }
}

impl TryFrom<String> for Digest {
    type Error = Invalid;
    fn try_from(s: String) -> Result<Self, Invalid> {
        s.parse()
    }
}

impl From<Digest> for String {
    fn from(digest: Digest) -> Self {
        digest.to_string()
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "sha256:{}", HEXLOWER.encode(&self.0))
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_digest_is_safe_as_the_name_of_a_file() {
        let digest = Digest([0xab; 32]);
        assert_eq!(digest.to_string().parse(), Ok(digest));
        for bad in ["", "sha256:", "sha256:ab", "sha256:../x", &digest.to_string().to_uppercase(), &"ab".repeat(32)] {
            assert!(bad.parse::<Digest>().is_err(), "{bad}");
        }
    }
}
