//! Our nftables tables: what is in each, as text and as values, and the digest by which an observer recognises them.

mod admission;
mod bridge;
mod edit;
mod forward;
mod host;
mod link_local;
mod mesh;
mod policy;
pub(crate) mod rule;
mod sandbox;
mod table;
mod task;
mod text;
mod tunnel;

use data_encoding::HEXLOWER;
use ipnet::IpNet;
use sha2::{Digest, Sha256};
use shoal_common::LinkName;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, SocketAddr},
};

pub use crate::ip::Ip;
pub use admission::{Admission, REENTRY_PRIORITY, allow_fragments, readmit, reentry_mark};
pub use bridge::{Port, narrowing, port, ports};
pub use edit::{Edit, edits};
pub use forward::{Forward, forward};
pub(crate) use host::targets_here;
pub use host::{Bridge, Detours, HostRules, Vxlan, host};
pub use mesh::{Mesh, mesh};
pub use policy::{Peers, Permits, only_ip, permitted, policy};
pub use rule::{
    Action, Addresses, Chain, DROPS_BYTES, DROPS_GROUP, End, Entry, Family, HALF_CLOSED, Hook, IDLE, IDLE_POLICY,
    Interface, Key, Map, Match, Protocol, RETURN_PORTS, Receiver, Rule, TAG, vni_halves,
};
pub(crate) use sandbox::whole;
pub use sandbox::{Backends, Sandbox, Vip, hops, one_of, sandbox};
pub use table::{Backend, Flow, Flows, Table};
pub use task::{guest, resolver_of, task};
pub use tunnel::tunnel;

use crate::shared::{Set, Shared};

/// The whole table, as input for `nft -f`. nft 1.0.6 needs one statement per line.
pub fn text(family: Family, chains: &[Shared<Chain>]) -> String {
    let policy = if has_policy(chains) { idle_policy() } else { String::new() };
    let chained = chains.iter().map(|chain| chain.to_string()).collect::<String>();
    let mapped = maps(chains).into_iter().map(|map| text::map(map, chains)).collect::<String>();
    format!("table {family} {} {{\n{policy}{mapped}{chained}}}\n", family.table())
}

/// The maps that rules use, which the table must then contain.
pub fn maps(chains: &[Shared<Chain>]) -> BTreeSet<Map> {
    let used = |rule: &Rule| if let Action::GotoBy(map) = rule.action { Some(map) } else { None };
    chains.iter().flat_map(|chain| &chain.rules).filter_map(used).collect()
}

/// Whether a rule uses [`IDLE_POLICY`], which the table must then contain.
pub fn has_policy(chains: &[Shared<Chain>]) -> bool {
    chains.iter().flat_map(|chain| &chain.rules).any(|rule| rule.action == Action::KeepIdle)
}

/// The destination ports that rules of these chains translate.
pub fn translated_ports(chains: &[Shared<Chain>]) -> BTreeSet<(Protocol, u16)> {
    let mut ports = BTreeSet::new();
    for rule in chains
        .iter()
        .filter(|chain| chain.entry == Entry::Hook(Hook::NatPrerouting) || chain.entry == Entry::Hook(Hook::NatOutput))
        .flat_map(|chain| &chain.rules)
    {
        if let Action::TranslateByPort(to) = &rule.action {
            ports.extend(to.keys());
        }
        ports.extend(
            rule.matches.iter().filter_map(|it| if let Match::Port(of, port) = it { Some((*of, *port)) } else { None }),
        );
    }
    ports
}

fn idle_policy() -> String {
    let (open, half_closed) = (IDLE.as_secs(), HALF_CLOSED.as_secs());
    // The policy covers IPv6 as well, because the kernel looks only at the transport.
    format!(
        "  ct timeout {IDLE_POLICY} {{\n    protocol tcp; l3proto ip\n    \
         policy = {{ established : {open}, close_wait : {half_closed} }}\n  }}\n"
    )
}

/// The table that keeps tagged connections for [`IDLE`]. It is always the same, because replacing it would remove the
/// policy from existing connections.
pub fn idle() -> Table {
    let rules = || {
        let keep = rule([Match::Marked(TAG), Match::Tcp], Action::KeepIdle);
        vec![keep, rule([Match::Marked(TAG)], Action::Unmark(TAG))]
    };
    guard(vec![
        at(Hook::AfterNatPrerouting, "pre", rules()).into(),
        at(Hook::AfterNatOutput, "out", rules()).into(),
        at(Hook::AfterNatPostrouting, "post", rules()).into(),
    ])
}

