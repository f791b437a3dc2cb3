//! `service …`.

use futures::{StreamExt as _, stream};
use shoal_client::{
    Client,
    pin::{Pinned, same},
    request_id,
    services::{self, list},
};
use shoal_common::service::UpdateState;
use shoal_common::{NetworkId, ServiceId, service::HOST_NETWORK, service::NO_NETWORK};
use shoal_docker::service::{Row, inspected, row, update_note};
use shoal_flags::{
    args::{
        Rows,
        service::{Create, Rebalance, Scale, Service, Update, Wait},
    },
    service::Spec,
};
use shoal_proto::pb;
use std::{cell::Cell, collections::BTreeSet};

use super::{each, inspect_each, logs, pinned, ports::Ports, report_all, show, tasks};
use crate::{
    connection::Connection,
    failure::Failure,
    out,
    progress::follow::{WATCHED_MAX, follow, follow_moves},
    table::ports::folded,
};

pub(super) async fn run(daemon: &Connection, verb: &Service) -> Result<(), Failure> {
    match verb {
        Service::Create(c) => create(daemon, c).await,
        Service::Ls(rows) => ls(&daemon.client().await?, &[], rows).await,
        Service::Ps(ps) => {
            let client = daemon.client().await?;
            let mut all = Vec::new();
            for service in &ps.services {
                let request = pb::ListTasksRequest { service: service.clone(), ..Default::default() };
                all.extend(client.control().list_tasks(request).await?.into_inner().tasks);
            }
            tasks::print(all, &ps.rows)?;
            if !ps.rows.rows.listing.quiet && ps.rows.rows.listing.format.is_none() {
                let services = list(&client, &ps.services).await?;
                services.iter().filter_map(update_note).for_each(out::note);
            }
            Ok(())
        }
        Service::Inspect(i) => {
            let client = &daemon.client().await?;
            inspect_each(i.format.form(), &i.services, |service| async move {
                Ok(list(client, &[service]).await?.iter().map(inspected).collect())
            })
            .await
        }
        Service::Scale(s) => scale(&daemon.client().await?, s).await,
        Service::Update(u) => update(&daemon.client().await?, u).await,
        Service::Rollback(r) => roll_back(&daemon.client().await?, &r.service, r.to, &r.wait).await,
        Service::Rebalance(r) => rebalance(&daemon.client().await?, r).await,
        Service::Logs(l) => logs::run(daemon, l).await,
        Service::Rm(rm) => {
            let client = &daemon.client().await?;
            let is_named = |it: &pb::Service| {
                let (id, name) = (shoal_common::ServiceId(it.id).to_string(), it.spec.as_ref().map(|spec| &spec.name));
                rm.services.iter().any(|named| *named == id || Some(named) == name)
            };
            super::snapshot::last::before_removal(client, is_named).await;
            each(&rm.services, |service| async move {
                client
                    .control()
                    .remove_service(pb::RemoveServiceRequest { service: service.clone(), request_id: request_id() })
                    .await?;
                Ok(service)
            })
            .await
        }
    }
}

async fn create(daemon: &Connection, c: &Create) -> Result<(), Failure> {
    let spec = shoal_flags::service::create(c, rand::random())?;
    warn_of_hostname(c.settings.hostname.as_deref());
    let (client, mut spec) = (&daemon.client().await?, pb::ServiceSpec::from(spec));
    let name = spec.name.clone();
    if let Some(container) = spec.container.as_ref().filter(|_| !c.settings.no_resolve_image) {
        pinned(client, &container.image).await.map_err(or_without_digest)?.put_into(&mut spec);
    }
    let request =
        pb::CreateServiceRequest { spec: Some(spec), request_id: request_id(), revision: shoal_proto::SPEC_REVISION };
    let r = client.control().create_service(request).await?.into_inner();
    out::warnings(&r.warnings);
    out::line(ServiceId(r.id).to_string())?;
    let ports = Ports::try_again(client, vec![name.clone()]).await;
    let waited = wait_for(client, &name, r.id, r.version, &c.wait).await;
    note_paths(client, vec![name]).await;
    waited?;
    ports.finish(client, &c.wait).await
}

