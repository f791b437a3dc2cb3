//! The places that a packet should pass, in order: what shows that it has, and what it means if it has not. Pure.

use shoal_common::{NodeId, finding::Code};
use shoal_proto::pb::{self, sighting::Place};

use super::{
    End,
    route::{Backend, Common, Route},
    verdict::{Evidence, hop},
};

type Test = Box<dyn Fn(&pb::Sighting) -> bool>;

pub(super) struct Station {
    pub(super) hop: pb::Hop,
    /// One of these hosts should see the packet.
    pub(super) nodes: Vec<NodeId>,
    pub(super) test: Test,
    pub(super) lost: (Code, String),
}

pub(super) struct Stations<'a> {
    evidence: &'a Evidence,
    pub(super) all: Vec<Station>,
}

impl<'a> Stations<'a> {
    pub(super) fn new(evidence: &'a Evidence) -> Self {
        Self { evidence, all: Vec::new() }
    }

    fn add(&mut self, hop: pb::Hop, at: NodeId, lost: (Code, String), test: impl Fn(&pb::Sighting) -> bool + 'static) {
        self.all.push(Station { hop, nodes: vec![at], test: Box::new(test), lost });
    }

    /// How a host's kernel compares with its assignment.
    pub(super) fn kernel(&self, node: NodeId) -> String {
        let Some(report) = self.evidence.report(node).filter(|report| report.is_compared) else { return String::new() };
        // The lines with `#` are remarks about paths.
        match report.differences.iter().find(|line| !line.starts_with('#')) {
            None => format!("as assigned at entry {}", report.generation),
            Some(first) => format!("it lacks: {first}"),
        }
    }

    fn rules(&self, node: NodeId) -> String {
        match self.evidence.report(node) {
            None => String::new(),
            Some(report) if !report.firewall.is_empty() => report.firewall.clone(),
            Some(report) if report.tables.is_empty() => "no other program filters input or forwarding".to_owned(),
            Some(report) => format!("other programs filter input or forwarding in: {}", report.tables.join(", ")),
        }
    }

    fn firewall(&mut self, at: &End, should: String, what: &str, test: impl Fn(&pb::Sighting) -> bool + 'static) {
        let is = self.rules(at.node);
        let lost = (Code::FirewallBlocks, format!("{} drops {what}; {is}", at.host));
        self.add(pb::Hop { is, ..hop("firewall", &at.host, should) }, at.node, lost, test);
    }

    fn inside_shoal(&mut self, name: &str, at: &End, should: String, test: impl Fn(&pb::Sighting) -> bool + 'static) {
        let is = self.kernel(at.node);
        let lost = (Code::KernelDiffers, format!("the packet is lost inside {}; its kernel: {is}", at.host));
        self.add(pb::Hop { is, ..hop(name, &at.host, should) }, at.node, lost, test);
    }

    /// A host that has sent nothing to another machine has dropped the packet, or has found nobody to send it to.
    fn unsent(&self, route: &Route) -> Option<(Code, String)> {
        let Route { from, address, .. } = route;
        let report = self.evidence.report(from.node).filter(|report| report.firewall.is_empty())?;
        let is_silent =
            self.evidence.results.iter().flatten().all(|it| it.outcome() == pb::probe_result::Outcome::Silent);
        let tables = if report.tables.is_empty() {
            String::new()
        } else {
            format!(", or a rule of {} drops it", report.tables.join(", "))
        };
        let whom = if route.is_neighbour { address.to_string() } else { format!("the router to {address}") };
        let is_likely = is_silent && (route.is_neighbour || report.tables.is_empty());
        is_likely.then(|| {
            (Code::NoAnswer, format!("{} has sent nothing: {whom} does not answer on its link{tables}", from.host))
        })
    }

    pub(super) fn source(&mut self, route: &Route) {
        let from = &route.from;
        let (workload, should) = (from.workload(), format!("{} sends the packet", from.name));
        let sent = move |it: &pb::Sighting| {
            it.is_outgoing && it.workload == workload && (workload != 0 || it.place() == Place::Host)
        };
        let stays = |code| (code, format!("the packet does not leave {}", from.name));
        let lost = match workload {
            0 => self.unsent(route).unwrap_or_else(|| stays(Code::FirewallBlocks)),
            _ if from.may_filter => stays(Code::ContainerBlocks),
            _ => {
                let why = "nobody has the address, or the network keeps the two apart";
                (Code::NoAnswer, format!("no neighbour of {} answers for {}: {why}", from.name, route.address))
            }
        };
        self.add(hop("source", &from.host, should), from.node, lost, sent);
    }

