//! How hosts reach a registry: `shoal registry set`.

use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr};

use crate::{Invalid, Reference, text};

/// The name of a registry, as it appears at the start of image names: `registry.example.com:5000`, or `docker.io`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct RegistryName(String);

impl RegistryName {
    /// The length of the longest domain name with a port.
    const MAX_BYTES: usize = 253 + 6;
}

impl FromStr for RegistryName {
    type Err = Invalid;
    fn from_str(s: &str) -> Result<Self, Invalid> {
        let of_an_image = format!("{s}/any").parse::<Reference>().is_ok_and(|image| image.host() == s);
        let port = s.rsplit_once(':').map(|(_, port)| port).filter(|_| !s.ends_with(']'));
        if of_an_image && s.len() <= Self::MAX_BYTES && port.is_none_or(|port| port.parse::<u16>().is_ok()) {
            return Ok(Self(s.to_owned()));
        }
        let expected = "HOST[:PORT] with a dot or a port, as in the name of an image: registry.example.com:5000";
        Err(Invalid::new("registry", text::cut(s.to_owned(), 100), expected))
    }
}

impl TryFrom<String> for RegistryName {
    type Error = Invalid;
    fn try_from(s: String) -> Result<Self, Invalid> {
        s.parse()
    }
}

impl From<RegistryName> for String {
    fn from(name: RegistryName) -> Self {
        name.0
    }
}

impl fmt::Display for RegistryName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

/// Some repositories of one registry: all of them (`registry.example.com`), or one and those below it
/// (`registry.example.com/shop`).
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Repositories(String);

impl Repositories {
    const MAX_BYTES: usize = 512;

    /// The repository of this image.
    pub fn of(image: &Reference) -> Self {
        Self(format!("{}/{}", image.host(), image.repository()))
    }

    pub fn registry(&self) -> &str {
        self.0.split('/').next().unwrap_or_default()
    }

    pub fn contain(&self, other: &Self) -> bool {
        other.0.strip_prefix(&self.0).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }
}

impl FromStr for Repositories {
    type Err = Invalid;
    fn from_str(s: &str) -> Result<Self, Invalid> {
        let below = format!("{s}/any/any");
        if s.len() <= Self::MAX_BYTES && below.parse().is_ok_and(|image| Self::of(&image).0 == below) {
            return Ok(Self(s.to_owned()));
        }
        let expected = "HOST[:PORT][/PATH], as an image's name begins: registry.example.com/shop, or docker.io";
        Err(Invalid::new("registry", text::cut(s.to_owned(), 100), expected))
    }
}

impl fmt::Display for Repositories {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

/// The settings of one registry, for all hosts. The default is HTTPS with the host's own trust store.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RegistrySettings {
    /// The registry speaks plain HTTP.
    pub http: bool,
    /// Certificates in PEM that are trusted for this registry, beside the host's own.
    pub ca: Option<String>,
    pub client: Option<ClientCertificate>,
    /// URLs such as `https://mirror.example.com:5000`. They are asked in this order, before the registry itself.
    pub mirrors: Vec<String>,
}

impl RegistrySettings {
    /// The largest file with certificates or a key. Debian's bundle of all public CAs has 220 kB.
    pub const PEM_MAX_BYTES: usize = 256 << 10;
    const MAX_MIRRORS: usize = 8;
    const URL_MAX_BYTES: usize = 512;

    /// Checks the sizes. Only hosts parse certificates and URLs.
    pub fn check(&self) -> Result<(), Invalid> {
        let client = self.client.iter().flat_map(|client| [("cert", &client.cert), ("key", &client.key)]);
        for (field, pem) in self.ca.iter().map(|ca| ("ca", ca)).chain(client) {
            if !(1..=Self::PEM_MAX_BYTES).contains(&pem.len()) {
                return Err(Invalid::new(field, format!("{} bytes", pem.len()), "1 byte to 256 KiB of PEM"));
            }
        }
        if self.mirrors.len() > Self::MAX_MIRRORS {
            return Err(Invalid::new("mirror", format!("{} mirrors", self.mirrors.len()), "at most 8"));
        }
        match self.mirrors.iter().find(|url| url.len() > Self::URL_MAX_BYTES || url.contains(char::is_control)) {
            Some(url) => Err(Invalid::new("mirror", text::cut(url.clone(), 100), "a URL of at most 512 bytes")),
            None => Ok(()),
        }
    }
}

/// The certificate and key, both in PEM, that hosts present to a registry that requires mutual TLS.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClientCertificate {
    pub cert: String,
    pub key: String,
}

impl fmt::Debug for ClientCertificate {
    /// Leaves out the key, because this output may be logged.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientCertificate").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_registry_is_named_as_in_its_images() {
        for name in ["docker.io", "localhost", "registry:5000", "10.0.0.1:5000", "[fd00::1]:5000", "[fd00::1]"] {
            assert_eq!(name.parse::<RegistryName>().map(String::from).as_deref(), Ok(name));
        }
        for name in ["", "registry", "r.example.com/team", "r.example.com:99999", "r.example.com:", "a b.c"] {
            assert!(name.parse::<RegistryName>().is_err(), "{name:?}");
        }
    }
}
