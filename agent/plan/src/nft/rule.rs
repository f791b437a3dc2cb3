//! The parts of our nftables tables. The set is closed, so every table can be printed for `nft`, and sent to the kernel
//! without starting `nft`. That program takes 10 to 50 ms of CPU, while the kernel itself takes less than one.

use ipnet::IpNet;
use sha2::{Digest as _, Sha256};
use shoal_common::{MacAddr, Vni};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    ops::RangeInclusive,
    time::Duration,
};

use crate::{ip::Ip, names};
pub use shoal_common::port::Protocol;

/// Source ports for containers that connect to a neighbour through an address of their host. An answer to such a port
/// must go through the host, which alone can undo the translation. These ports lie below Linux's ephemeral range
/// (ip-sysctl, `ip_local_port_range`), so few clients get one by chance. They outnumber the ephemeral ports, so they
/// never run out first.
pub const RETURN_PORTS: RangeInclusive<u16> = 1024..=32_767;

/// The bit of a packet's mark that tells the idle table that the packet opens one of our connections. The bit is never
/// set during routing, so it does not affect policy routing.
pub const TAG: u32 = 0x2000_0000;

/// How long an idle TCP connection is kept: 5 days, the kernel's default (nf_conntrack_tcp_timeout_established).
pub const IDLE: Duration = Duration::from_secs(432_000);

/// How long a half-closed TCP connection is kept: an hour, as in kube-proxy. With the kernel's 60 s
/// (nf_conntrack_tcp_timeout_close_wait) a slow answer is lost. With days, clients that vanish fill the table.
pub const HALF_CLOSED: Duration = Duration::from_secs(3_600);

/// The name of the policy that sets [`IDLE`] and [`HALF_CLOSED`].
pub const IDLE_POLICY: &str = "idle";

/// The group of nfnetlink_log that gets what a policy drops, in the network's sandbox.
pub const DROPS_GROUP: u16 = 1;

/// How much of such a packet is sent. It reaches the flags of TCP also after an IPv4 header with all options.
pub const DROPS_BYTES: u32 = 80;

/// Which packets a table sees.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Family {
    /// IPv4 and IPv6.
    Inet,
    /// Frames on bridges.
    Bridge,
    /// IPv4 and IPv6 too, in a separate table that is never replaced. It says how long connections are kept
    /// ([`crate::nft::idle`]). If it were deleted, the kernel would remove its timeouts from existing connections.
    Idle,
    /// IPv4 and IPv6 that the host forwards ([`crate::forwarding`]).
    Forward,
    /// First packets that the host's input rules have admitted ([`crate::admission`]).
    Admit(Ip),
    /// Copies of such packets that the loopback link receives.
    Loopback,
    /// IPv4 and IPv6 on the uplink of a sandbox ([`crate::nft::hops`]).
    Hops,
    /// IPv4 and IPv6 in a sandbox whose network enforces its policy ([`crate::nft::policy()`]).
    Policy,
}

impl Family {
    /// The name of our table of this kind.
    pub fn table(self) -> &'static str {
        match self {
            Family::Inet | Family::Bridge => names::TABLE,
            Family::Idle => names::IDLE_TABLE,
            Family::Forward => names::FORWARD_TABLE,
            Family::Admit(_) | Family::Loopback => names::ADMIT_TABLE,
            Family::Hops => names::HOPS_TABLE,
            Family::Policy => names::POLICY_TABLE,
        }
    }

    /// Whether the table depends on the host's own links. The plan computes it from the observation, so no desired world has it.
    pub(crate) fn follows_links(self) -> bool {
        matches!(self, Family::Forward | Family::Admit(_) | Family::Loopback)
    }
}

/// Addresses of one family, and at least one.
pub type Addresses = BTreeSet<IpAddr>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Chain {
    pub name: String,
    pub entry: Entry,
    pub rules: Vec<Rule>,
    /// The hash of the chain's text.
    digest: [u8; 16],
}

