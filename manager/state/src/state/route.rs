//! Routed names, their certificates, and the settings of proxies.

use serde::{Deserialize, Serialize};
use shoal_common::{
    LogIndex, Name, Timestamp,
    file::FileKind,
    proxy::ProxySettings,
    route::{HostName, Route},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
    time::Duration,
};

use super::{Node, Service, State, Task};
use crate::command::{AcmeAccount, Certificate, CertificateSource};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Proxy {
    pub settings: Arc<ProxySettings>,
    pub account: Option<Arc<AcmeAccount>>,
    /// The entry that last stored a certificate.
    pub certificates: LogIndex,
    /// The accounts at other CAs, the newest first. A cluster that returns to a CA uses its account again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_accounts: Vec<Arc<AcmeAccount>>,
}

impl Proxy {
    pub(crate) const MAX_FORMER_ACCOUNTS: usize = 4;

    pub(super) fn is_unused(&self) -> bool {
        *self == Self::default()
    }

    /// The account at the CA that the settings name.
    pub fn present_account(&self) -> Option<&AcmeAccount> {
        self.account_for(&self.settings)
    }

    pub fn account_for(&self, settings: &ProxySettings) -> Option<&AcmeAccount> {
        let mut all = self.account.iter().chain(&self.former_accounts).map(AsRef::as_ref);
        all.find(|account: &&AcmeAccount| Some(account.directory.as_str()) == settings.directory())
    }
}

/// A name that has a route, or had one lately.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Domain {
    /// The stacks of the service that routed it first, or to which an admin has passed it. A grant for any of them is enough.
    pub stacks: Vec<Name>,
    /// Set while it has no route.
    pub unused_since: Option<Timestamp>,
    /// The certificate, and the entry that stored it.
    pub certificate: Option<(Arc<Certificate>, LogIndex)>,
    /// The attempts since the last certificate.
    pub attempts: Option<Attempts>,
    /// The name needs a new certificate from this source, however long the present one lasts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub renew_from: Option<CertificateSource>,
}

impl Domain {
    /// How long a name keeps its owner and its certificate without a route.
    pub const KEPT_FOR: Duration = Duration::from_secs(30 * 24 * 3600);

    pub fn certificate(&self) -> Option<&Certificate> {
        self.certificate.as_ref().map(|(certificate, _)| &**certificate)
    }

    pub fn renews_from(&self, source: &CertificateSource) -> bool {
        self.renew_from.as_ref() == Some(source)
    }

    /// The attempts, unless they were made for another source.
    pub fn attempts_at(&self, source: &CertificateSource) -> Option<&Attempts> {
        self.attempts.as_ref().filter(|attempts| attempts.source == *source)
    }
}

/// Attempts to get a certificate that have not succeeded yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Attempts {
    pub source: CertificateSource,
    pub count: u32,
    /// How many of them have come early, because a probe through the name had passed.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub hastened: u32,
    /// When the last attempt began, or failed. It is 0 after a user has asked for the next one.
    pub last: Timestamp,
    /// What the name resolved to at the last attempt.
    pub addresses: BTreeSet<IpAddr>,
    /// Why the last finished attempt has failed. Empty during the first one.
    pub error: String,
    /// The CA's `Retry-After`, or the time when the certificate of a secret becomes valid.
    pub retry_after: Option<Timestamp>,
}

impl Attempts {
    pub const ERROR_MAX_BYTES: usize = 1024;
    /// The pause after the third attempt, and after any later one if the name's addresses have changed.
    const LONG_PAUSE: Duration = Duration::from_secs(15 * 60);

    /// When to try again. Let's Encrypt allows five failures at once, and one more every 12 minutes.
    pub fn next(&self) -> Timestamp {
        self.after(Self::pause(self.count))
    }

    /// When to try again if a probe passes. Such attempts slow down too, because the CA may not see what the probe sees.
    pub fn next_if_reached(&self) -> Timestamp {
        self.after(Self::pause(self.hastened.saturating_add(1)))
    }

    /// When to try again if the name has other addresses.
    pub fn next_if_moved(&self) -> Timestamp {
        self.after(Self::LONG_PAUSE)
    }

    /// Whether the CA has asked for a pause that is not over.
    pub(crate) fn is_deferred(&self, now: Timestamp) -> bool {
        self.retry_after.is_some_and(|end| now < end)
    }

    fn pause(failures: u32) -> Duration {
        match failures {
            0 | 1 => Duration::from_secs(15),
            2 => Duration::from_secs(120),
            more => (Self::LONG_PAUSE * (1 << (more - 3).min(8))).min(Duration::from_secs(24 * 3600)),
        }
    }

