//! `up`: builds the images of a Compose project, sends them and its mounted files to the managers, and deploys it.
//!
//! Nothing in the cluster changes before the deploy has been tried and every image has been built.

mod absolute;
mod back;
mod build;
mod defaults;
pub(super) mod edited;
mod ended;
mod executable;
mod found;
mod hosts;
mod ipv6;
mod layout;
mod loaded;
mod mounts;
mod names;
pub(super) mod one_off;
mod owner;
mod selection;
mod together;
mod verify;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use shoal_client::{
    Client,
    pin::same,
    services,
    uploads::{self, Target},
};
use shoal_common::{Level, Reference, service::FailureAction, setting::NEVER_PULLS};
use shoal_flags::args::{service::Wait, stack::Up};
use shoal_proto::pb;
use std::{collections::BTreeSet, iter, process::ExitCode};
use tonic::Code;

use super::{
    converge::Accepted,
    deploy::{self, Resolve, diff, of_dry_run, pin},
    files::failed,
    find, history,
};
use crate::{
    command::{network::need_level, report_all, route, upload::send},
    connection::Connection,
    failure::Failure,
    out,
    progress::follow::{Remedy, Unconverged},
};
use build::{Build, CALLS_AT_ONCE, Image};
use defaults::Unmarked;
use hosts::Hosts;
use layout::Deployed;
use mounts::Packed;
use names::Names;
use selection::Selection;
use verify::Answered;

/// All that is known before anything is built.
struct Prepared {
    client: Client,
    hosts: Hosts,
    request: pb::DeployStackRequest,
    builds: Vec<Build>,
    packed: Vec<Packed>,
    /// The cluster's services before the deploy.
    present: Vec<pb::Service>,
    /// The services whose file says that a failed update pauses or continues.
    staying: BTreeSet<String>,
    selection: Selection,
    unmarked: Unmarked,
}

pub(in crate::command) async fn up(daemon: &Connection, a: &Up) -> Result<ExitCode, Failure> {
    if a.dry_run {
        return dry_run(daemon, a).await.map_err(of_dry_run);
    }
    let Prepared { client, hosts, mut request, builds, packed, present, staying, selection, unmarked } =
        prepare(daemon, a).await?;
    let trial = pb::DeployStackRequest { dry_run: true, ..request.clone() };
    match client.control().deploy_stack(trial.clone()).await {
        // Until this stack has sent its files, equal ones of another stack count as that stack's.
        Err(refusal) if refusal.code() == Code::PermissionDenied && !packed.is_empty() => {
            send_mounts(&client, &packed, a.wait.quiet).await.map_err(|_| refusal)?;
            client.control().deploy_stack(trial).await?
        }
        tried => tried?,
    };
    ship(&client, &mut request, &builds, &packed, a).await?;
    unmarked.keep_unchanged(&client, &mut request).await;
    let stack = request.name.clone();
    let answered = if a.wait.detach { Answered::default() } else { Answered::now(&client, &request).await };
    let mut reply = deploy::send(&client, request).await?;
    selection.amend(&mut reply.changes);
    let mut accepted = Accepted::announce(&client, reply).await?;
    accepted.services.retain(|(name, _)| selection.deployed.contains(name));
    ended::start_again(&client, &mut accepted, &present).await?;
    loaded::renew(&client, &mut accepted, &present).await?;
    accepted.allow_for_dependencies(&present);
    let goes_back = |name: &str, why: &Unconverged| {
        !a.no_rollback && why.is_of_service && accepted.changed.contains(name) && !staying.contains(name)
    };
    let waits = [&a.wait, &Wait { quiet: true, ..a.wait }];
    let ((converged, mut failures), mut deployed) =
        (accepted.wait(&client, waits, Remedy::Later, &goes_back).await, Vec::new());
    let mut is_refuted = failures.iter().any(|(name, why)| goes_back(name, why));
    if failures.is_empty() {
        deployed =
            services::named(&client, &Vec::from_iter(accepted.services.iter().map(|(name, _)| name.clone()))).await?;
    }
    if failures.is_empty() && !a.wait.detach {
        failures = verify::faults(&client, &accepted, &deployed, &converged, &answered).await;
        // A route of a service that has not changed may have been broken by another service.
        is_refuted = failures.iter().any(|(name, why)| {
            goes_back(name, why)
                || answered.had(&deployed, name)
                    && accepted.changed.iter().any(|it| goes_back(it, why) && !staying.contains(name))
        });
    }
    if is_refuted {
        back::go_back(&client, &stack, &accepted, &present, &staying, &answered, a.wait.timeout).await;
    } else if !failures.is_empty() {
        out::note("no service has gone back, so the stack may run parts of two releases");
    }
    if let Some((_, why)) = failures.iter_mut().find(|(_, why)| why.is_of_service) {
        why.failure.message += "\nmend the cause, and run 'shoal up' again";
        if !is_refuted && accepted.services.iter().any(|(_, now)| present.iter().any(|was| was.id == now.id)) {
            why.failure.message += &format!(", or return to the last good release with 'shoal stack rollback {stack}'");
        }
    }
    report_all(failures.into_iter().map(|(_, why)| why.failure).collect())?;
    for spec in deployed.iter().flat_map(|it| &it.spec).filter(|_| !a.wait.detach) {
        edited::warn_of_copies(&client, spec).await;
    }
    let is_as_before =
        deployed.iter().all(|now| present.iter().any(|was| (was.id, was.version) == (now.id, now.version)));
    let routes = route::of_services(&client, &deployed, !a.wait.detach).await?;
    let how = if a.wait.detach { "deployed" } else { "up" };
    out::line(format!(
        "stack {stack} is {how}{}",
        if is_as_before { ", and no service is new or different" } else { "" }
    ))?;
    hosts.published(&deployed).iter().try_for_each(out::line)?;
    route::print_urls(&routes)?;
    Ok(ExitCode::SUCCESS)
}

