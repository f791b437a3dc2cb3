//! `cluster upgrade`: says which host is next, or upgrades one after the other over ssh.

mod notices;

use serde::Serialize;
use shoal_client::{
    Client,
    endpoint::ssh::Destination,
    servers::{self, SSH_LABEL, Server},
};
use shoal_common::{Level, NodeId};
use shoal_flags::args::cluster::Upgrade;
use shoal_proto::pb;
use std::{
    collections::BTreeMap,
    io::{IsTerminal as _, stdin},
    path::PathBuf,
    time::Duration,
};
use tokio::time::{Instant, sleep};
use tonic::Code;

use super::{show, transport};
use crate::{
    connection::ATTENDED,
    failure::{Exit, Failure},
    out,
    table::upgrade::{Check, UpgradeRow, check},
};
use notices::Notice;

/// How long a host may take to come back, and the cluster to be ready for the next one.
const HOST_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a new daemon has to stay up before the next host is changed.
const WATCH: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(500);

/// What `--check` prints.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Report<'a> {
    #[serde(flatten)]
    check: &'a Check,
    notices: &'a [Notice],
}

pub(super) async fn run(client: &Client, a: &Upgrade) -> Result<(), Failure> {
    if let Some(is_encrypted) = a.encrypted {
        let request = pb::UpdateClusterRequest { encrypted: Some(is_encrypted), ..Default::default() };
        client.control().update_cluster(request).await?;
    }
    if !a.package.is_empty() {
        return install(client, a).await;
    } else if a.encrypted.is_some() {
        return transport::await_switch(client).await;
    } else if !a.check {
        return Err(Failure::usage(
            "give --package with a release's directory to upgrade all hosts over ssh, or --check to see which one is next",
        ));
    }
    let mut check = examine(client).await?;
    if let Some(why) = skipped_release(check.level, Level::OLDEST.0 + 1) {
        check.ready = false;
        check.reasons.insert(0, why);
    }
    // An upgraded manager of an older cluster lists no services.
    let notices = if check.level < Level::OLDEST.0 { Vec::new() } else { ask_notices(client).await? };
    show::one(a.format.format.as_ref(), &Report { check: &check, notices: &notices }, || {
        print_notices(&notices)?;
        words(&check)
    })?;
    if check.ready {
        return Ok(());
    }
    Err(Failure::new(Exit::NotConverged, format!("no host may be upgraded now: {}", check.reasons.join("; "))))
}

/// Why a cluster of this feature level cannot take a release of the level `next` host by host. Each release raises the level by one.
fn skipped_release(level: u32, next: u32) -> Option<String> {
    if next <= level.saturating_add(1) {
        return None;
    }
    let way = if level < Level::V0_5.0 && next > Level::V0_5.0 {
        "go through each release in turn up to 0.5, with that release's client"
    } else {
        "go through each release in turn without downtime, or upgrade all managers together yourself, and then the workers \
         at once, with 'install.sh --skip-releases'"
    };
    Some(format!(
        "the cluster is at feature level {level}, so level {next} would skip a release: {way}. If only a host that is gone \
         holds the level back, remove it with 'shoal node rm' of the managers' own release"
    ))
}

async fn examine(client: &Client) -> Result<Check, Failure> {
    let cluster = client.control().get_cluster(pb::GetClusterRequest {}).await?.into_inner();
    let request = pb::ListNodesRequest { ask_managers: true, ..Default::default() };
    Ok(check(&client.control().list_nodes(request).await?.into_inner().nodes, cluster.level()))
}

async fn ask_notices(client: &Client) -> Result<Vec<Notice>, Failure> {
    Ok(notices::of_cluster(&shoal_client::services::list(client, &[]).await?))
}

fn print_notices(notices: &[Notice]) -> Result<(), Failure> {
    if notices.is_empty() {
        return Ok(());
    }
    out::line("What this cluster will notice of this release:")?;
    notices.iter().try_for_each(|notice| out::row(format!("  - {notice}")))?;
    out::line(
        "'shoal cluster upgrade --check --format json' has all names. In a project, 'shoal up --dry-run' shows its changes.\n",
    )
}

