//! The parts of a table as `nft` writes them.

use ipnet::IpNet;
use shoal_common::Vni;
use std::{
    collections::BTreeSet,
    fmt,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    ops::RangeInclusive,
};

use super::rule::{
    Action, Addresses, Chain, DROPS_BYTES, DROPS_GROUP, End, Entry, Family, Hook, IDLE_POLICY, Interface, Key, Map,
    Match, Protocol, RETURN_PORTS, Receiver, Rule, TAG, vni_halves,
};
use crate::{ip::Ip, mesh::INGRESS_BITS, shared::Shared};

impl fmt::Display for Chain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "  chain {} {{", self.name)?;
        if let Entry::Hook(hook) = self.entry {
            writeln!(f, "    {hook}; policy accept")?;
        }
        for rule in &self.rules {
            writeln!(f, "    {rule}")?;
        }
        writeln!(f, "  }}")
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Key::Link(link) => write!(f, "\"{link}\""),
            Key::Vip(ip) => ip.fmt(f),
        }
    }
}

/// A map, with an element for each of these chains that has a key in it.
pub(super) fn map(map: Map, chains: &[Shared<Chain>]) -> String {
    let keys = match map {
        Map::Links => "ifname",
        Map::Vips(Ip::V4) => "ipv4_addr",
        Map::Vips(Ip::V6) => "ipv6_addr",
    };
    let own = chains.iter().filter_map(|chain| Some((chain.key().filter(|key| key.map() == map)?, &chain.name)));
    let mut elements = join(own, |(key, chain)| format!("{key} : goto {chain}"));
    if !elements.is_empty() {
        elements = format!("    elements = {{ {elements} }}\n");
    }
    format!("  map {} {{\n    type {keys} : verdict\n{elements}  }}\n", map.name())
}

impl fmt::Display for Hook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Hook::NatPrerouting => "type nat hook prerouting priority dstnat",
            // nft has no name for this priority at this hook.
            Hook::NatOutput => "type nat hook output priority -100",
            Hook::NatPostrouting => "type nat hook postrouting priority srcnat",
            Hook::FilterInput => "type filter hook input priority filter",
            Hook::LastInput => "type filter hook input priority 2147483645",
            Hook::FilterForward => "type filter hook forward priority filter",
            Hook::FilterOutput => "type filter hook output priority filter",
            Hook::AfterNatPrerouting => "type filter hook prerouting priority -99",
            Hook::LatePrerouting => "type filter hook prerouting priority 150",
            Hook::AfterNatOutput => "type filter hook output priority -99",
            Hook::AfterNatPostrouting => "type filter hook postrouting priority 101",
            Hook::FirstPrerouting => "type filter hook prerouting priority -2147483647",
            Hook::RawPrerouting => "type filter hook prerouting priority raw",
            Hook::RawOutput => "type filter hook output priority raw",
            Hook::RouteOutput => "type route hook output priority mangle",
            Hook::LoopbackIngress => "type filter hook ingress device lo priority -500",
            Hook::BridgePrerouting => "type filter hook prerouting priority dstnat",
            Hook::BridgeForward => "type filter hook forward priority filter",
        })
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for matched in &self.matches {
            write!(f, "{matched} ")?;
        }
        self.action.fmt(f)
    }
}

/// The family of the first address, as `nft` calls it.
fn family<'a>(mut addresses: impl Iterator<Item = &'a IpAddr>) -> &'static str {
    if addresses.next().is_some_and(IpAddr::is_ipv6) { "ip6" } else { "ip" }
}

fn join<T>(items: impl Iterator<Item = T>, text: impl Fn(T) -> String) -> String {
    items.map(text).collect::<Vec<_>>().join(", ")
}

