//! The hops that a packet should pass, in order. Each says which captured packet proves that it was passed, and what
//! the fault is if it was not.

use shoal_common::{LinkName, NodeId, Vni, finding::Code};
use shoal_proto::pb::{self, sighting::Place};

use super::{
    end::End,
    evidence::Evidence,
    policy::PolicyDecision,
    route::{Backend, Route, SharedNetwork},
    verdict::hop,
    wireguard::{self, Loss, Stage},
};

type Test = Box<dyn Fn(&pb::Sighting) -> bool>;

pub(crate) struct ExpectedHop {
    /// If it has a `saw`, that describes the proof instead of the captured packet.
    pub(crate) hop: pb::Hop,
    /// One of these hosts should see the packet.
    pub(crate) nodes: Vec<NodeId>,
    pub(crate) test: Test,
    pub(crate) lost: (Code, String),
}

pub(crate) struct ExpectedHops<'a> {
    evidence: &'a Evidence,
    pub(crate) all: Vec<ExpectedHop>,
}

impl<'a> ExpectedHops<'a> {
    pub(crate) fn new(evidence: &'a Evidence) -> Self {
        Self { evidence, all: Vec::new() }
    }

    fn add(&mut self, hop: pb::Hop, at: NodeId, lost: (Code, String), test: impl Fn(&pb::Sighting) -> bool + 'static) {
        self.all.push(ExpectedHop { hop, nodes: vec![at], test: Box::new(test), lost });
    }

