//! Finds the first hop that a packet has not passed.
//!
//! A hop is `ok` only if the packet was captured there or at a later hop. The hops of a host that has not reported are
//! `unknown`.

use shoal_common::{NodeId, finding::Code};
use shoal_proto::pb::{self, probe_result::Outcome, sighting::Place};
use std::net::IpAddr;

use super::{
    end::End,
    evidence::Evidence,
    hops::{ExpectedHop, ExpectedHops},
    link_local,
    policy::PolicyDecision,
    route::{Backend, Route, RouteKind},
    verdict::{BROKEN, OK, UNKNOWN, UNREACHED, Verdict, hop},
};

/// How many listening sockets a message names.
const MAX_SOCKETS: usize = 4;

pub fn judge(route: &Route, evidence: &Evidence) -> Verdict {
    let results = match &evidence.results {
        Ok(results) if results.len() == route.targets(0).len() => results,
        Ok(_) => return Verdict::silent_source(&route.from, "it did not report all probes"),
        Err(why) => return Verdict::silent_source(&route.from, why),
    };
    let probes: Vec<Probe<'_>> =
        (evidence.first_port..).zip(results).map(|(port, result)| Probe { route, evidence, port, result }).collect();
    if route.shared_network().is_none() {
        return probes[0].judge(probes[0].chosen());
    }
    let mut verdicts: Vec<Verdict> =
        probes.iter().zip(&route.backends).map(|(probe, backend)| probe.judge(Some(backend))).collect();
    let traced = |(verdict, backend): (&Verdict, &Backend)| pb::TracedBackend {
        name: backend.end.name.clone(),
        host: backend.end.host.clone(),
        address: backend.address.to_string(),
        code: verdict.fault.as_ref().map(|(code, _)| code.to_string()).unwrap_or_default(),
    };
    let backends = verdicts.iter().zip(&route.backends).map(traced).collect();
    let shown = verdicts.iter().position(|verdict| verdict.fault.is_some()).unwrap_or(0);
    let direct = verdicts.swap_remove(shown);
    let mut verdict = Verdict { backends, untried: route.untried, ..Verdict::default() };
    if let (RouteKind::Vip(_, service), Some(probe)) = (&route.kind, probes.last()) {
        let (hop, fault) = probe.vip(service);
        // If the backend itself is broken, the VIP is not to blame.
        verdict.push(hop, fault.filter(|_| direct.fault.is_none()));
    }
    if verdict.fault.is_none() {
        verdict.hops.extend(direct.hops);
        (verdict.fault, verdict.object) = (direct.fault, direct.object);
    }
    verdict
}

/// One packet of a trace, and its result.
struct Probe<'a> {
    route: &'a Route,
    evidence: &'a Evidence,
    /// The source port, which identifies the packet in the captures.
    port: u32,
    result: &'a pb::ProbeResult,
}