/// Says what becomes of the paths that these services write to without having named a volume. If the managers do not
/// answer, the deploy has succeeded all the same.
pub(super) async fn note_paths(client: &Client, services: Vec<String>) {
    if !services.is_empty()
        && let Ok(reply) = client.control().list_mounts(pb::ListMountsRequest { services }).await
    {
        reply.into_inner().notes.into_iter().for_each(out::note);
    }
}

fn or_without_digest(failure: Failure) -> Failure {
    let message = format!("{failure}; --no-resolve-image lets each host use the version that it finds");
    Failure { message, ..failure }
}

fn warn_of_hostname(hostname: Option<&str>) {
    if let Some(warning) = shoal_flags::hides_a_public_name(hostname) {
        out::note(format!("warning: {warning}"));
    }
}

async fn wait_for(client: &Client, name: &str, id: u64, version: u64, wait: &Wait) -> Result<(), Failure> {
    if wait.detach { Ok(()) } else { follow(client, name, id, version, wait).await }
}

/// Lists the services with these names, or all services if there are no names.
pub(super) async fn ls(client: &Client, names: &[String], wanted: &Rows) -> Result<(), Failure> {
    let mut services = list(client, names).await?;
    wanted.filters().services(&mut services)?;
    let (rows, listing): (Vec<_>, _) = (services.iter().map(row).collect(), &wanted.listing);
    if listing.quiet {
        return rows.iter().try_for_each(|s| out::line(&s.id));
    }
    show::rows(listing.format.as_ref(), "ID", &rows, || {
        out::table(&["ID", "NAME", "MODE", "REPLICAS", "IMAGE", "PORTS"], rows.iter().map(cells).collect())
    })
}

/// A line of the table. It shows what runs, and what is wanted if that differs.
fn cells(s: &Row) -> Vec<String> {
    let replicas = match (s.update_paused, s.outdated) {
        (true, _) => format!("{} (update paused)", s.replicas),
        (false, 0) => s.replicas.clone(),
        (false, outdated) => format!("{} ({outdated} outdated)", s.replicas),
    };
    let image = match s.running_images.as_str() {
        "" => s.image.clone(),
        running => format!("{running} (wanted: {})", s.image),
    };
    vec![s.id.clone(), s.name.clone(), s.mode.clone(), replicas, image, folded(&s.ports)]
}

/// Like [`services::change`], and prints the warnings.
async fn change(
    client: &Client,
    service: &str,
    rollback: bool,
    alter: impl Fn(&mut pb::ServiceSpec, &pb::Service) -> Result<(), Failure>,
) -> Result<(String, pb::UpdateServiceReply), Failure> {
    let changed = services::change(client, service, rollback, alter).await?;
    out::warnings(&changed.1.warnings);
    Ok(changed)
}

async fn roll_back(client: &Client, service: &str, to: Option<u64>, wait: &Wait) -> Result<(), Failure> {
    let back = |spec: &mut _, found: &pb::Service| Ok(services::roll_back(spec, &found.earlier, to)?);
    let (name, reply) = change(client, service, true, back).await?;
    out::line(service)?;
    wait_for(client, &name, reply.id, reply.version, wait).await
}

