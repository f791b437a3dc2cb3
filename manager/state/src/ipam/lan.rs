//! Who has an address on the LAN of a macvlan network. Its pool knows only its own containers, but hosts, floating
//! addresses and other macvlan networks get packets there too.

use shoal_common::{
    NodeId, Timestamp, WorkloadId,
    network::{Driver, MacvlanOptions},
};
use std::net::IpAddr;

use crate::{
    migration,
    pool::Pool,
    state::{GivenUp, Network, NetworkKey, Node, NodeKey, State},
};

/// Among how many of its lowest free addresses a network without a range rotates. So a few containers stay at the
/// beginning of the LAN, and a freed address still rests.
const WINDOW: usize = 8;

/// Something other than a network's own containers that has an address on its LAN.
#[derive(Debug, Clone, Copy)]
pub enum Holder<'a> {
    Host(&'a Node),
    Floating,
    /// A container or the gateway of another macvlan network.
    Network(&'a Network),
    GivenUp(WorkloadId, &'a GivenUp),
}

/// The LAN of one macvlan network.
#[derive(Debug)]
pub struct Lan<'a> {
    state: &'a State,
    /// The other macvlan networks that have the same parent link on some host.
    pub(crate) others: Vec<&'a Network>,
    /// The macvlan networks that have no host in common with this one. Nothing tells whether they are on its LAN, so
    /// automatic addresses avoid theirs, and a user may still name one.
    elsewhere: Vec<&'a Network>,
}

impl<'a> Lan<'a> {
    /// `None` unless the network is a macvlan.
    pub fn of(state: &'a State, network: &Network) -> Option<Self> {
        let Driver::Macvlan(own) = &network.spec.driver else { return None };
        let (mut others, mut elsewhere) = (Vec::new(), Vec::new());
        for other in state.networks.with(NetworkKey::Host(None)).filter(|it| it.id != network.id) {
            match &other.spec.driver {
                Driver::Macvlan(theirs) if share_a_parent(own, theirs) => others.push(other),
                Driver::Macvlan(theirs) if !share_a_host(own, theirs) => elsewhere.push(other),
                Driver::Macvlan(_) | Driver::Overlay | Driver::Bridge(_) => {}
            }
        }
        Some(Self { state, others, elsewhere })
    }

    /// The one answer to who else has this address.
    pub fn holder(&self, ip: IpAddr) -> Option<Holder<'a>> {
        let state = self.state;
        let mut given_up = state.lans.given_up.range((ip, WorkloadId(0))..=(ip, WorkloadId(u64::MAX)));
        (state.nodes.with(NodeKey::Address(ip)).next().map(Holder::Host))
            .or_else(|| state.floating.contains_key(&ip).then_some(Holder::Floating))
            .or_else(|| given_up.next().map(|((_, id), it)| Holder::GivenUp(*id, it)))
            .or_else(|| self.others.iter().find(|other| uses(other, ip)).map(|other| Holder::Network(other)))
    }

    /// The next automatic address. One that another machine has answered for is the last resort, because that machine may
    /// be gone, and the host asks again.
    pub(crate) fn next_address(&self, pool: &Pool) -> Option<IpAddr> {
        self.next_unanswered(pool).or_else(|| self.next(pool, &|_| true))
    }

    /// The next address to try instead of an answered one. An answer from before `since` does not count.
    pub(crate) fn next_to_try(&self, pool: &Pool, since: Timestamp) -> Option<IpAddr> {
        let is_old = |ip| self.state.lans.answered.get(&ip).is_some_and(|at| *at < since);
        self.next_unanswered(pool).or_else(|| self.next(pool, &is_old))
    }

    fn next_unanswered(&self, pool: &Pool) -> Option<IpAddr> {
        let is_unanswered = |ip| !self.state.lans.answered.contains_key(&ip);
        self.next(pool, &|ip| is_unanswered(ip) && !self.elsewhere.iter().any(|other| uses(other, ip)))
            .or_else(|| self.next(pool, &is_unanswered))
    }

    fn next(&self, pool: &Pool, allowed: &dyn Fn(IpAddr) -> bool) -> Option<IpAddr> {
        let subnets = || self.others.iter().flat_map(|other| other.subnets());
        let is_free =
            |ip| allowed(ip) && self.holder(ip).is_none() && subnets().all(|it| it.aux.values().all(|aux| *aux != ip));
        pool.next_among_lowest(if pool.subnet().ip_range.is_some() { usize::MAX } else { WINDOW }, &is_free)
    }
}

fn uses(network: &Network, ip: IpAddr) -> bool {
    network.pools.iter().any(|pool| pool.subnet().gateway == ip || pool.is_used(ip))
}

fn share_a_host(a: &MacvlanOptions, b: &MacvlanOptions) -> bool {
    let mut named = a.parents.keys().chain(b.parents.keys());
    (a.parent.is_some() && b.parent.is_some()) || named.any(|node| a.parent_on(*node).and(b.parent_on(*node)).is_some())
}

fn share_a_parent(a: &MacvlanOptions, b: &MacvlanOptions) -> bool {
    let mut named = a.parents.keys().chain(b.parents.keys());
    (a.parent.is_some() && a.parent == b.parent) || named.any(|node| a.parent_on(*node) == b.parent_on(*node))
}

impl State {
    /// The LAN that limits the addresses of this network at the log's level.
    pub(crate) fn lan_of(&self, network: &Network) -> Option<Lan<'_>> {
        (self.level >= migration::KNOWS_LANS).then(|| Lan::of(self, network)).flatten()
    }

    /// Names the holder of an address in a message.
    pub fn described(&self, holder: Holder<'_>, ip: IpAddr) -> String {
        match holder {
            Holder::Host(node) => format!("host {}", node.description.hostname),
            Holder::Floating => "a floating address".to_owned(),
            Holder::Network(other) if other.subnets().any(|it| it.gateway == ip) => {
                format!("the gateway of network {}", other.name())
            }
            Holder::Network(other) => format!("{} on network {}", self.holder_of(other.id, ip), other.name()),
            Holder::GivenUp(_, GivenUp { node, name, .. }) => self.may_still_run(name, *node),
        }
    }

    /// Names a holder whose end its host has not confirmed.
    pub(super) fn may_still_run(&self, name: &str, node: NodeId) -> String {
        let host = self.hostname(node);
        format!("{name}, which may still run on {host} until that returns or 'shoal node rm {host}' removes it")
    }
}
