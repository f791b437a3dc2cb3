//! The state of routes and of their certificates.

use shoal_common::{
    Timestamp,
    finding::Code,
    route::{HostName, Route},
};
use shoal_control::certificates::{Verdict, verdict};
use shoal_proto::pb;
use shoal_state::{CertificateSource, Domain, Object, Rights, Service, State};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::Duration,
};

use crate::show::count;

/// How long before its end the certificate of a secret is reported. Nothing renews it.
const SECRET_NOTICE: Duration = Duration::from_secs(14 * 24 * 3600);

/// The routes of the services that the caller may see, in the order of their names and paths.
pub fn summaries(state: &State, rights: Rights<'_>) -> Vec<pb::RouteSummary> {
    summaries_of(state, rights, &Vec::from_iter(state.routes()))
}

/// The same for some names. `routes` are all of theirs, in the order of their services.
pub(crate) fn summaries_of(state: &State, rights: Rights<'_>, routes: &[(&Service, &Route)]) -> Vec<pb::RouteSummary> {
    let sources = state.certificate_sources_of(routes.iter().map(|(_, route)| *route));
    let mut taken = BTreeMap::<String, u32>::new();
    for (_, route) in routes {
        *taken.entry(route.address()).or_default() += u32::from(route.weight.unwrap_or(0));
    }
    let mut rows = Vec::new();
    for of_service in routes.chunk_by(|a, b| a.0.id == b.0.id).filter(|it| rights.sees(it[0].0)) {
        let service = of_service[0].0;
        let tasks = count(state.tasks_of_service(service.id).filter(|task| task.gets_traffic()).count());
        for (_, route) in of_service {
            let Some((domain, wanted)) = state.domains.get(&route.host).zip(sources.get(&route.host)) else { continue };
            let (certificate, attempts) = (domain.certificate(), domain.attempts_at(wanted));
            let is_ordered = matches!(wanted, CertificateSource::Acme(_));
            let owner = domain.stacks.iter().find(|stack| rights.knows_of(Object::Stack(stack.as_str())));
            rows.push(pb::RouteSummary {
                owner: owner.filter(|_| !state.users.is_empty()).map(ToString::to_string).unwrap_or_default(),
                route: route.address(),
                service: service.spec.name.to_string(),
                port: route.port.unwrap_or(0).into(),
                options: route.options.fields(),
                protocol: if route.is_h2c { "h2c" } else { "http" }.to_owned(),
                weight: route.weight.map_or(100_u32.saturating_sub(taken[&route.address()]), u32::from),
                tasks,
                certificate: certificate.map_or("", |it| kind(&it.source)).to_owned(),
                expires_ms: certificate.map_or(0, |it| it.not_after.0),
                is_pending: is_pending(domain, wanted),
                error: attempts.map(|it| it.error.clone()).unwrap_or_default(),
                is_renewing: domain.renews_from(wanted),
                kept: String::new(),
                issuer: String::new(),
                next_attempt_ms: attempts.filter(|it| is_ordered && !it.error.is_empty()).map_or(0, |it| it.next().0),
            });
        }
    }
    rows.sort_by(|a, b| (&a.route, &a.service).cmp(&(&b.route, &b.service)));
    rows
}

pub fn kind(source: &CertificateSource) -> &'static str {
    match source {
        CertificateSource::SelfSigned => "self-signed",
        CertificateSource::Acme(_) => "acme",
        CertificateSource::Secret(..) => "secret",
    }
}

/// Whether the name has at most a self-signed certificate, and should have a better one.
fn is_pending(domain: &Domain, wanted: &CertificateSource) -> bool {
    domain.certificate().is_none_or(|it| it.source == CertificateSource::SelfSigned && *wanted != it.source)
}

/// Whether a host has this address, or would take it. A router may translate others.
pub fn is_address_of_cluster(state: &State, ip: IpAddr) -> bool {
    let mut hosts = state.nodes.values().map(|node| &node.description);
    state.floating.contains_key(&ip)
        || hosts.any(|it| it.vtep == ip || it.own.contains(&ip) || it.addresses.contains(&ip))
}

