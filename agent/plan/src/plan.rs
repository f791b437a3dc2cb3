//! The difference between two worlds, as operations in an order that works.
//!
//! A plan may be abandoned at any point. The next plan starts from what is there: it repeats nothing, and there is
//! nothing to undo.

mod tables;

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

use ipnet::IpNet;
use shoal_common::{LinkName, tunnel::PublicKey};

use crate::{
    admission, firewall, forwarding, impossible, names,
    ns::Ns,
    op::Op,
    routing, self_managed,
    shared::{self, Set, Shared},
    world::{Link, LinkKind, Namespace, Neighbour, Peer, Route, World},
};
use tables::tables;

/// The operations that make `actual` equal to `desired` in the observed namespaces. Other namespaces are not touched.
/// To create a veth pair, the namespaces of both ends must be observed.
pub fn plan(desired: &World, actual: &World, observed: &BTreeSet<Ns>) -> Vec<Op> {
    let mut steps = Steps::default();
    let mut now = actual.restrict(observed);
    let desired = &match impossible::without(desired, &now, observed) {
        Some((possible, refused)) => {
            steps.refused = refused;
            Cow::Owned(possible)
        }
        None => Cow::Borrowed(desired),
    };
    let wanted: BTreeMap<Ns, &Namespace> =
        desired.namespaces.iter().filter(|(ns, _)| observed.contains(ns)).map(|(ns, n)| (*ns, &**n)).collect();

    for (ns, want) in wanted.iter().filter(|(ns, _)| matches!(ns, Ns::Task(_))) {
        self_managed::overlook(*ns, want, &mut now);
    }
    for ns in observed {
        match (wanted.contains_key(ns), now.namespaces.contains_key(ns)) {
            (false, true) if *ns != Ns::Host => {
                steps.del_netns.push(Op::DelNetns { ns: *ns });
                now.namespaces.remove(ns);
            }
            (true, false) => {
                steps.add_netns.push(Op::AddNetns { ns: *ns });
                now.namespaces.insert(*ns, Namespace::default().into());
            }
            (true | false, true | false) => {}
        }
    }
    for (ns, want) in &wanted {
        surplus_links(*ns, want, &mut now, &mut steps);
    }
    for ns in wanted.keys() {
        missing_links(*ns, &wanted, observed, &mut now, &mut steps);
    }
    let nothing = Namespace::default();
    for (ns, want) in &wanted {
        let have = now.namespaces.get(ns).map_or(&nothing, |have| &**have);
        steps.refused.extend(want.refused.clone().map(|(link, why)| Op::Impossible { ns: *ns, link, why }));
        settings(*ns, want, have, &mut steps);
        for (name, link) in &want.links {
            if let Some(have) = have.links.get(name) {
                differences(*ns, name, link, have, &mut steps);
            }
        }
        routes(*ns, want, have, &mut steps);
        steps.hand_over.extend(self_managed::hand_over(*ns, want, have));
        tables(*ns, want, have, &mut steps);
        steps.forwarding.extend(forwarding::changes(*ns, want, have));
        let (before, after) = admission::changes(*ns, want, have);
        steps.add_barriers.extend(before);
        steps.del_barriers.extend(after);
        // Pass the links as observed, including those that this plan deletes: they show which entries of a firewalld
        // zone are ours.
        steps.firewalls.extend(firewall::changes(*ns, want, actual.namespaces.get(ns).map_or(have, |seen| seen)));
    }
    steps.in_order()
}

/// Operations by phase.
#[derive(Default)]
struct Steps {
    add_barriers: Vec<Op>,
    del_holds: Vec<Op>,
    lead_away: Vec<Op>,
    del_routes: Vec<Op>,
    del_tables: Vec<Op>,
    del_links: Vec<Op>,
    del_netns: Vec<Op>,
    add_netns: Vec<Op>,
    refused: Vec<Op>,
    add_guards: Vec<Op>,
    forwarding: Vec<Op>,
    settings: Vec<Op>,
    add_links: Vec<Op>,
    link_settings: Vec<Op>,
    attributes: Vec<Op>,
    addresses: Vec<Op>,
    up: Vec<Op>,
    lan_addresses: Vec<Op>,
    entries: Vec<Op>,
    add_routes: Vec<Op>,
    del_rules: Vec<Op>,
    hand_over: Vec<Op>,
    add_tables: Vec<Op>,
    lead_there: Vec<Op>,
    add_holds: Vec<Op>,
    forget_flows: Vec<Op>,
    del_barriers: Vec<Op>,
    firewalls: Vec<Op>,
}

