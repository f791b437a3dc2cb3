//! One change to the kernel. Prints as the command that would do the same.

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use shoal_common::{LinkName, MacAddr, Mtu, Vni, Vtep, network::MacvlanMode, tunnel::PublicKey};
use std::{collections::BTreeSet, fmt, net::IpAddr};

use crate::{
    firewall, names,
    nft::{self, Chain, Edit, Family},
    ns::Ns,
    shared::{Set, Shared},
    tenant::Given,
    why::Why,
    world::{Backend, Fdb, Firewall, Flow, Neighbour, Peer, PortFlags, Route, World},
};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Op {
    AddNetns {
        ns: Ns,
    },
    /// With everything in it.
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
        /// Created with our mark, so that nobody can observe the bridge without it.
        marked: bool,
    },
    /// Puts our mark ([`crate::names::MARK`]) on a link that is ours.
    Mark {
        ns: Ns,
        link: LinkName,
    },
    /// Records what a link was given. From then on it belongs to its container ([`crate::tenant`]).
    HandOver {
        ns: Ns,
        link: LinkName,
        given: Given,
    },
    /// Stands for a link that this host cannot have as it is. Does nothing, and always fails.
    Impossible {
        ns: Ns,
        link: LinkName,
        why: Why,
    },
    /// Created in the namespace `through`, then moved to `ns` under its final name. So its socket stays there.
    AddVxlan {
        ns: Ns,
        link: LinkName,
        vni: Vni,
        local: Vtep,
        port: u16,
        through: Ns,
        mtu: Mtu,
    },
    /// Created in the host's namespace with a new private key, then moved to `ns` under its final name. So its socket
    /// stays on the underlay.
    AddWireguard {
        ns: Ns,
        link: LinkName,
        port: u16,
        mtu: Mtu,
    },
    /// Adds peers to a WireGuard link, or changes them, after it has removed others.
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
    /// Created in the host's namespace, where its parent is, then moved to `ns` under its final name.
    AddMacvlan {
        ns: Ns,
        link: LinkName,
        parent: LinkName,
        mode: MacvlanMode,
        mac: Option<MacAddr>,
        mtu: Mtu,
    },
    /// Created with our mark.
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
    /// Removes these chains from our table and adds others, in one transaction. A chain that is in both changes its
    /// rules. Fails if the table is not as we created it.
    ChangeTable {
        ns: Ns,
        family: Family,
        gone: Vec<Shared<Chain>>,
        come: Vec<Shared<Chain>>,
        /// Of the table before and after.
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
        /// The targets of its rules.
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
    /// Removes rules that accept what these match from a firewall, and adds others.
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
            | Op::DelAddress { ns, .. }
            | Op::AddFdb { ns, .. }
            | Op::DelFdb { ns, .. }
            | Op::AddBridgeFdb { ns, .. }
            | Op::DelBridgeFdb { ns, .. }
            | Op::SetNeighbour { ns, .. }
            | Op::DelNeighbour { ns, .. }
            | Op::AddRoute { ns, .. }
            | Op::DelRoute { ns, .. }
            | Op::ChangeTable { ns, .. }
            | Op::ReplaceTable { ns, .. }
            | Op::DelTable { ns, .. }
            | Op::ForgetFlows { ns, .. }
            | Op::SetFirewall { ns, .. } => *ns,
        }
    }
}