impl fmt::Display for Match {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = |addresses: &Addresses| join(addresses.iter(), ToString::to_string);
        match self {
            Match::Of(Ip::V4) => f.write_str("meta nfproto ipv4"),
            Match::Of(Ip::V6) => f.write_str("meta nfproto ipv6"),
            Match::From(these) => write!(f, "{} saddr {{ {} }}", family(these.iter()), all(these)),
            Match::To(these) => write!(f, "{} daddr {{ {} }}", family(these.iter()), all(these)),
            Match::ToOneOf(these) => {
                let ip = family(these.first().map(SocketAddr::ip).iter());
                write!(
                    f,
                    "{ip} daddr . th dport {{ {} }}",
                    join(these.iter(), |to| format!("{} . {}", to.ip(), to.port()))
                )
            }
            Match::FromNet(net) => write!(f, "{} saddr {}", family_of(net), net_text(net)),
            Match::ToNet(net) => write!(f, "{} daddr {}", family_of(net), net_text(net)),
            Match::NotToNet(net) => write!(f, "{} daddr != {}", family_of(net), net_text(net)),
            Match::ToHere => f.write_str("fib daddr type local"),
            Match::ToItself(these) => {
                let ip = family(these.iter());
                write!(f, "{ip} saddr . {ip} daddr {{ {} }}", join(these.iter(), |ip| format!("{ip} . {ip}")))
            }
            Match::Translated => f.write_str("ct status dnat"),
            Match::In(interface) => write!(f, "iifname {interface}"),
            Match::NotIn(interface) => write!(f, "iifname != {interface}"),
            Match::Out(interface) => write!(f, "oifname {interface}"),
            Match::NotOut(interface) => write!(f, "oifname != {interface}"),
            Match::Within(these) => {
                write!(f, "iifname . oifname {{ {} }}", join(these.iter(), |name| format!("\"{name}\" . \"{name}\"")))
            }
            Match::UnderWay => f.write_str("ct state established,related"),
            Match::Fresh => f.write_str("ct state invalid,new,untracked"),
            Match::Invalid => f.write_str("ct state invalid"),
            Match::Tcp => f.write_str("meta l4proto tcp"),
            Match::NotOwnMac(own) => write!(f, "ether saddr != {own}"),
            Match::NotOwnV4(own) => neither(f, "ip saddr", [Some(Ipv4Addr::UNSPECIFIED), *own]),
            Match::NotOwnV6(own) => {
                f.write_str("ip6 saddr != fe80::/10 ")?;
                neither(f, "ip6 saddr", [Some(Ipv6Addr::UNSPECIFIED), *own])
            }
            Match::NotOwnArpMac(own) => write!(f, "arp saddr ether != {own}"),
            Match::NotOwnArp(own) => neither(f, "arp saddr ip", [Some(Ipv4Addr::UNSPECIFIED), *own]),
            Match::NotOwnNeighbour(own) => {
                // nft 1.0.6 has no name for the advertisement's target address, so match it by its offset.
                f.write_str("icmpv6 type nd-neighbor-advert @th,64,16 & 0xffc0 != 0xfe80 ")?;
                neither(f, "@th,64,128", [Some(Ipv6Addr::UNSPECIFIED), *own].map(|ip| ip.map(|ip| Hex(ip.to_bits()))))
            }
            Match::RouterAdvertisement => f.write_str("icmpv6 type nd-router-advert"),
            Match::Redirect => f.write_str("icmpv6 type nd-redirect"),
            Match::FindsNeighbours => f.write_str("icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert }"),
            Match::VxlanFrom(peers) => {
                let one = |(ip, vni): &(IpAddr, Vni)| {
                    let [high, low] = vni_halves(*vni);
                    format!("{ip} . {high} . {low}")
                };
                let ip = family(peers.iter().map(|(ip, _)| ip));
                write!(f, "{ip} saddr . @th,96,16 . @th,112,16 {{ {} }}", join(peers.iter(), one))
            }
            Match::Tag => write!(f, "{}", Action::Tag),
            Match::Marked(bits) => write!(f, "meta mark & {bits:#010x} == {bits:#010x}"),
            Match::Unmarked => f.write_str("meta mark 0x00000000"),
            Match::Class(major) => write!(f, "meta priority {major:x}:0"),
            Match::NotClass(major) => write!(f, "meta priority != {major:x}:0"),
            // nft cannot ask whether a packet has an owner. But a packet without one matches no comparison, and
            // (uid_t)-1 is no user.
            Match::FromProcess => f.write_str("meta skuid != 4294967295"),
            Match::Port(transport, port) => write!(f, "{transport} dport {port}"),
            Match::HasPorts => f.write_str("meta l4proto { tcp, udp, sctp }"),
            Match::Ports(these) => write!(f, "meta l4proto . th dport {{ {} }}", ports(these)),
            Match::Answers(these) => {
                write!(f, "meta l4proto . th sport {{ {} }} th dport {}", ports(these), port_range(&RETURN_PORTS))
            }
            Match::FromReturnPort => write!(f, "tcp sport {}", port_range(&RETURN_PORTS)),
            Match::NotTo(Receiver::Host) => f.write_str("meta pkttype != host"),
            Match::NotTo(Receiver::Other) => f.write_str("meta pkttype != other"),
            Match::Unreachable(Ip::V4) => f.write_str("icmp type destination-unreachable"),
            Match::Unreachable(Ip::V6) => f.write_str("icmpv6 type destination-unreachable"),
            // More fragments follow, or this one has an offset.
            Match::Fragment(Ip::V4) => f.write_str("ip frag-off & 0x3fff != 0"),
            Match::Fragment(Ip::V6) => f.write_str("ip6 nexthdr 44"),
            Match::AllowsFragments => f.write_str("ip frag-off & 0x4000 == 0"),
            Match::LastHop(Ip::V4) => f.write_str("ip ttl & 254 == 0"),
            Match::LastHop(Ip::V6) => f.write_str("ip6 hoplimit & 254 == 0"),
            Match::FromHere => f.write_str("fib saddr type local"),
            Match::AskedAt(net) => write!(f, "ct original {} daddr {}", family_of(net), net_text(net)),
            Match::SentBy(end) => write!(f, "ct direction {}", end.direction()),
            Match::Opens => f.write_str("tcp flags syn"),
            Match::FrameTo(mac) => write!(f, "ether daddr {mac}"),
            Match::NotIp => f.write_str("ether type != ip ether type != ip6 ether type != arp"),
            Match::Among(end, these) => {
                write!(f, "{} {{ {} }}", end.subnet(these.first()), join(these.iter(), |net| net.addr().to_string()))
            }
            Match::AmongAt(end, transport, these) => {
                let all = join(these.iter(), |(net, port)| format!("{} . {port}", net.addr()));
                let subnet = end.subnet(these.first().map(|(net, _)| net));
                write!(f, "ct protocol {transport} {subnet} . ct reply proto-src {{ {all} }}")
            }
        }
    }
}

