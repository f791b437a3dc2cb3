//! The host's own table: separates bridges, translates outgoing and published connections, and accepts VXLAN only from
//! the kernels of a network's hosts.

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use shoal_common::Vni;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv6Addr, SocketAddr},
};

use super::{
    Access, Action, Addresses, Admission, Balanced, End, Flows, Hook, Interface, Ip, Match, Mesh, Protocol,
    Publication, Rule, Table, admission, at, backend, balance, link_local, mesh, publish, rule, table,
};
use crate::{
    listen::{PROXIED_CLASS, PROXIED_SOURCE},
    names,
    routing::{ARRIVES, others::SourceTable},
    shared::{Set, Shared},
    transit::{OWN_PROGRAMS, Transit},
};

/// What the host's table is made from.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostRules {
    pub vxlan: Option<Vxlan>,
    /// The bridges, by the name of their link.
    pub bridges: BTreeMap<String, Bridge>,
    pub ports: Shared<Vec<Publication>>,
    pub admission: Admission,
    pub detours: Shared<Detours>,
    /// The ports of sandboxes that only routes use. They are of IPv4.
    pub route_entrances: Shared<BTreeSet<SocketAddr>>,
    /// The routing tables that the host chooses by a packet's source address.
    pub source_tables: Vec<SourceTable>,
    /// Published ports of services.
    pub ingress: Shared<Vec<Balanced>>,
    /// `None` if this host sends nothing through the routing mesh, and receives nothing.
    pub mesh: Option<Mesh>,
    /// Links over which connections from the host to 127.0.0.1 reach a container.
    pub loopback: BTreeSet<String>,
    /// The address blocks of the sandboxes' uplinks.
    pub transits: BTreeSet<IpNet>,
    /// Whether the host has a link of its own on an overlay.
    pub has_access: bool,
    /// The subnets of the overlays with host access on which the host has no such link.
    pub out_of_reach: BTreeSet<IpNet>,
    /// The addresses of the containers that reach no link-local address.
    pub kept_from_link_local: Addresses,
    /// Set if routing rules [hold back](crate::routing::hold) packets without a mark: the IPv4 blocks that they hide.
    pub held: Option<BTreeSet<IpNet>>,
    /// Whether this kernel supports our own timeout for idle connections ([`super::idle`]).
    pub keeps_idle: bool,
}

/// Connections to published ports whose answers would bypass this host, because the container takes the client for a
/// neighbour. For each of the container's subnets, it has the targets on this host. A prefix of length 0 has
/// the targets whose connections are all masqueraded: those of routes on bridges, and of containers whose default route is a macvlan.
pub type Detours = BTreeMap<IpNet, BTreeSet<SocketAddr>>;

/// Who may send VXLAN to the cluster's port, and for which network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Vxlan {
    pub port: u16,
    /// The other hosts of each overlay on this host.
    pub peers: BTreeSet<(IpAddr, Vni)>,
    /// Whether there is an overlay on this host. Without one, the port may belong to another program.
    pub overlays: bool,
    /// The address at which this host sends and receives VXLAN, if those packets can skip conntrack. Otherwise each
    /// inner connection would add an outer entry in each direction.
    pub untracked: Option<IpAddr>,
    /// If WireGuard has the port, the address from which it must send. It checks its packets itself, and no host accepts
    /// VXLAN there.
    pub tunnel_from: Option<IpAddr>,
}

/// What the host's table must know about a bridge.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bridge {
    pub subnets: BTreeSet<IpNet>,
    /// Whether the network is closed to all outside traffic.
    pub internal: bool,
    /// Whether its containers can reach one another.
    pub icc: bool,
    /// Whether packets that leave over another link get the host's address.
    pub masquerade: bool,
    /// The addresses of each team's containers, and of root's, if the bridge keeps several of them apart.
    pub teams: Vec<Addresses>,
}

impl Bridge {
    /// Whether all of its containers can reach one another without the host.
    fn is_open(&self) -> bool {
        self.icc && self.teams.is_empty()
    }
}

