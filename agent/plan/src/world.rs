//! What a host's network is, or should be: one type for both.

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use shoal_common::{LinkName, MacAddr, Mtu, Vni, Vtep, network::MacvlanMode, tunnel::PublicKey};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
};

use crate::{
    ip::Ip,
    link_record::LinkRecord,
    nft::{Family, Flow, Protocol, Table},
    ns::Ns,
    obstacle::Obstacle,
    routing::Routing,
    shared::{Set, Shared},
};

/// The state of some of a host's network namespaces. A plan concerns only observed namespaces, so after a change to one
/// task only its namespaces need to be observed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct World {
    pub namespaces: BTreeMap<Ns, Shared<Namespace>>,
}

impl World {
    /// A copy that has only these namespaces.
    pub fn restrict(&self, to: &BTreeSet<Ns>) -> World {
        let namespaces = self.namespaces.iter().filter(|(ns, _)| to.contains(ns));
        World { namespaces: namespaces.map(|(ns, n)| (*ns, n.clone())).collect() }
    }

    /// The namespaces that are connected by this link of the host's namespace: the other end of a veth pair, and every
    /// namespace on a bridge or a VLAN link.
    pub fn who_needs(&self, link: &str) -> BTreeSet<Ns> {
        let host = self.namespaces.get(&Ns::Host).into_iter().flat_map(|host| &host.links);
        let is_it = |name: &LinkName| name.as_str() == link;
        let ends = host.filter(|(name, l)| is_it(name) || l.master.as_ref().is_some_and(is_it));
        let pairs = ends.filter_map(|(_, l)| match &l.kind {
            LinkKind::Veth { peer: Some((ns, _)) } => Some(*ns),
            _ => None,
        });
        let is_on_it = |l: &Shared<Link>| matches!(&l.kind, LinkKind::Macvlan { parent, .. } if is_it(parent));
        let on_it = self.namespaces.iter().filter(|(_, n)| n.links.values().any(is_on_it)).map(|(ns, _)| *ns);
        pairs.chain(on_it).collect()
    }
}

/// The parts of one network namespace that we manage.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Namespace {
    /// The links, without `lo`. In the host's namespace, these are only the links that are ours by name or mark.
    pub links: BTreeMap<LinkName, Shared<Link>>,
    /// Observed in the host's namespace: the other links there, including `lo`, and their addresses. Our links cannot
    /// have these names.
    pub foreign: BTreeMap<LinkName, BTreeSet<IpNet>>,
    /// The foreign links that are bridges.
    pub foreign_bridges: BTreeSet<LinkName>,
    /// Whether `lo` is up. Always true for the host's namespace.
    pub loopback_up: bool,
    /// Unicast routes of the main table, except those that the kernel adds with an address (`proto kernel`).
    pub routes: BTreeSet<Route>,
    /// Policy routing and barriers, which only the host's namespace and sandboxes have.
    pub routing: BTreeSet<Routing>,
    /// nftables tables with our name ([`crate::names::TABLE`]).
    pub tables: BTreeMap<Family, Shared<Table>>,
    /// The sysctls that we set: path below `/proc/sys` to value. An observation has those in [`crate::names::sysctls`]
    /// (and [`crate::names::LINK_SYSCTLS`]) that exist, and those of foreign links that [`crate::forwarding`] needs.
    pub sysctls: Shared<BTreeMap<String, String>>,
    /// The conntrack entries, without duplicates. Only observed in the host's namespace and in sandboxes.
    pub flows: BTreeSet<Flow>,
    /// Desired in the host's namespace: published ports whose connections may lead to other hosts.
    pub mesh_ports: Shared<BTreeSet<(Protocol, u16)>>,
    /// Desired: a link that this host cannot give the namespace, and why.
    pub refused: Option<(LinkName, Obstacle)>,
    /// Set in a desired namespace whose containers may configure it.
    pub self_managed: Option<SelfManaged>,
    /// The address families that the host must forward. Only set in the host's desired namespace.
    pub forwards: Forwards,
    /// Desired in the host's namespace: the protocols whose first packets its table sends [through the input rules](crate::admission).
    pub readmits: BTreeSet<Protocol>,
    /// Observed in the host's namespace.
    pub reentry: Option<Reentry>,
    /// Observed in the host's namespace: the firewalls that refuse forwarded packets by default or have rules of ours
    /// ([`crate::firewall`]).
    pub firewalls: BTreeMap<Firewall, FirewallAccess>,
}