/// Builds the images, sends them and the mounted files, and gives the request the images' digests.
async fn ship(
    client: &Client,
    request: &mut pb::DeployStackRequest,
    builds: &[Build],
    packed: &[Packed],
    a: &Up,
) -> Result<(), Failure> {
    let built = Build::run_all(builds, client, a).await?;
    send_mounts(client, packed, a.wait.quiet).await?;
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
    let each =
        packed.iter().map(|Packed { shown, target, image, upload: _ }| send(client, target, shown, image, is_quiet));
    stream::iter(Vec::from_iter(each)).buffered(CALLS_AT_ONCE).try_collect::<Vec<_>>().await.map(drop)
}

async fn dry_run(daemon: &Connection, a: &Up) -> Result<ExitCode, Failure> {
    let Prepared { client, mut request, builds, present, unmarked, .. } = prepare(daemon, a).await?;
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
    unmarked.keep_unchanged(&client, &mut request).await;
    diff(&client, request, None).await
}

async fn prepare(daemon: &Connection, a: &Up) -> Result<Prepared, Failure> {
    let mut files = find::project(&a.project)?;
    files.activate(&a.services);
    let (loaded, stack) = files.named()?;
    let selection = Selection::of(&loaded, &stack, a)?;
    let client = match daemon.client().await {
        Ok(client) => client,
        Err(unreached) => {
            let (_, _, draft) = files.project()?;
            return Err(if draft.wrong.is_empty() { unreached } else { failed(draft.wrong) });
        }
    };
    let (hosts, present, claims, uploaded) = tokio::join!(
        Hosts::list(&client),
        services::list(&client, &[]),
        shoal_client::volumes::claims(&client, ""),
        uploads::list(&client, "")
    );
    let (hosts, present, claims) = (hosts?, present?, claims?);
    if a.prune {
        // The request must have what these services use, or it would be pruned.
        let exists = |key: &&String| {
            present
                .iter()
                .flat_map(|it| &it.spec)
                .any(|spec| spec.name == shoal_compose::service_name(&stack.name, key))
        };
        files.activate(&Vec::from_iter(loaded.inactive.iter().filter(exists).cloned()));
    }
    let (loaded, mut stack, mut draft) = files.project()?;
    let (deployed, names) = (Deployed::of(&present, claims), Names::new(&stack.name, files.directory(), files.home()));
    absolute::keep_deployed(&draft.specs, &mut stack, &deployed).iter().for_each(out::note);
    let follows_compose = hosts.all_know(Level::FOLLOWS_COMPOSE);
    let unmarked = Unmarked::of(&draft.specs, &deployed);
    defaults::apply(&mut draft.specs, &stack, &deployed, follows_compose);
    if follows_compose {
        edited::label(&mut draft.specs, &stack, &names);
    }
    let packed = match mounts::settle(&mut draft.specs, &stack, &names, &deployed, follows_compose).await {
        Ok((packed, notes)) => {
            notes.iter().for_each(out::note);
            packed
        }
        Err(of_mounts) => {
            // Some settings are refused only because their mounts are still paths.
            draft.specs.iter_mut().for_each(|spec| spec.snapshots = Default::default());
            let others = draft.checked(&loaded, &stack).err().map(|wrong| failed(wrong).message);
            let message = Vec::from_iter(others.into_iter().chain([of_mounts.message])).join("\n");
            return Err(Failure { message, ..of_mounts });
        }
    };
    if hosts.all_know(Level::TAKES_OVER) {
        owner::label(&mut draft.specs, &stack, &deployed);
    }
    if follows_compose {
        absolute::create_missing(&mut draft.specs, &stack, &deployed);
        for spec in &mut draft.specs {
            if stack.project.services[spec.name.as_str()].up.never_pulls {
                NEVER_PULLS.turn_on(&mut spec.labels);
            }
        }
    }
    out::warnings(&hosts.partial_views(&draft.specs));
    executable::mark(&mut draft.specs, &stack, &deployed);
    out::warnings(&together::label(&mut draft.specs, &deployed, &|specs| hosts.have_one_for(specs)));
    out::warnings(&together::copies(&draft.specs, &deployed));
    let needed_volumes =
        mounts::external(draft.specs.iter().filter(|it| selection.deployed.contains(it.name.as_str())), &stack);
    let request = draft.checked(&loaded, &stack).map_err(failed)?;
    let mut request = pb::DeployStackRequest { prune: a.prune, keeps_unnamed: Some(true), needed_volumes, ..request };
    request.is_partial = !a.services.is_empty() && !a.prune;
    request.retried_jobs = defaults::retried_jobs(&request, &stack);
    request.commit = history::commit(files.directory());
    selection.restrict(&mut request, &stack, &present);
    let networks = client.control().list_networks(pb::ListNetworksRequest::default()).await?.into_inner().networks;
    let networks = Vec::from_iter(networks.into_iter().filter_map(|it| it.spec));
    hosts.encrypt(&networks, &mut request);
    let mut without_ipv4 = hosts.without_ipv4();
    if without_ipv4.is_some() && need_level(&client, Level::HAS_OUTGOING_IPV6, "IPv6 for egress").await.is_err() {
        without_ipv4 = None;
    }
    ipv6::choose(&stack, &networks, without_ipv4, &mut request).iter().for_each(out::note);
    let builds = Build::all(&stack, &loaded, (&request, &selection.deployed), &hosts)?;
    let of_flag = Resolve::of_flag(&a.resolve_image);
    if of_flag != Resolve::Never {
        // The managers pin an upload to its newest digest.
        let uploaded = uploaded?.into_iter().flat_map(|upload| upload.names);
        let own: BTreeSet<Reference> =
            uploaded.chain(builds.iter().flat_map(|it| it.names.clone())).flat_map(|it| it.parse()).collect();
        let resolve = |spec: &pb::ServiceSpec| {
            let is_own = spec.container.iter().flat_map(|it| it.image.parse()).any(|image| own.contains(&image));
            match &stack.project.services[&spec.name].up {
                _ if is_own || !selection.deployed.contains(&spec.name) => Resolve::Never,
                choices if choices.always_pulls => Resolve::Always,
                choices if choices.never_pulls => Resolve::Keep,
                _ => of_flag,
            }
        };
        pin(&client, &mut request, &present, &resolve).await?;
    }
    let staying = stack.project.services.iter().filter(|(_, it)| {
        let action = it.deploy.update_config.as_ref().map(|config| config.failure_action);
        it.up.has_failure_action && action != Some(FailureAction::Rollback)
    });
    let staying = staying.map(|(name, _)| name.clone()).collect();
    Ok(Prepared { client, hosts, request, builds, packed, present, staying, selection, unmarked })
}