async fn install(client: &Client, a: &Upgrade) -> Result<(), Failure> {
    print_notices(&ask_notices(client).await?)?;
    let is_down = |node: &pb::Node| node.liveness() == pb::Liveness::Down && node.role() == pb::Role::Worker;
    let (down, up): (Vec<_>, Vec<_>) = shoal_client::nodes::list(client, &[]).await?.into_iter().partition(is_down);
    leave_out(&down, &a.package).await?;
    let cluster = client.control().get_cluster(pb::GetClusterRequest {}).await?.into_inner();
    // Ask for it now: after a restart, no manager may be left that could tell it.
    let unlock_key = match cluster.autolock {
        true => {
            Some(client.control().get_unlock_key(pb::GetUnlockKeyRequest { rotate: false }).await?.into_inner().key)
        }
        false => None,
    };
    let mut all = staged(&up, &a.package, cluster.level()).await?;
    let level = one_by_one(client, &mut all, unlock_key.as_deref(), a.yes).await;
    for server in all.values().filter(|server| server.needs_package) {
        server.clean().await;
    }
    let level = level?;
    out::line(format!("{} hosts run this package. The feature level is {level}.", all.len()))?;
    if down.is_empty() {
        return transport::await_switch(client).await;
    }
    let names = Vec::from_iter(down.iter().map(hostname)).join(", ");
    let why = format!("these hosts are down, and were left out: {names}; run this command again when they are back");
    Err(Failure::new(Exit::NotConverged, why))
}

fn hostname(node: &pb::Node) -> &str {
    node.description.as_ref().map_or("", |it| &it.hostname)
}

fn destination(node: &pb::Node) -> Result<Destination, Failure> {
    let (name, label) = (hostname(node), node.labels.get(SSH_LABEL).ok_or_else(|| "it is missing".to_owned()));
    label.and_then(|text| servers::destination(text)).map_err(|why| {
        Failure::usage(format!(
            "label {SSH_LABEL} of {name}: {why}; run: shoal node update --label-add {SSH_LABEL}=ssh://HOST {name}"
        ))
    })
}

/// Fails if a worker that is down has the package: an earlier run may have broken it, and would break the next one too.
async fn leave_out(down: &[pb::Node], packages: &[PathBuf]) -> Result<(), Failure> {
    let addresses = down.iter().filter_map(|node| destination(node).ok()).collect();
    if let Some(broken) = servers::with_package(addresses, packages).await?.first() {
        let why = format!(
            "no host was changed, because {broken} has this package and is down: see 'journalctl -u shoal' there, or \
             remove it with 'shoal node rm'"
        );
        return Err(Failure::new(Exit::NotConverged, why));
    }
    down.iter().for_each(|node| out::note(format!("warning: {} is down, and is left out", hostname(node))));
    Ok(())
}

/// Checks the hosts, and sends them their packages. Returns them by their ids. `level` is the cluster's feature level.
async fn staged(nodes: &[pb::Node], packages: &[PathBuf], level: u32) -> Result<BTreeMap<String, Server>, Failure> {
    let all = servers::examine(nodes.iter().map(destination).collect::<Result<_, _>>()?, packages, ATTENDED).await?;
    let problem = |(server, node): (&Server, &pb::Node)| {
        if servers::is_node(server, node) {
            let skipped = server.package_level.and_then(|next| skipped_release(level, next));
            let skipped =
                skipped.map(|why| servers::Error::Server(server.to.clone(), format!("cannot take the package: {why}")));
            return server.too_old_for(level).or(skipped);
        }
        let why = format!("is not {}, whose label {SSH_LABEL} names it", NodeId(node.id));
        Some(servers::Error::Server(server.to.clone(), why))
    };
    servers::refuse(&all, all.iter().zip(nodes).filter_map(problem).collect()).await?;
    Ok(nodes.iter().map(|node| NodeId(node.id).to_string()).zip(all).collect())
}

