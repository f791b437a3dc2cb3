//! One change to the kernel. Prints as the command that would do the same.

mod display;

use ipnet::IpNet;
use shoal_common::{LinkName, MacAddr, Mtu, Vni, Vtep, network::MacvlanMode, tunnel::PublicKey};
use std::{collections::BTreeSet, net::IpAddr};

use crate::{
    link_record::LinkRecord,
    names,
    nft::{Backend, Chain, Family, Flow, Table},
    ns::Ns,
    obstacle::Obstacle,
    routing::Routing,
    shared::{Set, Shared},
    world::{Fdb, Firewall, Namespace, Neighbour, Peer, PortFlags, Route, World},
};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Op {
    AddNetns {
        ns: Ns,
    },
    /// Deletes the namespace with everything in it.
    DelNetns {
        ns: Ns,
    },
    SetSysctl {
        ns: Ns,
        path: String,
        value: String,
    },
    /// Writes sysctls in this order, and stops at one that fails ([`crate::forwarding`]).
    SetForwarding {
        ns: Ns,
        settings: Vec<(String, String)>,
    },
    LoopbackUp {
        ns: Ns,
    },
    AddBridge {
        ns: Ns,
        link: LinkName,
        mac: Option<MacAddr>,
        mtu: Mtu,
        /// Whether the bridge is created with our mark. If the mark were added later, an observation in between would
        /// take the bridge for another program's.
        marked: bool,
    },
    /// Puts our mark ([`crate::names::MARK`]) on a link that is ours.
    Mark {
        ns: Ns,
        link: LinkName,
    },
    /// Records in a link's alias how we have configured the link. Its container may then change it ([`crate::self_managed`]).
    HandOver {
        ns: Ns,
        link: LinkName,
        record: LinkRecord,
    },
    /// Stands for a link that this host cannot have as it is. Does nothing, and always fails.
    Impossible {
        ns: Ns,
        link: LinkName,
        why: Obstacle,
    },
    /// Creates the link in the namespace `through`, where its socket stays, and moves it to `ns` under its final name.
    AddVxlan {
        ns: Ns,
        link: LinkName,
        vni: Vni,
        local: Vtep,
        port: u16,
        through: Ns,
        mtu: Mtu,
    },
    /// Creates the link with the host's private key in the host's namespace, so that its socket stays on the underlay. Then
    /// moves it to `ns` under its final name.
    AddWireguard {
        ns: Ns,
        link: LinkName,
        port: u16,
        mtu: Mtu,
    },
    /// Removes the peers `gone` from a WireGuard link, and then adds or changes the peers `come`.
    SetPeers {
        ns: Ns,
        link: LinkName,
        gone: Vec<PublicKey>,
        come: Vec<Peer>,
    },
    AddVeth {
        ns: Ns,
        link: LinkName,
        mtu: Mtu,
        mac: Option<MacAddr>,
        peer_ns: Ns,
        peer: LinkName,
        peer_mac: Option<MacAddr>,
    },
    /// Creates the link in the host's namespace, where its parent is, and moves it to `ns` under its final name.
    AddMacvlan {
        ns: Ns,
        link: LinkName,
        parent: LinkName,
        mode: MacvlanMode,
        mac: Option<MacAddr>,
        mtu: Mtu,
    },
    /// Creates the link with our mark.
    AddVlan {
        ns: Ns,
        link: LinkName,
        parent: LinkName,
        id: u16,
        mtu: Mtu,
    },
    DelLink {
        ns: Ns,
        link: LinkName,
    },
    SetMac {
        ns: Ns,
        link: LinkName,
        mac: MacAddr,
    },
    SetMtu {
        ns: Ns,
        link: LinkName,
        mtu: Mtu,
    },
    SetMaster {
        ns: Ns,
        link: LinkName,
        master: Option<LinkName>,
    },
    SetPort {
        ns: Ns,
        link: LinkName,
        port: PortFlags,
    },
    SetUp {
        ns: Ns,
        link: LinkName,
        up: bool,
    },
    /// IPv6 addresses are added without duplicate address detection (`nodad`).
    AddAddress {
        ns: Ns,
        link: LinkName,
        address: IpNet,
    },
    /// Adds the address to a link that is up, unless another machine of its LAN answers for it.
    AddLanAddress {
        ns: Ns,
        link: LinkName,
        /// The host's link on the same LAN.
        parent: LinkName,
        address: IpNet,
    },
    DelAddress {
        ns: Ns,
        link: LinkName,
        address: IpNet,
    },
    AddFdb {
        ns: Ns,
        link: LinkName,
        entry: Fdb,
    },
    DelFdb {
        ns: Ns,
        link: LinkName,
        entry: Fdb,
    },
    AddBridgeFdb {
        ns: Ns,
        link: LinkName,
        mac: MacAddr,
    },
    DelBridgeFdb {
        ns: Ns,
        link: LinkName,
        mac: MacAddr,
    },
    /// Replaces an entry that the kernel may have learned.
    SetNeighbour {
        ns: Ns,
        link: LinkName,
        entry: Neighbour,
    },
    DelNeighbour {
        ns: Ns,
        link: LinkName,
        ip: IpAddr,
    },
    /// Replaces the route to the same destination, so that no packet is lost in between.
    AddRoute {
        ns: Ns,
        route: Route,
    },
    DelRoute {
        ns: Ns,
        route: Route,
    },
    /// `link` is [`crate::routing::link`].
    AddRouting {
        ns: Ns,
        link: LinkName,
        routing: Routing,
    },
    DelRouting {
        ns: Ns,
        link: LinkName,
        routing: Routing,
    },
    /// Adds or replaces the filter that hands admitted packets to the link with this index ([`crate::admission`]).
    AddReentry {
        ns: Ns,
        index: u32,
    },
    DelReentry {
        ns: Ns,
        index: u32,
    },
    /// Removes these chains from our table and adds others, in one transaction. A chain that is in both changes its
    /// rules. Fails if the table is not as we created it.
    ChangeTable {
        ns: Ns,
        family: Family,
        gone: Vec<Shared<Chain>>,
        come: Vec<Shared<Chain>>,
        /// This and the next field are the table's digests before and after the change.
        before: String,
        digest: String,
        leads: Set<Backend>,
    },
    /// Replaces the table [`crate::names::TABLE`] in one transaction. [`crate::nft::text`] prints it.
    ReplaceTable {
        ns: Ns,
        family: Family,
        chains: Vec<Shared<Chain>>,
        digest: String,
        /// The backends to which the table's rules translate connections.
        leads: Set<Backend>,
    },
    DelTable {
        ns: Ns,
        family: Family,
    },
    /// Deletes tracked connections that disagree with the table ([`crate::Table::is_stray`]).
    ForgetFlows {
        ns: Ns,
        flows: BTreeSet<Flow>,
    },
    /// Removes the accepting rules with the matches `gone` from a firewall, and adds rules for the matches `come`.
    SetFirewall {
        ns: Ns,
        firewall: Firewall,
        gone: Vec<String>,
        come: Vec<String>,
        /// The number that the first new rule gets in its chain. `None`: they are appended.
        at: Option<usize>,
    },
}

