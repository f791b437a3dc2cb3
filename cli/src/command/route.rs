//! `route …`, and the URLs that `up` prints.

use shoal_client::Client;
use shoal_flags::args::{Lines, route::Route};
use shoal_proto::pb;
use shoal_rt::clock::now;
use std::{collections::BTreeSet, time::Duration};
use tokio::time::{Instant, sleep};

use super::{
    certificates::{name_of, renew},
    logs, show,
};
use crate::{
    failure::Failure,
    out,
    table::route::{Cells, problem},
};

/// How long `up` waits for certificates.
const CERTIFICATE_TIMEOUT: Duration = Duration::from_secs(60);
const CERTIFICATE_POLL: Duration = Duration::from_millis(250);
const CERTIFICATE_POLL_MAX: Duration = Duration::from_secs(5);

pub(super) async fn run(client: &Client, verb: &Route) -> Result<(), Failure> {
    match verb {
        Route::Ls(listing) => {
            let routes = list(client).await?;
            if listing.quiet {
                return BTreeSet::from_iter(routes.iter().map(|it| &it.route)).into_iter().try_for_each(out::line);
            }
            show::rows(listing.format.as_ref(), "ROUTE", &routes, || print(&routes))
        }
        Route::Renew(a) => renew(client, a).await,
        Route::Logs(a) => {
            let Lines { follow, tail, since, .. } = &a.lines;
            let since_ms = since.map_or(0, |since| since.first_ms(now()));
            let request = pb::RouteLogsRequest {
                route: a.route.clone().unwrap_or_default(),
                follow: *follow,
                tail: tail.0,
                since_ms,
            };
            logs::print(client.control().route_logs(request).await?.into_inner(), &a.lines, async {}).await
        }
    }
}

async fn list(client: &Client) -> Result<Vec<pb::RouteSummary>, Failure> {
    Ok(client.control().list_routes(pb::ListRoutesRequest {}).await?.into_inner().routes)
}

fn print(routes: &[pb::RouteSummary]) -> Result<(), Failure> {
    let header = ["ROUTE", "SERVICE", "PORT", "SHARE", "TASKS", "CERTIFICATE", "OWNER"];
    let columns = header.len() - usize::from(routes.iter().all(|it| it.owner.is_empty()));
    let cells = routes.iter().map(|it| {
        let Cells { route, service, port, share, tasks, certificate, owner, .. } = Cells::from(it);
        [route, service, port, share, tasks, certificate, owner].into_iter().take(columns).collect()
    });
    out::table(&header[..columns], cells.collect())?;
    for it in routes.iter().filter(|it| !it.options.is_empty()) {
        out::line("")?;
        out::wrapped(&format!("{} of {} has ", it.route, it.service), &it.options.join(", "))?;
    }
    let kept = routes.iter().filter(|it| !it.kept.is_empty()).map(|it| (name_of(&it.route), it.kept.clone()));
    for (name, problem) in problems(routes).into_iter().chain(BTreeSet::from_iter(kept)) {
        out::line("")?;
        out::wrapped(&format!("{name}: "), &problem)?;
    }
    Ok(())
}

/// Each name whose last attempt to get a certificate has failed, with the reason.
fn problems(routes: &[pb::RouteSummary]) -> BTreeSet<(&str, String)> {
    routes.iter().filter_map(|it| Some((name_of(&it.route), problem(it)?))).collect()
}

/// The routes of these services. With `waits`, it first gives their certificates some time.
pub(super) async fn of_services(
    client: &Client,
    services: &[pb::Service],
    waits: bool,
) -> Result<Vec<pb::RouteSummary>, Failure> {
    let routed = services.iter().filter_map(|it| it.spec.as_ref()).filter(|spec| !spec.routes.is_empty());
    let (names, end) = (BTreeSet::from_iter(routed.map(|spec| &spec.name)), Instant::now() + CERTIFICATE_TIMEOUT);
    let mut is_said = false;
    while !names.is_empty() {
        let asked = Instant::now();
        let mut routes = list(client).await?;
        routes.retain(|it| names.contains(&it.service));
        let awaited = routes.iter().find(|it| it.is_pending && it.error.is_empty());
        let Some(awaited) = awaited.filter(|_| waits && Instant::now() < end) else { return Ok(routes) };
        if !awaited.certificate.is_empty() && !std::mem::replace(&mut is_said, true) {
            out::note(format!("waiting for the certificate of {}", awaited.route));
        }
        // A long list must not keep the manager from making the certificates.
        sleep((asked.elapsed() * 4).clamp(CERTIFICATE_POLL, CERTIFICATE_POLL_MAX)).await;
    }
    Ok(Vec::new())
}

pub(super) fn print_urls(routes: &[pb::RouteSummary]) -> Result<(), Failure> {
    for pb::RouteSummary { service, route, certificate, is_pending, .. } in routes {
        out::line(match (is_pending, certificate.as_str()) {
            (true, _) => format!("  {service}: https://{route}, which has no certificate yet: see 'shoal route ls'"),
            (false, "self-signed") => {
                format!("  {service}: http://{route}, or https://{route} with a self-signed certificate")
            }
            (false, _) => format!("  {service}: https://{route}"),
        })?;
    }
    problems(routes).iter().for_each(|(name, problem)| out::note(format!("warning: {name}: {problem}")));
    Ok(())
}