impl<'a> Probe<'a> {
    fn sightings(&self, node: NodeId, is_answer: bool) -> impl Iterator<Item = &'a pb::Sighting> {
        let all = self.evidence.report(node).into_iter().flat_map(|report| &report.sightings);
        let port = self.port;
        all.filter(move |it| it.port == port && it.is_answer == is_answer)
    }

    /// The backend that the packet reached. Failing that, a backend whose host it reached, or else the first backend.
    fn chosen(&self) -> Option<&'a Backend> {
        let progress = |backend: &&Backend| {
            let at_its_host = || self.sightings(backend.end.node, false).filter(|it| !it.is_outgoing);
            (!at_its_host().any(|it| it.workload == backend.end.workload()), at_its_host().next().is_none())
        };
        self.route.backends.iter().min_by_key(progress)
    }

    fn vip(&self, service: &str) -> (pb::Hop, Option<(Code, String)>) {
        let Route { from, address, backends, untried, .. } = self.route;
        let should = format!("{address} leads to the tasks of {service} ({})", backends.len() + untried);
        let chosen =
            self.sightings(from.node, false).find(|it| it.place() == Place::Sandbox && it.to != address.to_string());
        let name = |to: &str| {
            backends
                .iter()
                .find(|it| it.address.to_string() == to)
                .map_or_else(|| to.to_owned(), |it| it.end.name.clone())
        };
        let saw = chosen.map(|it| format!("it translates; at random, it chose {}", name(&it.to)));
        let is_passed = match self.result.outcome() {
            Outcome::Answered => true,
            Outcome::Refused => chosen.is_some() && !self.route.has_port,
            Outcome::Silent => chosen.is_some() && self.route.is_udp,
            Outcome::Unspecified | Outcome::NoRoute | Outcome::Failed => false,
        };
        let fault = match chosen {
            _ if is_passed => None,
            Some(it) => Some((
                Code::NoAnswer,
                format!("the VIP has led to {0}, which did not take the connection; trace to {0}", it.to),
            )),
            None => Some((Code::KernelDiffers, format!("{} does not translate {address}", from.host))),
        };
        let is = ExpectedHops::new(self.evidence).kernel(from.node);
        let state = if chosen.is_some() || is_passed { OK } else { UNKNOWN }.to_owned();
        (pb::Hop { is, state, saw: saw.unwrap_or_default(), ..hop("vip", &from.host, should) }, fault)
    }

    fn judge(&self, backend: Option<&Backend>) -> Verdict {
        let (route, outcome, mut verdict) = (self.route, self.result.outcome(), Verdict::default());
        if outcome == Outcome::NoRoute {
            let hop = pb::Hop {
                saw: self.result.error.clone(),
                ..hop("source", &route.from.host, format!("a route leads to {}", route.address))
            };
            return Verdict::broken(
                hop,
                Code::NoRoute,
                format!("{} or its gateway has no route to {}", route.from, route.address),
            );
        }
        if let Some(refusal) = link_local::refusal(route).filter(|_| outcome != Outcome::Answered) {
            return refusal;
        }
        let mut hops = ExpectedHops::new(self.evidence);
        hops.source(route);
        let decision = route.decision.as_ref().or(backend.and_then(|to| to.decision.as_ref()));
        if let Some(decision) = decision.filter(|it| it.rule.is_err()) {
            hops.policy(decision, &route.from, backend.filter(|_| route.decision.is_none()).map(|to| &to.end));
            return self.denied(hops, decision);
        }
        match (&route.kind, backend) {
            (RouteKind::Vip(network, _) | RouteKind::Direct(network), Some(to))
                if to.end.namespace != route.from.namespace =>
            {
                hops.across(network, &route.from, &to.end, Some(to));
            }
            (RouteKind::Published { ingress, service }, Some(to)) => {
                if let Some(taken) = self.taken(ingress, service.map_or(0, |id| id.0), to) {
                    let hop = pb::Hop {
                        is: taken.clone(),
                        ..hop("port", &ingress.host, format!("port {} leads to {}", route.port, to.end.name))
                    };
                    return Verdict::broken(hop, Code::PortTaken, format!("{}: {taken}", ingress.host));
                }
                hops.out(route, Some(ingress.node));
                hops.reach_hosts(&route.from, &[ingress]);
                hops.published(route, ingress, to);
            }
            (RouteKind::Host, Some(to)) => {
                hops.out(route, Some(to.end.node));
                hops.reach_hosts(&route.from, &[&to.end]);
            }
            (RouteKind::Outside, _) => hops.out(route, None),
            _ => {}
        }
        // A host may change the source port on the way to a published port, which hides the packet from the captures.
        // In that case a refused connection proves that the packet arrived.
        let is_deaf = backend.and_then(|to| self.sockets(to)).is_none_or(|(fitting, _)| !fitting);
        let has_refused = outcome == Outcome::Refused
            && is_deaf
            && (matches!(route.kind, RouteKind::Published { .. })
                || route.shared_network().is_some_and(|it| it.vni.is_some()));
        self.walk(hops.all, false, outcome == Outcome::Answered || has_refused, &mut verdict);
        match backend {
            Some(to) => self.listener(to, &mut verdict),
            None => self.outside(&mut verdict),
        }
        if !route.address.is_loopback() {
            let far = if let RouteKind::Published { ingress, .. } = &route.kind {
                Some(ingress)
            } else {
                backend.map(|to| &to.end)
            };
            size(self.result, &route.from, far, &mut verdict);
        }
        if let Some((ingress, others)) = route.mesh_hosts() {
            let narrowest = self
                .evidence
                .mesh_results
                .iter()
                .zip(others)
                .min_by_key(|(it, _)| (it.largest_bytes == 0, it.largest_bytes));
            narrowest.into_iter().for_each(|(result, to)| size(result, ingress, Some(to), &mut verdict));
        }
        verdict
    }

    /// Judges a packet that the policy should drop. It is a fault if the packet arrives.
    fn denied(&self, hops: ExpectedHops<'_>, decision: &PolicyDecision) -> Verdict {
        let mut verdict = Verdict::default();
        self.walk(hops.all, false, self.result.outcome() == Outcome::Answered, &mut verdict);
        if verdict.fault.is_none()
            && let Some(hop) = verdict.hops.pop()
        {
            let message =
                format!("{} lets the packet pass, although no rule of {} allows it", hop.host, decision.network);
            let should = format!("the policy of {} drops it", decision.network);
            verdict.push(pb::Hop { should, ..hop }, Some((Code::KernelDiffers, message)));
        }
        verdict
    }

    fn taken(&self, ingress: &End, service: u64, to: &Backend) -> Option<String> {
        let port = self.route.port;
        let mut conditions =
            self.evidence.report(ingress.node)?.symptoms.iter().filter(|it| it.code == Code::PortTaken.as_str());
        let is_its = |it: &&pb::Symptom| {
            it.port == u32::from(port) && it.service == service && (service != 0 || it.workload == to.end.workload())
        };
        conditions.find(is_its).map(|it| it.message.clone())
    }

    /// Adds these hops to the verdict. `is_delivered` means that an answer has proved that the packet passed all of
    /// them.
    fn walk(&self, hops: Vec<ExpectedHop>, is_answer: bool, is_delivered: bool, verdict: &mut Verdict) {
        let seen = |expected: &ExpectedHop| {
            expected.nodes.iter().flat_map(|node| self.sightings(*node, is_answer)).find(|it| (expected.test)(it))
        };
        let passed = if is_delivered {
            hops.len()
        } else {
            hops.iter().rposition(|it| seen(it).is_some()).map_or(0, |at| at + 1)
        };
        for (at, expected) in hops.into_iter().enumerate() {
            let silent = expected.nodes.iter().find_map(|node| self.evidence.reports.get(node)?.as_ref().err());
            let (state, saw, fault) = match (seen(&expected), silent) {
                (Some(_), _) if !expected.hop.saw.is_empty() => (OK, expected.hop.saw.clone(), None),
                (Some(sighting), _) => (OK, sighted(sighting), None),
                (None, Some(why)) => {
                    let host = Some(expected.hop.host.as_str()).filter(|host| !host.is_empty()).unwrap_or("a host");
                    let fault = (
                        Code::HostSilent,
                        format!("the packet is lost here or later, and {host} has not reported: {why}"),
                    );
                    (UNKNOWN, format!("{host} has not reported: {why}"), (at >= passed).then_some(fault))
                }
                (None, None) if at < passed => (OK, "it was seen at a later hop".to_owned(), None),
                (None, None) => (BROKEN, "nothing".to_owned(), Some(expected.lost)),
            };
            verdict.push(pb::Hop { state: state.to_owned(), saw, ..expected.hop }, fault);
        }
    }

    /// Returns whether a socket of the backend accepts the packet, and all its listening sockets of that protocol.
    fn sockets(&self, to: &Backend) -> Option<(bool, Vec<(IpAddr, u32)>)> {
        let all = self.evidence.report(to.end.node)?.sockets.iter();
        let own = all.filter(|it| it.workload == to.end.workload() && it.is_udp == self.route.is_udp);
        let own: Vec<(IpAddr, u32)> = own.filter_map(|it| Some((it.address.parse().ok()?, it.port))).collect();
        let takes = |ip: IpAddr| ip == to.address || (ip.is_unspecified() && (ip.is_ipv6() || to.address.is_ipv4()));
        Some((own.iter().any(|(ip, port)| takes(*ip) && *port == u32::from(to.port)), own))
    }

    fn listener(&self, to: &Backend, verdict: &mut Verdict) {
        let (route, outcome, End { name, host, .. }) = (self.route, self.result.outcome(), &to.end);
        verdict.object.clone_from(name);
        let port = format!("{}/{}", to.port, if route.is_udp { "udp" } else { "tcp" });
        let should = if route.has_port {
            format!("{name} listens at {port}")
        } else {
            format!("{name} answers; no port was named")
        };
        let Some((fits, sockets)) = self.sockets(to) else {
            let fault = match outcome {
                Outcome::Answered => None,
                Outcome::Refused => {
                    route.has_port.then(|| (Code::NothingListens, format!("{} refuses {port}", to.end)))
                }
                _ => Some((Code::HostSilent, format!("{host} has not reported what became of the packet"))),
            };
            let state = if outcome == Outcome::Answered { OK } else { UNKNOWN }.to_owned();
            return verdict.push(pb::Hop { state, saw: self.outcome(), ..hop("listener", host, should) }, fault);
        };
        let at_port: Vec<_> =
            sockets.iter().filter(|(_, port)| !route.has_port || *port == u32::from(to.port)).collect();
        let listed = if at_port.is_empty() { sockets.iter().collect() } else { at_port.clone() };
        let address =
            |(ip, port): &&(IpAddr, u32)| if ip.is_ipv6() { format!("[{ip}]:{port}") } else { format!("{ip}:{port}") };
        let listed = listed.iter().take(MAX_SOCKETS).map(address).collect::<Vec<_>>().join(", ");
        let is = if listed.is_empty() { "it listens at no port".to_owned() } else { format!("it listens at {listed}") };
        let is_hidden =
            !at_port.is_empty() && if route.has_port { !fits } else { at_port.iter().all(|(ip, _)| ip.is_loopback()) };
        let has_answered =
            self.sightings(to.end.node, true).any(|it| it.is_outgoing && it.workload == to.end.workload());
        let blocks = || match to.end.namespace {
            None => (Code::FirewallBlocks, format!("the packet reaches {host}, whose firewall does not let it in")),
            Some(_) => (Code::ContainerBlocks, format!("the packet reaches {}, which does not take it", to.end)),
        };
        let report = self.evidence.report(to.end.node);
        let is_paused = |it: &pb::Symptom| it.code == Code::Paused.as_str() && it.workload == to.end.workload();
        let may_filter =
            to.end.may_filter || (to.end.namespace.is_none() && report.is_some_and(|it| !it.tables.is_empty()));
        let fault = match outcome {
            _ if report.is_some_and(|it| it.symptoms.iter().any(is_paused)) => {
                Some((Code::Paused, format!("{} is paused", to.end)))
            }
            Outcome::Answered => None,
            _ if is_hidden => {
                Some((Code::ListensOnLoopback, format!("{} listens only at {listed}, not at {}", to.end, to.address)))
            }
            Outcome::Refused if !route.has_port => None,
            _ if route.has_port && !fits => {
                Some((Code::NothingListens, format!("nothing listens at {port} of {}; {is}", to.end)))
            }
            Outcome::Silent if route.is_udp && may_filter => Some((
                Code::NoAnswer,
                format!("the datagram reaches {}; whether its firewall lets it in cannot be seen", to.end),
            )),
            Outcome::Silent if route.is_udp || has_answered => None,
            _ => Some(blocks()),
        };
        let lacks_answer = fault.is_none() && outcome == Outcome::Silent && !route.is_udp;
        let saw = if lacks_answer { "it has answered".to_owned() } else { self.outcome() };
        verdict.push(pb::Hop { is, saw, ..hop("listener", host, should) }, fault);
        if lacks_answer && verdict.fault.is_none() {
            self.way_back(to, verdict);
        }
    }

    /// Adds the hop at which the answer was lost. The other hops of the return path are not shown.
    fn way_back(&self, to: &Backend, verdict: &mut Verdict) {
        let (from, mut hops, mut back) = (&self.route.from, ExpectedHops::new(self.evidence), Verdict::default());
        if let Some(network) = self.route.shared_network() {
            hops.across(network, &to.end, from, None);
        }
        self.walk(hops.all, true, false, &mut back);
        let lost = back.hops.into_iter().rfind(|hop| hop.state != UNREACHED).zip(back.fault);
        let (hop, (code, message)) = lost.unwrap_or_else(|| {
            let hop =
                pb::Hop { saw: "nothing".to_owned(), ..hop("", &from.host, format!("{} gets the answer", from.name)) };
            (
                hop,
                (
                    Code::FirewallBlocks,
                    format!("a firewall of {}, or one on the way from {}, drops it", from.name, to.end.host),
                ),
            )
        });
        verdict.push(pb::Hop { name: "answer".to_owned(), ..hop }, Some((code, format!("on the way back: {message}"))));
    }

    fn outside(&self, verdict: &mut Verdict) {
        let to = std::net::SocketAddr::new(self.route.address, self.route.port);
        let fault = match self.result.outcome() {
            Outcome::Answered => None,
            Outcome::Refused => Some((Code::NothingListens, format!("{to} refuses the connection"))),
            _ => Some((Code::NoAnswer, format!("{to}: {}", self.outcome()))),
        };
        verdict.push(pb::Hop { saw: self.outcome(), ..hop("outside", "", format!("{to} answers")) }, fault);
    }

    fn outcome(&self) -> String {
        let millis = self.result.micros as f64 / 1000.0;
        match self.result.outcome() {
            Outcome::Answered if self.route.is_udp => format!("an answer after {millis:.1} ms"),
            Outcome::Answered => format!("connected after {millis:.1} ms"),
            Outcome::Refused if self.route.has_port => "refused".to_owned(),
            Outcome::Refused => format!("its kernel answered after {millis:.1} ms"),
            Outcome::Silent if self.route.is_udp => "no answer to an empty datagram".to_owned(),
            Outcome::Silent => "no answer".to_owned(),
            Outcome::Unspecified | Outcome::NoRoute | Outcome::Failed => self.result.error.clone(),
        }
    }
}

