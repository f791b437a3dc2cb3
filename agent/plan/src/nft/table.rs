//! One nftables table as a value, and the tracked connections that agree with it.

use ipnet::IpNet;
use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
};

use super::{Chain, Protocol};
use crate::{
    shared::{Set, Shared},
    transit::Transit,
};

/// One nftables table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Table {
    /// The table's chains. Empty in an observed table.
    pub chains: Vec<Shared<Chain>>,
    /// The hash of the chains' text, in hex. An observed table has the hash with which we created it. The hash is empty
    /// if another program may have changed the table, and the plan then replaces the table.
    pub digest: String,
    /// The backends to which the rules translate connections. `None` in an observed table that an earlier process created.
    pub leads: Option<Set<Backend>>,
    /// Which tracked connections may exist with this table. This is empty in an observed table.
    pub flows: Flows,
}

/// Describes which conntrack entries are valid under a table. The kernel consults NAT rules only for the first packet
/// of a connection. So an older connection keeps its target, even if that target is gone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Flows {
    /// Backends whose established connections may go on. That includes backends that get no new connections while they
    /// finish the ones they have.
    pub alive: Set<Backend>,
    /// The subnets of the backends' addresses on this host.
    pub pools: BTreeSet<IpNet>,
    /// Ports that the table translates, each with its address unless it has all. A UDP flow to one of them that is not
    /// translated is older than the table.
    pub open: BTreeSet<(Protocol, u16, Option<IpAddr>)>,
    /// The ports of services, which a host outside the routing mesh translates to the same port of another host.
    pub relayed: BTreeSet<(Protocol, u16)>,
}

impl Flows {
    fn is_open(&self, flow: &Flow) -> bool {
        [None, Some(flow.to.ip())].iter().any(|ip| self.open.contains(&(flow.transport, flow.to.port(), *ip)))
    }

    /// Whether this table, or an earlier one of ours, has translated the flow to a target outside the pools. The number of
    /// the port does not tell: another program may forward the same one.
    fn leads_elsewhere(&self, flow: &Flow) -> bool {
        let (target, port) = (flow.answers, flow.to.port());
        let is_relayed = target.port() == port && self.relayed.contains(&(flow.transport, port));
        self.is_open(flow) && (is_relayed || Transit::pools().iter().any(|pool| pool.contains(&target.ip())))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Backend {
    pub ip: IpAddr,
    /// The backend's port. `None` means all ports.
    pub port: Option<u16>,
}

/// Tracked connections with the same destination that are answered from the same address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Flow {
    pub transport: Protocol,
    pub to: SocketAddr,
    /// Where the answers come from. Differs from `to` if the destination was translated.
    pub answers: SocketAddr,
    /// Whether it is a TCP connection that has not been answered yet (SYN_SENT).
    pub opening: bool,
}

fn holds(these: &Set<Backend>, at: SocketAddr) -> bool {
    [None, Some(at.port())].iter().any(|port| these.contains(&Backend { ip: at.ip(), port: *port }))
}

impl Table {
    /// Whether a flow goes where the table does not lead, or to a backend that is gone. A UDP flow lives for as long as
    /// its client sends. An unanswered TCP flow lives 120 s (`nf_conntrack_tcp_timeout_syn_sent`), and a connection
    /// that reuses its source port in that time goes the same way. Once the flow is deleted, the table decides about
    /// the next packet. If that belongs to an established connection, the backend that gets it answers with a reset.
    ///
    /// `before` is the table that this one replaces. Its targets may be on a network that the host no longer has.
    pub fn is_stray(&self, flow: &Flow, before: Option<&Table>) -> bool {
        if flow.answers == flow.to {
            return flow.transport == Protocol::Udp && self.flows.is_open(flow);
        }
        let is_ours = self.flows.pools.iter().any(|pool| pool.contains(&flow.answers.ip()));
        let was_led = before.is_some_and(|before| before.leads_to(flow));
        if !is_ours && !was_led && !self.flows.leads_elsewhere(flow) {
            return false;
        }
        // A handshake with another host may finish: its answer may be on the way, and that host finds another task if
        // needed.
        let may_open = crate::mesh::contains(flow.answers.ip()) || !is_ours;
        let may_finish = match flow.transport {
            Protocol::Udp => false,
            Protocol::Tcp | Protocol::Sctp => (may_open || !flow.opening) && holds(&self.flows.alive, flow.answers),
        };
        !self.leads_to(flow) && !may_finish
    }

    fn leads_to(&self, flow: &Flow) -> bool {
        self.leads.as_ref().is_some_and(|leads| holds(leads, flow.answers))
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::{HostRules, Publication, host},
        *,
    };

    #[test]
    fn a_connection_that_another_program_forwards_at_the_same_port_is_not_ours() {
        let flow = |to: &str, answers: &str| Flow {
            transport: Protocol::Tcp,
            to: to.parse().unwrap(),
            answers: answers.parse().unwrap(),
            opening: false,
        };
        for host_ip in [None, "127.0.0.1".parse().ok()] {
            let port =
                Publication { host_ip, transport: Protocol::Tcp, port: 8443, to: "240.0.0.3:1".parse().unwrap() };
            let table = host(&HostRules { ports: vec![port].into(), ..HostRules::default() });
            assert!(!table.is_stray(&flow("192.0.2.1:8443", "192.168.122.5:8443"), None));
            assert!(table.is_stray(&flow("127.0.0.1:8443", "240.0.0.5:1"), None));
        }
    }
}
