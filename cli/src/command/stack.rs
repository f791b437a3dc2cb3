//! `stack …`.

mod files;
mod plan;
mod quota;
mod request;

pub(super) use files::findings;
use shoal_client::{
    Client,
    pin::{Pinned, same},
    request_id,
    state::Outcome,
    wait::tasks_ended,
};
use shoal_common::Name;
use shoal_flags::args::{
    service::{Logs, Wait},
    stack::{Deploy, One, Ps, Stack, Wanted},
};
use shoal_proto::pb;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    process::ExitCode,
};

use super::{pinned, service, show, tasks};
use crate::{
    connection::Connection,
    failure::{Exit, Failure},
    out,
    progress::follow::{follow, follow_kept},
    table::stack::Row,
};
use files::StackFiles;

/// The exit status of a dry run that found changes.
const CHANGES: u8 = 2;

pub(super) async fn run(daemon: &Connection, verb: &Stack) -> Result<ExitCode, Failure> {
    // `stack config` needs no daemon.
    if let Stack::Config(a) = verb {
        let files = StackFiles::read(&a.files)?;
        let text = if a.skip_interpolation { files.merged()? } else { files.checked()? };
        return out::line(text.trim_end()).map(|()| ExitCode::SUCCESS);
    }
    let client = &daemon.client().await?;
    match verb {
        Stack::Config(_) => Ok(()),
        Stack::Deploy(a) => return deploy(client, a).await,
        Stack::Diff(a) => return dry_run(client, a).await,
        Stack::Apply(a) => carry_out(client, plan::read(&a.plan)?, &a.wait).await,
        Stack::Rollback(a) => {
            let request = pb::RollBackStackRequest { name: a.stack.to_string(), request_id: request_id() };
            converge(client, client.control().roll_back_stack(request).await?.into_inner(), &a.wait).await
        }
        Stack::Quota(a) => quota::run(client, a).await,
        Stack::Ls(listing) => {
            let stacks = client.control().list_stacks(pb::ListStacksRequest::default()).await?.into_inner().stacks;
            let rows: Vec<Row> = stacks.into_iter().map(Row::from).collect();
            match listing.quiet {
                true => rows.iter().try_for_each(|row| out::line(&row.name)),
                false => show::rows(listing.format.as_ref(), "NAME", &rows, || {
                    let cells = rows.iter().map(|row| [&row.name, &row.services, &row.updated_at].map(Clone::clone));
                    out::table(&["NAME", "SERVICES", "UPDATED"], cells.map(Vec::from).collect())
                }),
            }
        }
        Stack::Ps(Ps { stack, rows }) => {
            let mut all = Vec::new();
            for service in services(client, stack).await? {
                let request = pb::ListTasksRequest { service, ..Default::default() };
                all.extend(client.control().list_tasks(request).await?.into_inner().tasks);
            }
            tasks::print(all, rows)
        }
        Stack::Services(One { stack, rows }) => {
            let names = services(client, stack).await?;
            if names.is_empty() { Ok(()) } else { service::ls(client, &names, rows).await }
        }
        Stack::Logs(a) => {
            let names = services(client, &a.stack).await?;
            let logs = names.into_iter().map(|service| Logs { lines: a.how.clone(), sidecar: String::new(), service });
            let logs: Vec<Logs> = logs.collect();
            futures::future::try_join_all(logs.iter().map(|logs| super::logs::run(daemon, logs))).await.map(drop)
        }
        Stack::Rm(a) => {
            let mut removed = BTreeSet::new();
            for stack in &a.stacks {
                let request = pb::RemoveStackRequest { name: stack.to_string(), request_id: request_id() };
                let reply = client.control().remove_stack(request).await?.into_inner();
                said(&reply.changes)?;
                let services = reply.changes.into_iter().filter(|change| change.kind == "service");
                removed.extend(services.map(|change| change.name));
            }
            let unknown = if a.detach { Vec::new() } else { tasks_ended(client, &removed).await? };
            for task in unknown {
                out::note(format!("{} may still run on {}, which is silent", task.name, task.node_name));
            }
            Ok(())
        }
    }
    .map(|()| ExitCode::SUCCESS)
}