impl End {
    fn direction(self) -> &'static str {
        if self == End::Client { "original" } else { "reply" }
    }

    /// The expression for this end's address, masked to the prefix length of the subnet `like`.
    fn subnet(self, like: Option<&IpNet>) -> String {
        let mask =
            like.filter(|net| net.prefix_len() < net.max_prefix_len()).map(|net| format!(" & {}", net.netmask()));
        format!("ct {} {} saddr{}", self.direction(), like.map_or("ip", family_of), mask.unwrap_or_default())
    }
}

/// Prints a 128-bit number as `nft` does.
struct Hex(u128);

impl fmt::Display for Hex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:#x}", self.0)
    }
}

/// Matches if a field is none of these.
fn neither<T: fmt::Display>(f: &mut fmt::Formatter<'_>, field: &str, these: [Option<T>; 2]) -> fmt::Result {
    let all: Vec<String> = these.into_iter().flatten().map(|one| format!("{field} != {one}")).collect();
    f.write_str(&all.join(" "))
}

fn ports(these: &BTreeSet<(Protocol, u16)>) -> String {
    join(these.iter(), |(transport, port)| format!("{transport} . {port}"))
}

fn port_range(ports: &RangeInclusive<u16>) -> String {
    format!("{}-{}", ports.start(), ports.end())
}

fn family_of(net: &IpNet) -> &'static str {
    family([net.addr()].iter())
}

/// `nft` lists a network of one address as an address.
fn net_text(net: &IpNet) -> String {
    if net.prefix_len() == net.max_prefix_len() { net.addr().to_string() } else { net.to_string() }
}

impl fmt::Display for Family {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Family::Inet | Family::Idle | Family::Forward | Family::Hops | Family::Policy => "inet",
            Family::Admit(Ip::V4) => "ip",
            Family::Admit(Ip::V6) => "ip6",
            Family::Loopback => "netdev",
            Family::Bridge => "bridge",
        })
    }
}