impl Op {
    /// The link that it is about, if it is about one.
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
            | Op::DelAddress { link, .. }
            | Op::AddFdb { link, .. }
            | Op::DelFdb { link, .. }
            | Op::AddBridgeFdb { link, .. }
            | Op::DelBridgeFdb { link, .. }
            | Op::SetNeighbour { link, .. }
            | Op::DelNeighbour { link, .. } => Some(link.as_str()),
            Op::AddRoute { route, .. } | Op::DelRoute { route, .. } => Some(route.link.as_str()),
            Op::SetSysctl { path, .. } => names::sysctl_link(path),
            Op::AddNetns { .. }
            | Op::DelNetns { .. }
            | Op::SetForwarding { .. }
            | Op::LoopbackUp { .. }
            | Op::ChangeTable { .. }
            | Op::ReplaceTable { .. }
            | Op::DelTable { .. }
            | Op::ForgetFlows { .. }
            | Op::SetFirewall { .. } => None,
        }
    }

    /// Whether this must not be done after that earlier operation of its plan has failed. Most operations can.
    pub fn needs(&self, earlier: &Op) -> bool {
        match self {
            Op::HandOver { ns, .. } => earlier.ns() == *ns,
            _ => self.is_about_forwarding() && earlier.is_about_forwarding(),
        }
    }

    /// Whether it [`needs`](Self::needs) any others.
    pub fn has_needs(&self) -> bool {
        matches!(self, Op::HandOver { .. }) || self.is_about_forwarding()
    }

    fn is_about_forwarding(&self) -> bool {
        matches!(
            self,
            Op::SetForwarding { .. }
                | Op::ReplaceTable { family: Family::Forward, .. }
                | Op::DelTable { family: Family::Forward, .. }
        )
    }

    /// The namespaces that are not as desired if this fails. If it is about a link of the host's namespace, these are
    /// only the namespaces that need the link: a bridge that cannot be created must not delay other containers.
    pub fn concerns(&self, desired: &World) -> BTreeSet<Ns> {
        // Containers start without it: they reach each other on their networks.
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

impl fmt::Display for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let up = |up: &bool| if *up { "up" } else { "down" };
        let flag = |on: bool| if on { "on" } else { "off" };
        match self {
            Op::AddNetns { ns } => write!(f, "ip netns add {ns}"),
            Op::DelNetns { ns } => write!(f, "ip netns del {ns}"),
            Op::SetSysctl { ns, path, value } => {
                write!(f, "ip netns exec {ns} sysctl {}={value}", path.replace('/', "."))
            }
            Op::SetForwarding { ns, settings } => {
                write!(f, "ip netns exec {ns} sysctl")?;
                settings.iter().try_for_each(|(path, value)| write!(f, " {path}={value}"))
            }
            Op::LoopbackUp { ns } => write!(f, "ip -n {ns} link set lo up"),
            Op::AddBridge { ns, link, mac, mtu, marked } => {
                write!(f, "ip -n {ns} link add {link}")?;
                if *marked {
                    write!(f, " alias {}", names::MARK)?;
                }
                if let Some(mac) = mac {
                    write!(f, " address {mac}")?;
                }
                write!(f, " mtu {} type bridge", mtu.get())
            }
            Op::Mark { ns, link } => write!(f, "ip -n {ns} link set {link} alias {}", names::MARK),
            Op::HandOver { ns, link, given } => write!(f, "ip -n {ns} link set {link} alias '{given}'"),
            Op::Impossible { ns, link, why } => write!(f, "ip -n {ns} link add {link} # but {why}"),
            Op::AddVxlan { ns, link, vni, local, port, through, mtu } => {
                let through = if *through == Ns::Host { String::new() } else { format!("-n {through} ") };
                write!(f, "ip {through}link add {link} mtu {} netns {ns} type vxlan id {vni} ", mtu.get())?;
                write!(f, "dstport {port} local {local} nolearning proxy")
            }
            Op::AddWireguard { ns, link, port, mtu } => {
                write!(f, "ip link add {link} mtu {} netns {ns} type wireguard; ", mtu.get())?;
                write!(f, "ip netns exec {ns} wg set {link} listen-port {port} private-key <(wg genkey)")
            }
            Op::SetPeers { ns, link, gone, come } => {
                write!(f, "ip netns exec {ns} wg set {link}")?;
                for key in gone {
                    write!(f, " peer {key} remove")?;
                }
                for Peer { key, ip, at } in come {
                    write!(f, " peer {key} endpoint {at} allowed-ips {ip} persistent-keepalive 25")?;
                }
                Ok(())
            }
            Op::AddVeth { ns, link, mtu, mac, peer_ns, peer, peer_mac } => {
                write!(f, "ip -n {ns} link add {link}")?;
                if let Some(mac) = mac {
                    write!(f, " address {mac}")?;
                }
                write!(f, " mtu {} type veth peer name {peer} netns {peer_ns}", mtu.get())?;
                if let Some(mac) = peer_mac {
                    write!(f, " address {mac}")?;
                }
                write!(f, " mtu {}", mtu.get())
            }
            Op::AddMacvlan { ns, link, parent, mode, mac, mtu } => {
                write!(f, "ip link add {link} link {parent}")?;
                if let Some(mac) = mac {
                    write!(f, " address {mac}")?;
                }
                write!(f, " mtu {} netns {ns} type macvlan mode {mode}", mtu.get())
            }
            Op::AddVlan { ns, link, parent, id, mtu } => {
                let (mark, mtu) = (names::MARK, mtu.get());
                write!(f, "ip -n {ns} link add {link} link {parent} alias {mark} mtu {mtu} type vlan id {id}")
            }
            Op::DelLink { ns, link } => write!(f, "ip -n {ns} link del {link}"),
            Op::SetMac { ns, link, mac } => write!(f, "ip -n {ns} link set {link} address {mac}"),
            Op::SetMtu { ns, link, mtu } => write!(f, "ip -n {ns} link set {link} mtu {}", mtu.get()),
            Op::SetMaster { ns, link, master: Some(master) } => write!(f, "ip -n {ns} link set {link} master {master}"),
            Op::SetMaster { ns, link, master: None } => write!(f, "ip -n {ns} link set {link} nomaster"),
            Op::SetPort { ns, link, port } => write!(
                f,
                "bridge -n {ns} link set dev {link} hairpin {} learning {} flood {} mcast_flood {}",
                flag(port.hairpin),
                flag(port.learning),
                flag(port.flood),
                flag(port.mcast_flood)
            ),
            Op::SetUp { ns, link, up: yes } => write!(f, "ip -n {ns} link set {link} {}", up(yes)),
            Op::AddAddress { ns, link, address } => {
                write!(f, "ip -n {ns} addr add {address} dev {link}")?;
                if address.addr().is_ipv6() { write!(f, " nodad") } else { Ok(()) }
            }
            Op::DelAddress { ns, link, address } => write!(f, "ip -n {ns} addr del {address} dev {link}"),
            Op::AddFdb { ns, link, entry } => {
                write!(f, "bridge -n {ns} fdb append {} dev {link} dst {}", entry.mac, entry.dst)
            }
            Op::DelFdb { ns, link, entry } => {
                write!(f, "bridge -n {ns} fdb del {} dev {link} dst {}", entry.mac, entry.dst)
            }
            Op::AddBridgeFdb { ns, link, mac } => {
                write!(f, "bridge -n {ns} fdb replace {mac} dev {link} master static")
            }
            Op::DelBridgeFdb { ns, link, mac } => write!(f, "bridge -n {ns} fdb del {mac} dev {link} master"),
            Op::SetNeighbour { ns, link, entry } => {
                write!(f, "ip -n {ns} neigh replace {} lladdr {} dev {link} nud permanent", entry.ip, entry.mac)
            }
            Op::DelNeighbour { ns, link, ip } => write!(f, "ip -n {ns} neigh del {ip} dev {link}"),
            Op::AddRoute { ns, route } | Op::DelRoute { ns, route } => {
                let verb = if matches!(self, Op::AddRoute { .. }) { "replace" } else { "del" };
                write!(f, "ip -n {ns} route {verb} {}", route.to)?;
                if let Some(via) = route.via {
                    write!(f, " via {via}")?;
                }
                write!(f, " dev {}", route.link)
            }
            Op::ChangeTable { ns, family, gone, come, digest, .. } => {
                let of = format!("{family} {}", family.table());
                write!(f, "ip netns exec {ns} nft -f - # table {of}, {digest}")?;
                nft::edits(gone, come).into_iter().try_for_each(|edit| match edit {
                    Edit::DelElement(key) => write!(f, "; delete element {of} {} {{ {key} }}", key.map().name()),
                    Edit::Flush(chain) => write!(f, "; flush chain {of} {}", chain.name),
                    Edit::AddChain(chain) => write!(f, "; add chain {of} {}", chain.name),
                    // Too long for one line.
                    Edit::AddRules(_) => Ok(()),
                    Edit::AddElement(key, chain) => {
                        write!(f, "; add element {of} {} {{ {key} : goto {} }}", key.map().name(), chain.name)
                    }
                    Edit::DelChain(chain) => write!(f, "; delete chain {of} {}", chain.name),
                })
            }
            Op::ReplaceTable { ns, family, digest, .. } => {
                write!(f, "ip netns exec {ns} nft -f - # table {family} {}, {digest}", family.table())
            }
            Op::DelTable { ns, family } => write!(f, "ip netns exec {ns} nft delete table {family} {}", family.table()),
            Op::ForgetFlows { ns, flows } => {
                for (nth, flow) in flows.iter().enumerate() {
                    let state = if flow.opening { " --state SYN_SENT" } else { "" };
                    let Flow { transport, to, answers, .. } = flow;
                    write!(f, "{}ip netns exec {ns} conntrack -D -p {transport}", if nth == 0 { "" } else { "; " })?;
                    write!(f, " --orig-dst {} --orig-port-dst {}", to.ip(), to.port())?;
                    write!(f, " --reply-src {} --reply-port-src {}{state}", answers.ip(), answers.port())?;
                }
                Ok(())
            }
            Op::SetFirewall { firewall: firewall @ Firewall::Firewalld, gone, come, .. } => {
                write!(f, "{} {}", firewall.program(), firewall::arguments(gone, come).join(" "))
            }
            Op::SetFirewall { ns, firewall, gone, come, at } => {
                write!(f, "ip netns exec {ns} {}-restore --noflush # {}", firewall.program(), Firewall::CHAIN)?;
                gone.iter().try_for_each(|old| write!(f, "; -D {old}"))?;
                come.iter().try_for_each(|new| match at {
                    Some(number) => write!(f, "; -I {number} {new}"),
                    None => write!(f, "; -A {new}"),
                })
            }
        }
    }
}