/// The table. The caller adds the backends that are alive, which change more often than the rules.
pub fn host(of: &HostRules) -> Table {
    let mut chains = Vec::new();
    if of.publishes() {
        let rules = |local| {
            let mut rules = [publish(&of.ports, local), balance(&of.ingress, local)].concat();
            // Each of these rules translates a new connection, so each must tag it.
            rules.iter_mut().filter(|_| of.keeps_idle).for_each(|rule| rule.matches.push(Match::Tag));
            let gate = || admission::gate(&of.admission, &of.ports, &of.ingress, of.bridges.keys().cloned().collect());
            [of.left_to_listeners(), if local { Vec::new() } else { gate() }, rules].concat()
        };
        chains.push(at(Hook::NatPrerouting, "pre", rules(false)));
        chains.push(at(Hook::NatOutput, "out", rules(true)));
    }
    chains.extend([
        at(Hook::FilterForward, "forward", forward(of)),
        at(Hook::NatPostrouting, "post", post(of)),
        at(Hook::FilterInput, "in", input(of)),
    ]);
    chains.extend(of.mesh.iter().filter(|mesh| mesh.serves).flat_map(|_| mesh::returns()));
    chains.extend(link_local::refused(&of.kept_from_link_local));
    chains.extend(of.held.iter().map(|hidden| at(Hook::LatePrerouting, "release", release(of, hidden))));
    let pools: BTreeSet<IpNet> =
        of.bridges.values().flat_map(|bridge| &bridge.subnets).chain(&of.transits).copied().collect();
    if of.publishes() && !of.source_tables.is_empty() {
        chains.push(at(Hook::LatePrerouting, "answers", answers(&of.source_tables, &pools)));
    }
    if let Some((vxlan, own)) = of.vxlan.as_ref().and_then(|vxlan| Some((vxlan, vxlan.untracked?))) {
        let untrack = |own| vec![rule([vxlan.port(), own], Action::Untrack)];
        chains.push(at(Hook::RawPrerouting, "outer_in", untrack(Match::To([own].into()))));
        chains.push(at(Hook::RawOutput, "outer_out", untrack(Match::From([own].into()))));
    }
    // The host's own processes must not send VXLAN either, not even to this host. Otherwise an unprivileged user could
    // write into every network.
    let mut sent = [misled(of), tags(of, Direction::Out)].concat();
    if let Some(vxlan) = of.vxlan.as_ref().filter(|vxlan| vxlan.tunnel_from.is_none()) {
        sent.extend((of.mesh.is_some() || of.has_access).then(|| rule([Match::Class(mesh::CLASS)], Action::Accept)));
        sent.push(rule([vxlan.port(), Match::FromProcess], Action::Drop));
    }
    if !sent.is_empty() {
        chains.push(at(Hook::FilterOutput, "send", sent));
    }
    let backends = of.ports.iter().map(|p| p.to).chain(of.ingress.iter().flat_map(|p| p.to.iter().copied()));
    let of_services = of.ingress.iter().filter_map(|port| match port.access {
        Access::Open => Some((port.transport, port.port, None)),
        Access::At(ip) => Some((port.transport, port.port, Some(ip))),
        Access::Mesh(_) => None,
    });
    let relayed =
        of.ingress.iter().filter(|port| port.access == Access::Open).map(|it| (it.transport, it.port)).collect();
    let open = of.ports.iter().map(|port| (port.transport, port.port, port.host_ip)).chain(of_services).collect();
    table(chains, backends.map(backend).collect(), Flows { alive: Set::new(), pools, open, relayed })
}

/// Marks the answers of published ports for the table of the address that the client has asked. Such a table has no route
/// to a container, so answers to `pools` keep their way.
fn answers(tables: &[SourceTable], pools: &BTreeSet<IpNet>) -> Vec<Rule> {
    let mut rules = Vec::from_iter(pools.iter().map(|pool| rule([Match::ToNet(*pool)], Action::Accept)));
    for table in tables {
        for block in &table.sources {
            let matches = [Match::AskedAt(*block), Match::SentBy(End::Server), Match::Translated];
            rules.extend([Action::Mark(table.mark), Action::Accept].map(|action| rule(matches.clone(), action)));
        }
    }
    rules
}