/// How packets get into a chain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Entry {
    Hook(Hook),
    /// Rules of other chains jump to the chain by its name.
    Named,
    /// A rule with [`Action::GotoBy`] finds it under this key of a map. The chain can be added or removed together with
    /// its element of the map, without changing any other chain.
    Key(Key),
}

/// A named verdict map. A lookup costs the same with any number of elements.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Map {
    /// Its key is the link through which a packet came in.
    Links,
    /// Its key is a packet's destination address.
    Vips(Ip),
}

impl Map {
    pub fn name(self) -> &'static str {
        match self {
            Map::Links => "links",
            Map::Vips(Ip::V4) => "vips4",
            Map::Vips(Ip::V6) => "vips6",
        }
    }
}

/// The key of an element of a [`Map`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Key {
    Link(String),
    Vip(IpAddr),
}

impl Key {
    pub fn map(&self) -> Map {
        match self {
            Key::Link(_) => Map::Links,
            Key::Vip(IpAddr::V4(_)) => Map::Vips(Ip::V4),
            Key::Vip(IpAddr::V6(_)) => Map::Vips(Ip::V6),
        }
    }
}

impl Chain {
    pub fn new(name: impl Into<String>, entry: Entry, rules: Vec<Rule>) -> Self {
        let made = Self { name: name.into(), entry, rules, digest: [0; 16] };
        let mut digest = [0; 16];
        let key = made.key().map(Key::to_string).unwrap_or_default();
        digest.copy_from_slice(&Sha256::digest(format!("{key}{made}"))[..16]);
        Self { digest, ..made }
    }

    pub(crate) fn digest(&self) -> &[u8] {
        &self.digest
    }

    /// The map key that leads to this chain, if any.
    pub fn key(&self) -> Option<&Key> {
        match &self.entry {
            Entry::Key(key) => Some(key),
            Entry::Hook(_) | Entry::Named => None,
        }
    }
}