    /// From the link of one container to that of another.
    pub(super) fn across(&mut self, network: &Common, from: &End, to: &End, address: Option<String>) {
        let (workload, name) = (to.workload(), &network.name);
        let arrives = move |it: &pb::Sighting| it.workload == workload && !it.is_outgoing;
        let delivers = format!("the bridge of {name} passes it to {}", to.name);
        let between = format!("{} to {}", from.host, to.host);
        let Some(vni) = network.vni else {
            if from.node == to.node {
                return self.firewall(
                    to,
                    delivers,
                    &format!("it on {name}, or {name} keeps its containers apart"),
                    arrives,
                );
            }
            let lost = (Code::NoAnswer, format!("the LAN of {name} does not carry the packet from {between}"));
            return self.add(hop("underlay", "", format!("the LAN carries it from {between}")), to.node, lost, arrives);
        };
        if from.node != to.node {
            let in_sandbox = |is_outgoing| {
                move |it: &pb::Sighting| {
                    it.place() == Place::Sandbox && it.link == "vx0" && it.is_outgoing == is_outgoing
                }
            };
            let outer = if network.is_encrypted { Place::Tunnel } else { Place::Host };
            let encapsulated = |is_outgoing| {
                move |it: &pb::Sighting| it.place() == outer && it.is_encapsulated && it.is_outgoing == is_outgoing
            };
            self.inside_shoal("sandbox", from, format!("the bridge of {name} passes it to VXLAN"), in_sandbox(true));
            let unseen = if network.is_encrypted { ", or its firewall drops WireGuard" } else { "" };
            let through = if network.is_encrypted { " in WireGuard" } else { "" };
            let should = format!("VXLAN {}{through} leads to {} ({})", vni.get(), to.host, to.vtep);
            let entry =
                address.and_then(|address| Some((self.evidence.report(from.node)?.vteps.get(&address), address)));
            let is = match &entry {
                Some((Some(vtep), address)) => format!("{address} is behind {vtep}"),
                Some((None, address)) => format!("it has no entry for {address}"),
                None => String::new(),
            };
            let lost = match entry {
                Some((None, _)) => (Code::KernelDiffers, format!("{} does not know where {} is", from.host, to.name)),
                Some(_) | None => {
                    let why = "a firewall drops its outgoing VXLAN, or it has no route or no neighbour";
                    (Code::PathBroken, format!("{} sends nothing to {} ({}): {why}", from.host, to.host, to.vtep))
                }
            };
            self.add(pb::Hop { is, ..hop("tunnel", &from.host, should) }, from.node, lost, encapsulated(true));
            let lost = (
                Code::PathBroken,
                format!("the packet leaves {} and does not reach {} ({}){unseen}", from.host, to.host, to.vtep),
            );
            self.add(
                hop("underlay", &to.host, format!("the network carries it from {between}")),
                to.node,
                lost,
                encapsulated(false),
            );
            self.firewall(
                to,
                format!("{} accepts VXLAN from {}", to.host, from.host),
                &format!("VXLAN from {}", from.host),
                in_sandbox(false),
            );
        }
        self.inside_shoal("backend", to, delivers, arrives);
    }

    /// From a container to the links of its host that lead to other machines.
    pub(super) fn out(&mut self, route: &Route, to: Option<NodeId>) {
        let from = &route.from;
        if !route.leaves_through_host {
            return;
        }
        self.inside_shoal("sandbox", from, "its gateway passes it to the host".to_owned(), |it| {
            it.place() == Place::Host && !it.is_outgoing
        });
        if to != Some(from.node) {
            let leaves = |it: &pb::Sighting| it.place() == Place::Host && it.is_outgoing && !it.is_shoals_link;
            self.firewall(
                from,
                format!("{} forwards it", from.host),
                "it instead of forwarding it, or has no route",
                leaves,
            );
            if let (Some(lost), Some(last)) = (self.unsent(route), self.all.last_mut()) {
                last.lost = lost;
            }
        }
    }

    /// To a link of one of these hosts.
    pub(super) fn reach_hosts(&mut self, from: &End, to: &[&End]) {
        let Some(first) = to.first().filter(|_| to.iter().all(|end| end.node != from.node)) else { return };
        let hosts =
            if to.iter().all(|end| end.node == first.node) { first.host.as_str() } else { "a host with a task" };
        self.all.push(Station {
            hop: hop(
                "underlay",
                if hosts == first.host { hosts } else { "" },
                format!("the network carries it from {} to {hosts}", from.host),
            ),
            nodes: to.iter().map(|end| end.node).collect(),
            test: Box::new(|it| it.place() == Place::Host && !it.is_outgoing && !it.is_shoals_link),
            lost: (Code::NoAnswer, format!("the packet leaves {} and does not reach {hosts}", from.host)),
        });
    }

    /// From a port of a host to a backend, there or on another host.
    pub(super) fn published(&mut self, route: &Route, entry: &End, backend: &Backend) {
        let (address, to) = (route.address.to_string(), &backend.end);
        let is_translated = move |it: &pb::Sighting| it.place() == Place::Host && it.is_outgoing && it.to != address;
        let should = format!("{} passes port {} on to {to}", entry.host, route.port);
        self.firewall(entry, should, &format!("connections to port {}", route.port), is_translated);
        if let Some(last) = self.all.last_mut() {
            "port".clone_into(&mut last.hop.name);
        }
        let workload = to.workload();
        let arrives = move |it: &pb::Sighting| it.workload == workload && !it.is_outgoing;
        if to.node == entry.node {
            return self.inside_shoal("backend", to, format!("its network passes it to {}", to.name), arrives);
        }
        self.reach_hosts(entry, &route.backends.iter().map(|it| &it.end).collect::<Vec<_>>());
        self.firewall(
            to,
            format!("{} passes it to {}", to.host, to.name),
            &format!("what {} passes on", entry.host),
            arrives,
        );
    }
}
