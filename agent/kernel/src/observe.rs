//! Reads the kernel's actual state: dumps whole tables and builds a [`World`] from them.

mod message;

use ipnet::IpNet;
use rtnetlink::packet_route::{
    AddressFamily,
    link::{InfoKind, LinkFlags, LinkMessage},
};
use shoal_common::{LinkName, network::MacvlanMode};
use shoal_plan::{
    Flow, Flows, Link, LinkKind, Namespace as NamespaceState, Ns, Reentry, Table, World, names, nft::Family,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    os::fd::AsFd,
    sync::Arc,
};

use crate::{
    error::Error,
    firewall, flows,
    namespace::Namespace,
    namespaces::Namespaces,
    netlink::{Refusal, reentry, route, routing, wireguard::Wireguard},
    nft,
    ours::{address_of, is_ours},
    sysctl,
};

use message::{link_of, macvlan_mode, note, number, other_namespace, route_of};

/// Tunnels that the kernel creates in every new namespace once their modules are loaded, unless
/// net.core.fb_tunnels_only_for_init_net is set. They cannot be deleted.
const FALLBACK_TUNNELS: [&str; 9] =
    ["tunl0", "gre0", "gretap0", "erspan0", "ip_vti0", "ip6_vti0", "sit0", "ip6tnl0", "ip6gre0"];

/// Reads these namespaces. Leaves out those that do not exist, or disappear during the read.
pub(crate) fn world(kernel: &Namespaces, namespaces: &BTreeSet<Ns>) -> Result<World, Error> {
    let mut read = BTreeMap::new();
    for ns in namespaces {
        if let Some(namespace) = kernel.namespace(*ns)? {
            read.insert(*ns, Reading::take(namespace, kernel)?);
        }
    }
    let ends = other_ends(&read);
    let world = read.iter().map(|(ns, reading)| (*ns, reading.seen(*ns, &ends).into())).collect();
    Ok(World { namespaces: world })
}

/// The other end of each veth link, by its namespace and index.
type Ends = BTreeMap<(Ns, u32), (Ns, LinkName)>;

/// Pairs the veth links of these namespaces. Many have the same indices, and each guess costs a request, so an end that has
/// its pair is not tried again.
fn other_ends(all: &BTreeMap<Ns, Reading>) -> Ends {
    let (mut ends, mut single) = (Ends::new(), BTreeMap::<_, Vec<_>>::new());
    for (ns, reading) in all {
        for (index, veth) in &reading.veths {
            let others = single.entry((veth.peer, *index)).or_default();
            match others.iter().position(|other: &Ns| reading.knows(&all[other].namespace, veth.peer_ns)) {
                Some(at) => {
                    let other = others.remove(at);
                    ends.insert((*ns, *index), (other, all[&other].veths[&veth.peer].name.clone()));
                    ends.insert((other, veth.peer), (*ns, veth.name.clone()));
                }
                None => single.entry((*index, veth.peer)).or_default().push(*ns),
            }
        }
    }
    ends
}

/// One namespace. Its veth links do not know their other ends yet.
struct Reading {
    namespace: Arc<Namespace>,
    seen: NamespaceState,
    veths: BTreeMap<u32, Veth>,
    macvlans: Vec<Macvlan>,
    /// The VXLAN links, each with the ID of its socket's namespace. `None` stands for the link's own.
    vxlans: Vec<(LinkName, Option<i32>)>,
}

/// A macvlan link whose parent is known only by its index, in the host's namespace.
struct Macvlan {
    name: LinkName,
    parent: u32,
    parent_ns: Option<i32>,
    mode: MacvlanMode,
}

/// One end of a veth pair, with the kernel's indices.
struct Veth {
    name: LinkName,
    peer: u32,
    /// The ID that this namespace has for that of the other end. `None` if it is the same namespace.
    peer_ns: Option<i32>,
}