impl fmt::Display for Interface {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Interface::Named(name) => write!(f, "\"{name}\""),
            Interface::Prefixed(prefix) => write!(f, "\"{prefix}*\""),
            Interface::OneOf(names) => write!(f, "{{ {} }}", join(names.iter(), |name| format!("\"{name}\""))),
        }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Action::Tag => write!(f, "meta mark set meta mark | {TAG:#010x}"),
            Action::KeepIdle => write!(f, "ct timeout set \"{IDLE_POLICY}\""),
            // nftables has no addition, so a map does it.
            Action::AddHop(ip) => {
                let field = if *ip == Ip::V4 { "ip ttl" } else { "ip6 hoplimit" };
                write!(f, "{field} set {field} map {{ {} }}", join(1..u8::MAX, |hops| format!("{hops} : {}", hops + 1)))
            }
            Action::Accept => f.write_str("accept"),
            Action::Drop => f.write_str("counter drop"),
            Action::DropAndLog => write!(f, "counter log group {DROPS_GROUP} snaplen {DROPS_BYTES} drop"),
            Action::Masquerade => f.write_str("masquerade"),
            Action::MarkByPort => write!(f, "snat to :{}", port_range(&RETURN_PORTS)),
            Action::TakeIn(bridge) => write!(f, "ether daddr set {bridge} meta pkttype set host"),
            Action::Reset => f.write_str("reject with tcp reset"),
            Action::Reject => f.write_str("reject"),
            Action::TranslateToOneOf(these) if these.len() == 1 => {
                write!(f, "dnat {} to {}", family(these.iter()), join(these.iter(), ToString::to_string))
            }
            Action::TranslateToOneOf(these) => write!(
                f,
                "dnat {} to numgen random mod {} map {{ {} }}",
                family(these.iter()),
                these.len(),
                join(these.iter().enumerate(), |(n, ip)| format!("{n} : {ip}"))
            ),
            Action::TranslateTo(ip, port) => {
                write!(f, "dnat {} to {}", family([ip].into_iter()), SocketAddr::new(*ip, *port))
            }
            Action::TranslateToEither(these) => {
                let ip = if these.iter().any(SocketAddr::is_ipv6) { "ip6" } else { "ip" };
                let one = |(n, to): (usize, &SocketAddr)| format!("{n} : {} . {}", to.ip(), to.port());
                let all = join(these.iter().enumerate(), one);
                write!(f, "dnat {ip} to numgen random mod {} map {{ {all} }}", these.len())
            }
            Action::TranslateByPort(ports) => {
                let ip = if ports.values().next().is_some_and(SocketAddr::is_ipv6) { "ip6" } else { "ip" };
                let one = |((transport, port), to): (&(Protocol, u16), &SocketAddr)| {
                    format!("{transport} . {port} : {} . {}", to.ip(), to.port())
                };
                write!(f, "dnat {ip} to meta l4proto . th dport map {{ {} }}", join(ports.iter(), one))
            }
            Action::GotoBy(map) => {
                let key = match map {
                    Map::Links => "iifname",
                    Map::Vips(Ip::V4) => "ip daddr",
                    Map::Vips(Ip::V6) => "ip6 daddr",
                };
                write!(f, "{key} vmap @{}", map.name())
            }
            Action::Goto(chain) => write!(f, "goto {chain}"),
            Action::GotoFor(end, chains) => {
                let key = end.subnet(chains.keys().next().map(|ip| IpNet::from(*ip)).as_ref());
                write!(f, "{key} vmap {{ {} }}", join(chains.iter(), |(ip, chain)| format!("{ip} : goto {chain}")))
            }
            Action::Classify(major) => write!(f, "meta priority set {major:x}:0"),
            Action::Mark(bits) => write!(f, "meta mark set meta mark | {bits:#010x}"),
            Action::Unmark(bits) => write!(f, "meta mark set meta mark & {:#010x}", !bits),
            Action::SetMark(mark) => write!(f, "meta mark set {mark:#010x}"),
            Action::Copy(to) => write!(f, "dup to {to}"),
            Action::AllowFragments => f.write_str("ip frag-off set ip frag-off & 0xbfff"),
            Action::ToLoopback => f.write_str("fwd to lo"),
            Action::ClampSegments(bytes) => write!(f, "tcp option maxseg size set {bytes}"),
            Action::TranslateSource(ip) => write!(f, "snat {} to {ip}", family([ip].into_iter())),
            Action::ReturnToIngress(ip) => {
                let (kind, source) = if *ip == Ip::V4 { ("ip", 96) } else { ("ip6", 160) };
                write!(f, "meta protocol {kind} @ll,16,32 set @nh,{source},32 & {INGRESS_BITS:#x}")
            }
            Action::Untrack => f.write_str("notrack"),
            Action::ReplacePort { sender, transport, old, new } => {
                let field = if *sender == End::Client { "dport" } else { "sport" };
                write!(f, "{transport} {field} {old} {transport} {field} set {new}")
            }
            Action::GotoOneOf(shares) => {
                let mut end = 0;
                let one = |(chain, share): &(String, usize)| {
                    let first = end;
                    end += share;
                    let range = if *share == 1 { first.to_string() } else { format!("{first}-{}", end - 1) };
                    format!("{range} : goto {chain}")
                };
                let all = shares.iter().map(one).collect::<Vec<_>>().join(", ");
                write!(f, "numgen random mod {end} vmap {{ {all} }}")
            }
        }
    }
}
