//! Decides which conntrack entries to read, and when.
//!
//! A tracked connection becomes stale only if our nftables table loses its backend, or begins to translate its UDP
//! port. So all connections are read once. After we change the table, only the affected ones are read again.

use ipnet::IpNet;
use parking_lot::MutexGuard;
use shoal_plan::{
    Backend, Flow, Ns, Shared,
    nft::{self, Chain, Protocol},
};
use std::{collections::BTreeSet, mem};

use crate::{
    error::Error,
    namespace::{FlowCache, Namespace},
    namespaces::Namespaces,
    netlink::{
        Refusal,
        conntrack::{self, Among, Connection},
        route,
    },
    ours::is_ours,
};

fn known(namespace: &Namespace) -> MutexGuard<'_, Option<FlowCache>> {
    namespace.flows.lock()
}

/// The conntrack flows that `matter` accepts, cached where possible. `digest` identifies our nftables table; empty if unknown.
pub(crate) fn observe(
    namespace: &Namespace,
    digest: &str,
    matter: impl Fn(&Flow) -> bool,
) -> Result<BTreeSet<Flow>, Refusal> {
    let mut kept = known(namespace);
    let nothing = || FlowCache { digest: digest.to_owned(), flows: BTreeSet::new(), stale: [Among::All].into() };
    let mut now = kept.take().filter(|kept| kept.digest == digest).unwrap_or_else(nothing);
    let stale = mem::take(&mut now.stale);
    now.flows.retain(|flow| !stale.iter().any(|among| among.holds(flow)));
    now.flows.extend(conntrack::flows(&mut namespace.filter(), &stale)?.into_iter().filter(matter));
    let flows = now.flows.clone();
    *kept = (!digest.is_empty()).then_some(now);
    Ok(flows)
}

/// Updates the conntrack cache after we have changed our nftables table: flows to the `lost` backends must be read again.
pub(crate) fn follow(
    namespace: &Namespace,
    [before, after]: [&str; 2],
    [gone, come]: [&[Shared<Chain>]; 2],
    lost: impl Iterator<Item = Backend>,
) {
    if let Some(kept) = known(namespace).as_mut().filter(|kept| kept.digest == before) {
        after.clone_into(&mut kept.digest);
        kept.stale.extend(lost.map(Among::AnsweredBy));
        if namespace.ns == Ns::Host {
            let opened = &nft::translated_ports(come) - &nft::translated_ports(gone);
            let udp = opened.into_iter().filter(|(transport, _)| *transport == Protocol::Udp);
            kept.stale.extend(udp.map(|(_, port)| Among::ToUdpPort(port)));
        }
    }
}

/// Deletes the connections with these flows, and returns how many there were.
pub(crate) fn forget(namespace: &Namespace, flows: &BTreeSet<Flow>) -> Result<usize, Refusal> {
    let around = |flow: &Flow| Among::AnsweredBy(Backend { ip: flow.answers.ip(), port: None });
    let among: BTreeSet<Among> = flows.iter().map(around).collect();
    let forgotten = conntrack::forget(&mut namespace.filter(), &among, flows)?;
    if let Some(kept) = known(namespace).as_mut() {
        // The next observation checks that none is left.
        kept.stale.extend(among);
    }
    Ok(forgotten)
}

/// Deletes the connections that containers have begun while the host's table was missing. The kernel decides only once, so they
/// would never be masqueraded, and a UDP sender keeps its entry for as long as it sends.
pub(crate) fn forget_untranslated(host: &Namespace) -> Result<(), Refusal> {
    let links = route::links(&mut host.route())?;
    let ours = BTreeSet::from_iter(links.iter().filter(|link| is_ours(link)).map(|link| link.header.index));
    let addresses = route::addresses(&mut host.route())?.into_iter().filter(|it| ours.contains(&it.header.index));
    let subnets =
        Vec::from_iter(addresses.filter_map(|it| IpNet::new(route::own_address(&it)?, it.header.prefix_len).ok()));
    if subnets.is_empty() { Ok(()) } else { conntrack::forget_untranslated(&mut host.filter(), &subnets).map(drop) }
}

pub(crate) fn of_backends(kernel: &Namespaces, ns: Ns, backends: &[Backend]) -> Result<BTreeSet<Flow>, Error> {
    let Some(namespace) = kernel.namespace(ns)? else { return Ok(BTreeSet::new()) };
    let among = backends.iter().copied().map(Among::AnsweredBy).collect();
    let flows = conntrack::flows(&mut namespace.filter(), &among).map_err(|source| unread(ns, source))?;
    Ok(flows.into_iter().filter(|flow| flow.answers != flow.to).collect())
}

pub(crate) fn connections(kernel: &Namespaces, ns: Ns) -> Result<Vec<Connection>, Error> {
    let Some(namespace) = kernel.namespace(ns)? else { return Ok(Vec::new()) };
    let all = conntrack::connections(&mut namespace.filter()).map_err(|source| unread(ns, source))?;
    Ok(all.into_iter().collect())
}

fn unread(ns: Ns, source: Refusal) -> Error {
    Error::Observe { ns, what: "tracked connections", source }
}
