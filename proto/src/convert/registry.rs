//! Converts the settings of registries.

use crate::pb;
use shoal_common::{
    Invalid,
    registry::{ClientCertificate, RegistrySettings},
};

impl TryFrom<pb::RegistrySettings> for RegistrySettings {
    type Error = Invalid;

    fn try_from(pb::RegistrySettings { http, ca, cert, key, mirrors }: pb::RegistrySettings) -> Result<Self, Invalid> {
        let client = (!cert.is_empty() || !key.is_empty()).then_some(ClientCertificate { cert, key });
        let settings = Self { http, ca: Some(ca).filter(|ca| !ca.is_empty()), client, mirrors };
        settings.check().map(|()| settings)
    }
}

impl From<RegistrySettings> for pb::RegistrySettings {
    fn from(RegistrySettings { http, ca, client, mirrors }: RegistrySettings) -> Self {
        let (cert, key) = client.map(|client| (client.cert, client.key)).unwrap_or_default();
        Self { http, ca: ca.unwrap_or_default(), cert, key, mirrors }
    }
}