fn table(chains: impl IntoIterator<Item = impl Into<Shared<Chain>>>, leads: Set<Backend>, flows: Flows) -> Table {
    let chains: Vec<Shared<Chain>> = chains.into_iter().map(Into::into).collect();
    let policy = if has_policy(&chains) { idle_policy() } else { String::new() };
    let all = chains.iter().fold(Sha256::new_with_prefix(policy), |all, chain| all.chain_update(chain.digest()));
    Table { chains, digest: HEXLOWER.encode(&all.finalize()[..16]), leads: Some(leads), flows }
}

/// Builds a table that only filters, and so has no backends.
fn guard(chains: Vec<Shared<Chain>>) -> Table {
    table(chains, Set::new(), Flows::default())
}

/// A copy of the table without the translations to backends other than `these`. All other rules stay.
pub(crate) fn leading_to(of: &Table, these: &Set<Backend>) -> Table {
    let kept = |to: &Backend| these.contains(to);
    let at = |to: &SocketAddr| kept(&backend(*to));
    let leading = |chain: &Shared<Chain>| {
        let mut rules = chain.rules.clone();
        rules.retain_mut(|rule| match &mut rule.action {
            Action::TranslateToOneOf(to) => {
                to.retain(|ip| kept(&whole(*ip)));
                !to.is_empty()
            }
            Action::TranslateTo(ip, port) => at(&SocketAddr::new(*ip, *port)),
            Action::TranslateToEither(to) => {
                to.retain(at);
                if let [one] = to[..] {
                    rule.action = Action::TranslateTo(one.ip(), one.port());
                    return true;
                }
                !to.is_empty()
            }
            Action::TranslateByPort(to) => {
                to.retain(|_, to| at(to));
                !to.is_empty()
            }
            Action::Tag
            | Action::KeepIdle
            | Action::AddHop(_)
            | Action::Accept
            | Action::Drop
            | Action::DropAndLog
            | Action::Masquerade
            | Action::MarkByPort
            | Action::TakeIn(_)
            | Action::Reset
            | Action::Reject
            | Action::GotoBy(_)
            | Action::Goto(_)
            | Action::GotoFor(..)
            | Action::Mark(_)
            | Action::Unmark(_)
            | Action::SetMark(_)
            | Action::Copy(_)
            | Action::AllowFragments
            | Action::ToLoopback
            | Action::Classify(_)
            | Action::ClampSegments(_)
            | Action::TranslateSource(_)
            | Action::ReturnToIngress(_)
            | Action::Untrack
            | Action::ReplacePort { .. }
            | Action::GotoOneOf(_) => true,
        });
        Chain::new(chain.name.clone(), chain.entry.clone(), rules)
    };
    let mut chains: Vec<Chain> = of.chains.iter().map(leading).collect();
    share_out(&mut chains);
    let leads = of.leads.iter().flatten().filter(|lead| kept(lead)).copied().collect();
    table(chains, leads, of.flows.clone())
}

/// A copy of a host's table whose NAT chains are replaced by those of `other`.
pub(crate) fn translating_as(of: &Table, other: &Table) -> Table {
    let translates = |chain: &&Shared<Chain>| {
        matches!(chain.entry, Entry::Hook(Hook::NatPrerouting | Hook::NatOutput | Hook::NatPostrouting))
    };
    let chains = other.chains.iter().filter(translates).chain(of.chains.iter().filter(|chain| !translates(chain)));
    table(chains.cloned(), other.leads.clone().unwrap_or_default(), of.flows.clone())
}

/// Sets the weight of each chain in an [`Action::GotoOneOf`] to the number of its backends.
fn share_out(chains: &mut [Chain]) {
    let backends = |chain: &Chain| chain.rules.iter().map(|rule| rule.action.backends()).sum();
    let sizes: BTreeMap<String, usize> = chains.iter().map(|chain| (chain.name.clone(), backends(chain))).collect();
    for chain in chains {
        let mut rules = chain.rules.clone();
        rules.retain_mut(|rule| {
            let Action::GotoOneOf(shares) = &mut rule.action else { return true };
            shares.iter_mut().for_each(|(name, share)| *share = sizes.get(name).copied().unwrap_or_default());
            shares.retain(|(_, share)| *share > 0);
            !shares.is_empty()
        });
        if rules != chain.rules {
            *chain = Chain::new(chain.name.clone(), chain.entry.clone(), rules);
        }
    }
}

