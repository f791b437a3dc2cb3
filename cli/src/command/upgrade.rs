//! `cluster upgrade`: says which host is next, or upgrades one after the other over ssh.

use shoal_client::{
    Client,
    servers::{self, SSH_LABEL, Server},
};
use shoal_common::NodeId;
use shoal_flags::args::cluster::Upgrade;
use shoal_proto::pb;
use std::{
    collections::BTreeMap,
    io::{IsTerminal as _, stdin},
    path::PathBuf,
    time::Duration,
};
use tokio::time::{Instant, sleep};

use super::show;
use crate::{
    connection::ATTENDED,
    failure::{Exit, Failure},
    out,
    table::upgrade::{Check, check},
};

/// How long a host may take to come back, and the cluster to be ready for the next one.
const HOST_TIMEOUT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(500);

pub(super) async fn run(client: &Client, a: &Upgrade) -> Result<(), Failure> {
    if !a.package.is_empty() {
        return install(client, a).await;
    } else if !a.check {
        return Err(Failure::usage(
            "give --package with a release's directory to upgrade all hosts over ssh, or --check to see which one is next",
        ));
    }
    let check = examine(client).await?;
    show::one(a.format.format.as_ref(), &check, || words(&check))?;
    if check.ready {
        return Ok(());
    }
    Err(Failure::new(Exit::NotConverged, format!("no host may be upgraded now: {}", check.reasons.join("; "))))
}

async fn examine(client: &Client) -> Result<Check, Failure> {
    let cluster = client.control().get_cluster(pb::GetClusterRequest {}).await?.into_inner();
    let request = pb::ListNodesRequest { ask_managers: true, ..Default::default() };
    Ok(check(&client.control().list_nodes(request).await?.into_inner().nodes, cluster.level))
}

async fn install(client: &Client, a: &Upgrade) -> Result<(), Failure> {
    let mut waiting = staged(client, &a.package).await?;
    let done = one_by_one(client, &mut waiting, a.yes).await;
    for server in waiting.values().filter(|server| server.needs_package) {
        server.clean().await;
    }
    done
}

/// Checks all hosts, and sends them their packages. Returns them by their ids.
async fn staged(client: &Client, packages: &[PathBuf]) -> Result<BTreeMap<String, Server>, Failure> {
    let (mut nodes, mut addresses) = (Vec::new(), Vec::new());
    for node in shoal_client::nodes::list(client, &[]).await? {
        let name = node.description.as_ref().map_or("", |it| &it.hostname);
        if node.liveness() == pb::Liveness::Down && node.role() == pb::Role::Worker {
            out::note(format!("warning: {name} is down, and is left out: run this command again when it is back"));
            continue;
        }
        let label = node.labels.get(SSH_LABEL).ok_or_else(|| "it is missing".to_owned());
        addresses.push(label.and_then(|text| servers::destination(text)).map_err(|why| {
            Failure::usage(format!(
                "label {SSH_LABEL} of {name}: {why}; run: shoal node update --label-add {SSH_LABEL}=ssh://HOST {name}"
            ))
        })?);
        nodes.push(node);
    }
    let all = servers::examine(addresses, packages, ATTENDED).await?;
    let others = all.iter().zip(&nodes).filter(|(server, node)| !servers::is_node(server, node));
    let is_another = |(server, node): (&Server, &pb::Node)| {
        servers::Error::Server(
            server.to.clone(),
            format!("is not {}, whose label {SSH_LABEL} names it", NodeId(node.id)),
        )
    };
    servers::refuse(&all, others.map(is_another).collect()).await?;
    Ok(nodes.iter().map(|node| NodeId(node.id).to_string()).zip(all).collect())
}

async fn one_by_one(client: &Client, all: &mut BTreeMap<String, Server>, is_confirmed: bool) -> Result<(), Failure> {
    let mut last = None;
    loop {
        let check = ready(client, last.as_deref()).await?;
        let waiting =
            Vec::from_iter(check.nodes.iter().filter(|host| all.get(&host.id).is_some_and(|it| it.needs_package)));
        let Some(next) = waiting.first() else {
            return out::line(format!("{} hosts run this package. The feature level is {}.", all.len(), check.level));
        };
        // Only a host that has the package shows which level it knows.
        let may_rise = all.len() == 1 || check.nodes.iter().any(|host| host.level > check.level);
        if waiting.len() == 1 && may_rise && !is_confirmed {
            confirm_last(&next.hostname)?;
        }
        let Some(server) = all.get_mut(&next.id) else { continue };
        server.install().await?;
        let is_back = async || {
            let status = server.daemon().await?.local().status(pb::StatusRequest {}).await?.into_inner();
            let why = format!(
                "{} has not come back from its upgrade: {}{}",
                status.hostname, status.message, status.unconnected
            );
            if status.connected { Ok(()) } else { Err(Failure::new(Exit::NotConverged, why)) }
        };
        patiently(is_back).await?;
        last = Some(next.id.clone());
    }
}

/// Waits until the next host may be upgraded. `upgraded` is the id of the host before it.
async fn ready(client: &Client, upgraded: Option<&str>) -> Result<Check, Failure> {
    patiently(async || {
        let check = examine(client).await?;
        let unwell = check.nodes.iter().find(|host| Some(host.id.as_str()) == upgraded && !host.problem.is_empty());
        match unwell.map(|host| format!("{} {}", host.hostname, host.problem)).or(check.reasons.first().cloned()) {
            Some(why) => Err(Failure::new(Exit::NotConverged, format!("the upgrade stops, because {why}"))),
            None => Ok(check),
        }
    })
    .await
}

/// Repeats an attempt that fails. The connection may lead through the host whose daemon restarts.
async fn patiently<T>(attempt: impl AsyncFn() -> Result<T, Failure>) -> Result<T, Failure> {
    let end = Instant::now() + HOST_TIMEOUT;
    loop {
        match attempt().await {
            Err(_) if Instant::now() < end => sleep(POLL).await,
            result => return result,
        }
    }
}

fn confirm_last(host: &str) -> Result<(), Failure> {
    let warning =
        format!("{host} is the last host. After it, the feature level may rise, and then no host can go back.");
    if stdin().is_terminal() {
        out::note(format!("{warning} Upgrade it? [y/N]"));
        if stdin()
            .lines()
            .next()
            .transpose()?
            .is_some_and(|answer| ["y", "yes"].contains(&answer.trim().to_lowercase().as_str()))
        {
            return Ok(());
        }
    }
    Err(Failure::new(Exit::NotConverged, format!("{warning} To upgrade it, run this command again with --yes.")))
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
        vec![host.hostname.clone(), host.role.as_str().to_owned(), version, level, state, host.build.clone()]
    });
    out::table(&["HOSTNAME", "ROLE", "VERSION", "LEVEL", "STATE", "BUILD"], cells.collect())?;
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