impl Steps {
    /// Whether links are added to this namespace.
    fn brings_links(&self, to: Ns) -> bool {
        let other_end = |op: &Op| matches!(op, Op::AddVeth { peer_ns, .. } if *peer_ns == to);
        self.add_links.iter().any(|op| op.ns() == to || other_end(op))
    }

    fn in_order(self) -> Vec<Op> {
        [
            // A barrier exists before anything sends to its addresses, and until nothing does. So does the way back for
            // admitted packets.
            self.add_barriers,
            // A hold exists only while the table lets packets pass it.
            self.del_holds,
            // Remove the rules for old backends first: in the host's table, which leads to the sandboxes, and then in
            // the sandboxes' tables.
            self.lead_away,
            self.del_routes,
            self.del_links,
            self.del_netns,
            // Tables that separate links are deleted after the links, and added before them.
            self.del_tables,
            self.add_netns,
            self.add_guards,
            self.forwarding,
            // Sysctls come before links, because a new link inherits the defaults of its namespace.
            self.settings,
            self.refused,
            self.add_links,
            // A link's sysctls exist only after the link. They come before addresses, because an IPv6 address needs
            // IPv6 to be on.
            self.link_settings,
            self.attributes,
            self.addresses,
            self.up,
            // The probe of a LAN needs a link that is up.
            self.lan_addresses,
            self.entries,
            // Routes come after `up`, because the kernel refuses a route over a link that is down.
            self.add_routes,
            // A routing rule that moves to another priority must not be missing meanwhile.
            self.del_rules,
            self.hand_over,
            // Tables come after the FDB and neighbour entries of their new backends.
            self.add_tables,
            // The host's table comes last, because it leads to the sandboxes.
            self.lead_there,
            self.add_holds,
            // Delete conntrack entries after the new tables are in place. Otherwise the old rules would re-create them.
            self.forget_flows,
            self.del_barriers,
            // Firewalls come last, because another program may hold their lock for a while.
            self.firewalls,
        ]
        .concat()
    }
}

fn is_ours(ns: Ns, link: &LinkName) -> bool {
    match ns {
        // In the host's namespace, only our own links are observed.
        Ns::Host => true,
        Ns::Tunnel | Ns::Mesh | Ns::Trial | Ns::Sandbox(_) => true,
        // A container may create links of its own.
        Ns::Task(_) => link.as_str().starts_with("eth"),
        // The runtime and its plugins may create links there too. Ours are deleted together with their other end.
        Ns::Guest(_) => false,
    }
}

fn same_kind(want: &LinkKind, have: &LinkKind) -> bool {
    match (want, have) {
        // All links of a guest's container are in one namespace.
        (LinkKind::Veth { peer: Some((Ns::Guest(_), want)) }, LinkKind::Veth { peer: Some((Ns::Guest(_), have)) }) => {
            want == have
        }
        (LinkKind::Veth { peer: Some(want) }, LinkKind::Veth { peer: Some(have) }) => want == have,
        (LinkKind::Loose { .. }, LinkKind::Veth { .. }) => true,
        // The peer of one of the two veth links is unknown, so assume that they match.
        (LinkKind::Veth { .. }, LinkKind::Veth { .. }) => true,
        (want, have) => want == have,
    }
}

fn can_become(have: &Link, want: &Link) -> bool {
    // A link keeps the link-local address of its first MAC address, and on a LAN that one may now be another's.
    let is_renumbered = matches!(want.kind, LinkKind::Macvlan { .. }) && want.mac.is_some() && want.mac != have.mac;
    same_kind(&want.kind, &have.kind) && !is_renumbered
}

fn surplus_links(ns: Ns, want: &Namespace, now: &mut World, steps: &mut Steps) {
    let Some(have) = now.namespaces.get(&ns) else { return };
    let surplus: Vec<LinkName> = have
        .links
        .iter()
        .filter(|(name, link)| is_ours(ns, name) && !want.links.get(*name).is_some_and(|want| can_become(link, want)))
        .map(|(name, _)| name.clone())
        .collect();
    for name in surplus {
        delete(ns, &name, now, steps);
    }
}