    fn after(&self, pause: Duration) -> Timestamp {
        (self.last + pause).max(self.retry_after.unwrap_or_default())
    }
}

fn is_zero(count: &u32) -> bool {
    *count == 0
}

impl Service {
    /// A route as the task's version has it, because the tasks of an earlier version may listen at another port.
    pub fn route_for<'s>(&'s self, task: &Task, route: &'s Route) -> &'s Route {
        let own = self.spec_at(task.spec_version).into_iter().flat_map(|spec| &spec.routes);
        own.into_iter().find(|own| own.has_address_of(route) && own.port.and(route.port).is_some()).unwrap_or(route)
    }

    /// Whether proxies leave the route out, because no task has served yet and another service takes its requests.
    pub fn is_pending(&self, route: &Route) -> bool {
        self.pending_routes.as_ref().is_some_and(|pending| pending.addresses.contains(&route.address()))
    }

    /// The routes whose pages the newest version has to keep, because its unfinished update has found them at the old one.
    pub fn found_routes(&self) -> impl Iterator<Item = &Route> {
        let update = self.unfinished_update().filter(|it| it.good != Some(self.spec_version));
        let found = update.and_then(|it| it.found.as_ref().zip(self.spec_at(it.good?)));
        self.spec.routes.iter().filter(move |route| {
            route.request().is_some()
                && found.is_some_and(|(found, good)| {
                    found.contains(&route.address()) && good.routes.iter().any(|old| route.continues(old))
                })
        })
    }

    /// Whether every host needs to know where the service's tasks are.
    pub fn is_published(&self) -> bool {
        self.all_ingress().next().is_some() || !self.spec.routes.is_empty()
    }
}

impl State {
    /// The services that have routes.
    pub fn routed(&self) -> impl Iterator<Item = &Service> {
        self.publishing().filter(|service| !service.spec.routes.is_empty())
    }

    pub fn routes(&self) -> impl Iterator<Item = (&Service, &Route)> {
        self.routed().flat_map(|service| service.spec.routes.iter().map(move |route| (service, route)))
    }

    /// The route of a running service that gets the requests of `route` while that is left out.
    pub fn covering_route(&self, of: &Service, route: &Route) -> Option<&Route> {
        let others = self.routes().filter(|(service, other)| service.id != of.id && other.covers(route));
        let served = others.filter(|(service, _)| self.tasks_of_service(service.id).any(Task::gets_traffic));
        served.map(|(_, other)| other).max_by_key(|other| other.path.len())
    }

    pub fn has_routes(&self) -> bool {
        !self.domains.is_empty() && self.routed().next().is_some()
    }

    /// Whether the node runs a proxy while the cluster has routes.
    pub fn is_proxy_host(&self, node: &Node) -> bool {
        !node.left && self.proxy.settings.constraints.iter().all(|constraint| node.meets(constraint))
    }

    pub fn proxy_hosts(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values().filter(|node| self.is_proxy_host(node))
    }

    /// The content of the secret that a certificate comes from. It is empty for other sources.
    pub fn secret_of(&self, source: &CertificateSource) -> &[u8] {
        let CertificateSource::Secret(name, version) = source else { return &[] };
        let file = self.files.get(&(FileKind::Secret, name.clone())).and_then(|file| file.versions.get(version));
        file.map_or(&[], |file| &file.content.0)
    }

    /// Where the certificate of each routed name should come from.
    pub fn certificate_sources(&self) -> BTreeMap<&HostName, CertificateSource> {
        self.certificate_sources_of(self.routes().map(|(_, route)| route))
    }

    /// The same for some names. `routes` are all of theirs.
    pub fn certificate_sources_of<'r>(
        &self,
        routes: impl Iterator<Item = &'r Route>,
    ) -> BTreeMap<&'r HostName, CertificateSource> {
        let (settings, mut sources) = (&self.proxy.settings, BTreeMap::new());
        for route in routes {
            if let Some(secret) = &route.certificate {
                let version = self.files.get(&(FileKind::Secret, secret.clone())).map_or(0, |file| file.newest());
                sources.insert(&route.host, CertificateSource::Secret(secret.clone(), version));
            } else {
                let directory = settings.directory().filter(|_| route.host.is_ordered(settings.authority()));
                let ordered = || directory.map(|it| CertificateSource::Acme(it.to_owned()));
                let source = || ordered().or_else(|| self.source_of_wildcard(&route.host));
                sources.entry(&route.host).or_insert_with(|| source().unwrap_or(CertificateSource::SelfSigned));
            }
        }
        sources
    }
}