/// Gets the containers' packets past the [hold](crate::routing::hold). A packet with a mark keeps it as it is, because
/// another program's rule may compare all of its bits.
fn release(of: &HostRules, hidden: &BTreeSet<IpNet>) -> Vec<Rule> {
    let mark = || Action::Mark(ARRIVES);
    let mut rules = Vec::from_iter(hidden.iter().map(|block| rule([Match::ToNet(*block), Match::Unmarked], mark())));
    rules.push(rule([Match::In(mesh::link())], Action::Accept));
    let leaving = |from| rule([Match::In(from), Match::Unmarked], mark());
    rules.push(leaving(uplinks()));
    rules.extend(about(of.which(|_| true), |these| leaving(Interface::OneOf(these))));
    rules
}

fn uplinks() -> Interface {
    Interface::Prefixed(names::HOST_LINK_PREFIX.to_owned())
}

fn access_links() -> Interface {
    Interface::Prefixed(names::ACCESS_PREFIX.to_owned())
}

impl Vxlan {
    fn port(&self) -> Match {
        Match::Port(Protocol::Udp, self.port)
    }
}

impl HostRules {
    fn has_overlays(&self) -> bool {
        self.vxlan.as_ref().is_some_and(|vxlan| vxlan.overlays)
    }

    fn publishes(&self) -> bool {
        !self.ports.is_empty() || !self.ingress.is_empty() || self.mesh.is_some()
    }

    /// A router forwards no packet with a link-local address (RFC 4291 §2.5.6), so these connections stay untranslated.
    fn left_to_listeners(&self) -> Vec<Rule> {
        let mut targets = self.ports.iter().map(|port| &port.to).chain(self.ingress.iter().flat_map(|port| &port.to));
        let link_local = IpNet::V6(Ipv6Net::new_assert(Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 0), 10));
        let rules = [Match::FromNet(link_local), Match::ToNet(link_local)].map(|it| rule([it], Action::Accept));
        if targets.any(SocketAddr::is_ipv6) { rules.into() } else { Vec::new() }
    }

    /// The names of the bridges that satisfy the predicate `holds`.
    fn which(&self, holds: impl Fn(&Bridge) -> bool) -> BTreeSet<String> {
        self.bridges.iter().filter(|(_, bridge)| holds(bridge)).map(|(name, _)| name.clone()).collect()
    }
}

/// The targets of published ports that are on this host.
pub(crate) fn targets_here(
    ports: &[Publication],
    ingress: &[Balanced],
) -> impl Iterator<Item = (Protocol, SocketAddr)> {
    let balanced = ingress.iter().filter(|port| !port.elsewhere);
    let balanced = balanced.flat_map(|port| port.to.iter().map(|to| (port.transport, *to)));
    ports.iter().map(|port| (port.transport, port.to)).chain(balanced)
}

/// The rule for these bridges, unless there are none.
fn about(these: BTreeSet<String>, made: impl FnOnce(BTreeSet<String>) -> Rule) -> Option<Rule> {
    (!these.is_empty()).then(|| made(these))
}

#[derive(Clone, Copy)]
enum Direction {
    In,
    Out,
}

/// Tags new TCP connections over our links, so that conntrack keeps them while they are idle. If conntrack forgot one,
/// its answers would find no receiver, or would be dropped as new connections.
fn tags(of: &HostRules, direction: Direction) -> Vec<Rule> {
    let tag = |by: Interface| {
        let by = match direction {
            Direction::In => Match::In(by),
            Direction::Out => Match::Out(by),
        };
        rule([by, Match::Fresh, Match::Tcp], Action::Tag)
    };
    let bridges = about(of.which(|_| true), |these| tag(Interface::OneOf(these)));
    let all = bridges.into_iter().chain(of.has_overlays().then(|| tag(uplinks())));
    all.filter(|_| of.keeps_idle).collect()
}

/// Drops what another program, such as kube-proxy, has translated for an overlay that this host is not on. It would take the
/// default route, unencrypted.
fn misled(of: &HostRules) -> Vec<Rule> {
    of.out_of_reach.iter().map(|net| rule([Match::Translated, Match::ToNet(*net)], Action::Drop)).collect()
}