/// A copy of the table that does not mention these links. Removes rules that match only these links, and rules that
/// match all links except these.
pub(crate) fn without(of: &Table, links: &BTreeSet<LinkName>) -> Table {
    let lost = |name: &str| links.iter().any(|link| link.as_str() == name);
    let of_others = |chain: &Shared<Chain>| {
        let mut rules = chain.rules.clone();
        rules.retain_mut(|rule| {
            rule.matches.iter_mut().all(|matched| match matched {
                Match::In(interface) | Match::NotIn(interface) | Match::Out(interface) | Match::NotOut(interface) => {
                    match interface {
                        Interface::Named(name) => !lost(name),
                        Interface::Prefixed(_) => true,
                        Interface::OneOf(names) => {
                            names.retain(|name| !lost(name));
                            !names.is_empty()
                        }
                    }
                }
                Match::Within(names) => {
                    names.retain(|name| !lost(name));
                    !names.is_empty()
                }
                Match::Of(_)
                | Match::From(_)
                | Match::To(_)
                | Match::ToOneOf(_)
                | Match::FromNet(_)
                | Match::ToNet(_)
                | Match::NotToNet(_)
                | Match::ToHere
                | Match::ToItself(_)
                | Match::Translated
                | Match::UnderWay
                | Match::Fresh
                | Match::Invalid
                | Match::Tcp
                | Match::Port(..)
                | Match::Ports(_)
                | Match::HasPorts
                | Match::NotTo(_)
                | Match::Unreachable(_)
                | Match::Fragment(_)
                | Match::AllowsFragments
                | Match::LastHop(_)
                | Match::NotOwnMac(_)
                | Match::NotOwnV4(_)
                | Match::NotOwnV6(_)
                | Match::NotOwnArpMac(_)
                | Match::NotOwnArp(_)
                | Match::NotOwnNeighbour(_)
                | Match::RouterAdvertisement
                | Match::Redirect
                | Match::Answers(_)
                | Match::FromReturnPort
                | Match::FindsNeighbours
                | Match::VxlanFrom(_)
                | Match::Tag
                | Match::Marked(_)
                | Match::Unmarked
                | Match::FromHere
                | Match::AskedAt(_)
                | Match::SentBy(_)
                | Match::Opens
                | Match::FrameTo(_)
                | Match::NotIp
                | Match::Among(..)
                | Match::AmongAt(..)
                | Match::Class(_)
                | Match::NotClass(_)
                | Match::FromProcess => true,
            })
        });
        Chain::new(chain.name.clone(), chain.entry.clone(), rules)
    };
    let is_lost = |chain: &Chain| matches!(chain.key(), Some(Key::Link(link)) if lost(link));
    let chains = of.chains.iter().filter(|chain| !is_lost(chain)).map(of_others);
    table(chains, of.leads.clone().unwrap_or_default(), of.flows.clone())
}

pub(crate) fn backend(to: SocketAddr) -> Backend {
    Backend { ip: to.ip(), port: Some(to.port()) }
}

fn rule(matches: impl Into<Vec<Match>>, action: Action) -> Rule {
    Rule { matches: matches.into(), action }
}

fn at(hook: Hook, name: &str, rules: Vec<Rule>) -> Chain {
    Chain::new(name, Entry::Hook(hook), rules)
}

/// A published port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Publication {
    /// The address at which it is published. `None` means all addresses of this namespace in the family of `to`.
    pub host_ip: Option<IpAddr>,
    pub transport: Protocol,
    pub port: u16,
    pub to: SocketAddr,
}

/// A published port of a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Balanced {
    pub transport: Protocol,
    pub port: u16,
    /// The targets: at least one, all of one address family.
    pub to: Vec<SocketAddr>,
    /// Whether the targets are other hosts. Their answers return through this one.
    pub elsewhere: bool,
    pub access: Access,
}