async fn services(client: &Client, stack: &Name) -> Result<Vec<String>, Failure> {
    let request = pb::ListStacksRequest { stacks: vec![stack.to_string()] };
    let stacks = client.control().list_stacks(request).await?.into_inner().stacks;
    Ok(stacks.into_iter().flat_map(|stack| stack.services).collect())
}

async fn deploy(client: &Client, a: &Deploy) -> Result<ExitCode, Failure> {
    if a.dry_run {
        return dry_run(client, &a.wanted).await;
    }
    let request = wanted(client, &a.wanted).await?;
    match &a.plan {
        Some(plan) => diff(client, request, Some(plan)).await.map(|_| ExitCode::SUCCESS),
        None => carry_out(client, request, &a.wait).await.map(|()| ExitCode::SUCCESS),
    }
}

/// Runs a dry run. Exit status 2 means that there are changes, so a refused file exits with 1 instead.
async fn dry_run(client: &Client, a: &Wanted) -> Result<ExitCode, Failure> {
    let answer = async { diff(client, wanted(client, a).await?, None).await }.await;
    answer.map_err(|why| if why.exit == Exit::Usage { Failure { exit: Exit::General, ..why } } else { why })
}

async fn wanted(client: &Client, a: &Wanted) -> Result<pb::DeployStackRequest, Failure> {
    let files = StackFiles::read(&a.files)?;
    let request = files.request(&a.stack)?;
    if client.is_remote() {
        out::warnings(&files.local_binds(&request));
    }
    let mut request = pb::DeployStackRequest { prune: a.prune, ..request };
    if a.resolve_image != "never" {
        pin(client, &mut request, a.resolve_image == "changed").await?;
    }
    Ok(request)
}

/// Shows what the request would change, and writes a plan that does exactly this.
async fn diff(client: &Client, request: pb::DeployStackRequest, plan: Option<&PathBuf>) -> Result<ExitCode, Failure> {
    let dry = pb::DeployStackRequest { dry_run: true, ..request.clone() };
    let pb::StackReply { changes, warnings, .. } = client.control().deploy_stack(dry).await?.into_inner();
    out::warnings(&warnings);
    said(&changes)?;
    let is_change = |change: &pb::StackChange| !matches!(Outcome::of(change), Some(Outcome::Kept | Outcome::Left));
    let code = if changes.iter().any(is_change) { ExitCode::from(CHANGES) } else { ExitCode::SUCCESS };
    if let Some(file) = plan {
        if request.files.iter().any(|file| file.kind == "secret") {
            out::note(format!("{} contains secrets in clear: keep it safe, and remove it afterwards", file.display()));
        }
        plan::write(file, &pb::DeployStackRequest { expected: changes, ..request })?;
    }
    Ok(code)
}

/// Pins the images to their digests. A service whose image is unchanged keeps its present digest if the registry does not answer.
/// With `only_new`, such a service always keeps it.
async fn pin(client: &Client, request: &mut pb::DeployStackRequest, only_new: bool) -> Result<(), Failure> {
    let there = client.control().list_services(pb::ListServicesRequest::default()).await?.into_inner().services;
    let there = there.into_iter().filter_map(|service| service.spec);
    let there: BTreeMap<String, String> = there.filter_map(|spec| Some((spec.name, spec.container?.image))).collect();
    let before = |service: &str, image: &str| same(image, there.get(service).cloned());

    // Each image is resolved once, so that all services of the stack get the same version.
    let images =
        request.services.iter().filter_map(|service| Some((&service.name, &service.container.as_ref()?.image)));
    let images: BTreeSet<String> = images
        .filter(|(name, image)| !only_new || before(name, image).is_none())
        .map(|(_, image)| image.clone())
        .collect();
    let asked = images.into_iter().map(|image| async move { (image.clone(), pinned(client, &image).await) });
    let found: BTreeMap<String, Result<Pinned, Failure>> = futures::future::join_all(asked).await.into_iter().collect();

    let mut unknown = BTreeSet::new();
    for service in &mut request.services {
        let Some(container) = &service.container else { continue };
        let before = before(&service.name, &container.image);
        match (found.get(&container.image), before) {
            (Some(Ok(pinned)), before) if !only_new || before.is_none() => pinned.put_into(service),
            (_, Some(before)) => before.put_into(service),
            (Some(Err(failure)), None) => _ = unknown.insert(failure.message.clone()),
            (_, None) => {}
        }
    }
    if unknown.is_empty() {
        return Ok(());
    }
    let hint = "--resolve-image never lets each host use the version that it finds".to_owned();
    let lines: Vec<String> = unknown.into_iter().chain([hint]).collect();
    Err(Failure::new(Exit::General, lines.join("\n")))
}

