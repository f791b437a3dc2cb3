//! Changes to the settings of proxies, and to the certificates of routed names.

use serde::{Deserialize, Serialize};
use shoal_common::{
    Timestamp,
    file::{Content, FileName},
    proxy::ProxySettings,
    route::HostName,
};
use std::{collections::BTreeSet, net::IpAddr};

/// Only the first comes from users. The leader proposes the others, and they are skipped for a name that is gone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum RouteChange {
    Configure {
        settings: ProxySettings,
    },
    Register {
        account: AcmeAccount,
    },
    /// Comes before the attempt itself, so that its pause outlives the leader.
    Attempt {
        host: HostName,
        source: CertificateSource,
        addresses: BTreeSet<IpAddr>,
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
