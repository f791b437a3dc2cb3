//! `route renew`, and the answer of a CA that has just been set.

use shoal_client::{Client, request_id};
use shoal_flags::args::route::Renew;
use shoal_proto::pb;
use std::{collections::BTreeSet, time::Duration};
use tokio::time::{Instant, sleep};

use super::each;
use crate::{
    failure::{Exit, Failure},
    out,
    table::route::problem,
};

/// How long `route renew` waits for one name. The leader gives the proxies 30 s, and the CA 90 s for its validation.
const RENEW_TIMEOUT: Duration = Duration::from_secs(150);
const RENEW_POLL: Duration = Duration::from_millis(250);

pub(super) async fn renew(client: &Client, a: &Renew) -> Result<(), Failure> {
    // `route ls -q` prints a name with each of its paths, and a CA counts every certificate.
    let names = BTreeSet::from_iter(a.names.iter().map(|route| name_of(route)));
    each(&Vec::from_iter(names), |name| async move {
        let request = pb::RenewCertificateRequest { name, force: a.force, request_id: request_id() };
        let name = client.control().renew_certificate(request).await?.into_inner().name;
        if !a.detach {
            wait(client, &name).await?;
        }
        Ok(name)
    })
    .await
}

async fn wait(client: &Client, name: &str) -> Result<(), Failure> {
    let end = Instant::now() + RENEW_TIMEOUT;
    while Instant::now() < end {
        let routes = client.control().list_routes(pb::ListRoutesRequest {}).await?.into_inner().routes;
        let route = routes.iter().find(|it| name_of(&it.route) == name);
        let route = route.ok_or_else(|| Failure::new(Exit::NotFound, format!("{name} has no route any more")))?;
        if !route.is_renewing {
            return Ok(());
        }
        if let Some(problem) = problem(route) {
            return Err(Failure::new(Exit::General, format!("{name}: {problem}")));
        }
        sleep(RENEW_POLL).await;
    }
    Err(Failure::new(Exit::NotConverged, format!("{name} has no new certificate yet: see 'shoal route ls'")))
}

pub(super) fn name_of(route: &str) -> &str {
    route.split('/').next().unwrap_or_default()
}

/// Prints what the CA has answered to a change, if it was asked.
pub(super) fn show_answer(answer: Option<pb::CaAnswer>) {
    let Some(pb::CaAnswer { directory, account, error, warnings }) = answer else { return };
    out::note(match error.is_empty() {
        true => format!("The CA has registered this cluster as {account}"),
        false => format!(
            "warning: cannot register at {directory}: {error}. The settings are stored, and each order tries again"
        ),
    });
    warnings.iter().for_each(|warning| out::note(format!("warning: {warning}")));
}
