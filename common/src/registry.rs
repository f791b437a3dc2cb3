//! How hosts reach a registry: `shoal registry set`.

use serde::{Deserialize, Serialize};
use std::fmt;

/// The settings of one registry, for all hosts. The default is HTTPS with the host's own trust store.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RegistrySettings {
    /// The registry speaks plain HTTP.
    pub http: bool,
    /// Certificates in PEM that are trusted for this registry, beside the host's own.
    pub ca: Option<String>,
    pub client: Option<ClientCertificate>,
    /// URLs such as `https://mirror.example.com:5000`. They are asked in this order, before the registry itself.
    pub mirrors: Vec<String>,
}

/// What hosts show to a registry that asks for a certificate. Both are PEM.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientCertificate {
    pub cert: String,
    pub key: String,
}

impl fmt::Debug for ClientCertificate {
    /// Without the key: this may get into a log.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientCertificate").finish_non_exhaustive()
    }
}