impl Op {
    /// The operation that gives a namespace this table, which leads to no backend, or takes it away.
    pub(crate) fn set_table(ns: Ns, family: Family, table: Option<Table>, have: &Namespace) -> Option<Op> {
        match (table, have.tables.get(&family)) {
            (None, None) => None,
            (None, Some(_)) => Some(Op::DelTable { ns, family }),
            (Some(table), Some(there)) if table.digest == there.digest => None,
            (Some(Table { chains, digest, .. }), _) => {
                Some(Op::ReplaceTable { ns, family, chains, digest, leads: Set::new() })
            }
        }
    }

    /// The namespace that is changed.
    pub fn ns(&self) -> Ns {
        match self {
            Op::AddNetns { ns }
            | Op::DelNetns { ns }
            | Op::SetSysctl { ns, .. }
            | Op::SetForwarding { ns, .. }
            | Op::LoopbackUp { ns }
            | Op::AddBridge { ns, .. }
            | Op::Mark { ns, .. }
            | Op::HandOver { ns, .. }
            | Op::Impossible { ns, .. }
            | Op::AddVxlan { ns, .. }
            | Op::AddWireguard { ns, .. }
            | Op::SetPeers { ns, .. }
            | Op::AddVeth { ns, .. }
            | Op::AddMacvlan { ns, .. }
            | Op::AddVlan { ns, .. }
            | Op::DelLink { ns, .. }
            | Op::SetMac { ns, .. }
            | Op::SetMtu { ns, .. }
            | Op::SetMaster { ns, .. }
            | Op::SetPort { ns, .. }
            | Op::SetUp { ns, .. }
            | Op::AddAddress { ns, .. }
            | Op::AddLanAddress { ns, .. }
            | Op::DelAddress { ns, .. }
            | Op::AddFdb { ns, .. }
            | Op::DelFdb { ns, .. }
            | Op::AddBridgeFdb { ns, .. }
            | Op::DelBridgeFdb { ns, .. }
            | Op::SetNeighbour { ns, .. }
            | Op::DelNeighbour { ns, .. }
            | Op::AddRoute { ns, .. }
            | Op::DelRoute { ns, .. }
            | Op::AddRouting { ns, .. }
            | Op::DelRouting { ns, .. }
            | Op::AddReentry { ns, .. }
            | Op::DelReentry { ns, .. }
            | Op::ChangeTable { ns, .. }
            | Op::ReplaceTable { ns, .. }
            | Op::DelTable { ns, .. }
            | Op::ForgetFlows { ns, .. }
            | Op::SetFirewall { ns, .. } => *ns,
        }
    }
}

