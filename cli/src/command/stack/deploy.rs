//! The steps of a deploy, for `stack deploy` and `up`.

use shoal_client::{
    Client,
    pin::{Pinned, same},
    request_id,
    state::Outcome,
};
use shoal_flags::args::service::Wait;
use shoal_proto::pb;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    process::ExitCode,
};

use super::plan;
use crate::{
    command::{clear_ports, pinned, report_all, service::note_paths},
    failure::{Exit, Failure},
    out,
    progress::follow::{follow, follow_kept},
};

/// The exit status of a dry run that found changes.
const CHANGES: u8 = 2;

/// Exit status 2 of a dry run means that there are changes, so a refused file exits with 1 instead.
pub(super) fn of_dry_run(why: Failure) -> Failure {
    if why.exit == Exit::Usage { Failure { exit: Exit::General, ..why } } else { why }
}

/// Shows what the request would change, and writes a plan that does exactly this.
pub(super) async fn diff(
    client: &Client,
    request: pb::DeployStackRequest,
    plan: Option<&PathBuf>,
) -> Result<ExitCode, Failure> {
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
pub(super) async fn pin(client: &Client, request: &mut pb::DeployStackRequest, only_new: bool) -> Result<(), Failure> {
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

pub(super) async fn carry_out(
    client: &Client,
    request: pb::DeployStackRequest,
    waits: [&Wait; 2],
) -> Result<(), Failure> {
    let request = pb::DeployStackRequest { request_id: request_id(), ..request };
    let dependencies = request.dependencies.clone();
    let reply = client.control().deploy_stack(request).await?.into_inner();
    converge(client, pb::StackReply { dependencies, ..reply }, waits).await
}

/// Says what has changed, and waits until all services of the deploy run, also those that have not changed. The second
/// [`Wait`] is for those.
pub(super) async fn converge(
    client: &Client,
    reply: pb::StackReply,
    [wait, of_kept]: [&Wait; 2],
) -> Result<(), Failure> {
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
    clear_ports::warn(client, in_order(changed.clone(), &dependencies)).await;
    let names = in_order(&changed | &kept, &dependencies);
    if wait.detach || names.is_empty() {
        note_paths(client, Vec::from_iter(changed)).await;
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
            None if kept.contains(name) => follow_kept(client, name, &service, of_kept).await,
            None => follow(client, name, service.id, service.version, wait).await,
        };
        if let Err(failure) = ended {
            failed.insert(name.clone());
            failures.push(failure);
        }
    }
    note_paths(client, Vec::from_iter(changed)).await;
    report_all(failures)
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

pub(super) fn said(changes: &[pb::StackChange]) -> Result<(), Failure> {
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
