//! `up`: builds the images of a Compose project, sends them and its mounted files to the managers, and deploys it.
//!
//! Nothing in the cluster changes before the deploy has been tried and every image has been built.

mod absolute;
mod build;
mod colocation;
mod defaults;
mod ended;
mod executable;
mod found;
mod git;
pub(super) mod hosts;
mod ipv6;
mod layout;
mod loaded;
mod mounts;
mod names;
pub(super) mod one_off;
mod owner;
mod pack;
mod prepare;
mod recreate;
mod rollback;
mod selection;
mod trial;
mod verify;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use shoal_client::{
    Client,
    pin::same,
    services,
    uploads::{self, Target},
};
use shoal_flags::args::{service::Wait, stack::Up};
use shoal_proto::pb;
use std::{iter, process::ExitCode, time::Duration};
use tonic::Code;

use super::{
    converge::{self, Accepted},
    copies,
    deploy::{self, diff, of_dry_run},
    groups::folded,
};
use crate::{
    command::{ports::Ports, report_all, route, upload::send},
    connection::Connection,
    failure::{Exit, Failure},
    out,
    progress::follow::{Remedy, Unconverged},
};
use build::{Build, CALLS_AT_ONCE, Image};
use mounts::Packed;
use prepare::{Prepared, Purpose, prepare};
use verify::Answered;

pub(in crate::command) async fn up(daemon: &Connection, a: &Up) -> Result<ExitCode, Failure> {
    if a.dry_run {
        return dry_run(daemon, a).await.map_err(of_dry_run);
    }
    let Prepared {
        client,
        mut request,
        builds,
        packed,
        present: members,
        services: present,
        groups,
        choices,
        selection,
    } = prepare(daemon, a, Purpose::Release).await?;
    let staying = &choices.staying;
    let timeout = a.wait.timeout.or(a.of_compose.wait_timeout.filter(|it| *it > 0).map(Duration::from_secs));
    let trial = pb::DeployStackRequest { dry_run: true, ..folded(&groups, request.clone())? };
    match client.control().deploy_stack(trial.clone()).await {
        // Until this stack has sent its files, equal ones of another stack count as that stack's.
        Err(refusal) if refusal.code() == Code::PermissionDenied && !packed.is_empty() => {
            send_mounts(&client, &packed, a.wait.quiet).await.map_err(|_| refusal)?;
            client.control().deploy_stack(trial).await?
        }
        tried => tried?,
    };
    ship(&client, &mut request, &builds, &packed, packed.iter().filter_map(|it| it.copy.clone()).collect(), a).await?;
    recreate::loaded_again(&client, &mut request, &members).await;
    let request = folded(&groups, request)?;
    let stack = request.name.clone();
    let answered = if a.wait.detach { Answered::default() } else { Answered::now(&client, &request, &present).await? };
    let mut reply = deploy::send(&client, request).await?;
    let release = answered.release_after(&reply);
    selection.amend(&mut reply.changes);
    let names = Vec::from_iter(converge::names(&reply).into_iter().filter(|it| selection.deployed.contains(it)));
    let (accepted, ports) = tokio::join!(Accepted::announce(&client, reply), Ports::try_again(&client, names));
    let mut accepted = accepted?;
    accepted.services.retain(|(name, _)| selection.deployed.contains(name));
    ended::start_again(&client, &mut accepted, &present).await?;
    accepted.allow_for_dependencies(&present);
    let goes_back = |name: &str, why: &Unconverged| {
        !a.no_rollback && why.is_of_service && accepted.changed.contains(name) && !staying.contains(name)
    };
    let waits = [&Wait { timeout, ..a.wait }, &Wait { quiet: true, timeout, ..a.wait }];
    let ((converged, mut failures), mut deployed) =
        (accepted.wait(&client, waits, Remedy::Later, &goes_back).await, Vec::new());
    let mut is_refuted = failures.iter().any(|(name, why)| goes_back(name, why));
    let mut has_failed = failures
        .iter()
        .any(|(name, why)| why.is_of_service && accepted.changed.contains(name) && answered.had(&present, name));
    if failures.is_empty() {
        deployed = services::named(&client, &accepted.names()).await?;
    }
    if failures.is_empty() && !a.wait.detach {
        let specs = Vec::from_iter(accepted.services.iter().filter_map(|(_, it)| it.spec.as_ref()));
        let failure = copies::confirm(&client, &stack, &specs).await.map_or_else(Some, |others| {
            (!others.is_empty()).then(|| Failure::new(Exit::NotConverged, others.join("\n")))
        });
        failures.extend(failure.map(|failure| (stack.clone(), Unconverged { failure, is_of_service: false })));
    }
    if failures.is_empty() && !a.wait.detach {
        failures = verify::faults(&client, &accepted, &deployed, &converged, &answered).await;
        has_failed = failures.iter().any(|(_, why)| why.is_of_service);
        // A route of a service that has not changed may have been broken by another service.
        is_refuted = failures.iter().any(|(name, why)| {
            goes_back(name, why)
                || answered.had(&deployed, name)
                    && accepted.changed.iter().any(|it| goes_back(it, why) && !staying.contains(name))
        });
    }
    let has_passed = failures.is_empty() && !a.wait.detach && a.services.is_empty();
    if let Some(release) = release.filter(|it| has_failed || (has_passed && answered.clears(*it))) {
        answered.mark_release(&client, &stack, release, has_passed).await;
    }
    if is_refuted {
        rollback::go_back(&client, &stack, &accepted, &present, &choices, &answered, timeout).await;
    } else if !failures.is_empty() {
        out::note("no service was rolled back, so the stack may run parts of two releases");
    }
    if let Some((_, why)) = failures.iter_mut().find(|(_, why)| why.is_of_service) {
        packed.iter().flat_map(|it| &it.hints).for_each(|hint| why.failure.message += &format!("\n{hint}"));
        why.failure.message += "\nfix the cause, and run 'shoal up' again";
        if !is_refuted && accepted.services.iter().any(|(_, now)| present.iter().any(|was| was.id == now.id)) {
            why.failure.message += &format!(", or return to the last good release with 'shoal stack rollback {stack}'");
        }
    }
    if let Some((_, last)) = failures.last_mut() {
        let names = accepted.names();
        verify::down(&client, &names).await.iter().for_each(|line| last.failure.message += &format!("\n{line}"));
    }
    report_all(failures.into_iter().map(|(_, why)| why.failure).collect())?;
    let ports = ports.confirm(&client, &a.wait, Some("shoal up")).await?;
    let is_as_before =
        deployed.iter().all(|now| present.iter().any(|was| (was.id, was.version) == (now.id, now.version)));
    let routes = route::of_services(&client, &deployed, !a.wait.detach).await?;
    let how = if a.wait.detach { "deployed" } else { "up" };
    out::line(format!(
        "stack {stack} is {how}{}",
        if is_as_before { ", and no service is new or different" } else { "" }
    ))?;
    ports.lines().iter().try_for_each(out::line)?;
    route::print_urls(&routes)?;
    Ok(ExitCode::SUCCESS)
}