/// Which connections to a port of a service are translated.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Access {
    /// Connections to any address of this host.
    Open,
    /// Connections to this address.
    At(IpAddr),
    /// Connections that an ingress node sends to an address of this block ([`crate::mesh`]).
    Mesh(IpNet),
}

/// Matches packets to this address, but only while the host has it. A host on standby for a floating address has the
/// same rules, and must not apply them.
fn to_own(ip: IpAddr) -> Vec<Match> {
    [Match::To([ip].into())].into_iter().chain((!ip.is_loopback()).then_some(Match::ToHere)).collect()
}

/// The rules that balance the ports of services. `local` is as in [`publish`].
fn balance(ports: &[Balanced], local: bool) -> Vec<Rule> {
    // Ports with a single target share a map, so a range of them takes one rule.
    let mut single: BTreeMap<_, BTreeMap<(Protocol, u16), SocketAddr>> = BTreeMap::new();
    let mut rules = Vec::new();
    for of in ports {
        let is_v4 = of.to.iter().all(SocketAddr::is_ipv4);
        if let [to] = of.to[..] {
            single.entry((&of.access, is_v4, of.elsewhere)).or_default().entry((of.transport, of.port)).or_insert(to);
            continue;
        }
        for way in ways_in(&of.access, is_v4, of.elsewhere, local) {
            let matches = [way, vec![Match::Port(of.transport, of.port)]].concat();
            rules.push(rule(matches, Action::TranslateToEither(of.to.clone())));
        }
    }
    for ((access, is_v4, elsewhere), to) in single {
        let ways = ways_in(access, is_v4, elsewhere, local);
        rules.extend(ways.into_iter().map(|way| rule(way, Action::TranslateByPort(to.clone()))));
    }
    rules
}

/// The matches of each kind of packet that may use a service's port.
fn ways_in(access: &Access, is_v4: bool, elsewhere: bool, local: bool) -> Vec<Vec<Match>> {
    match access {
        Access::At(ip) => Vec::from_iter((local || !ip.is_loopback()).then(|| to_own(*ip))),
        Access::Mesh(block) => Vec::from_iter((!local).then(|| vec![Match::In(mesh::link()), Match::ToNet(*block)])),
        Access::Open => {
            // A packet to another host cannot have the source address 127.0.0.1.
            let itself = (local && is_v4 && !elsewhere).then(|| vec![Match::To([Ipv4Addr::LOCALHOST.into()].into())]);
            let not_loopback = if is_v4 { "127.0.0.0/8" } else { "::1/128" }.parse().map(Match::NotToNet);
            itself.into_iter().chain([not_loopback.into_iter().chain([Match::ToHere]).collect()]).collect()
        }
    }
}

/// The rules for the ports of containers. `local` selects the rules for this namespace's own processes. Only they may
/// reach a port of a loopback address: a packet from outside with such a destination is forged.
fn publish(ports: &[Publication], local: bool) -> Vec<Rule> {
    let mut rules = Vec::new();
    for (is_v4, loopback) in [(true, "127.0.0.0/8"), (false, "::1/128")] {
        let mut to: BTreeMap<Option<IpAddr>, BTreeMap<(Protocol, u16), SocketAddr>> = BTreeMap::new();
        for port in ports.iter().filter(|p| p.to.is_ipv4() == is_v4) {
            to.entry(port.host_ip).or_default().insert((port.transport, port.port), port.to);
        }
        let everywhere = to.remove(&None);
        for (host_ip, to) in to {
            if let Some(ip) = host_ip.filter(|ip| local || !ip.is_loopback()) {
                rules.push(rule(to_own(ip), Action::TranslateByPort(to)));
            }
        }
        let Some(to) = everywhere else { continue };
        if local && is_v4 {
            // Match only 127.0.0.1, because the host may have other services in 127.0.0.0/8, such as its resolver.
            let matches = [Match::To([Ipv4Addr::LOCALHOST.into()].into())];
            rules.push(rule(matches, Action::TranslateByPort(to.clone())));
        }
        let not_loopback = loopback.parse().map(Match::NotToNet);
        let matches: Vec<Match> = not_loopback.into_iter().chain([Match::ToHere]).collect();
        rules.push(rule(matches, Action::TranslateByPort(to)));
    }
    rules
}
