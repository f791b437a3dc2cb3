//! All names of all networks on this host.
//!
//! A zone is built from one assignment and never changes. Swapping one `Arc` therefore replaces all answers at once. The
//! next zone shares what has not changed. A container's [`Scope`] decides which part of the zone it sees.

use hickory_proto::rr::Name;
use shoal_common::{
    Generation, NetworkId, ServiceId, Views, WorkloadId,
    assignment::{Assignment, Endpoints},
    container::ContainerLink,
};
use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use crate::{
    exits::Exits,
    labels::Labels,
    network::{Entry, Network, Presence, Rank, TASKS},
    scope::Scope,
};

/// The names of all networks of one host, at one generation.
#[derive(Debug, Clone, Default)]
pub struct Zone {
    generation: Generation,
    networks: BTreeMap<NetworkId, Network>,
    exits: Exits,
    /// Aliases that only one container can resolve.
    links: BTreeMap<WorkloadId, Vec<Link>>,
    pub(crate) views: Views,
    /// The managers' addresses, in the order of their node IDs.
    pub(crate) managers: Vec<SocketAddr>,
}

/// A container's own alias for another name on the network.
#[derive(Debug, Clone)]
struct Link {
    network: NetworkId,
    /// `alias` and `target` are both [`Labels::key`]s.
    alias: Box<[u8]>,
    target: Box<[u8]>,
}

/// The result of looking up a name.
#[derive(Debug)]
pub(crate) enum Found<'z> {
    Entry(Entry<'z>),
    /// A cluster name that does not exist.
    Nothing,
    /// An unknown name that ends in the name of one of our networks. It may be a public name, because networks are
    /// called `dev` and `app`, like top-level domains.
    Unowned,
    /// An external name.
    Foreign,
}

/// The result of looking up an address.
#[derive(Debug)]
pub(crate) enum FoundAddress<'z> {
    Pointer(&'z Name),
    Nothing,
    Foreign,
}

impl Zone {
    pub fn of(assignment: &Assignment) -> Zone {
        Zone::default().after(assignment)
    }

    /// The zone of a later assignment. The work is proportional to what has changed.
    #[must_use]
    pub fn after(&self, assignment: &Assignment) -> Zone {
        let none = Endpoints::new();
        let network = |(id, network)| {
            let endpoints = assignment.endpoints.get(id).unwrap_or(&none);
            let services = assignment.services.range((*id, ServiceId(0))..=(*id, ServiceId(u64::MAX)));
            let services = services.filter(|(_, row)| !row.is_removed);
            let services = services.map(|((_, service), row)| (*service, Arc::new(row.clone()))).collect();
            (*id, Network::after(self.networks.get(id), network, endpoints, services))
        };
        let networks = assignment.networks.iter().map(network).collect();
        let managers = assignment.node.iter().flat_map(|node| node.managers.values().copied()).collect();
        let (generation, views) = (assignment.generation, self.views.clone());
        let exits = Exits::of(assignment);
        let mut zone = Zone { generation, networks, exits, links: BTreeMap::new(), views, managers };
        for (id, container) in &assignment.containers {
            let key = |name: &shoal_common::Name| Some(Labels::parse(name.as_str())?.key());
            let links = container.spec.attachments().iter().flat_map(|a| a.links.iter().map(|l| (a.network, l)));
            let link = |(network, l): (NetworkId, &ContainerLink)| {
                Some(Link { network, alias: key(&l.alias)?, target: key(&l.container)? })
            };
            let links: Vec<Link> = links.filter_map(link).collect();
            if !links.is_empty() {
                zone.links.insert(*id, links);
            }
        }
        zone
    }

    /// Turns these views on, also for later zones ([`Zone::after`]). A view adds names and hides none. The Kubernetes
    /// view also changes the answers to reverse lookups.
    #[must_use]
    pub fn with_views(self, views: Views) -> Zone {
        Zone { views, ..self }
    }

    /// The log index of the assignment that the zone was built from.
    pub fn generation(&self) -> Generation {
        self.generation
    }

    /// Whether a container's queries may go to upstream servers.
    pub(crate) fn reaches_outside(&self, scope: &Scope) -> bool {
        !scope.only_ours && (scope.networks.is_empty() || self.exits.let_out(scope))
    }

    pub(crate) fn visible<'z>(&'z self, scope: &'z Scope) -> impl Iterator<Item = &'z Network> + Clone {
        scope.networks.iter().filter_map(|id| self.networks.get(id))
    }

