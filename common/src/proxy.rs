//! The cluster's settings for the proxies of routes.

mod binding;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::{
    Invalid,
    route::{Authority, HostName},
    service::Constraint,
    text::cut,
};

pub use binding::AccountBinding;

const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";

/// The cluster's settings for proxies and their certificates.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ProxySettings {
    pub acme_email: Option<String>,
    pub acme_directory: Option<String>,
    /// The certificates (PEM) that the managers trust for the directory, beside those of the system.
    pub acme_ca: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub acme_binding: Option<AccountBinding>,
    /// The hosts that meet these run a proxy.
    pub constraints: Vec<Constraint>,
    /// The senders whose `X-Forwarded-*` headers are believed.
    pub trusted: Vec<IpNet>,
    /// Whether those senders may begin a connection with a header of the PROXY protocol.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub proxy_protocol: bool,
}

impl ProxySettings {
    const TEXT_MAX_BYTES: usize = 1024;
    pub const CA_MAX_BYTES: usize = 64 << 10;
    const LIST_MAX: usize = 256;

    /// `None`: no CA is contacted.
    pub fn authority(&self) -> Option<Authority> {
        self.acme_directory.as_ref().map(|_| Authority::Chosen).or(self.acme_email.as_ref().map(|_| Authority::Public))
    }

    /// The URL of the CA's directory.
    pub fn directory(&self) -> Option<&str> {
        self.acme_directory.as_deref().or(self.acme_email.as_ref().map(|_| LETS_ENCRYPT))
    }

    /// Whether both have the same settings of ACME.
    pub fn has_acme_of(&self, other: &Self) -> bool {
        (&self.acme_email, &self.acme_directory, &self.acme_ca, &self.acme_binding)
            == (&other.acme_email, &other.acme_directory, &other.acme_ca, &other.acme_binding)
    }

    pub fn check(&self) -> Result<(), Invalid> {
        let bad = |field, text: &str, expected: &str| Err(Invalid::new(field, cut(text.to_owned(), 100), expected));
        let is_word = |text: &str| text.len() <= Self::TEXT_MAX_BYTES && text.bytes().all(|b| b.is_ascii_graphic());
        let is_email = |text: &str| {
            let parts = text.split_once('@').filter(|_| is_word(text) && !text.contains([',', '?']));
            parts.is_some_and(|(user, host)| {
                !user.is_empty() && host.parse::<HostName>().is_ok_and(|it| !it.is_wildcard())
            })
        };
        if let Some(email) = self.acme_email.as_deref().filter(|email| !is_email(email)) {
            return bad("acme-email", email, "one address, such as ops@example.com");
        }
        if let Some(url) = self.acme_directory.as_deref().filter(|url| !is_word(url) || !url.starts_with("https://")) {
            return bad("acme-directory", url, "a URL that begins with https://");
        }
        let is_pem = |pem: &str| pem.contains("BEGIN CERTIFICATE") && !pem.contains("PRIVATE KEY");
        if self.acme_ca.as_deref().is_some_and(|pem| pem.len() > Self::CA_MAX_BYTES || !is_pem(pem)) {
            return bad("acme-ca", "(its content)", "certificates as PEM, without a key: 64 KiB at most");
        }
        if let Some(long) = self.constraints.iter().map(ToString::to_string).find(|it| it.len() > Self::TEXT_MAX_BYTES)
        {
            return bad("proxy-constraint", &long, "at most 1024 bytes");
        }
        if self.proxy_protocol && self.trusted.is_empty() {
            return bad("proxy-protocol", "true", "also --proxy-trust, with the addresses of the load balancer");
        }
        let lists = [("proxy-constraint", self.constraints.len()), ("proxy-trust", self.trusted.len())];
        let long = lists.into_iter().find(|(_, count)| *count > Self::LIST_MAX);
        long.map_or(Ok(()), |(field, count)| bad(field, &format!("{count} entries"), "at most 256"))
    }
}
