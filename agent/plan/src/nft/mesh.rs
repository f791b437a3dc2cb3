//! The rules for the routing mesh ([`crate::mesh`]): in the host's table, and on the mesh's bridge.

use shoal_common::{LinkName, MacAddr, Vtep};

use super::{Action, Addresses, Chain, End, Hook, Interface, Ip, Match, Protocol, Rule, Table, at, guard, rule};
use crate::{
    mesh, names,
    routing::{ARRIVES, RETURNS},
};

/// The traffic class of frames that the host sends into the mesh, or into an overlay. A process's packet keeps its owner after
/// encapsulation, so only the class distinguishes it from forged VXLAN. Unlike a mark, the class crosses namespaces,
/// and only a privileged socket can set it.
pub(super) const CLASS: u16 = 0x7368;

/// What the host's table must know about the mesh.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mesh {
    pub vtep: Vtep,
    /// The largest packet that crosses the mesh without fragments.
    pub room: u32,
    /// The addresses of the serving hosts. A client with one of these addresses needs SNAT, or the serving host would
    /// deliver the answer to itself.
    pub theirs: Addresses,
    /// Whether other hosts may pass connections on to this one.
    pub serves: bool,
}

pub(super) fn link() -> Interface {
    Interface::Named(mesh::link().to_string())
}

/// The chains that mark the packets of connections from other hosts, for their routing. ICMP errors of this host count
/// as answers. An answer that is routed elsewhere all the same is dropped, because it would leave in clear.
///
/// A firewall's own reverse path check, such as firewalld's, uses the mark but not the link towards the client. So the
/// client's packets are marked before it, and the answers after it.
pub(super) fn returns() -> [Chain; 4] {
    let both = |end, only: &[Match], action: Action| {
        let of = |ip| [Match::AskedAt(mesh::block(ip, false)), Match::SentBy(end), Match::Translated];
        Ip::BOTH.map(|ip| rule([&of(ip), only].concat(), action.clone())).to_vec()
    };
    let answers = || both(End::Server, &[], Action::Mark(RETURNS));
    // The kernel itself answers the probes of other hosts, so a dead daemon is not taken for a dead host.
    let probe =
        |ip| [Match::In(link()), Match::ToNet(mesh::block(ip, false)), Match::Port(Protocol::Tcp, mesh::PROBE_PORT)];
    let refusals = Ip::BOTH.map(|ip| rule(probe(ip), Action::Reset)).to_vec();
    let reset = |ip| [Match::AskedAt(mesh::block(ip, false)), Match::SentBy(End::Server), Match::Tcp];
    let resets = Ip::BOTH.map(|ip| rule(reset(ip), Action::Mark(RETURNS))).to_vec();
    [
        at(
            Hook::AfterNatPrerouting,
            "hop",
            [both(End::Client, &[], Action::Mark(RETURNS | ARRIVES)), refusals].concat(),
        ),
        at(
            Hook::LatePrerouting,
            "hop_answers",
            [answers(), both(End::Server, &[Match::NotIn(link())], Action::Mark(ARRIVES))].concat(),
        ),
        at(Hook::RouteOutput, "hop_errors", [answers(), resets].concat()),
        at(Hook::AfterNatPostrouting, "hop_strays", both(End::Server, &[Match::NotOut(link())], Action::Drop)),
    ]
}

impl Mesh {
    /// The rules that clamp the TCP MSS to the mesh's MTU. Path MTU discovery is not enough: many clients never get
    /// ICMP errors.
    pub(super) fn clamps(&self) -> [Rule; 2] {
        [(Ip::V4, 40), (Ip::V6, 60)].map(|(ip, headers)| {
            let bytes = u16::try_from(self.room - headers).unwrap_or(u16::MAX);
            rule([Match::Out(link()), Match::Of(ip), Match::Opens], Action::ClampSegments(bytes))
        })
    }

    /// The SNAT rules. A client keeps its address, unless it is on this host or on a serving one. `within` lists our
    /// links with containers.
    pub(super) fn sources(&self, within: impl Iterator<Item = Interface>) -> Vec<Rule> {
        let as_this_host = |from: Match, ip: Ip| {
            let action = if ip == Ip::of(self.vtep) { Action::TranslateSource(self.vtep) } else { Action::Masquerade };
            let family = (!matches!(from, Match::From(_))).then_some(Match::Of(ip));
            rule(Vec::from_iter([Match::Out(link()), from].into_iter().chain(family)), action)
        };
        let of_family = |ip| self.theirs.iter().copied().filter(|it| Ip::of(*it) == ip).collect::<Addresses>();
        let theirs = Ip::BOTH.into_iter().map(|ip| (of_family(ip), ip)).filter(|(these, _)| !these.is_empty());
        let mut rules: Vec<Rule> = theirs.map(|(these, ip)| as_this_host(Match::From(these), ip)).collect();
        rules.push(rule([Match::In(link())], Action::Accept));
        for from in within.map(Match::In).chain([Match::FromHere]) {
            rules.extend(Ip::BOTH.map(|ip| as_this_host(from.clone(), ip)));
        }
        rules
    }
}

/// The table of the mesh's bridge. `host` is the MAC address of the host's link. With `guards_half`, the encrypted half
/// of the mesh may not arrive in clear.
pub fn mesh(host: MacAddr, guards_half: bool) -> Table {
    let named = |link: LinkName| Interface::Named(link.to_string());
    let returning = |ip| rule([Match::FrameTo(mesh::gateway_mac())], Action::ReturnToIngress(ip));
    let mut rules = Ip::BOTH.map(returning).to_vec();
    rules.extend([Action::Classify(CLASS), Action::Accept].map(|it| rule([Match::In(named(names::uplink()))], it)));
    for ip in Ip::BOTH.into_iter().filter(|_| guards_half) {
        let encrypted = mesh::block(ip, true);
        let in_clear = |it| rule([Match::In(named(names::mesh_vxlan(false))), it], Action::Drop);
        rules.extend([Match::FromNet(encrypted), Match::ToNet(encrypted)].map(in_clear));
    }
    // Nothing crosses from one VXLAN link to the other.
    rules.push(rule([], Action::TakeIn(host)));
    guard(vec![at(Hook::BridgePrerouting, "port", rules).into()])
}