/// The rules for forwarded packets. With br_netfilter, they also see frames that only cross a bridge.
fn forward(of: &HostRules) -> Vec<Rule> {
    let bridges = || of.which(|_| true);
    let into = |these| rule([Match::Out(Interface::OneOf(these))], Action::Drop);
    let is_stateful = !of.bridges.is_empty() || of.has_overlays() || of.publishes();
    let mut rules = misled(of);
    rules.extend(of.mesh.iter().flat_map(Mesh::clamps));
    // Accept established TCP early. That is most packets, and no later rule would tag or drop them.
    rules.extend(is_stateful.then(|| rule([Match::UnderWay, Match::Tcp], Action::Accept)));
    rules.extend([tags(of, Direction::In), tags(of, Direction::Out)].concat());
    rules.extend(of.bridges.iter().flat_map(|(name, bridge)| between_teams(name, &bridge.teams)));
    rules.extend(about(of.which(|b| b.icc), |these| rule([Match::Within(these)], Action::Accept)));
    // An invalid packet is not translated, so it would leave with the address of a container.
    let invalid = |from| rule([Match::In(from), Match::Invalid], Action::Drop);
    rules.extend(about(of.which(|b| b.masquerade), |these| invalid(Interface::OneOf(these))));
    rules.extend(of.has_overlays().then(|| invalid(uplinks())));
    // Only kernels may encapsulate. VXLAN that a container sends through this host is masqueraded to the host's
    // address, which the other hosts trust (CVE-2023-28840). This rule must come before the one for established
    // connections, because such a flow soon counts as one.
    if let Some(vxlan) = &of.vxlan {
        let forged = |from| rule([Match::In(from), vxlan.port()], Action::Drop);
        rules.extend(about(bridges(), |these| forged(Interface::OneOf(these))));
        rules.extend(vxlan.overlays.then(|| forged(uplinks())));
    }
    // Only this host's last translation may give a packet the source that a sandbox shows as its gateway.
    if of.has_overlays() && of.publishes() {
        rules.extend(OWN_PROGRAMS.map(|own| rule([Match::From([own].into()), Match::Out(uplinks())], Action::Drop)));
    }
    if is_stateful {
        rules.push(rule([Match::UnderWay], Action::Accept));
        // A container must not use the host's address on its overlay as a gateway.
        rules.extend(of.has_access.then(|| rule([Match::In(access_links())], Action::Drop)));
        let internal = || of.which(|b| b.internal);
        rules.extend(about(internal(), |these| rule([Match::In(Interface::OneOf(these))], Action::Drop)));
        rules.extend(about(internal(), into));
        // Published ports are open to everybody, and so is what another program has translated. Nothing else that the host
        // forwards enters a network.
        rules.push(rule([Match::Translated], Action::Accept));
        rules.extend(about(bridges(), into));
        rules.extend(of.has_overlays().then(|| rule([Match::Out(uplinks())], Action::Drop)));
    }
    if of.mesh.is_some() {
        rules.extend([Match::In(mesh::link()), Match::Out(mesh::link())].map(|it| rule([it], Action::Drop)));
    }
    rules
}

/// The bridge's own table drops the frames between teams. These rules drop what a container sends to another team by way
/// of the host, unless that goes to a published port.
fn between_teams(bridge: &str, teams: &[Addresses]) -> Vec<Rule> {
    let within = || Match::Within([bridge.to_owned()].into());
    let mut rules = Vec::from_iter((!teams.is_empty()).then(|| rule([within(), Match::Translated], Action::Accept)));
    for (own, is_v4) in teams.iter().flat_map(|own| [(own, true), (own, false)]) {
        let of_family = |ip: &&IpAddr| ip.is_ipv4() == is_v4;
        let from: Addresses = own.iter().filter(of_family).copied().collect();
        let to: Addresses = teams.iter().flatten().filter(of_family).filter(|ip| !own.contains(ip)).copied().collect();
        if !from.is_empty() && !to.is_empty() {
            rules.push(rule([within(), Match::From(from), Match::To(to)], Action::Drop));
        }
    }
    rules
}

