//! Judges the trace of a URL. It goes from the inside out, so that the first fault is the most specific one: the route,
//! each proxy, the certificate, and the name in DNS.

use shoal_common::{
    Invalid, NodeId, Timestamp,
    finding::Code,
    route::{HostName, is_below},
    text::cut,
};
use shoal_proto::pb;
use shoal_state::{Rejection, Rights, State, Task};
use std::{collections::BTreeSet, fmt, net::IpAddr, str::FromStr, time::Duration};

use super::verdict::{UNKNOWN, Verdict, hop};
use crate::routes;

const MAX_BYTES: usize = 2048;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Url {
    pub is_tls: bool,
    pub host: HostName,
    /// It begins with a slash, and may have a query.
    pub path: String,
}

impl FromStr for Url {
    type Err = Invalid;

    fn from_str(s: &str) -> Result<Self, Invalid> {
        let read = || {
            let (scheme, rest) = s.split_once("://").filter(|(scheme, _)| ["http", "https"].contains(scheme))?;
            let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
            let host = host.parse().ok().filter(|host: &HostName| !host.is_wildcard())?;
            Some(Self { is_tls: scheme == "https", host, path: format!("/{path}") })
        };
        let expected =
            "a URL without a port, such as https://shop.example.com/cart; or else a source and a destination";
        let is_plain = s.len() <= MAX_BYTES && s.bytes().all(|b| b.is_ascii_graphic());
        read().filter(|_| is_plain).ok_or_else(|| Invalid::new("url", cut(s.to_owned(), 300), expected))
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}{}", if self.is_tls { "https" } else { "http" }, self.host, self.path)
    }
}

/// What answered at a host's port 80 or 443.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer {
    pub status: u16,
    /// The task that got the request. Empty: the proxy has answered by itself. `None`: this was not Shoal's proxy.
    pub task: Option<String>,
    pub has_other_certificate: bool,
}

/// Why a request to a proxy has no [`Answer`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Unanswered {
    Failed(String),
    /// The proxy has taken the request. Without a task it would have answered within this time.
    Hangs(Duration),
}

/// The route of a URL, with a row for each of its services.
#[derive(Debug)]
pub struct Routed<'s> {
    state: &'s State,
    url: &'s Url,
    shares: Vec<pb::RouteSummary>,
}

impl<'s> Routed<'s> {
    pub fn find(state: &'s State, rights: Rights<'_>, url: &'s Url) -> Result<Self, Rejection> {
        let path = url.path.split(['?', '#']).next().unwrap_or_default().as_bytes();
        let host = state.serving_name(&url.host);
        let of_name = Vec::from_iter(state.routes().filter(|(_, route)| route.host == *host));
        let matching = of_name.iter().map(|(_, route)| route).filter(|route| is_below(path, &route.path));
        let address = matching.max_by_key(|route| route.path.len()).map(|route| route.address());
        let mut shares = routes::summaries_of(state, rights, &of_name);
        shares.retain(|it| Some(&it.route) == address.as_ref());
        if shares.is_empty() {
            return Err(Rejection::NotFound { kind: "route".into(), name: format!("{}{}", url.host, url.path) });
        }
        Ok(Self { state, url, shares })
    }

    pub fn address(&self) -> &str {
        &self.shares[0].route
    }

    /// A task that gets the route's requests, and its port. The one with this name is preferred.
    pub fn task(&self, name: &str) -> Option<(&'s Task, u32)> {
        let state = self.state;
        let services =
            self.shares.iter().filter_map(|share| Some((state.find_service(&share.service)?.id, share.port)));
        let tasks = services.flat_map(|(id, port)| state.tasks_of_service(id).map(move |task| (task, port)));
        tasks.filter(|(task, _)| task.gets_traffic()).min_by_key(|(task, _)| task.name() != name)
    }