/// Where the kernel enters a chain. A packet that no rule decides about is accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hook {
    /// `type nat hook prerouting priority dstnat`
    NatPrerouting,
    /// `type nat hook output priority dstnat`
    NatOutput,
    /// `type nat hook postrouting priority srcnat`
    NatPostrouting,
    /// `type filter hook input priority filter`
    FilterInput,
    /// `type filter hook input priority 2147483645`: after all other programs. At the next priority, IPv6 records the connection.
    LastInput,
    /// `type filter hook forward priority filter`
    FilterForward,
    /// `type filter hook output priority filter`
    FilterOutput,
    /// `type filter hook prerouting priority dstnat + 1`: after translation, and before routing.
    AfterNatPrerouting,
    /// `type filter hook prerouting priority 150`: after the filters of other programs, and before routing.
    LatePrerouting,
    /// `type filter hook output priority dstnat + 1`
    AfterNatOutput,
    /// `type filter hook postrouting priority srcnat + 1`
    AfterNatPostrouting,
    /// `type filter hook prerouting priority -2147483647`: before all other programs.
    FirstPrerouting,
    /// `type filter hook prerouting priority raw`: before connections are tracked.
    RawPrerouting,
    /// `type filter hook output priority raw`
    RawOutput,
    /// `type route hook output priority mangle`: a packet whose mark changes is routed again.
    RouteOutput,
    /// `type filter hook ingress device lo priority -500`
    LoopbackIngress,
    /// `type filter hook prerouting priority dstnat`, of a bridge: before br_netfilter and everything else.
    BridgePrerouting,
    /// `type filter hook forward priority filter`, of a bridge: from one port to another.
    BridgeForward,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rule {
    pub matches: Vec<Match>,
    pub action: Action,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Match {
    Of(Ip),
    From(Addresses),
    To(Addresses),
    /// The destination's address and port are one of these. There is at least one, and all are of one family.
    ToOneOf(BTreeSet<SocketAddr>),
    FromNet(IpNet),
    ToNet(IpNet),
    NotToNet(IpNet),
    /// The destination is an address of this host.
    ToHere,
    /// The source and the destination are the same one of these addresses.
    ToItself(Addresses),
    /// The packet's destination was translated (DNAT).
    Translated,
    /// The packet belongs to an established connection, or is related to one.
    UnderWay,
    /// The packet's conntrack state is new, invalid or untracked.
    Fresh,
    /// The packet fits no tracked connection and opens none, so it is not translated.
    Invalid,
    In(Interface),
    NotIn(Interface),
    Out(Interface),
    NotOut(Interface),
    /// The packet comes in through one of these links, and goes out through the same one.
    Within(BTreeSet<String>),
    Tcp,
    Port(Protocol, u16),
    /// The destination port is one of these. There is at least one.
    Ports(BTreeSet<(Protocol, u16)>),
    /// The packet's protocol has ports.
    HasPorts,
    /// On a bridge, the source MAC address differs from this one.
    NotOwnMac(MacAddr),
    /// The source IPv4 address differs from this one. The unspecified address never matches, in IPv6 either: a
    /// container sends from it to ask whether an address is free (RFC 5227, RFC 4862).
    NotOwnV4(Option<Ipv4Addr>),
    /// The source IPv6 address differs from this one. Link-local addresses never match, because every host creates its
    /// own.
    NotOwnV6(Option<Ipv6Addr>),
    /// The frame is ARP, and announces another address than this.
    NotOwnArpMac(MacAddr),
    NotOwnArp(Option<Ipv4Addr>),
    /// The packet is a neighbour advertisement (RFC 4861 §4.4) for another address than this.
    NotOwnNeighbour(Option<Ipv6Addr>),
    /// This and the next are the ICMPv6 messages of RFC 4861 §4.2 and §4.5.
    RouterAdvertisement,
    Redirect,
    /// Neighbour solicitations and advertisements (RFC 4861 §4.3, §4.4), which are IPv6's ARP.
    FindsNeighbours,
    /// The packet is VXLAN with one of these pairs of source and VNI. There is at least one, and all are of one family.
    VxlanFrom(BTreeSet<(IpAddr, Vni)>),
    /// Always matches, and tags the packet ([`TAG`]).
    Tag,
    /// The packet's mark has all of these bits.
    Marked(u32),
    /// No program has marked the packet.
    Unmarked,
    /// A process has sent the packet. This includes what the kernel has encapsulated for a process of this namespace.
    FromProcess,
    /// The packet's priority is this traffic class, `MAJOR:0`.
    Class(u16),
    NotClass(u16),
    /// The packet goes from one of these ports to one of [`RETURN_PORTS`].
    Answers(BTreeSet<(Protocol, u16)>),
    /// TCP from one of [`RETURN_PORTS`].
    FromReturnPort,
    /// On a bridge, the frame is not addressed to this receiver.
    NotTo(Receiver),
    /// An ICMP or ICMPv6 error: destination unreachable.
    Unreachable(Ip),
    Fragment(Ip),
    /// In a table for IPv4, the flag "don't fragment" is clear.
    AllowsFragments,
    /// In a table for this family, the packet's TTL or hop limit is below 2.
    LastHop(Ip),
    /// The source is an address of this host.
    FromHere,
    /// The connection's original destination is in this block.
    AskedAt(IpNet),
    /// This end of the connection has sent the packet.
    SentBy(End),
    /// TCP with the flag SYN.
    Opens,
    /// On a bridge, the frame's destination is this MAC address.
    FrameTo(MacAddr),
    /// On a bridge, the frame is neither IP nor ARP, or has a VLAN tag.
    NotIp,
    /// This end of the connection is in one of these subnets. There is at least one, all of one family and prefix
    /// length.
    Among(End, BTreeSet<IpNet>),
    /// Like [`Match::Among`], but each subnet comes with a port of the server.
    AmongAt(End, Protocol, BTreeSet<(IpNet, u16)>),
}

/// Bytes 12 to 15 of a VXLAN datagram, as two numbers: 3 bytes of the VNI, and a zero byte (RFC 7348 §5).
pub fn vni_halves(vni: Vni) -> [u16; 2] {
    let [_, a, b, c] = vni.get().to_be_bytes();
    [[a, b], [c, 0]].map(u16::from_be_bytes)
}

/// An end of a tracked connection. The server is the one that answers, after any translation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum End {
    Client,
    Server,
}