fn post(of: &HostRules) -> Vec<Rule> {
    // Answers find this host only by its own address on the overlay.
    let mut rules = Vec::from_iter(of.has_access.then(|| rule([Match::Out(access_links())], Action::Masquerade)));
    // WireGuard takes its source from the route, and other hosts' firewalls may admit only the advertised address.
    if let Some((vxlan, own)) = of.vxlan.as_ref().and_then(|vxlan| Some((vxlan, vxlan.tunnel_from?))) {
        rules.push(rule([Match::Of(Ip::of(own)), vxlan.port(), Match::FromHere], Action::TranslateSource(own)));
    }
    rules.extend(proxied(of));
    // The answer of a host that is reached at its published port must return through this host.
    let elsewhere = of.ingress.iter().filter(|port| port.elsewhere).flat_map(|port| &port.to).map(SocketAddr::ip);
    let (v4, v6): (Addresses, Addresses) =
        elsewhere.filter(|ip| !crate::mesh::contains(*ip)).partition(IpAddr::is_ipv4);
    let hosts = [v4, v6].into_iter().filter(|hosts| !hosts.is_empty());
    rules.extend(hosts.map(|hosts| rule([Match::Translated, Match::To(hosts)], Action::Masquerade)));
    if !of.route_entrances.is_empty() {
        let [own, _] = OWN_PROGRAMS;
        let entrances = Match::ToOneOf(BTreeSet::clone(&of.route_entrances));
        rules.push(rule([Match::Translated, Match::Tcp, entrances], Action::TranslateSource(own)));
    }
    rules.extend(of.detours.iter().map(|(subnet, to)| {
        let from = (subnet.prefix_len() > 0).then_some(Match::FromNet(*subnet));
        let matches = [Match::Translated].into_iter().chain(from).chain([Match::ToOneOf(to.clone())]);
        rule(Vec::from_iter(matches), Action::Masquerade)
    }));
    if let Some(mesh) = &of.mesh {
        let bridges = Some(of.which(|_| true)).filter(|these| !these.is_empty()).map(Interface::OneOf);
        rules.extend(mesh.sources(bridges.into_iter().chain([uplinks()])));
    }
    // Hairpin NAT: if a container connects to itself or to a neighbour through the host's address, the answers would
    // bypass the translation. So a connection to itself, or to a neighbour that it may not reach directly, is
    // masqueraded. The answers of other neighbours are sent to the host (`nft::ports`). The rules match addresses,
    // because with br_netfilter such a packet does not show through which link it came in.
    if of.publishes() {
        let (v4, v6): (Addresses, Addresses) =
            targets_here(&of.ports, &of.ingress).map(|(_, to)| to.ip()).partition(IpAddr::is_ipv4);
        let themselves = [v4, v6].into_iter().filter(|these| !these.is_empty());
        rules.extend(themselves.map(|all| rule([Match::Translated, Match::ToItself(all)], Action::Masquerade)));
        let within = of.bridges.iter().filter(|(_, bridge)| !bridge.internal);
        let hairpin = |name: &String, subnet: &IpNet, is_open: bool| {
            let within = [Match::FromNet(*subnet), Match::Out(Interface::Named(name.clone()))];
            let (first, action) = match is_open {
                true => (vec![Match::Translated, Match::HasPorts], Action::MarkByPort),
                false => (vec![Match::Translated], Action::Masquerade),
            };
            rule([first, within.into()].concat(), action)
        };
        rules.extend(within.flat_map(|(name, b)| b.subnets.iter().map(|net| hairpin(name, net, b.is_open()))));
    }
    rules.extend(about(of.which(|b| b.masquerade), |these| rule([Match::Within(these)], Action::Accept)));
    // Containers on another network answer through this host anyway. So they may see the client's address.
    if of.publishes() {
        let open = || of.which(|b| !b.internal);
        let elsewhere = [Some(Interface::OneOf(open())), of.has_overlays().then(uplinks)];
        rules.extend(elsewhere.into_iter().flatten().filter_map(|out| {
            let shown =
                |these| rule([Match::Translated, Match::In(Interface::OneOf(these)), Match::Out(out)], Action::Accept);
            about(open(), shown)
        }));
    }
    let out = |these| rule([Match::In(Interface::OneOf(these))], Action::Masquerade);
    rules.extend(about(of.which(|b| b.masquerade), out));
    if of.has_overlays() && of.publishes() {
        // Masquerade containers on overlays that connect to themselves or to others through the host's address.
        rules.push(rule([Match::Translated, Match::In(uplinks())], Action::Masquerade));
    }
    if of.has_overlays() {
        rules.push(rule([Match::In(uplinks()), Match::NotOut(uplinks())], Action::Masquerade));
    }
    rules.extend(own_programs(of));
    // Masquerade connections from 127.0.0.1, because a container could not answer to that address.
    let itself = |these| rule([Match::FromNet(loopback()), Match::Out(Interface::OneOf(these))], Action::Masquerade);
    rules.extend(about(of.loopback.clone(), itself));
    rules
}