/// Says what is wrong with the addresses of a name, if anything seems to be.
pub fn wrong_addresses(state: &State, host: &HostName, addresses: &BTreeSet<IpAddr>) -> Option<String> {
    if addresses.is_empty() {
        return Some(format!("{host} has no address in DNS"));
    }
    let foreign = addresses.iter().find(|ip| !is_address_of_cluster(state, **ip))?;
    Some(format!("DNS leads {host} to {foreign}, which no host has"))
}

/// What the cluster sees of the way to a name whose challenge has failed. `miss` is an address at which the probe has
/// found no proxy, with what happened there.
pub fn way_of_challenge(
    state: &State,
    host: &HostName,
    addresses: &BTreeSet<IpAddr>,
    miss: Option<(IpAddr, &str)>,
) -> String {
    match miss {
        _ if addresses.is_empty() => format!("{host} has no address in DNS"),
        Some((ip, why)) if is_address_of_cluster(state, ip) => format!("no proxy answers at port 80 of {ip}: {why}"),
        Some((ip, why)) => format!("DNS leads {host} to {ip}, which no host has, and no proxy answers there: {why}"),
        None => format!(
            "from inside the cluster the name leads to a proxy, so check what the CA meets: public DNS, and port 80 in \
             firewalls. Then run 'shoal route renew {host}'"
        ),
    }
}

/// Why the name keeps a certificate that is not from the source that it should have.
pub fn kept(domain: &Domain, wanted: &CertificateSource, now: Timestamp) -> Option<String> {
    domain.certificate().filter(|present| present.source != *wanted)?;
    match verdict(domain, wanted, now) {
        Verdict::Replace => None,
        Verdict::AtRenewal => {
            Some("it keeps the certificate of the former CA until its renewal, or until 'shoal route renew'".to_owned())
        }
        Verdict::Worse(flaw) => Some(format!("it keeps its certificate until that expires, because {flaw}")),
    }
}

/// One finding for each name whose certificate is wrong, or soon will be.
pub(crate) fn findings(state: &State, rights: Rights<'_>, now: Timestamp) -> Vec<pb::Finding> {
    let seen: BTreeSet<&HostName> = state.routes().filter(|(it, _)| rights.sees(*it)).map(|(_, it)| &it.host).collect();
    let of_name = |(host, wanted): (&HostName, CertificateSource)| {
        let domain = state.domains.get(host).filter(|_| seen.contains(host))?;
        let present = domain.certificate().filter(|it| it.source != CertificateSource::SelfSigned);
        let left = present.map_or(Duration::ZERO, |it| it.not_after.since(now));
        let failure = domain.attempts_at(&wanted).map(|it| it.error.clone()).filter(|error| !error.is_empty());
        let overdue = || present.filter(|it| now >= it.renewal()).and_then(|_| kept(domain, &wanted, now));
        let why = match (failure.or_else(overdue), &wanted) {
            (Some(why), _) => why,
            (None, CertificateSource::Secret(name, _)) if !is_pending(domain, &wanted) && left < SECRET_NOTICE => {
                format!("secret {name} needs a newer certificate")
            }
            (None, _) => return None,
        };
        let (code, message) = match present {
            None => (Code::CertificateMissing, why),
            Some(_) if left.is_zero() => (Code::CertificateMissing, format!("its certificate has expired: {why}")),
            Some(_) => {
                (Code::RenewalFailing, format!("its certificate expires in {} hours: {why}", left.as_secs() / 3600))
            }
        };
        Some(pb::Finding::new(code.as_str(), "", host.as_str(), message))
    };
    let mut found: Vec<pb::Finding> = state.certificate_sources().into_iter().filter_map(of_name).collect();
    if !seen.is_empty() && state.proxy_hosts().next().is_none() {
        found.push(pb::Finding::new(
            Code::ProxyDown.as_str(),
            "",
            "",
            "no host meets the constraints for proxies".to_owned(),
        ));
    }
    found
}