/// Builds the images, sends them and the mounted files, and gives the request the images' digests and the `copies`.
async fn ship(
    client: &Client,
    request: &mut pb::DeployStackRequest,
    builds: &[Build],
    packed: &[Packed],
    copies: Vec<trial::Copy>,
    a: &Up,
) -> Result<(), Failure> {
    let built = Build::run_all(builds, client, a, send_mounts(client, packed, a.wait.quiet)).await?;
    request.copies = trial::run(client, copies).await?;
    // Images travel one after the other, because they may share layers.
    for (name, image) in builds.iter().zip(&built).flat_map(|(it, image)| it.names.iter().zip(iter::repeat(image))) {
        let target = Target { name: name.clone(), is_unnamed: false, stack: request.name.clone() };
        let pinned = match image {
            Image::Held(digests) => format!("{name}@{}", digests[name]),
            Image::New(image) => {
                format!("{name}@{}", send(client, &target, name, image, a.wait.quiet).await?.digest())
            }
        };
        let containers = request.services.iter_mut().filter_map(|service| service.container.as_mut());
        containers
            .filter(|container| container.image == *name)
            .for_each(|container| container.image.clone_from(&pinned));
    }
    Ok(())
}

async fn send_mounts(client: &Client, packed: &[Packed], is_quiet: bool) -> Result<(), Failure> {
    let each = packed.iter().map(|Packed { shown, target, image, .. }| send(client, target, shown, image, is_quiet));
    stream::iter(Vec::from_iter(each)).buffered(CALLS_AT_ONCE).try_collect::<Vec<_>>().await.map(drop)
}

async fn dry_run(daemon: &Connection, a: &Up) -> Result<ExitCode, Failure> {
    let Prepared { client, mut request, builds, present, groups, .. } = prepare(daemon, a, Purpose::DryRun).await?;
    for image in builds.iter().flat_map(|build| &build.names) {
        out::note(format!("{image} is not built in a dry run, so a change of its sources does not show"));
        // Without an upload of this name, the managers would not know its digest.
        let before =
            present.iter().find_map(|it| same(image, Some(it.spec.as_ref()?.container.as_ref()?.image.clone())));
        if let (Some(before), true) = (before, uploads::list(&client, image).await?.is_empty()) {
            let users =
                request.services.iter_mut().filter(|it| it.container.as_ref().is_some_and(|it| it.image == *image));
            users.for_each(|spec| before.put_into(spec));
        }
    }
    diff(&client, folded(&groups, request)?, None).await
}