/// The links on which copies may have to arrive, as observed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Reentry {
    /// The indexes of the host's own links. The ports of a bridge are left out: their packets arrive on the bridge.
    pub links: BTreeMap<LinkName, u32>,
    /// The indexes for which we have a filter, each with whether it still leads to that link.
    pub filters: BTreeMap<u32, bool>,
}

/// Marks a namespace that its containers may configure ([`crate::self_managed`]).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SelfManaged {
    /// When the namespace's containers ended; `None` while one runs. After each end it is repaired once, for the next start.
    pub ended_at_ms: Option<u64>,
}

/// The address families whose packets a host must forward.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Forwards {
    pub v4: bool,
    pub v6: bool,
}

impl Namespace {
    /// The host's namespace, if nothing is wanted in it.
    pub(crate) fn empty_host() -> Self {
        Self { loopback_up: true, ..Self::default() }
    }

    /// Removes what a kernel without IPv6 refuses. Rules for IPv6 stay, and never match.
    pub(crate) fn strip_ipv6(&mut self) {
        self.sysctls.retain(|path, _| !path.starts_with("net/ipv6/"));
        self.routes.retain(|route| route.to.addr().is_ipv4());
        self.routing.retain(|part| part.ip() == Ip::V4);
        for link in self.links.values_mut() {
            if link.addresses.iter().any(|it| it.addr().is_ipv6()) || link.neighbours.iter().any(|it| it.ip.is_ipv6()) {
                link.addresses.retain(|address| address.addr().is_ipv4());
                link.neighbours = link.neighbours.iter().filter(|it| it.ip.is_ipv4()).copied().collect();
            }
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Link {
    pub kind: LinkKind,
    /// In a desired link, `None` leaves the address that the kernel has chosen. An observed link always has one.
    pub mac: Option<MacAddr>,
    pub mtu: Mtu,
    pub up: bool,
    /// Whether the link has our alias ([`crate::names::MARK`]). The alias identifies a host link as ours if a user
    /// chose its name.
    pub marked: bool,
    /// The record in the link's alias. Only observed in a self-managed namespace.
    pub record: Option<LinkRecord>,
    pub master: Option<LinkName>,
    /// The link's flags as a bridge port. A link that is no port has the defaults.
    pub port: PortFlags,
    /// Its addresses, without the link-local ones that the kernel adds.
    pub addresses: BTreeSet<IpNet>,
    /// For a VXLAN link: the host to which frames for a MAC address are sent (`bridge fdb … dst`).
    pub fdb: Set<Fdb>,
    /// For a bridge port: static entries of its bridge (`bridge fdb … master static`).
    pub bridge_fdb: Set<MacAddr>,
    /// Its permanent neighbour entries. Learned ones belong to the kernel.
    pub neighbours: Set<Neighbour>,
    /// For a WireGuard link: the hosts that it leads to.
    pub peers: Set<Peer>,
    /// Observed for a WireGuard link: its own key.
    pub key: Option<PublicKey>,
    /// Observed for a WireGuard link: the peers with a valid session. Their last handshake is less than 180 s ago.
    pub answering: BTreeSet<PublicKey>,
    /// Desired for a WireGuard link: the peers behind NAT. Only their packets tell where they are.
    pub roaming: Set<PublicKey>,
}

impl Link {
    /// An empty link of this kind, up.
    pub fn new(kind: LinkKind, mtu: Mtu) -> Self {
        Self {
            kind,
            mac: None,
            mtu,
            up: true,
            marked: false,
            record: None,
            master: None,
            port: PortFlags::default(),
            addresses: BTreeSet::new(),
            fdb: Set::new(),
            bridge_fdb: Set::new(),
            neighbours: Set::new(),
            peers: Set::new(),
            key: None,
            answering: BTreeSet::new(),
            roaming: Set::new(),
        }
    }

    /// A container's port on a bridge.
    pub fn port(kind: LinkKind, mtu: Mtu, bridge: LinkName, mac: MacAddr) -> Self {
        // With hairpin, a backend can reach itself through a VIP. Without learning, a container that sends from its
        // neighbour's MAC address does not attract the neighbour's traffic.
        let port = PortFlags { hairpin: true, learning: false, ..PortFlags::default() };
        Self { master: Some(bridge), port, bridge_fdb: Set::unit(mac), ..Self::new(kind, mtu) }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LinkKind {
    Bridge,
    /// A link with `nolearning proxy`. It is created in the namespace `through`, where its socket stays, and moved
    /// here.
    Vxlan {
        vni: Vni,
        local: Vtep,
        port: u16,
        through: Ns,
    },
    /// Created in the host's namespace, where its UDP socket stays, and moved here. It gets the host's private key.
    Wireguard {
        port: u16,
    },
    /// One end of a pair. In an observation, `peer` is `None` if the other end's namespace was not observed, or is
    /// unknown.
    Veth {
        peer: Option<(Ns, LinkName)>,
    },
    /// Desired: one end of a pair. The other end is created in the host's namespace, and a container runtime moves it
    /// from there. Observed as a veth link.
    Loose {
        end: LinkName,
    },
    /// Created in the host's namespace, on an existing link, and moved here.
    Macvlan {
        parent: LinkName,
        mode: MacvlanMode,
    },
    /// Frames of one VLAN (IEEE 802.1Q) on a link of the same namespace.
    Vlan {
        parent: LinkName,
        id: u16,
    },
    /// A link of another kind that has one of our names.
    Other(String),
}

/// Flags of a bridge port, as the kernel calls them; the defaults are the kernel's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PortFlags {
    /// Sends a frame back through the port where it came in.
    pub hairpin: bool,
    pub learning: bool,
    /// Sends out frames whose destination is unknown.
    pub flood: bool,
    pub mcast_flood: bool,
}

impl Default for PortFlags {
    fn default() -> Self {
        Self { hairpin: false, learning: true, flood: true, mcast_flood: true }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Fdb {
    pub mac: MacAddr,
    pub dst: Vtep,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Neighbour {
    pub ip: IpAddr,
    pub mac: MacAddr,
}

/// The other end of a tunnel.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Peer {
    pub key: PublicKey,
    /// The only address that it may send from inside the tunnel.
    pub ip: IpAddr,
    /// Its address on the underlay. The observed one may differ, because WireGuard follows a peer that moves.
    pub at: SocketAddr,
    /// Whether it gets packets only while there is traffic, and no keepalives.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_quiet: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Route {
    /// `0.0.0.0/0` and `::/0` are the default routes.
    pub to: IpNet,
    pub via: Option<IpAddr>,
    pub link: LinkName,
}

/// A firewall that Shoal can open for its packets: the table `filter` of a version of `iptables`, or firewalld.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Firewall {
    V4,
    V6,
    LegacyV4,
    LegacyV6,
    Firewalld,
}

impl Firewall {
    /// The chain for forwarded packets.
    pub const CHAIN: &str = "FORWARD";
    /// Every firewalld has this zone, and forwards what comes from it. A new zone would need a reload, which discards the
    /// runtime settings of others.
    pub(crate) const ZONE: &str = "trusted";

    /// The arguments for `firewall-cmd` that do an [`crate::Op::SetFirewall`]. One call can either remove links or add
    /// them.
    pub fn zone_arguments(gone: &[String], come: &[String]) -> Vec<String> {
        let gone = gone.iter().map(|link| format!("--remove-interface={link}"));
        let come = come.iter().map(|link| format!("--add-interface={link}"));
        [format!("--zone={}", Self::ZONE)].into_iter().chain(gone).chain(come).collect()
    }

    /// The program that reads and writes this firewall's rules.
    pub fn program(self) -> &'static str {
        match self {
            Firewall::V4 => "iptables-nft",
            Firewall::V6 => "ip6tables-nft",
            Firewall::LegacyV4 => "iptables-legacy",
            Firewall::LegacyV6 => "ip6tables-legacy",
            Firewall::Firewalld => "firewall-cmd",
        }
    }
}

/// What a firewall currently lets pass for Shoal.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FirewallAccess {
    /// The matches of our rules that take effect. For firewalld, all links in the zone `trusted`.
    pub open: BTreeSet<String>,
    /// The matches of our rules behind the final rule, which have no effect. For firewalld, the links in other zones.
    pub beyond: BTreeSet<String>,
    /// The number of the rule that refuses all packets.
    pub end: Option<usize>,
}
