//! `compose down`.

use shoal_client::{projects, volumes};
use shoal_common::{service::ContainerSpec, setting::ONE_OFF};
use shoal_compose::MountSource;
use shoal_flags::args::compose::Down;
use shoal_proto::pb;
use shoal_template::{Named, TaskFacts, Template};
use std::collections::BTreeSet;

use super::{life, project::Project};
use crate::{
    command::{report_all, snapshot::last, stack::remove},
    failure::{Exit, Failure},
    out,
};

pub(super) async fn down(project: &Project, a: &Down) -> Result<(), Failure> {
    let (client, mut volumes) = (&project.client, Vec::new());
    let one_offs =
        project.running_jobs().await?.into_iter().filter(|it| it.container.iter().any(|it| ONE_OFF.is_set(&it.labels)));
    let one_offs = Vec::from_iter(one_offs.map(|it| it.name)).join(", ");
    if !one_offs.is_empty() && !a.remove_orphans {
        let why = format!(
            "a command of 'compose run' has not ended: {one_offs}; wait for it, or end it with --remove-orphans"
        );
        return Err(Failure::new(Exit::Conflict, why));
    }
    if a.volumes {
        let needs_file = || Failure::usage("only the project's file says which volumes to delete: name it with -f");
        let file = &project.file.as_ref().ok_or_else(needs_file)?.project;
        // Like Compose, spare what only an inactive profile mounts, or no service at all.
        let mounted = BTreeSet::from_iter(file.services.values().flat_map(|it| &it.volumes).filter_map(|it| {
            if let MountSource::Volume { name: Some(name), .. } = &it.source { Some(name.as_str()) } else { None }
        }));
        let declared = file.volumes.iter().filter(|(name, it)| !it.external && mounted.contains(name.as_str()));
        let services = file.services.keys().cloned().collect();
        let (templates, mut names): (BTreeSet<_>, BTreeSet<_>) =
            declared.map(|(name, _)| name.clone()).partition(|name| ContainerSpec::is_template(name));
        names.extend(filled(project, &services, &templates).await?);
        names.retain(|name| file.volumes.get(name).is_none_or(|it| !it.external));
        volumes = projects::volumes(client, &project.name, &services, &names).await?;
        volumes.iter().try_for_each(|it| out::line(format!("volume {} on {} will be deleted", it.name, it.host)))?;
    }
    if project.deployed.is_some() {
        let stopped = stop(project, &volumes);
        remove::stacks_after(client, std::slice::from_ref(&project.name), false, stopped).await?;
    }
    let mut failures = Vec::new();
    for volume in volumes {
        match projects::remove_volume(client, &volume).await {
            Ok(()) => out::line(format!("volume {} removed", volume.name))?,
            Err(status) => failures.push(status.into()),
        }
    }
    report_all(failures)
}

/// Takes the last snapshots, and stops the services that must end before the removal. If volumes will be deleted, all stop, and
/// those with a schedule get a second snapshot: a program such as Redis saves its data only as it ends.
async fn stop(project: &Project, deleted: &[projects::HostVolume]) -> Result<(), Failure> {
    let client = &project.client;
    let is_own =
        |it: &pb::Service| it.spec.iter().any(|spec| project.deployed.iter().any(|all| all.contains(&spec.name)));
    let scheduled = if deleted.is_empty() { Vec::new() } else { last::scheduled(client, is_own).await? };
    if scheduled.is_empty() {
        last::before_removal(client, is_own).await;
        return life::stop_dependents(project).await;
    }
    let refusal = |why: Failure, state: &str| {
        let each = Vec::from_iter(deleted.iter().map(|it| format!("'shoal volume rm {}' on {}", it.name, it.host)));
        let message = format!(
            "{why}\n{state}. Repeat the command once the cause is gone. To delete the data without a last snapshot, run \
             'down' without -v, and then {}",
            each.join(", ")
        );
        Failure { message, ..why }
    };
    last::before_deletion(client, &scheduled, "a last snapshot")
        .await
        .map_err(|why| refusal(why, "Nothing has changed"))?;
    let stopped = |why| refusal(why, "Nothing is deleted, and 'shoal compose start' starts the stopped services again");
    life::stop(project, &[]).await.map_err(stopped)?;
    last::before_deletion(client, &scheduled, "a snapshot of what it wrote as it stopped").await.map_err(stopped)
}

/// The volumes that slots of these services have claimed under one of the templates. Warns of a template that gives none.
async fn filled(
    project: &Project,
    services: &BTreeSet<String>,
    templates: &BTreeSet<String>,
) -> Result<BTreeSet<String>, Failure> {
    let (claims, mut names) = (volumes::claims(&project.client, "").await?, BTreeSet::new());
    for template in templates {
        let gives = |claim: &&pb::Claim| {
            let Some((service, slot)) = claim.slot.rsplit_once('.').filter(|it| services.contains(it.0)) else {
                return false;
            };
            let service = Named { name: service.to_owned(), ..Named::default() };
            let facts = TaskFacts { service, name: claim.slot.clone(), slot: slot.to_owned(), ..TaskFacts::default() };
            Template::parse(template).and_then(|it| it.render(&facts.into())).is_ok_and(|name| name == claim.volume)
        };
        let found = Vec::from_iter(claims.iter().filter(gives).map(|claim| claim.volume.clone()));
        if found.is_empty() {
            out::note(format!(
                "warning: no slot has a volume {template}, so none is deleted; see 'shoal volume ls' on each host"
            ));
        }
        names.extend(found);
    }
    Ok(names)
}
