//! What follows from the routes of several services together: wildcards, `auth` and `allow`, and the files of proxies.

use shoal_common::{
    Name,
    assignment::RouteFile,
    file::{FileKind, FileName},
    route::{HostName, Route},
};
use std::collections::BTreeSet;

use super::{Domain, FileVersion, State};

impl State {
    /// The routes of all services that have this name and path.
    pub fn routes_at<'s>(&'s self, address: &'s Route) -> impl Iterator<Item = &'s Route> {
        self.routes().map(|(_, route)| route).filter(|route| route.has_address_of(address))
    }

    /// Whether the requests for this name and path meet an `auth` or an `allow`. `false` if they have no route.
    pub fn is_guarded(&self, address: &Route) -> bool {
        self.nearest_route(address).is_some_and(|nearest| self.routes_at(nearest).any(|it| !it.options.guard.is_open()))
    }

    /// A route that gets the requests for this name and path.
    pub fn nearest_route(&self, address: &Route) -> Option<&Route> {
        let host = self.serving_name(&address.host);
        let address = Route { host: host.clone(), ..address.clone() };
        self.routes()
            .map(|(_, route)| route)
            .filter(|route| route.covers(&address))
            .max_by_key(|route| route.path.len())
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
