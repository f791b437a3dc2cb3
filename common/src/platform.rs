//! What an image was built for, in the terms of the OCI image specification: `linux/arm64/v8`.

use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr};

use crate::Invalid;

/// The longest operating system, architecture or variant.
const PART_MAX_BYTES: usize = 32;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Platform {
    os: String,
    architecture: String,
    variant: Option<String>,
}

impl Platform {
    /// Accepts the architecture as images name it (`amd64`) or as the kernel does (`x86_64`). An empty variant means no
    /// variant.
    pub fn new(os: &str, architecture: &str, variant: &str) -> Result<Self, Invalid> {
        let fits = |part: &str| {
            part.len() <= PART_MAX_BYTES && part.chars().all(|c| c.is_ascii_alphanumeric() || "_-.".contains(c))
        };
        if os.is_empty() || architecture.is_empty() || ![os, architecture, variant].into_iter().all(fits) {
            let text = crate::text::cut(format!("{os}/{architecture}/{variant}"), 100);
            return Err(Invalid::new(
                "platform",
                text.trim_end_matches('/'),
                "OS/ARCHITECTURE[/VARIANT], such as linux/amd64",
            ));
        }
        let architecture = architecture.to_ascii_lowercase();
        let architecture = match architecture.as_str() {
            "x86_64" | "x86-64" => "amd64",
            "aarch64" => "arm64",
            "x86" | "i386" | "i686" => "386",
            "armhf" | "armel" | "armv6l" | "armv7l" => "arm",
            "powerpc64" => "ppc64le",
            "loongarch64" => "loong64",
            other => other,
        };
        let variant = Some(variant.to_ascii_lowercase()).filter(|variant| !variant.is_empty());
        Ok(Self { os: os.to_ascii_lowercase(), architecture: architecture.to_owned(), variant })
    }

    pub fn os(&self) -> &str {
        &self.os
    }

    pub fn architecture(&self) -> &str {
        &self.architecture
    }

    pub fn variant(&self) -> Option<&str> {
        self.variant.as_deref()
    }

    /// Whether this is the platform that a user asked for. Variants are compared only if both have one.
    pub fn is(&self, wanted: &Platform) -> bool {
        (&self.os, &self.architecture) == (&wanted.os, &wanted.architecture)
            && self.variant().zip(wanted.variant()).is_none_or(|(own, wanted)| own == wanted)
    }

    /// Whether a host of this platform has the processor family that an image needs. Only the host knows which variants
    /// it runs.
    pub fn runs(&self, image: &Platform) -> bool {
        let is_32_bit_sibling =
            matches!((self.architecture(), image.architecture()), ("amd64", "386") | ("arm64", "arm"));
        self.os == image.os && (self.architecture == image.architecture || is_32_bit_sibling)
    }
}

impl FromStr for Platform {
    type Err = Invalid;
    fn from_str(s: &str) -> Result<Self, Invalid> {
        let mut parts = s.splitn(3, '/');
        let mut next = || parts.next().unwrap_or_default();
        Self::new(next(), next(), next())
    }
}

impl TryFrom<String> for Platform {
    type Error = Invalid;
    fn try_from(s: String) -> Result<Self, Invalid> {
        s.parse()
    }
}

impl From<Platform> for String {
    fn from(platform: Platform) -> Self {
        platform.to_string()
    }
}

impl fmt::Display for Platform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.os, self.architecture)?;
        self.variant.iter().try_for_each(|variant| write!(f, "/{variant}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_runs_images_of_its_processor_family() {
        for (host, image, runs) in [
            ("linux/x86_64", "linux/amd64", true),
            ("linux/x86_64", "linux/amd64/v3", true),
            ("linux/x86_64", "linux/386", true),
            ("linux/aarch64", "linux/arm64/v8", true),
            ("linux/aarch64", "linux/arm/v7", true),
            ("linux/x86_64", "linux/arm64", false),
            ("linux/x86_64", "windows/amd64", false),
            ("linux/armv7l", "linux/arm64", false),
        ] {
            let (host, image): (Platform, Platform) = (host.parse().unwrap(), image.parse().unwrap());
            assert_eq!(host.runs(&image), runs, "{host} {image}");
            assert_eq!(image.to_string().parse(), Ok(image));
        }
        for text in ["", "linux", "linux/", "linux/a b", "linux/arm/v7/x"] {
            assert!(text.parse::<Platform>().is_err(), "{text:?}");
        }
    }
}