/// Deletes a link. Also removes from `now` what the kernel deletes with it: the other end of a veth pair, and the
/// macvlan links on a VLAN link.
fn delete(ns: Ns, name: &LinkName, now: &mut World, steps: &mut Steps) {
    let gone = now.namespaces.get_mut(&ns).and_then(|n| n.links.remove(name));
    if let Some(Link { kind: LinkKind::Veth { peer: Some((peer_ns, peer)) }, .. }) = gone.as_deref()
        && let Some(n) = now.namespaces.get_mut(peer_ns)
    {
        n.links.remove(peer);
        forget(*peer_ns, n, peer);
    }
    if let Some(Link { kind: LinkKind::Vlan { .. }, .. }) = gone.as_deref() {
        let is_on_it = |link: &Shared<Link>| matches!(&link.kind, LinkKind::Macvlan { parent, .. } if parent == name);
        for task in now.namespaces.values_mut().map(|task| &mut **task) {
            task.routes.retain(|route| !task.links.get(&route.link).is_some_and(is_on_it));
            task.links.retain(|_, link| !is_on_it(link));
        }
    }
    if let Some(n) = now.namespaces.get_mut(&ns) {
        forget(ns, n, name);
    }
    steps.del_links.push(Op::DelLink { ns, link: name.clone() });
}

/// Drops the routes and sysctls that the kernel deletes together with a link.
fn forget(id: Ns, ns: &mut Namespace, link: &LinkName) {
    ns.routes.retain(|route| route.link != *link);
    if routing::link(id).as_ref() == Some(link) {
        ns.routing.retain(|part| part.via().is_none());
    }
    ns.sysctls.retain(|path, _| names::sysctl_link(path) != Some(link.as_str()));
}

fn missing_links(
    ns: Ns,
    wanted: &BTreeMap<Ns, &Namespace>,
    observed: &BTreeSet<Ns>,
    now: &mut World,
    steps: &mut Steps,
) {
    let Some(want) = wanted.get(&ns) else { return };
    for (name, link) in &want.links {
        let here = now.namespaces.get(&ns).is_some_and(|n| n.links.contains_key(name));
        match &link.kind {
            LinkKind::Bridge if !here => {
                let (mac, mtu, marked) = (link.mac, link.mtu, link.marked);
                steps.add_links.push(Op::AddBridge { ns, link: name.clone(), mac, mtu, marked });
                made(ns, name, link, now);
            }
            LinkKind::Vxlan { vni, local, port, through } if !here => {
                let (vni, local, port, through, mtu) = (*vni, *local, *port, *through, link.mtu);
                steps.add_links.push(Op::AddVxlan { ns, link: name.clone(), vni, local, port, through, mtu });
                // The kernel chooses its first MAC address.
                made(ns, name, &Link::new(link.kind.clone(), mtu), now);
            }
            LinkKind::Wireguard { port } if !here => {
                steps.add_links.push(Op::AddWireguard { ns, link: name.clone(), port: *port, mtu: link.mtu });
                made(ns, name, link, now);
            }
            LinkKind::Veth { peer: Some((peer_ns, peer)) } if makes_pairs(ns, *peer_ns) => {
                let there = if observed.contains(peer_ns) {
                    now.namespaces.get(peer_ns).is_some_and(|n| n.links.contains_key(peer))
                } else {
                    here
                };
                if here && there {
                    continue;
                }
                if here {
                    delete(ns, name, now, steps);
                }
                // If the guest's runtime has a link of this name, leave it. Adding our link then fails.
                if there && is_ours(*peer_ns, peer) {
                    delete(*peer_ns, peer, now, steps);
                }
                let peer_mac = wanted.get(peer_ns).and_then(|n| n.links.get(peer)).and_then(|l| l.mac);
                steps.add_links.push(Op::AddVeth {
                    ns,
                    link: name.clone(),
                    mtu: link.mtu,
                    mac: link.mac,
                    peer_ns: *peer_ns,
                    peer: peer.clone(),
                    peer_mac,
                });
                made(ns, name, link, now);
                if let Some(there) = now.namespaces.get_mut(peer_ns).and_then(|n| n.links.get_mut(peer)) {
                    there.mac = peer_mac;
                }
            }
            LinkKind::Loose { end } if !here => {
                steps.add_links.push(Op::AddVeth {
                    ns,
                    link: name.clone(),
                    mtu: link.mtu,
                    mac: link.mac,
                    peer_ns: Ns::Host,
                    peer: end.clone(),
                    // The bridge has an entry for the container's address at this port.
                    peer_mac: link.bridge_fdb.iter().next().copied(),
                });
                made(ns, name, link, now);
            }
            LinkKind::Macvlan { parent, mode } if !here => {
                let (parent, mode, mac, mtu) = (parent.clone(), *mode, link.mac, link.mtu);
                steps.add_links.push(Op::AddMacvlan { ns, link: name.clone(), parent, mode, mac, mtu });
                made(ns, name, link, now);
            }
            LinkKind::Vlan { parent, id } if !here => {
                let (parent, id, mtu) = (parent.clone(), *id, link.mtu);
                steps.add_links.push(Op::AddVlan { ns, link: name.clone(), parent, id, mtu });
                made(ns, name, link, now);
            }
            LinkKind::Bridge
            | LinkKind::Vxlan { .. }
            | LinkKind::Wireguard { .. }
            | LinkKind::Veth { .. }
            | LinkKind::Loose { .. }
            | LinkKind::Macvlan { .. }
            | LinkKind::Vlan { .. }
            | LinkKind::Other(_) => {}
        }
    }
}