/// Gives the connections of this host's programs to an overlay the source that its sandbox shows as the gateway. Applications
/// believe only proxies with private addresses. A listener that speaks for another machine is no such program.
fn own_programs(of: &HostRules) -> Vec<Rule> {
    if !of.has_overlays() || !of.publishes() {
        return Vec::new();
    }
    let ([transit4, transit6], [own4, own6]) = (Transit::used_blocks(), OWN_PROGRAMS);
    let mut rules = Vec::new();
    for (from, own) in [(loopback(), own4), (transit4, own4), (transit6, own6)] {
        let matches = [Match::FromNet(from), Match::Out(uplinks()), Match::FromProcess, Match::NotClass(PROXIED_CLASS)];
        rules.push(rule(matches, Action::TranslateSource(own)));
    }
    rules
}

/// Gives the clients that a listener proxies their source, unless the container would answer that address past this host.
fn proxied(of: &HostRules) -> Vec<Rule> {
    if !of.publishes() {
        return Vec::new();
    }
    let class = || Match::Class(PROXIED_CLASS);
    let detoured = of.detours.get(&IpNet::V4(Ipv4Net::default())).cloned();
    let mut rules = Vec::from_iter(detoured.map(|to| rule([class(), Match::ToOneOf(to)], Action::Accept)));
    let towards =
        |to| rule([class(), Match::Out(to), Match::Of(Ip::V4)], Action::TranslateSource(PROXIED_SOURCE.into()));
    rules.extend(of.has_overlays().then(|| towards(uplinks())));
    rules.extend(about(of.which(|_| true), |these| towards(Interface::OneOf(these))));
    rules
}

fn loopback() -> IpNet {
    IpNet::V4(Ipv4Net::new_assert([127, 0, 0, 0].into(), 8))
}

fn input(of: &HostRules) -> Vec<Rule> {
    let mut rules = Vec::new();
    // The `loopback` links accept packets to 127.0.0.0/8, so that answers can return. Drop all other packets to that block.
    let to_loopback =
        |these| rule([Match::In(Interface::OneOf(these)), Match::ToNet(loopback()), Match::Fresh], Action::Drop);
    rules.extend(about(of.loopback.clone(), to_loopback));
    rules.extend(of.mesh.is_some().then(|| rule([Match::In(mesh::link()), Match::Fresh], Action::Drop)));
    // Host access leads one way. Otherwise containers would reach the ports of other hosts, past the firewalls between them.
    if of.has_access {
        let needed = [Match::UnderWay, Match::FindsNeighbours];
        rules.extend(needed.map(|it| rule([Match::In(access_links()), it], Action::Accept)));
        rules.push(rule([Match::In(access_links())], Action::Drop));
    }
    // VXLAN of a network is accepted only from the other hosts of that network. This host's own address is not among
    // them, because it sends nothing to itself.
    if let Some(vxlan) = of.vxlan.as_ref().filter(|vxlan| vxlan.overlays && vxlan.tunnel_from.is_none()) {
        let (v4, v6): (BTreeSet<_>, BTreeSet<_>) = vxlan.peers.iter().copied().partition(|(ip, _)| ip.is_ipv4());
        let known = [v4, v6].into_iter().filter(|these| !these.is_empty());
        rules.extend(known.map(|these| rule([vxlan.port(), Match::VxlanFrom(these)], Action::Accept)));
        rules.push(rule([vxlan.port()], Action::Drop));
    }
    // Containers on an internal network can reach no service of this host, such as the managers' port, at any of its
    // addresses. They may resolve their gateway, and answer when this host connects to them.
    let internal = || of.which(|bridge| bridge.internal);
    for needed in [Match::UnderWay, Match::FindsNeighbours] {
        rules.extend(about(internal(), |these| {
            rule([Match::In(Interface::OneOf(these)), needed.clone()], Action::Accept)
        }));
    }
    rules.extend(about(internal(), |these| rule([Match::In(Interface::OneOf(these))], Action::Drop)));
    rules
}