/// The receiver that a frame was sent to, even if br_netfilter has translated its destination since.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Receiver {
    Host,
    /// One other receiver: neither broadcast nor multicast.
    Other,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Interface {
    Named(String),
    Prefixed(String),
    /// The set is never empty.
    OneOf(BTreeSet<String>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Tags the first packet of a connection ([`TAG`]). The next rules apply too.
    Tag,
    /// Keeps the connection for [`IDLE`].
    KeepIdle,
    /// Adds 1 to the TTL or the hop limit, unless it is 255.
    AddHop(Ip),
    Accept,
    /// Drops and counts.
    Drop,
    /// Like [`Action::Drop`], and sends the headers to whoever listens to [`DROPS_GROUP`].
    DropAndLog,
    Masquerade,
    /// Changes the source port to one of [`RETURN_PORTS`], and keeps the source address.
    MarkByPort,
    /// Redirects the frame to the bridge itself, which has this MAC address.
    TakeIn(MacAddr),
    /// Answers TCP like a port at which nobody listens.
    Reset,
    /// Answers UDP like a port at which nobody listens.
    Reject,
    /// DNAT to one of these addresses, chosen at random for each connection.
    TranslateToOneOf(Addresses),
    TranslateTo(IpAddr, u16),
    /// DNAT to one of these targets, chosen at random for each connection. There are at least two, all of one family.
    TranslateToEither(Vec<SocketAddr>),
    /// DNAT to the target of the packet's destination port, if it has one. There is at least one, all of one family.
    TranslateByPort(BTreeMap<(Protocol, u16), SocketAddr>),
    /// Goes to one of at least two chains, chosen at random for each connection. The numbers are their weights.
    GotoOneOf(Vec<(String, usize)>),
    /// Goes to the chain that has the packet's key in this map ([`Entry::Key`]), if there is one.
    GotoBy(Map),
    Goto(String),
    /// Goes to the chain for the address of this end, if it has one. There is at least one address, all of one family.
    GotoFor(End, BTreeMap<IpAddr, String>),
    /// Sets these bits of the packet's mark. The next rules apply too.
    Mark(u32),
    /// Clears these bits of the packet's mark. The next rules apply too.
    Unmark(u32),
    /// Replaces the whole mark. The next rules apply too.
    SetMark(u32),
    /// Sends an untracked copy of the packet as if this address were its gateway. The next rules apply too.
    Copy(IpAddr),
    /// On a link: clears IPv4's flag "don't fragment". The next rules apply too.
    AllowFragments,
    /// On a link: sends the frame out through the loopback link.
    ToLoopback,
    /// Sets [`Match::Class`]. The next rules apply too.
    Classify(u16),
    /// Lowers the MSS that a TCP packet announces. The next rules apply too.
    ClampSegments(u16),
    TranslateSource(IpAddr),
    /// On a bridge: sends the frame to the ingress node that its source address names ([`crate::mesh::INGRESS_BITS`]).
    ReturnToIngress(Ip),
    Untrack,
    /// Replaces the server's port in one packet, without connection tracking. For TCP and UDP.
    ReplacePort {
        sender: End,
        transport: Protocol,
        old: u16,
        new: u16,
    },
}

impl Action {
    /// The number of backends among which this action chooses directly, for connections to a VIP.
    pub(crate) fn backends(&self) -> usize {
        if let Action::TranslateToOneOf(these) = self { these.len() } else { 0 }
    }
}
