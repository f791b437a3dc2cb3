//! Provides what a one-off container of a service needs. Unlike `up`, it changes nothing that is deployed already.

use shoal_client::{Client, networks, pin::same, state::Outcome};
use shoal_common::service::service_name;
use shoal_common::{copy::CopyPath, setting::SENT_FILES};
use shoal_compose::Group;
use shoal_flags::args::{service::Wait, stack::Up};
use shoal_proto::pb;

use super::{Prepared, Purpose, prepare, ship};
use crate::{
    command::stack::{converge::converge, copies, deploy, groups::folded},
    connection::Connection,
    failure::{Exit, Failure},
    out,
};

/// Deploys the networks, secrets, configs and dependencies that the cluster lacks. Returns the spec that the file gives the
/// service. `start` gets the dependencies that are deployed already.
pub(in crate::command::stack) async fn provide(
    daemon: &Connection,
    a: &Up,
    key: &str,
    start: impl AsyncFnOnce(&[String]) -> Result<(), Failure>,
) -> Result<pb::ServiceSpec, Failure> {
    let Prepared { client, mut request, mut builds, packed, present, selection, groups, .. } =
        prepare(daemon, a, Purpose::OneOff).await?;
    let (stack, name) = (request.name.clone(), service_name(&request.name, key));
    if let Some(group) = Group::with(&groups, &name) {
        let why = format!(
            "{key} is on the network of {}, which a new container cannot join: use 'shoal compose exec {key}'",
            group.owner().key
        );
        return Err(Failure::usage(why));
    }
    let deployed = || present.iter().flat_map(|it| &it.spec);
    if a.build {
        request.services.iter().try_for_each(|spec| refuse_other_files(spec, &present))?;
    }
    let needed = deployed().map(|it| it.name.clone()).filter(|it| *it != name && selection.deployed.contains(it));
    let needed = Vec::from_iter(needed.filter(|it| Group::service_of(&groups, it) == it));
    if !needed.is_empty() {
        let kept = |name: &String| pb::StackChange {
            kind: "service".to_owned(),
            name: name.clone(),
            did: "kept".to_owned(),
            ..Default::default()
        };
        let reply = pb::StackReply { changes: needed.iter().map(kept).collect(), ..Default::default() };
        let ready = async {
            start(&needed).await?;
            converge(&client, &stack, reply, &Wait { quiet: true, ..a.wait }).await.map(drop)
        };
        ready
            .await
            .map_err(|it| Failure { message: format!("{it}\n--no-deps runs the command all the same"), ..it })?;
    }
    request.omitted_services.extend(selection.deployed.iter().cloned());
    request.services.retain(|spec| spec.name == name || deployed().all(|it| it.name != spec.name));

    let image = |spec: &pb::ServiceSpec| spec.container.as_ref().map(|it| it.image.clone()).unwrap_or_default();
    // The newest upload of a name may be that of a failed release, so the deployed digest counts.
    for spec in request.services.iter_mut().filter(|it| !a.build && builds.iter().any(|b| b.names.contains(&image(it))))
    {
        let of_stack = deployed().filter(|it| it.name.starts_with(&format!("{stack}_")) && it.job.is_none());
        let mut users = deployed().filter(|it| it.name == spec.name).chain(of_stack);
        if let Some(pinned) = users.find_map(|it| same(&image(spec), Some(image(it)))) {
            pinned.put_into(spec);
        }
    }
    if !a.build {
        request.services.iter_mut().for_each(|spec| keep_copies(spec, &present));
    }
    builds.retain(|build| request.services.iter().any(|spec| build.names.contains(&image(spec))));
    let new =
        packed.iter().filter_map(|it| it.copy.clone()).filter(|copy| deployed().all(|it| !has_copy(it, &copy.at)));
    ship(&client, &mut request, &builds, &packed, new.collect(), a).await?;

    let base = request.services.extract_if(.., |spec| spec.name == name).next();
    let mut base =
        base.ok_or_else(|| Failure::new(Exit::NotFound, format!("the project {stack} has no service {key}")))?;
    keep_versions(&mut base, &present);
    keep_missing(&client, &mut request).await?;
    request = folded(&groups, request)?;
    request.is_for_one_off = true;
    // Without anything to deploy, the call still checks the external volumes.
    request.dry_run = request.services.is_empty() && request.networks.is_empty() && request.files.is_empty();
    if request.dry_run {
        client.control().deploy_stack(request).await?;
    } else {
        let mut reply = deploy::send(&client, request).await?;
        reply.changes.retain(|it| Outcome::of(it) != Some(Outcome::Left));
        converge(&client, &stack, reply, &a.wait).await?;
    }
    Ok(base)
}

