//! What follows from the routes of several services together: wildcards, `auth` and `allow`, and the files of proxies.

use shoal_common::{
    Name,
    assignment::RouteFile,
    file::{FileKind, FileName},
    route::{Guard, HostName, Route, nearest},
};
use std::collections::{BTreeMap, BTreeSet};

use super::{Domain, FileVersion, State};
use crate::command::CertificateSource;

/// The routes of a state by their names, so that a question about one does not read the others.
#[derive(Debug)]
pub struct Sites<'s> {
    state: &'s State,
    routes: BTreeMap<&'s str, Vec<&'s Route>>,
}

impl<'s> Sites<'s> {
    fn of(&self, name: &str) -> &[&'s Route] {
        self.routes.get(name).map_or(&[], Vec::as_slice)
    }

    /// The routes of a name, and those of its wildcard.
    pub fn around(&self, host: &HostName) -> Vec<&'s Route> {
        let wildcard = HostName::wildcard_of(host.as_str()).unwrap_or_default();
        [self.of(host.as_str()), self.of(&wildcard)].concat()
    }

    /// The `auth` and `allow` that the requests for this name and path meet. `None` if they have no route.
    pub fn guard_at(&self, address: &Route) -> Option<Guard> {
        let routes = self.of(self.state.serving_name(&address.host).as_str());
        let nearest = nearest(routes, address)?;
        let guards = routes.iter().filter(|route| route.has_address_of(nearest)).map(|route| &route.options.guard);
        guards.min_by_key(|guard| guard.is_open()).cloned()
    }
}

impl State {
    /// The routes of all services that have this name and path.
    pub fn routes_at<'s>(&'s self, address: &'s Route) -> impl Iterator<Item = &'s Route> {
        self.routes().map(|(_, route)| route).filter(|route| route.has_address_of(address))
    }

    pub fn sites(&self) -> Sites<'_> {
        let mut routes = BTreeMap::<_, Vec<_>>::new();
        self.routes().for_each(|(_, route)| routes.entry(route.host.as_str()).or_default().push(route));
        Sites { state: self, routes }
    }

    /// The routes as they will be when the services that deploys have pruned are gone. Nothing else in it is of use.
    #[must_use]
    pub fn once_pruned(&self) -> Self {
        let mut pruned = self.clone();
        let leaving = self.stacks.values().filter_map(|stack| stack.leaving.as_ref());
        for id in leaving.flat_map(|stack| &stack.services) {
            pruned.services.remove(id);
        }
        pruned
    }

    /// Where the certificate of a name's wildcard comes from, if one of its own stack serves.
    pub fn source_of_wildcard(&self, host: &HostName) -> Option<CertificateSource> {
        let (wildcard, _) = self.wildcard_over(host)?;
        let secret = self.routes().find(|(_, route)| route.host == *wildcard)?.1.certificate.clone()?;
        let version = self.files.get(&(FileKind::Secret, secret.clone()))?.newest();
        (!self.is_reserved(host, self.domains.get(host)?)).then_some(CertificateSource::Secret(secret, version))
    }

    /// The name whose routes get the requests for this one: itself, or its wildcard.
    pub fn serving_name<'s>(&'s self, host: &'s HostName) -> &'s HostName {
        let is_own = self.domains.get(host).is_some_and(|it| it.unused_since.is_none() || self.is_reserved(host, it));
        self.wildcard_over(host).filter(|_| !is_own).map_or(host, |(wildcard, _)| wildcard)
    }

    pub(crate) fn wildcard_over(&self, host: &HostName) -> Option<(&HostName, &Domain)> {
        let (wildcard, domain) = self.domains.get_key_value(HostName::wildcard_of(host.as_str())?.as_str())?;
        Some((wildcard, domain))
    }

    /// The names that a wildcard covers.
    pub(crate) fn names_below<'s>(&'s self, wildcard: &'s HostName) -> impl Iterator<Item = &'s HostName> {
        self.domains.keys().filter(|host| HostName::wildcard_of(host.as_str()).as_deref() == Some(wildcard.as_str()))
    }

    fn is_reserved(&self, host: &HostName, domain: &Domain) -> bool {
        let is_other = |stack: &Name, wildcard: &Domain| !wildcard.stacks.contains(stack);
        self.wildcard_over(host)
            .is_some_and(|(_, wildcard)| domain.stacks.iter().all(|stack| is_other(stack, wildcard)))
    }

    /// See [`shoal_common::assignment::ProxyAssignment::reserved`].
    pub(crate) fn reserved_names(&self) -> Vec<HostName> {
        // Wildcards sort first.
        if !self.domains.keys().next().is_some_and(HostName::is_wildcard) {
            return Vec::new();
        }
        self.domains.iter().filter(|(host, it)| self.is_reserved(host, it)).map(|(host, _)| host.clone()).collect()
    }

    pub(crate) fn newest_of(&self, key: &(FileKind, FileName)) -> Option<&FileVersion> {
        self.files.get(key)?.versions.values().next_back().map(AsRef::as_ref)
    }

    pub(crate) fn files_of_proxies(&self) -> impl Iterator<Item = (FileKind, FileName)> {
        let named = self.routes().flat_map(|(_, route)| route.files_of_proxy());
        BTreeSet::from_iter(named.map(|(kind, name)| (kind, name.clone()))).into_iter()
    }

    /// The password files and pages of all routes, with their contents.
    pub fn route_files(&self) -> impl Iterator<Item = (RouteFile, &[u8])> {
        self.files_of_proxies().filter_map(|key| {
            let newest = self.newest_of(&key)?;
            Some((RouteFile { kind: key.0, name: key.1, stored: newest.created }, &newest.content.0[..]))
        })
    }
}