/// Returns the cluster's feature level.
async fn one_by_one(
    client: &Client,
    all: &mut BTreeMap<String, Server>,
    unlock_key: Option<&str>,
    is_confirmed: bool,
) -> Result<u32, Failure> {
    for server in all.values() {
        // A manager may be locked already. If this fails, the wait for that manager says so.
        let _ = unlock(server, unlock_key).await;
    }
    if all.values().any(|server| !server.needs_package) {
        sleep(WATCH).await;
        check_daemons_stay(all).await?;
    }
    let mut is_rise_cleared = false;
    loop {
        // Nothing may take time between this check and the installation that relies on it.
        let check = ready(client, all).await?;
        let waiting = |id: &str| all.get(id).filter(|it| it.needs_package);
        let Some(next) = check.first_of(|host| waiting(&host.id).is_some()) else { return Ok(check.level) };
        let level = waiting(&next.id).and_then(|server| server.package_level).unwrap_or_default();
        if check.rises_with(next, level) && !is_rise_cleared {
            if !is_confirmed {
                confirm_last(&next.hostname)?;
            }
            // Afterwards there is no way back.
            check_daemons_stay(all).await?;
            is_rise_cleared = true;
        } else if let Some(server) = all.get_mut(&next.id) {
            replace_daemon(server, next, unlock_key).await?;
        }
    }
}

/// Returns once the new daemon has stayed up for a while. One good answer may come between two crashes.
async fn replace_daemon(server: &mut Server, host: &UpgradeRow, unlock_key: Option<&str>) -> Result<(), Failure> {
    let (name, from, to) = (&host.hostname, host.level, server.package_level.unwrap_or_default());
    if to < from {
        out::note(format!("warning: {name} goes back from feature level {from} to {to}: read the changelog first"));
    }
    server.install().await?;
    patiently(async || comes_back(server, unlock_key).await).await?;
    sleep(WATCH).await;
    Ok(server.check_daemon_stays().await?)
}

/// Fails if a daemon of the package's build has started again.
async fn check_daemons_stay(all: &BTreeMap<String, Server>) -> Result<(), Failure> {
    for server in all.values().filter(|server| !server.needs_package) {
        server.check_daemon_stays().await?;
    }
    Ok(())
}

async fn unlock(server: &Server, key: Option<&str>) -> Result<(), Failure> {
    let is_manager = server.member.as_ref().is_some_and(|it| it.role() == pb::Role::Manager);
    let Some(key) = key.filter(|_| is_manager) else { return Ok(()) };
    match server.daemon().await?.local().unlock(pb::UnlockRequest { key: key.to_owned() }).await {
        // It is not locked.
        Err(status) if status.code() == Code::FailedPrecondition => Ok(()),
        unlocked => Ok(unlocked.map(drop)?),
    }
}

async fn comes_back(server: &Server, unlock_key: Option<&str>) -> Result<(), Failure> {
    unlock(server, unlock_key).await?;
    let daemon = server.daemon().await?;
    let status = daemon.local().status(pb::StatusRequest {}).await?.into_inner();
    if status.connected {
        return Ok(());
    }
    let reasons = Vec::from_iter([status.message, status.unconnected].into_iter().filter(|it| !it.is_empty()));
    let why = format!("{} has not come back from its upgrade: {}", status.hostname, reasons.join("; "));
    Err(Failure::new(Exit::NotConverged, why))
}

/// Waits until the managers are well, and so are the hosts that run the package.
async fn ready(client: &Client, all: &BTreeMap<String, Server>) -> Result<Check, Failure> {
    let counts = |host: &UpgradeRow| host.is_manager() || all.get(&host.id).is_some_and(|it| !it.needs_package);
    patiently(async || {
        let check = examine(client).await?;
        let Some(host) = check.nodes.iter().find(|host| counts(host) && !host.problem.is_empty()) else {
            return Ok(check);
        };
        Err(Failure::new(Exit::NotConverged, format!("the upgrade stops, because {} {}", host.hostname, host.problem)))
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
    let warning = format!(
        "{host} is the last host of the old feature level. After it, the level rises, and no host can go back."
    );
    if stdin().is_terminal() {
        out::note(format!("{warning} Do you want to upgrade it? [y/N]"));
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
            ("", true) if host.level < Level::KNOWN.0 => "older than this client".to_owned(),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_package_may_be_one_level_ahead_and_a_refusal_names_both_ways() {
        assert_eq!([8, 9, 10].map(|next| skipped_release(9, next)), [None, None, None]);
        let why = skipped_release(9, 11).unwrap();
        assert!(why.contains("each release in turn") && why.contains("all managers together"), "{why}");
    }

    #[test]
    fn a_running_cluster_cannot_skip_release_0_5() {
        let why = skipped_release(8, 10).unwrap();
        assert!(why.contains("up to 0.5") && !why.contains("--skip-releases"), "{why}");
    }
}