    /// `addresses` is what the name resolves to, if DNS was asked.
    pub fn judge(
        &self,
        answers: &[(NodeId, Result<Answer, Unanswered>)],
        addresses: Option<&BTreeSet<IpAddr>>,
        now: Timestamp,
    ) -> Verdict {
        let (mut verdict, host, first) = (Verdict::default(), &self.url.host, &self.shares[0]);
        let share = |it: &pb::RouteSummary| match it.port {
            0 => format!("a redirect of {}", it.service),
            port => format!("port {port} of {} ({} serving)", it.service, it.tasks),
        };
        let to = Vec::from_iter(self.shares.iter().map(share)).join(" and ");
        let no_task = (first.port != 0 && self.task("").is_none())
            .then(|| (Code::NoBackend, format!("no task of {} serves", first.service)));
        verdict.push(hop("route", "", format!("{} leads to {to}", first.route)), no_task);
        if answers.is_empty() {
            let why = "no host that should run a proxy is up".to_owned();
            verdict.push(hop("proxy", "", "a proxy takes the request".to_owned()), Some((Code::ProxyDown, why)));
        }
        for (node, answer) in answers {
            let name = self.state.hostname(*node);
            let (saw, code) = proxy(answer);
            let fault = code.map(|code| (code, format!("on {name}, {saw}")));
            verdict.push(
                pb::Hop { saw, ..hop("proxy", &name, "its proxy passes the request to a task".to_owned()) },
                fault,
            );
        }
        if self.url.is_tls {
            let left = Timestamp(first.expires_ms).since(now);
            let saw = format!(
                "its certificate ({}) is valid for {} more days",
                first.certificate,
                left.as_secs() / (24 * 3600)
            );
            let why = match (first.error.as_str(), first.is_pending) {
                ("", true) => "its certificate is being ordered",
                ("", false) => "its certificate has expired",
                (error, _) => error,
            };
            let fault = (first.is_pending || left.is_zero()).then(|| (Code::CertificateMissing, why.to_owned()));
            verdict.push(pb::Hop { saw, ..hop("cert", "", format!("{host} has its certificate")) }, fault);
        }
        let is_in_order = verdict.fault.is_none();
        if let Some(addresses) = addresses {
            self.name(&mut verdict, addresses);
        }
        verdict.about(if is_in_order { host.as_str() } else { &first.service })
    }

    fn name(&self, verdict: &mut Verdict, addresses: &BTreeSet<IpAddr>) {
        let host = &self.url.host;
        let mut hop = hop("name", "", format!("DNS leads {host} to hosts with a proxy"));
        let wrong = routes::wrong_addresses(self.state, host, addresses).filter(|_| !host.is_localhost());
        let fault = wrong.clone().filter(|_| addresses.is_empty()).map(|why| (Code::DnsRecordMissing, why));
        hop.saw = match wrong {
            None if host.is_localhost() => format!("{host} means the client's own host"),
            None => format!("{host} is {}", Vec::from_iter(addresses.iter().map(IpAddr::to_string)).join(", ")),
            Some(why) if fault.is_some() => why,
            Some(why) => {
                UNKNOWN.clone_into(&mut hop.state);
                format!("{why}; that is right only if a router or a load balancer passes requests on")
            }
        };
        verdict.push(hop, fault);
    }
}

/// Describes an answer, and names its fault.
fn proxy(answer: &Result<Answer, Unanswered>) -> (String, Option<Code>) {
    let Answer { status, task, has_other_certificate } = match answer {
        Ok(answer) => answer,
        Err(Unanswered::Failed(why)) => return (format!("the request gets no answer: {why}"), Some(Code::ProxyDown)),
        Err(Unanswered::Hangs(time)) => {
            return (format!("the task gives no answer within {} s", time.as_secs()), Some(Code::RouteFailing));
        }
    };
    match (task.as_deref(), status) {
        (None, _) => (format!("another program answers, with {status}"), Some(Code::ProxyDown)),
        _ if *has_other_certificate => ("the proxy shows an outdated certificate".to_owned(), Some(Code::ProxyDown)),
        (Some(""), 308) => ("the proxy redirects".to_owned(), None),
        (Some(""), 404) => ("the proxy does not know the route".to_owned(), Some(Code::ProxyDown)),
        (Some(""), 503) => ("the proxy reaches no task".to_owned(), Some(Code::RouteUnanswered)),
        (Some(""), _) => (format!("the proxy answers by itself, with {status}"), None),
        (Some(task), 504) => (format!("{task} does not answer in time (504)"), Some(Code::RouteFailing)),
        (Some(task), 502) => (format!("{task} gives no valid answer (502)"), Some(Code::RouteUnanswered)),
        (Some(task), 500..) => (format!("{task} answers with {status}"), Some(Code::RouteFailing)),
        (Some(task), _) => (format!("{task} answers with {status}"), None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{cluster, create, spec};
    use shoal_common::{
        service::{Mode, ServiceSpec},
        user::Principal,
    };

    #[test]
    fn a_question_about_one_route_summarises_no_other() {
        let allocations = |services: u32| {
            let (mut state, url) = (cluster(), "https://r0-0.test/".parse().unwrap());
            for n in 0..services {
                let routes = (0..10).map(|route| format!("r{n}-{route}.test:80").parse().unwrap()).collect();
                create(
                    &mut state,
                    ServiceSpec { name: format!("s{n}").parse().unwrap(), routes, ..spec(Mode::Global) },
                );
            }
            let find = || drop(Routed::find(&state, state.rights(Principal::Root), &url).unwrap());
            allocation_counter::measure(find).count_total
        };
        let (few, many) = (allocations(2), allocations(20));
        assert!(many <= few + 4, "{few} and {many}");
    }
}
