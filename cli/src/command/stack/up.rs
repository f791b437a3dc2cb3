//! `up`: builds the images of a Compose project, sends them and its mounted files to the managers, and deploys it.
//!
//! Nothing in the cluster changes before the deploy has been tried and every image has been built.

mod build;
mod find;
mod hosts;
mod layout;
mod mounts;
mod names;
mod together;

use shoal_client::{
    Client,
    pin::same,
    uploads::{self, Target},
};
use shoal_common::Reference;
use shoal_compose::Dialect;
use shoal_flags::args::{
    service::Wait,
    stack::{Files, Up},
};
use shoal_proto::pb;
use std::{collections::BTreeSet, process::ExitCode};

use super::{
    deploy::{carry_out, diff, of_dry_run, pin},
    files::{StackFiles, failed},
};
use crate::{
    command::{builder::Builder, route, upload::send},
    connection::Connection,
    failure::Failure,
    out,
};
use build::Build;
use hosts::Hosts;
use layout::Deployed;
use mounts::Packed;
use names::Names;

/// All that is known before anything is built.
struct Prepared {
    client: Client,
    hosts: Hosts,
    request: pb::DeployStackRequest,
    builds: Vec<Build>,
    packed: Vec<Packed>,
    /// The cluster's services before the deploy.
    present: Vec<pb::Service>,
}

pub(in crate::command) async fn up(daemon: &Connection, a: &Up) -> Result<ExitCode, Failure> {
    if a.dry_run {
        return dry_run(daemon, a).await.map_err(of_dry_run);
    }
    let Prepared { client, hosts, mut request, builds, packed, present } = prepare(daemon, a).await?;
    client.control().deploy_stack(pb::DeployStackRequest { dry_run: true, ..request.clone() }).await?;
    let mut built = Vec::new();
    if !builds.is_empty() {
        let builder = Builder::find(a.wait.quiet).await?;
        for build in &builds {
            built.push((&build.image, build.run(&builder, a.no_cache, a.wait.quiet).await?));
        }
    }
    for Packed { shown, target, image } in &packed {
        send(&client, target, shown, image, a.wait.quiet).await?;
    }
    for (name, image) in built {
        let target = Target { name: name.clone(), is_unnamed: false, stack: request.name.clone() };
        let pinned = format!("{name}@{}", send(&client, &target, name, &image, a.wait.quiet).await?.digest());
        let containers = request.services.iter_mut().filter_map(|service| service.container.as_mut());
        containers
            .filter(|container| container.image == *name)
            .for_each(|container| container.image.clone_from(&pinned));
    }
    let (stack, services) = (request.name.clone(), request.services.iter().map(|it| it.name.clone()).collect());
    carry_out(&client, request, [&a.wait, &Wait { quiet: true, ..a.wait }]).await?;
    let deployed = client.control().list_services(pb::ListServicesRequest { services, ..Default::default() }).await?;
    let deployed = deployed.into_inner().services;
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

async fn dry_run(daemon: &Connection, a: &Up) -> Result<ExitCode, Failure> {
    let Prepared { client, mut request, builds, present, .. } = prepare(daemon, a).await?;
    for Build { image, .. } in &builds {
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
    diff(&client, request, None).await
}

async fn prepare(daemon: &Connection, a: &Up) -> Result<Prepared, Failure> {
    let compose_file = if a.file.is_empty() { find::files()? } else { a.file.clone() };
    let files = Files { compose_file, env_file: a.env_file.clone(), profile: a.profile.clone(), strict: false };
    let files = StackFiles::read_as(&files, Dialect::Up { name: a.project_name.as_ref().map(ToString::to_string) })?;
    let (loaded, stack, mut draft) = files.project()?;
    let client = daemon.client().await?;
    let hosts = Hosts::list(&client).await?;
    let present = client.control().list_services(pb::ListServicesRequest::default()).await?.into_inner().services;
    let claims = shoal_client::volumes::claims(&client, "").await?;
    let (deployed, names) = (Deployed::of(&present, claims), Names::new(&stack.name, files.directory(), files.home()));
    let packed = mounts::settle(&mut draft.specs, &stack, &names, &deployed).await?;
    together::label(&mut draft.specs, &deployed);
    out::warnings(&together::copies(&draft.specs, &deployed));
    let needed_volumes = mounts::external(&draft.specs, &stack);
    let request = draft.checked(&loaded, &stack).map_err(failed)?;
    let mut request = pb::DeployStackRequest { prune: a.prune, keeps_unnamed: Some(true), needed_volumes, ..request };
    hosts.encrypt(&client, &mut request).await?;
    let builds = Build::all(&stack, &loaded.project, &request, &hosts)?;
    if a.resolve_image != "never" {
        // The managers pin an upload to its newest digest.
        let uploaded = uploads::list(&client, "").await?.into_iter().flat_map(|upload| upload.names);
        let own: BTreeSet<Reference> =
            uploaded.chain(builds.iter().map(|it| it.image.clone())).flat_map(|it| it.parse()).collect();
        let is_own = |it: &pb::ServiceSpec| {
            it.container.iter().flat_map(|it| it.image.parse()).any(|image| own.contains(&image))
        };
        let (own, others) = std::mem::take(&mut request.services).into_iter().partition::<Vec<_>, _>(is_own);
        request.services = others;
        pin(&client, &mut request, a.resolve_image == "changed").await?;
        request.services.extend(own);
        request.services.sort_by(|a, b| a.name.cmp(&b.name));
    }
    Ok(Prepared { client, hosts, request, builds, packed, present })
}