/// Whether a veth pair is created from its end in `ns`. That is the bridge's end, or the sandbox's end of an uplink.
fn makes_pairs(ns: Ns, peer: Ns) -> bool {
    matches!((ns, peer), (Ns::Mesh | Ns::Sandbox(_), _) | (Ns::Host, Ns::Task(_) | Ns::Guest(_)))
}

/// Records a link as the kernel creates it: down, without addresses.
fn made(ns: Ns, name: &LinkName, link: &Link, now: &mut World) {
    let fresh = |kind: LinkKind| Link { up: false, mac: link.mac, marked: link.marked, ..Link::new(kind, link.mtu) };
    if let Some(n) = now.namespaces.get_mut(&ns) {
        n.links.insert(name.clone(), fresh(link.kind.clone()).into());
    }
    if let LinkKind::Veth { peer: Some((peer_ns, peer)) } = &link.kind
        && let Some(n) = now.namespaces.get_mut(peer_ns)
    {
        let kind = LinkKind::Veth { peer: Some((ns, name.clone())) };
        n.links.insert(peer.clone(), Link { up: false, ..Link::new(kind, link.mtu) }.into());
    }
}

fn settings(ns: Ns, want: &Namespace, have: &Namespace, steps: &mut Steps) {
    for (path, value) in want.sysctls.iter().filter(|(path, value)| have.sysctls.get(*path) != Some(value)) {
        let of_link = names::sysctl_link(path).is_some();
        let step = if of_link { &mut steps.link_settings } else { &mut steps.settings };
        step.push(Op::SetSysctl { ns, path: path.clone(), value: value.clone() });
    }
    if want.loopback_up && !have.loopback_up && ns != Ns::Host {
        steps.settings.push(Op::LoopbackUp { ns });
    }
}

fn differences(ns: Ns, name: &LinkName, want: &Link, have: &Link, steps: &mut Steps) {
    let link = || name.clone();
    if want.marked && !have.marked {
        steps.attributes.push(Op::Mark { ns, link: link() });
    }
    // Other plugins of a guest's runtime may change its link, so do not undo that.
    let is_settled = matches!(ns, Ns::Guest(_));
    if let Some(mac) = want.mac
        && have.mac != Some(mac)
        && !is_settled
    {
        steps.attributes.push(Op::SetMac { ns, link: link(), mac });
    }
    if want.mtu != have.mtu && !is_settled {
        steps.attributes.push(Op::SetMtu { ns, link: link(), mtu: want.mtu });
    }
    if want.master != have.master {
        steps.attributes.push(Op::SetMaster { ns, link: link(), master: want.master.clone() });
    }
    // A port that changes its bridge gets the kernel's default flags.
    let port_now = if want.master == have.master { have.port } else { Default::default() };
    if want.master.is_some() && want.port != port_now {
        steps.attributes.push(Op::SetPort { ns, link: link(), port: want.port });
    }
    // An IPv4 address gets its new prefix first. Without the address, the kernel would delete the link's routes.
    let stays = |old: &&IpNet| old.addr().is_ipv4() && want.addresses.iter().any(|new| new.addr() == old.addr());
    let (last, first): (Vec<_>, Vec<_>) =
        have.addresses.difference(&want.addresses).filter(|_| !is_settled).partition(stays);
    let deletion = |address: &IpNet| Op::DelAddress { ns, link: link(), address: *address };
    steps.addresses.extend(first.into_iter().map(deletion));
    for address in want.addresses.difference(&have.addresses) {
        if let LinkKind::Macvlan { parent, .. } = &want.kind {
            steps.lan_addresses.push(Op::AddLanAddress { ns, link: link(), parent: parent.clone(), address: *address });
        } else {
            steps.addresses.push(Op::AddAddress { ns, link: link(), address: *address });
        }
    }
    steps.addresses.extend(last.into_iter().map(deletion));
    if want.up != have.up {
        steps.up.push(Op::SetUp { ns, link: link(), up: want.up });
    }
    let (gone, come) = shared::differences(&have.fdb, &want.fdb);
    steps.entries.extend(gone.into_iter().map(|entry| Op::DelFdb { ns, link: link(), entry }));
    steps.entries.extend(come.into_iter().map(|entry| Op::AddFdb { ns, link: link(), entry }));
    let bridge_fdb_now = if want.master == have.master { &have.bridge_fdb } else { &Set::new() };
    let (gone, come) = shared::differences(bridge_fdb_now, &want.bridge_fdb);
    steps.entries.extend(gone.into_iter().map(|mac| Op::DelBridgeFdb { ns, link: link(), mac }));
    steps.entries.extend(come.into_iter().map(|mac| Op::AddBridgeFdb { ns, link: link(), mac }));
    let (gone, come) = shared::differences(&have.neighbours, &want.neighbours);
    let is_replaced = |old: &Neighbour| come.iter().any(|new| new.ip == old.ip);
    let gone = gone.iter().filter(|old| !is_replaced(old));
    steps.entries.extend(gone.map(|old| Op::DelNeighbour { ns, link: link(), ip: old.ip }));
    steps.entries.extend(come.iter().map(|entry| Op::SetNeighbour { ns, link: link(), entry: *entry }));
    peers(ns, name, want, have, steps);
}