    /// Those of the networks on which a name has its best [`Rank`].
    pub(crate) fn best_for<'z>(
        networks: impl Iterator<Item = &'z Network> + Clone,
        name: &[u8],
        asks: Option<WorkloadId>,
    ) -> Vec<&'z Network> {
        let best = networks.clone().filter_map(|network| network.rank_of(name, asks)).min();
        networks.filter(|network| best.is_some() && network.rank_of(name, asks) == best).collect()
    }

    /// The entries that the container's own aliases give for a name. The first `skip` labels of the name are ignored.
    fn linked<'z>(&'z self, scope: &'z Scope, name: &Labels, skip: usize) -> impl Iterator<Item = Entry<'z>> {
        let end = name.count();
        let links = scope.task.and_then(|task| self.links.get(&task)).into_iter().flatten();
        links.filter(|l| scope.networks.contains(&l.network)).filter_map(move |link| {
            let network = self.networks.get(&link.network)?;
            let within = || *network.name == *name.label(end - 1) && *link.alias == *name.wire(skip..end - 1);
            let asked = *link.alias == *name.wire(skip..end) || (end - skip > 1 && within());
            asked.then(|| network.entry(&link.target, scope.task))?.filter(|entry| entry.presence != Presence::Stopped)
        })
    }

    /// Looks up a name, without its first `skip` labels. If several networks have the name, the first entry of
    /// the best [`Rank`] names the stack. Of that stack's entries, one that runs and that `wanted` accepts comes first.
    pub(crate) fn find<'z>(
        &'z self,
        scope: &'z Scope,
        name: &Labels,
        skip: usize,
        wanted: impl Fn(&Entry) -> bool,
    ) -> Found<'z> {
        match (self.find_slot(scope, name, skip, &wanted), self.find_name(scope, name, skip, &wanted)) {
            // An alias hides only the slot of a service that ranks lower, so no team takes the alias of another.
            (Some(slot), Found::Entry(alias)) if alias.rank < slot.rank => Found::Entry(alias),
            (Some(slot), _) if slot.presence == Presence::Running => Found::Entry(slot),
            (Some(_), _) => Found::Nothing,
            (None, found) => found,
        }
    }

    /// Looks up `db.1` or `db.1.blue`. `None` if the name has another form, or `db` is no service.
    fn find_slot<'z>(
        &'z self,
        scope: &'z Scope,
        name: &Labels,
        skip: usize,
        wanted: impl Fn(&Entry) -> bool,
    ) -> Option<Entry<'z>> {
        let last = name.count().checked_sub(1)?;
        let ending_at = |at: usize, network: &'z Network| {
            (at > skip && is_slot(name.label(at)))
                .then(|| network.slot(name.wire(skip..at), name.label(at), scope.task))?
        };
        let plain = self.visible(scope).filter_map(|network| ending_at(last, network));
        let of_name = self.visible(scope).filter(|network| *network.name == *name.label(last));
        let all = Vec::from_iter(plain.chain(of_name.filter_map(|network| ending_at(last.checked_sub(1)?, network))));
        let stack = all.iter().min_by_key(|entry| entry.rank)?.stack;
        all.into_iter().filter(|entry| entry.stack == stack).min_by_key(|it| (it.rank, it.presence, !wanted(it)))
    }

    fn find_name<'z>(
        &'z self,
        scope: &'z Scope,
        name: &Labels,
        skip: usize,
        wanted: impl Fn(&Entry) -> bool,
    ) -> Found<'z> {
        let end = name.count();
        if skip == end {
            return Found::Nothing;
        }
        let (whole, last) = (name.wire(skip..end), name.label(end - 1));
        let mut first = None;
        // The container's own alias takes precedence, as in Docker. Entries of the same name on its networks are then
        // ignored.
        for entry in self.linked(scope, name, skip) {
            if wanted(&entry) {
                return Found::Entry(entry);
            }
            first = first.or(Some(entry));
        }
        if let Some(entry) = first {
            return Found::Entry(entry);
        }
        let of_name = || self.visible(scope).filter(|n| *n.name == *last && end - skip > 1);
        let within_ours = of_name().next().is_some();
        let plain = self.visible(scope).filter_map(|network| network.entry(whole, scope.task));
        for entry in plain.chain(of_name().filter_map(|network| network.entry(name.wire(skip..end - 1), scope.task))) {
            let order = |entry: &Entry| (entry.rank, entry.presence, !wanted(entry));
            let gives_way = |first: &Entry| {
                let is_nobodys = first.stack.is_none() && first.presence == Presence::Stopped;
                entry.rank < first.rank || ((is_nobodys || entry.stack == first.stack) && order(&entry) < order(first))
            };
            let best = first.filter(|first| !gives_way(first)).unwrap_or(entry);
            if order(&best) == (Rank::Own, Presence::Running, false) {
                return Found::Entry(best);
            }
            first = Some(best);
        }
        match first.filter(|entry| entry.presence != Presence::Stopped) {
            Some(entry) => Found::Entry(entry),
            None if has_our_shape(name, skip, end) => Found::Nothing,
            // This covers `web.1.blue` and `tasks.web.blue`. A single label before the network's name may be part of a
            // public name.
            None if within_ours && end - skip > 2 && has_our_shape(name, skip, end - 1) => Found::Nothing,
            None if within_ours => Found::Unowned,
            None => Found::Foreign,
        }
    }

    pub(crate) fn find_address<'z>(&'z self, scope: &'z Scope, ip: IpAddr) -> FoundAddress<'z> {
        if let Some(name) = self.visible(scope).find_map(|n| n.pointer(ip, scope.task)) {
            return FoundAddress::Pointer(name);
        }
        if self.visible(scope).any(|n| n.subnets.iter().any(|s| s.contains(&ip))) {
            FoundAddress::Nothing
        } else {
            FoundAddress::Foreign
        }
    }
}

/// Whether an unknown name has the form of a cluster name, so that forwarding it could reveal one: a single label,
/// `tasks.web`, `web.1`, `web.node-3`. `tasks.google.com` does not, nor does `google.com` where a service is called
/// google. No top-level domain is numeric (RFC 3696 §2).
fn has_our_shape(name: &Labels, skip: usize, end: usize) -> bool {
    let count = end - skip;
    let last = name.label(end - 1);
    count == 1
        || (count == 2 && name.label(skip) == TASKS.as_bytes())
        || is_numeric(last)
        || (count == 2 && is_slot(last))
}

fn is_slot(label: &[u8]) -> bool {
    is_numeric(label.strip_prefix(b"node-").unwrap_or(label))
}

fn is_numeric(label: &[u8]) -> bool {
    !label.is_empty() && label.iter().all(u8::is_ascii_digit)
}