/// Adds the hop that checks the path MTU. `to` is `None` for machines outside the cluster, which may drop large pings
/// on purpose.
fn size(result: &pb::ProbeResult, from: &End, to: Option<&End>, verdict: &mut Verdict) {
    let pb::ProbeResult { mtu_bytes: mtu @ 1.., largest_bytes: largest, .. } = *result else { return };
    if to.is_some_and(|to| to.node == from.node) {
        return;
    }
    let far = to.map_or("there", |to| to.host.as_str());
    let saw = match largest {
        0 => format!("no ping came back from {far}, of any size"),
        _ if largest < mtu => format!("the largest ping that came back from {far} had {largest} bytes"),
        _ => format!("a ping of {mtu} bytes came back from {far}"),
    };
    let message = format!("between {} and {far}, packets of {mtu} bytes are lost; those of {largest} pass", from.host);
    let state = if largest >= mtu { OK } else { UNKNOWN }.to_owned();
    let should = format!("full-size packets pass between {} and {far}", from.host);
    let hop = pb::Hop { state, saw, is: format!("the route's MTU is {mtu}"), ..hop("size", "", should) };
    verdict.push(hop, (to.is_some() && (1..mtu).contains(&largest)).then_some((Code::PathNarrow, message)));
}

fn sighted(it: &pb::Sighting) -> String {
    let way = if it.is_outgoing { "out through" } else { "in at" };
    format!("{way} {}{}", it.link, if it.is_encapsulated { ", in VXLAN" } else { "" })
}
