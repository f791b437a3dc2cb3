//! `cluster upgrade --check`.

use shoal_client::Client;
use shoal_flags::args::cluster::Upgrade;
use shoal_proto::pb;

use super::show;
use crate::{
    failure::{Exit, Failure},
    out,
    table::upgrade::{Check, check},
};

pub(super) async fn run(client: &Client, a: &Upgrade) -> Result<(), Failure> {
    if !a.check {
        return Err(Failure::usage(
            "Shoal installs nothing on other hosts: 'shoal cluster upgrade --check' names the host that is next. Install \
             the new package there with install.sh, and repeat both until all hosts run it",
        ));
    }
    let cluster = client.control().get_cluster(pb::GetClusterRequest {}).await?.into_inner();
    let request = pb::ListNodesRequest { ask_managers: true, ..Default::default() };
    let nodes = client.control().list_nodes(request).await?.into_inner().nodes;
    let check = check(&nodes, cluster.level);
    show::one(a.format.format.as_ref(), &check, || words(&check))?;
    if check.ready {
        return Ok(());
    }
    Err(Failure::new(Exit::NotConverged, format!("no host may be upgraded now: {}", check.reasons.join("; "))))
}

fn words(check: &Check) -> Result<(), Failure> {
    let cells = check.nodes.iter().map(|host| {
        let state = match (host.problem.as_str(), host.newest) {
            ("", true) => "newest version".to_owned(),
            ("", false) if host.hostname == check.next => "next".to_owned(),
            ("", false) => "older version".to_owned(),
            (problem, _) => problem.to_owned(),
        };
        let (version, level) = (host.engine_version.clone(), host.level.to_string());
        vec![host.hostname.clone(), host.role.as_str().to_owned(), version, level, state]
    });
    out::table(&["HOSTNAME", "ROLE", "VERSION", "LEVEL", "STATE"], cells.collect())?;
    out::line("")?;
    check.notes.iter().try_for_each(out::line)?;
    match (check.ready, check.next.as_str()) {
        (false, _) => Ok(()),
        (true, "") => {
            let first = check.nodes.first().map_or("", |host| &host.hostname);
            out::line(format!(
                "All hosts run the same version, so no upgrade is under way. A new one may begin, with {first}."
            ))
        }
        (true, next) => out::line(format!("{next} may be upgraded now.")),
    }
}