fn peers(ns: Ns, name: &LinkName, want: &Link, have: &Link, steps: &mut Steps) {
    let (gone, come) = shared::differences(&have.peers, &want.peers);
    let (had, has) = (by_key(&gone), by_key(&come));
    // Do not reset the endpoint of a peer that answers from another of its addresses, or that is behind NAT.
    let is_reached = |new: &Peer| {
        (have.answering.contains(&new.key) || want.roaming.contains(&new.key))
            && had.get(&new.key).is_some_and(|old| Peer { at: new.at, ..**old } == *new)
    };
    let stays = |key: &PublicKey| has.contains_key(key);
    let gone: Vec<PublicKey> = gone.iter().map(|old| old.key).filter(|key| !stays(key)).collect();
    let come: Vec<Peer> = come.iter().filter(|new| !is_reached(new)).copied().collect();
    if !gone.is_empty() || !come.is_empty() {
        steps.entries.push(Op::SetPeers { ns, link: name.clone(), gone, come });
    }
}

fn by_key(peers: &[Peer]) -> BTreeMap<PublicKey, &Peer> {
    peers.iter().map(|peer| (peer.key, peer)).collect()
}

fn routes(ns: Ns, want: &Namespace, have: &Namespace, steps: &mut Steps) {
    if have.routing != want.routing
        && let Some(link) = routing::link(ns)
    {
        for old in have.routing.difference(&want.routing) {
            let step = match old.via() {
                Some(_) => &mut steps.del_routes,
                None if old.is_barrier() => &mut steps.del_barriers,
                None if old.needs_table() => &mut steps.del_holds,
                None => &mut steps.del_rules,
            };
            step.push(Op::DelRouting { ns, link: link.clone(), routing: old.clone() });
        }
        for new in want.routing.difference(&have.routing) {
            let step = match new {
                _ if new.is_barrier() => &mut steps.add_barriers,
                _ if new.needs_table() => &mut steps.add_holds,
                _ => &mut steps.add_routes,
            };
            step.push(Op::AddRouting { ns, link: link.clone(), routing: new.clone() });
        }
    }
    // The main routing table belongs to the host's operator. Barriers aside, we delete no route there, and add
    // only those of host access.
    let is_replaced = |old: &&Route| want.routes.iter().any(|new| new.to == old.to);
    let gone = have.routes.difference(&want.routes).filter(|old| ns != Ns::Host && is_ours(ns, &old.link));
    for route in gone.filter(|old| !is_replaced(old)) {
        steps.del_routes.push(Op::DelRoute { ns, route: route.clone() });
    }
    // A guest may have got a default route from another plugin.
    let is_there = |new: &&Route| matches!(ns, Ns::Guest(_)) && have.routes.iter().any(|old| old.to == new.to);
    for route in want.routes.difference(&have.routes).filter(|new| !is_there(new)) {
        steps.add_routes.push(Op::AddRoute { ns, route: route.clone() });
    }
}