async fn update(client: &Client, u: &Update) -> Result<(), Failure> {
    if u.rollback {
        for present in list(client, std::slice::from_ref(&u.service)).await?.into_iter().filter_map(|s| s.spec) {
            let present = Spec::try_from(present)?;
            if shoal_flags::service::update(present.clone(), u, &[])? != present {
                return Err(Failure::usage("--rollback cannot be combined with other changes"));
            }
        }
        return roll_back(client, &u.service, None, &u.wait).await;
    }
    warn_of_hostname(u.settings.hostname.as_deref());
    // The spec has networks by id; the user may have typed names.
    let (mut networks_gone, named): (Vec<_>, Vec<_>) =
        u.network_rm.iter().cloned().partition(|name| name == HOST_NETWORK || name == NO_NETWORK);
    if !named.is_empty() {
        networks_gone.extend(
            shoal_client::networks::list(client, &named, "").await?.iter().map(|n| NetworkId(n.id).to_string()),
        );
    }
    let image = match &u.image {
        Some(image) if !u.settings.no_resolve_image => {
            let found = list(client, std::slice::from_ref(&u.service)).await?.into_iter().next();
            let before = found.and_then(|service| Some(service.spec?.container?.image));
            // If the registry does not answer, the service keeps its digest.
            let pinned = pinned(client, image).await;
            Some(pinned.or_else(|failure| same(image, before).ok_or(failure)).map_err(or_without_digest)?)
        }
        Some(_) | None => u.image.clone().map(Pinned::as_it_is),
    };
    let alter = |spec: &mut pb::ServiceSpec, _: &pb::Service| {
        let present = Spec::try_from(spec.clone())?;
        let changed = shoal_flags::service::update(present, u, &networks_gone)?;
        *spec = changed.into();
        if let Some(image) = &image {
            image.put_into(spec);
        }
        Ok(())
    };
    let intent = pb::UpdateServiceRequest { unmounted: u.mount_rm.clone(), ..Default::default() };
    let (name, r) = services::change_as::<Failure>(client, &u.service, &intent, alter).await?;
    out::warnings(&r.warnings);
    out::line(&u.service)?;
    let ports = Ports::try_again(client, vec![name.clone()]).await;
    wait_for(client, &name, r.id, r.version, &u.wait).await?;
    ports.finish(client, &u.wait).await
}

async fn rebalance(client: &Client, r: &Rebalance) -> Result<(), Failure> {
    let request =
        pb::RebalanceServicesRequest { services: r.services.clone(), dry_run: r.dry_run, request_id: request_id() };
    let moves = client.control().rebalance_services(request).await?.into_inner().moves;
    for one in &moves {
        let verb = if r.dry_run { "would move" } else { "moves" };
        out::line(format!("{} {verb} from {} to {}", one.task, one.from, one.to))?;
    }
    let names: BTreeSet<String> = moves.into_iter().map(|one| one.service).collect();
    if r.dry_run || r.wait.detach || names.is_empty() {
        return Ok(());
    }
    for service in list(client, &Vec::from_iter(names)).await? {
        let name = service.spec.as_ref().map_or("", |spec| &spec.name);
        follow_moves(client, name, &service, &r.wait).await?;
    }
    Ok(())
}

async fn scale(client: &Client, s: &Scale) -> Result<(), Failure> {
    // Scale all services before waiting for any.
    let mut changed = Vec::new();
    for (service, replicas) in &s.services {
        let is_paused = Cell::new(false);
        let scale = |spec: &mut pb::ServiceSpec, found: &pb::Service| {
            let state = found.update.as_ref().and_then(|update| update.state.parse::<UpdateState>().ok());
            is_paused.set(state.is_some_and(|state| state.is_paused()));
            *spec = shoal_flags::service::scale(spec.clone().try_into()?, *replicas)?.into();
            Ok(())
        };
        let (name, r) = change(client, service, false, scale).await?;
        out::line(format!("{name} scaled to {replicas}"))?;
        changed.push((name, r, is_paused.get()));
    }
    let each = changed.into_iter().map(|(name, pb::UpdateServiceReply { id, version, .. }, is_paused)| async move {
        if is_paused && !s.wait.detach {
            out::note(format!("the update of {name} stays paused, so new replicas get its last good version"));
            follow_moves(client, &name, &pb::Service { id, version, ..Default::default() }, &s.wait).await.err()
        } else {
            wait_for(client, &name, id, version, &s.wait).await.err()
        }
    });
    let failures: Vec<_> = stream::iter(Vec::from_iter(each)).buffered(WATCHED_MAX).collect().await;
    report_all(failures.into_iter().flatten().collect())
}