impl Op {
    /// The link that this operation changes, if any.
    pub fn link(&self) -> Option<&str> {
        match self {
            Op::AddBridge { link, .. }
            | Op::Mark { link, .. }
            | Op::HandOver { link, .. }
            | Op::Impossible { link, .. }
            | Op::AddVxlan { link, .. }
            | Op::AddWireguard { link, .. }
            | Op::SetPeers { link, .. }
            | Op::AddVeth { link, .. }
            | Op::AddMacvlan { link, .. }
            | Op::AddVlan { link, .. }
            | Op::DelLink { link, .. }
            | Op::SetMac { link, .. }
            | Op::SetMtu { link, .. }
            | Op::SetMaster { link, .. }
            | Op::SetPort { link, .. }
            | Op::SetUp { link, .. }
            | Op::AddAddress { link, .. }
            | Op::AddLanAddress { link, .. }
            | Op::DelAddress { link, .. }
            | Op::AddFdb { link, .. }
            | Op::DelFdb { link, .. }
            | Op::AddBridgeFdb { link, .. }
            | Op::DelBridgeFdb { link, .. }
            | Op::SetNeighbour { link, .. }
            | Op::AddRouting { link, .. }
            | Op::DelRouting { link, .. }
            | Op::DelNeighbour { link, .. } => Some(link.as_str()),
            Op::AddRoute { route, .. } | Op::DelRoute { route, .. } => Some(route.link.as_str()),
            Op::SetSysctl { path, .. } => names::sysctl_link(path),
            Op::AddNetns { .. }
            | Op::DelNetns { .. }
            | Op::SetForwarding { .. }
            | Op::LoopbackUp { .. }
            | Op::AddReentry { .. }
            | Op::DelReentry { .. }
            | Op::ChangeTable { .. }
            | Op::ReplaceTable { .. }
            | Op::DelTable { .. }
            | Op::ForgetFlows { .. }
            | Op::SetFirewall { .. } => None,
        }
    }

    /// Whether this operation must be skipped if the operation `earlier` has failed. Most operations are independent.
    pub fn needs(&self, earlier: &Op) -> bool {
        match self {
            Op::HandOver { ns, .. } => earlier.ns() == *ns,
            Op::AddRouting { routing, .. } if routing.needs_table() => {
                matches!(
                    earlier,
                    Op::ReplaceTable { ns: Ns::Host, family: Family::Inet, .. }
                        | Op::ChangeTable { ns: Ns::Host, family: Family::Inet, .. }
                )
            }
            _ => self.is_about_forwarding() && earlier.is_about_forwarding(),
        }
    }

    /// Whether this operation [`needs`](Self::needs) any other.
    pub fn has_needs(&self) -> bool {
        let is_hold = matches!(self, Op::AddRouting { routing, .. } if routing.needs_table());
        is_hold || matches!(self, Op::HandOver { .. }) || self.is_about_forwarding()
    }

    fn is_about_forwarding(&self) -> bool {
        matches!(
            self,
            Op::SetForwarding { .. }
                | Op::ReplaceTable { family: Family::Forward, .. }
                | Op::DelTable { family: Family::Forward, .. }
        )
    }

    /// The namespaces that are not as desired if this operation fails. For a link of the host, these are only the
    /// namespaces that need the link: a bridge that cannot be created must not delay other containers.
    pub fn concerns(&self, desired: &World) -> BTreeSet<Ns> {
        // Containers can start without the firewall's rules, because they still reach each other on their networks.
        if let Op::SetFirewall { .. } = self {
            return BTreeSet::new();
        }
        let mut concerned = match (self.ns(), self.link()) {
            (Ns::Host, Some(link)) => desired.who_needs(link),
            (ns, _) => [ns].into(),
        };
        if let Op::AddVeth { peer_ns, .. } = self {
            concerned.insert(*peer_ns);
        }
        concerned
    }
}
