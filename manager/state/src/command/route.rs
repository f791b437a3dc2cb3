//! Changes to the settings of proxies, and to the certificates of routed names.

use serde::{Deserialize, Serialize};
use shoal_common::{
    Timestamp,
    file::{Content, FileName},
    proxy::ProxySettings,
    route::HostName,
};
use std::{collections::BTreeSet, net::IpAddr};

/// Only the first two come from users. The leader proposes the others, and they are skipped for a name that is gone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum RouteChange {
    Configure {
        settings: ProxySettings,
        /// The account that the command has got at the CA. In a later entry, it would race with the leader's own.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        account: Option<Box<AcmeAccount>>,
    },
    /// Asks for a new certificate from this source, whatever the name has now.
    Renew {
        host: HostName,
        source: CertificateSource,
    },
    Register {
        account: AcmeAccount,
    },
    /// Comes before the attempt itself, so that its pause outlives the leader.
    Attempt {
        host: HostName,
        source: CertificateSource,
        addresses: BTreeSet<IpAddr>,
        /// It comes early, because a probe through the name has passed.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_hastened: bool,
    },
    Fail {
        host: HostName,
        error: String,
        retry_after: Option<Timestamp>,
    },
    Store {
        host: HostName,
        certificate: Certificate,
    },
    /// The CA has suggested a time for the renewal of the certificate that ends at `not_after`.
    Reschedule {
        host: HostName,
        not_after: Timestamp,
        renewal: Timestamp,
    },
    /// Skipped if the name has a route again.
    Forget {
        host: HostName,
    },
}

impl From<RouteChange> for super::Command {
    fn from(change: RouteChange) -> Self {
        Self::ChangeRoutes { change: Box::new(change) }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AcmeAccount {
    pub directory: String,
    pub url: String,
    pub email: Option<String>,
    /// In PKCS #8.
    pub key: Content,
    pub thumbprint: String,
    /// The id of the external account that it is bound to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub binding: Option<String>,
}

impl AcmeAccount {
    /// Whether it is bound to the external account that the settings name, if they name one.
    pub fn has_binding_of(&self, settings: &ProxySettings) -> bool {
        settings.acme_binding.as_ref().is_none_or(|binding| self.binding.as_ref() == Some(&binding.id))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Certificate {
    pub source: CertificateSource,
    /// The chain and the key are PEM.
    pub chain: String,
    pub key: Content,
    pub not_before: Timestamp,
    pub not_after: Timestamp,
    /// A time in the window that the CA has suggested (RFC 9773).
    pub suggested_renewal: Option<Timestamp>,
}

impl Certificate {
    /// When to get the next one. Without a suggestion, that is after two thirds of its lifetime.
    pub fn renewal(&self) -> Timestamp {
        let usual = self.not_before + self.not_after.since(self.not_before) * 2 / 3;
        self.suggested_renewal.filter(|at| *at < self.not_after).unwrap_or(usual)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CertificateSource {
    SelfSigned,
    /// The URL of a CA's directory.
    Acme(String),
    /// A secret, and its version.
    Secret(FileName, u64),
}