fn has_copy(spec: &pb::ServiceSpec, at: &CopyPath) -> bool {
    spec.container
        .iter()
        .flat_map(|it| &it.mounts)
        .any(|it| it.source == at.volume.as_str() && it.subpath == at.subpath)
}

/// The managers refuse this too, but only after the command has deployed its dependencies.
fn refuse_other_files(spec: &pb::ServiceSpec, present: &[pb::Service]) -> Result<(), Failure> {
    let servers = present.iter().flat_map(|it| &it.spec).filter(|it| it.job.iter().all(|job| !job.schedule.is_empty()));
    for (path, own) in copies::of(spec) {
        let users = servers.clone().flat_map(|it| copies::of(it).map(move |(path, mount)| (it, path, mount)));
        let users = Vec::from_iter(users.filter(|(_, at, _)| *at == path));
        if let Some((user, ..)) = users.first()
            && users.iter().all(|(.., it)| SENT_FILES.get(&it.volume_labels) != SENT_FILES.get(&own.volume_labels))
        {
            return Err(Failure::usage(format!(
                "--build would change the files that {} has at {}; send them with 'shoal up', or run the command without --build",
                user.name, own.target
            )));
        }
    }
    Ok(())
}

/// The newest version of a secret or config may be that of a failed release, so the one that a service has counts.
fn keep_versions(base: &mut pb::ServiceSpec, present: &[pb::Service]) {
    let mut services = Vec::from_iter(present.iter().flat_map(|it| &it.spec).filter(|it| it.job.is_none()));
    services.sort_by_key(|it| it.name != base.name);
    for file in base.container.iter_mut().flat_map(|it| &mut it.files) {
        let mut deployed = services.iter().flat_map(|it| &it.container).flat_map(|it| &it.files);
        file.version = deployed.find(|it| (&it.kind, &it.name) == (&file.kind, &file.name)).map_or(0, |it| it.version);
    }
}

/// The deployed services share their writable copies with the one-off, so new files there would be a release.
fn keep_copies(spec: &mut pb::ServiceSpec, present: &[pb::Service]) {
    let mut services = Vec::from_iter(present.iter().flat_map(|it| &it.spec));
    services.sort_by_key(|it| it.name != spec.name);
    let deployed = || services.iter().flat_map(|it| &it.container).flat_map(|it| &it.mounts);
    for mount in spec.container.iter_mut().flat_map(|it| &mut it.mounts) {
        let mut of_volume = deployed().filter(|it| it.source == mount.source && SENT_FILES.is_set(&it.volume_labels));
        let same = of_volume.clone().find(|it| it.subpath == mount.subpath);
        let Some(had) =
            same.or_else(|| of_volume.find(|it| std::path::Path::new(&mount.subpath).starts_with(&it.subpath)))
        else {
            continue;
        };
        let (new, had) = (SENT_FILES.take(&mut mount.volume_labels), SENT_FILES.get(&had.volume_labels));
        if let Some(had) = had.filter(|_| same.is_some()) {
            if new.as_ref() != Some(had) {
                out::note(format!("{} has the deployed files; 'shoal up' sends yours", mount.target));
            }
            SENT_FILES.set(&mut mount.volume_labels, had.clone());
        }
    }
}

async fn keep_missing(client: &Client, request: &mut pb::DeployStackRequest) -> Result<(), Failure> {
    let has = |name: &String| request.services.iter().any(|spec| spec.name == *name);
    request.dependencies.retain(|it| has(&it.service) && has(&it.on));
    for name in networks::list(client, &[], "").await?.into_iter().filter_map(|it| Some(it.spec?.name)) {
        request.networks.retain(|it| it.name != name);
        request.policies.remove(&name);
    }
    for kind in ["secret", "config"] {
        let asked = pb::ListFilesRequest { kind: kind.to_owned(), names: Vec::new() };
        let files = client.control().list_files(asked).await?.into_inner().files;
        request.files.retain(|it| it.kind != kind || files.iter().all(|file| file.name != it.name));
    }
    Ok(())
}