impl Reading {
    fn take(namespace: Arc<Namespace>, kernel: &Namespaces) -> Result<Self, Error> {
        let ns = namespace.ns;
        let failed = |what| move |source: Refusal| Error::Observe { ns, what, source };
        let mut reading = Self {
            namespace: namespace.clone(),
            seen: NamespaceState::default(),
            veths: BTreeMap::new(),
            macvlans: Vec::new(),
            vxlans: Vec::new(),
        };
        let mut socket = namespace.route();
        let (links, roles) = route::links_and_roles(&mut socket).map_err(failed("links"))?;
        let (mut named, others) = reading.links(&links);
        for address in route::addresses(&mut socket).map_err(failed("addresses"))? {
            let (index, Some(ip)) = (address.header.index, address_of(ns, &address)) else { continue };
            if let Some(link) = named.get_mut(&index) {
                link.1.addresses.insert(ip);
            } else if let Some(foreign) = others.get(&index).and_then(|name| reading.seen.foreign.get_mut(name)) {
                foreign.insert(ip);
            }
        }
        let families: [(AddressFamily, &'static str); 3] = [
            (AddressFamily::Bridge, "forwarding entries"),
            (AddressFamily::Inet, "IPv4 neighbours"),
            (AddressFamily::Inet6, "IPv6 neighbours"),
        ];
        for (family, what) in families {
            // If there are no links of ours, there are no entries of ours either.
            for entry in if named.is_empty() {
                Vec::new()
            } else {
                route::neighbours(&mut socket, family).map_err(failed(what))?
            } {
                if let Some((_, link)) = named.get_mut(&entry.header.ifindex) {
                    note(&entry, link);
                }
            }
        }
        for family in [AddressFamily::Inet, AddressFamily::Inet6] {
            // The host's main table may be huge, and matters only for host access.
            let matters = |(name, _): &(LinkName, _)| ns != Ns::Host || names::is_host_access(name);
            for route in if !named.values().any(matters) {
                Vec::new()
            } else {
                route::routes(&mut socket, family).map_err(failed("routes"))?
            } {
                reading
                    .seen
                    .routes
                    .extend(route_of(&route, |index| Some(named.get(&index).filter(|it| matters(it))?.0.clone())));
            }
        }
        if shoal_plan::routing::link(ns).is_some() {
            reading.seen.routing = routing::observe(&mut socket, ns == Ns::Host).map_err(failed("routing rules"))?;
        }
        drop(socket);
        reading.seen.links = named.into_values().map(|(name, link)| (name, link.into())).collect();
        reading.parents(kernel).map_err(failed("parents of macvlan links"))?;
        reading.sockets(kernel)?;
        reading.tunnels(kernel).map_err(failed("WireGuard links"))?;
        for (key, seen) in nft::observe(&namespace).map_err(failed("nftables tables"))? {
            if let Some(family) = nft::family(&key) {
                let (digest, leads) = (seen.digest.unwrap_or_default(), seen.leads);
                let table = Table { chains: Vec::new(), digest, leads, flows: Flows::default() };
                reading.seen.tables.insert(family, table.into());
            }
        }
        if ns == Ns::Host {
            reading.seen.firewalls = firewall::observe(&namespace).map_err(failed("firewalls"))?;
        }
        reading.flows().map_err(failed("tracked connections"))?;
        reading.sysctls()?;
        for (link, role) in links.iter().zip(roles) {
            if let Some(name) = others.get(&link.header.index) {
                reading.foreign(name, link, role);
            }
        }
        if ns == Ns::Host {
            let filters = reentry::observe(&mut namespace.route()).map_err(failed("filters of the loopback link"))?;
            let links = route::inlets(&links).filter_map(|index| Some((others.get(&index)?.clone(), index))).collect();
            reading.seen.reentry = Some(Reentry { links, filters });
        }
        Ok(reading)
    }

    /// Returns our links by index, and the names of other links in the host's namespace. Stores what else is needed
    /// about links in `self`.
    fn links(&mut self, links: &[LinkMessage]) -> (BTreeMap<u32, (LinkName, Link)>, BTreeMap<u32, LinkName>) {
        let by_index: BTreeMap<u32, &LinkMessage> = links.iter().map(|link| (link.header.index, link)).collect();
        let index_name = |index: u32| by_index.get(&index).and_then(|l| route::name(l)).and_then(|n| n.parse().ok());
        let (mut named, mut others) = (BTreeMap::new(), BTreeMap::new());
        for message in links {
            let Some(name) = route::name(message) else { continue };
            let is_loopback = message.header.flags.contains(LinkFlags::Loopback);
            if is_loopback {
                self.seen.loopback_up |= message.header.flags.contains(LinkFlags::Up);
            }
            let mine = match self.namespace.ns {
                Ns::Host => is_ours(message),
                Ns::Tunnel | Ns::Mesh | Ns::Trial | Ns::Sandbox(_) | Ns::Task(_) | Ns::Guest(_) => {
                    !FALLBACK_TUNNELS.contains(&name)
                }
            };
            // No request can refer to a name that `LinkName` does not accept (one with a space, for example).
            let Ok(name) = name.parse::<LinkName>() else { continue };
            if !mine || is_loopback {
                if self.namespace.ns == Ns::Host {
                    self.seen.foreign.insert(name.clone(), BTreeSet::new());
                    others.insert(message.header.index, name);
                }
                continue;
            }
            let link = link_of(message, index_name);
            if let (LinkKind::Veth { .. }, Some(peer)) = (&link.kind, number(message)) {
                let veth = Veth { name: name.clone(), peer: peer.0, peer_ns: peer.1 };
                self.veths.insert(message.header.index, veth);
            }
            if let (Some(mode), Some((parent, parent_ns))) = (macvlan_mode(message), number(message)) {
                self.macvlans.push(Macvlan { name: name.clone(), parent, parent_ns, mode });
            }
            if let LinkKind::Vxlan { .. } = link.kind {
                self.vxlans.push((name.clone(), other_namespace(message)));
            }
            named.insert(message.header.index, (name, link));
        }
        self.seen.loopback_up |= self.namespace.ns == Ns::Host;
        (named, others)
    }

    /// Records the forwarding settings of a host link that is not ours.
    fn foreign(&mut self, name: &LinkName, link: &LinkMessage, role: route::Role) {
        if route::kind(link) == Some(&InfoKind::Bridge) {
            self.seen.foreign_bridges.insert(name.clone());
        }
        let settings = [
            (names::forwarding_v4(name.as_str()), role.forwarding_v4),
            (names::forwarding_v6(name.as_str()), role.forwarding_v6),
            (names::accept_ra(name.as_str()), role.accept_ra),
        ];
        self.seen.sysctls.extend(settings.into_iter().filter_map(|(path, value)| Some((path, value?.to_string()))));
    }

    /// Fills in the parents of macvlan links. A link whose parent is outside the host's namespace is not ours, so it is
    /// reported as `LinkKind::Other`.
    fn parents(&mut self, kernel: &Namespaces) -> Result<(), Refusal> {
        for link in std::mem::take(&mut self.macvlans) {
            let host = kernel.host();
            let id = route::namespace_id(&mut self.namespace.route(), host.as_fd())?;
            if self.namespace.ns == Ns::Host || id.is_none() || id != link.parent_ns {
                continue;
            }
            let parent = route::name_of(&mut host.route(), link.parent)?.and_then(|name| name.parse().ok());
            if let (Some(parent), Some(seen)) = (parent, self.seen.links.get_mut(&link.name)) {
                seen.kind = LinkKind::Macvlan { parent, mode: link.mode };
            }
        }
        Ok(())
    }

    /// Finds the namespace of each VXLAN link's UDP socket. If that namespace is not one of ours, the link's packets
    /// may go anywhere, so the link is reported as `LinkKind::Other`.
    fn sockets(&mut self, kernel: &Namespaces) -> Result<(), Error> {
        for (name, id) in std::mem::take(&mut self.vxlans) {
            let mut found = id.is_none().then_some(self.namespace.ns);
            for ns in [Ns::Host, Ns::Tunnel] {
                if found.is_none()
                    && let Some(other) = kernel.namespace(ns)?
                    && self.knows(&other, id)
                {
                    found = Some(ns);
                }
            }
            if let Some(Link { kind, .. }) = self.seen.links.get_mut(&name).map(|link| &mut **link) {
                match (kind, found) {
                    (LinkKind::Vxlan { through, .. }, Some(ns)) => *through = ns,
                    (kind, _) => *kind = LinkKind::Other(InfoKind::Vxlan.to_string()),
                }
            }
        }
        Ok(())
    }

    /// Reads the state of WireGuard links. A TUN link whose process does not answer is reported as `LinkKind::Other`,
    /// so that the plan replaces it. So is the cluster's tunnel if it has another key, or runs another program than the daemon.
    fn tunnels(&mut self, kernel: &Namespaces) -> Result<(), Refusal> {
        if self.namespace.ns != Ns::Tunnel {
            return Ok(());
        }
        let (in_kernel, in_process) = (InfoKind::Wireguard.to_string(), InfoKind::Tun.to_string());
        let mut wireguard = None;
        for (name, link) in &mut self.seen.links {
            let seen = match &link.kind {
                LinkKind::Other(kind) if *kind == in_kernel => {
                    if wireguard.is_none() {
                        wireguard = Some(self.namespace.enter(Wireguard::open)??);
                    }
                    wireguard.as_mut().map(|wireguard| wireguard.observe(name)).transpose()?
                }
                LinkKind::Other(kind) if *kind == in_process => shoal_tunnel::observe(&kernel.tunnel(name))
                    .inspect_err(|error| tracing::warn!(link = %name, %error, "a WireGuard process does not answer"))
                    .ok(),
                _ => None,
            };
            let is_current = |seen: &shoal_tunnel::LinkState| {
                kernel.tunnel_key().ok().is_none_or(|key| key.public() == seen.key)
                    && seen.program.is_none_or(|it| Some(it) == shoal_tunnel::program_id(kernel.program()))
            };
            if let Some(seen) = seen.filter(|seen| *name != names::tunnel() || is_current(seen)) {
                link.kind = LinkKind::Wireguard { port: seen.port };
                link.key = Some(seen.key);
                link.peers = seen.peers.into_iter().collect();
                link.answering = seen.answering;
            }
        }
        Ok(())
    }

    /// Reads the tracked connections that one of our tables may have translated.
    fn flows(&mut self) -> Result<(), Refusal> {
        let Some(table) = self.seen.tables.get(&Family::Inet) else { return Ok(()) };
        let own: BTreeSet<IpAddr> = match self.namespace.ns {
            Ns::Tunnel | Ns::Mesh | Ns::Trial | Ns::Task(_) | Ns::Guest(_) => return Ok(()),
            Ns::Sandbox(_) => BTreeSet::new(),
            Ns::Host => {
                let ours = self.seen.links.values().map(|link| &link.addresses);
                let all = ours.chain(self.seen.foreign.values()).flatten().map(IpNet::addr);
                all.filter(|ip| !ip.is_loopback()).collect()
            }
        };
        // An untranslated connection matters only if its destination is this host.
        let matters = |flow: &Flow| flow.answers != flow.to || own.contains(&flow.to.ip());
        self.seen.flows = flows::observe(&self.namespace, &table.digest, matters)?;
        Ok(())
    }

    fn sysctls(&mut self) -> Result<(), Error> {
        let ns = self.namespace.ns;
        // Finding a file below /proc/sys/net takes longer the more links and namespaces there are.
        let links = self.seen.links.keys().filter(|name| ns == Ns::Host && !names::is_host_port(name));
        let of_links = links
            .flat_map(|name| names::LINK_SYSCTLS.iter().map(move |(before, after)| format!("{before}{name}{after}")));
        let wanted: Vec<String> = names::sysctls(ns).iter().map(|path| (*path).to_owned()).chain(of_links).collect();
        let failed = |source| Error::Sysctl { ns, source };
        let mut kept = self.namespace.sysctls.lock();
        self.seen.sysctls = kept.read().map_err(failed)?.into();
        if !wanted.iter().all(|path| self.seen.sysctls.contains_key(path)) {
            let open = self.namespace.enter(|| sysctl::Open::find(&wanted)).and_then(|open| open).map_err(failed)?;
            self.seen.sysctls = open.read().map_err(failed)?.into();
            // Keep the sysctl files open, except for tasks, which are too many. The host and the sandboxes are few, and
            // are read whenever an endpoint moves.
            if !matches!(ns, Ns::Task(_)) && open.has(&wanted) {
                *kept = open;
            }
        }
        Ok(())
    }

    /// The namespace. Each veth link gets its other end, if that is among the `ends`.
    fn seen(&self, ns: Ns, ends: &Ends) -> NamespaceState {
        let mut seen = self.seen.clone();
        for (index, veth) in &self.veths {
            if let Some(Link { kind: LinkKind::Veth { peer }, .. }) =
                seen.links.get_mut(&veth.name).map(|link| &mut **link)
            {
                *peer = ends.get(&(ns, *index)).cloned();
            }
        }
        seen
    }

    /// Whether `id` is this namespace's netns ID for `other`. A link index alone does not identify a link, because each
    /// namespace numbers its links from 1.
    fn knows(&self, other: &Arc<Namespace>, id: Option<i32>) -> bool {
        match id {
            None => Arc::ptr_eq(&self.namespace, other),
            Some(id) => route::namespace_id(&mut self.namespace.route(), other.as_fd()).is_ok_and(|i| i == Some(id)),
        }
    }
}