    /// Describes how a host's kernel compares with its assignment.
    pub(crate) fn kernel(&self, node: NodeId) -> String {
        let Some(report) = self.evidence.report(node).filter(|report| report.is_compared) else { return String::new() };
        // Lines that begin with `#` are remarks, not differences.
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

    /// Explains why a host has sent nothing to another machine, if the likely cause is a neighbour that does not
    /// answer.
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

    pub(crate) fn source(&mut self, route: &Route) {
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
                let why = "no container has the address, or the network isolates its containers";
                (Code::NoAnswer, format!("no neighbour of {} answers for {}: {why}", from.name, route.address))
            }
        };
        self.add(hop("source", &from.host, should), from.node, lost, sent);
    }

    /// Adds the hop at which the policy applies: on the host of `to`, or on that of the source if the packet leaves the
    /// network. The packet has passed if it is captured at the next link.
    pub(crate) fn policy(&mut self, decision: &PolicyDecision, from: &End, to: Option<&End>) {
        let (at, workload) = (to.unwrap_or(from), to.map(End::workload));
        let is = decision.rule.clone().unwrap_or_else(|_| "no rule allows it".to_owned());
        let lost = match decision.denial() {
            Some(why) => (Code::PolicyDenies, why),
            None => {
                let kernel = self.kernel(at.node);
                (
                    Code::KernelDiffers,
                    format!("the packet is lost inside {}, although {is}; its kernel: {kernel}", at.host),
                )
            }
        };
        let hop = pb::Hop { is, ..hop("policy", &at.host, format!("the policy of {} lets it pass", decision.network)) };
        self.add(hop, at.node, lost, move |it| {
            !it.is_outgoing && workload.map_or(it.place() == Place::Host, |workload| it.workload == workload)
        });
    }

    /// Adds the hops from one container to another on the same network.
    pub(crate) fn across(&mut self, network: &SharedNetwork, from: &End, to: &End, backend: Option<&Backend>) {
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
            self.inside_shoal("sandbox", from, format!("the bridge of {name} passes it to VXLAN"), in_sandbox(true));
            let address = backend.map(|it| it.address.to_string());
            let vtep =
                address.and_then(|address| Some((self.evidence.report(from.node)?.vteps.get(&address), address)));
            let is = match &vtep {
                Some((Some(vtep), address)) => format!("{address} is behind {vtep}"),
                Some((None, address)) => format!("it has no entry for {address}"),
                None => String::new(),
            };
            let tunnel = self.all.len();
            self.vxlan(vni, network.is_encrypted, from, to, in_sandbox(false));
            self.all[tunnel].hop.is = is;
            if let Some((None, _)) = vtep {
                self.all[tunnel].lost =
                    (Code::KernelDiffers, format!("{} does not know where {} is", from.host, to.name));
            }
        }
        if let Some(decision) = backend.and_then(|it| it.decision.as_ref()) {
            self.policy(decision, from, Some(to));
        }
        self.inside_shoal("backend", to, delivers, arrives);
    }

    /// Adds the hops of VXLAN from one host to another. `unpacked` recognises the packet after its decapsulation.
    fn vxlan(
        &mut self,
        vni: Vni,
        is_encrypted: bool,
        from: &End,
        to: &End,
        unpacked: impl Fn(&pb::Sighting) -> bool + 'static,
    ) {
        let (here, there) = (&from.host, &to.host);
        let (outer, through, unseen) = match is_encrypted {
            true => (Place::Tunnel, " in WireGuard", ", or its firewall drops WireGuard"),
            false => (Place::Host, "", ""),
        };
        let encapsulated = |is_outgoing| {
            move |it: &pb::Sighting| it.place() == outer && it.is_encapsulated && it.is_outgoing == is_outgoing
        };
        let should = format!("VXLAN {}{through} leads to {there} ({})", vni.get(), to.vtep);
        let why = "a firewall drops its outgoing VXLAN, or it has no route or no neighbour";
        let lost = (Code::PathBroken, format!("{here} sends nothing to {there} ({}): {why}", to.vtep));
        self.add(hop("tunnel", here, should), from.node, lost, encapsulated(true));
        let should = format!("the network carries it from {here} to {there}");
        let lost =
            (Code::PathBroken, format!("the packet leaves {here} and does not reach {there} ({}){unseen}", to.vtep));
        self.add(hop("underlay", there, should), to.node, lost, encapsulated(false));
        let evidence = self.evidence;
        if let Some(loss) = wireguard::loss(evidence, from, to).filter(|_| is_encrypted) {
            self.firewall(to, format!("{there} accepts WireGuard from {here}"), "WireGuard", encapsulated(false));
            return self.place_loss(loss, from, to);
        }
        self.firewall(to, format!("{there} accepts VXLAN from {here}"), &format!("VXLAN from {here}"), unpacked);
        let is_unfiltered =
            self.evidence.report(to.node).is_some_and(|it| it.firewall.is_empty() && it.tables.is_empty());
        if let Some(last) = self.all.last_mut().filter(|_| is_unfiltered && !is_encrypted) {
            last.lost.1 += &format!("; a router may have changed its source, which has to be {}", from.vtep);
        }
    }

    /// Makes a packet that is lost inside the tunnel fail at the right one of the last three hops.
    fn place_loss(&mut self, loss: Loss<'_>, from: &End, to: &End) {
        let Loss { stage, at, code, mut message } = loss;
        let rules = at.map(|end| self.rules(end.node)).unwrap_or_default();
        let [.., tunnel, underlay, firewall] = &mut self.all[..] else { return };
        let broken = match stage {
            Stage::Tunnel => {
                tunnel.test = Box::new(|_| false);
                tunnel
            }
            Stage::Underlay => underlay,
            Stage::Firewall => {
                // WireGuard's packets have crossed, so the probe has too if it has entered the tunnel.
                underlay.nodes = vec![from.node];
                underlay.test = Box::new(|it| it.place() == Place::Tunnel && it.is_encapsulated && it.is_outgoing);
                underlay.hop.saw = format!("WireGuard from {} arrives", from.host);
                message += &format!("; {rules}");
                firewall.hop.is = rules;
                firewall
            }
        };
        if stage != Stage::Tunnel && at.is_some_and(|end| end.node == from.node) {
            broken.hop.should = format!("{} gets the answer of {} to its handshake", from.host, to.host);
        }
        broken.hop.host = at.map(|end| end.host.clone()).unwrap_or_default();
        broken.lost = (code, message);
    }

    /// Adds the hops from a container to a link of its host that leads to other machines.
    pub(crate) fn out(&mut self, route: &Route, to: Option<NodeId>) {
        let from = &route.from;
        if !route.leaves_through_host {
            return;
        }
        if let Some(decision) = &route.decision {
            self.policy(decision, from, None);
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

    /// Adds the hop over the underlay to one of these hosts.
    pub(crate) fn reach_hosts(&mut self, from: &End, to: &[&End]) {
        let Some(first) = to.first().filter(|_| to.iter().all(|end| end.node != from.node)) else { return };
        let hosts =
            if to.iter().all(|end| end.node == first.node) { first.host.as_str() } else { "a host with a task" };
        self.all.push(ExpectedHop {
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

    /// Adds the hops from a published port to a backend, which is on the ingress node or on another host.
    pub(crate) fn published(&mut self, route: &Route, ingress: &End, backend: &Backend) {
        let (address, to) = (route.address.to_string(), &backend.end);
        let is_translated = move |it: &pb::Sighting| it.place() == Place::Host && it.is_outgoing && it.to != address;
        let is_in_mesh = route.mesh.peers.contains(&to.node);
        let how = if is_in_mesh || to.node == ingress.node { "" } else { ", with its own address as the client's" };
        let should = format!("{} passes port {} on to {to}{how}", ingress.host, route.port);
        self.firewall(ingress, should, &format!("connections to port {}", route.port), is_translated);
        if let Some(last) = self.all.last_mut() {
            "port".clone_into(&mut last.hop.name);
        }
        let workload = to.workload();
        let arrives = move |it: &pb::Sighting| it.workload == workload && !it.is_outgoing;
        if to.node == ingress.node {
            return self.inside_shoal("backend", to, format!("its network passes it to {}", to.name), arrives);
        }
        if is_in_mesh {
            let link = format!("{}{:x}", LinkName::OWN_UPLINK, Vni::MESH.get());
            let unpacked = move |it: &pb::Sighting| it.place() == Place::Host && !it.is_outgoing && it.link == link;
            self.vxlan(Vni::MESH, route.mesh.is_encrypted, ingress, to, unpacked);
        } else {
            self.reach_hosts(ingress, &route.backends.iter().map(|it| &it.end).collect::<Vec<_>>());
        }
        self.firewall(
            to,
            format!("{} passes it to {}", to.host, to.name),
            &format!("what {} passes on", ingress.host),
            arrives,
        );
    }
}