async fn carry_out(client: &Client, request: pb::DeployStackRequest, wait: &Wait) -> Result<(), Failure> {
    let request = pb::DeployStackRequest { request_id: request_id(), ..request };
    let dependencies = request.dependencies.clone();
    let reply = client.control().deploy_stack(request).await?.into_inner();
    converge(client, pb::StackReply { dependencies, ..reply }, wait).await
}

/// Says what has changed, and waits until all services of the deploy run, also those that have not changed.
async fn converge(client: &Client, reply: pb::StackReply, wait: &Wait) -> Result<(), Failure> {
    let pb::StackReply { changes, warnings, dependencies } = reply;
    out::warnings(&warnings);
    said(&changes)?;
    let services = |outcomes: &[Outcome]| -> BTreeSet<String> {
        let those = changes.iter().filter(|change| {
            change.kind == "service" && Outcome::of(change).is_some_and(|did| outcomes.contains(&did))
        });
        those.map(|change| change.name.clone()).collect()
    };
    let (changed, kept) = (services(&[Outcome::Created, Outcome::Changed]), services(&[Outcome::Kept]));
    super::clear_ports::warn(client, in_order(changed.clone(), &dependencies)).await;
    let names = in_order(&changed | &kept, &dependencies);
    if wait.detach || names.is_empty() {
        return Ok(());
    }
    let found = client
        .control()
        .list_services(pb::ListServicesRequest { services: names.clone(), ..Default::default() })
        .await?
        .into_inner();
    let (mut failed, mut failures) = (BTreeSet::new(), Vec::new());
    for (name, service) in names.iter().zip(found.services) {
        let missing = dependencies.iter().find(|d| d.service == *name && failed.contains(&d.on));
        let ended = match missing {
            Some(missing) => Err(Failure::new(Exit::NotConverged, format!("service {name} waits for {}", missing.on))),
            // The deploy does not wait for a scheduled job that it has not changed.
            None if kept.contains(name) && service.next_run_ms > 0 => Ok(()),
            None if kept.contains(name) => follow_kept(client, name, &service, wait).await,
            None => follow(client, name, service.id, service.version, wait).await,
        };
        if let Err(failure) = ended {
            failed.insert(name.clone());
            failures.push(failure);
        }
    }
    super::report_all(failures)
}

/// Sorts services so that each comes after those that it depends on.
fn in_order(mut names: BTreeSet<String>, dependencies: &[pb::Dependency]) -> Vec<String> {
    let mut ordered = Vec::new();
    while !names.is_empty() {
        let waits = |name: &&String| dependencies.iter().any(|d| d.service == **name && names.contains(&d.on));
        let (later, next): (BTreeSet<String>, BTreeSet<String>) = names.iter().cloned().partition(|name| waits(&name));
        // The loader refuses dependency cycles in a stack file, but an edited plan may still contain one.
        if next.is_empty() {
            ordered.extend(later);
            break;
        }
        ordered.extend(next);
        names = later;
    }
    ordered
}

fn said(changes: &[pb::StackChange]) -> Result<(), Failure> {
    for change in changes.iter().filter(|change| Outcome::of(change) != Some(Outcome::Kept)) {
        let more = match Outcome::of(change) {
            Some(Outcome::Left) => ", though it is not in the file: remove it with --prune",
            Some(Outcome::Leaving) => ": it is removed once the others run",
            _ => "",
        };
        out::line(format!("{} {} {}{more}", change.kind, change.name, change.did))?;
        change.details.iter().try_for_each(|detail| out::row(format!("    {detail}")))?;
    }
    Ok(())
}
