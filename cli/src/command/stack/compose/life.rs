//! `compose stop`, `start`, `restart` and `down`.

use shoal_client::{projects, services};
use shoal_compose::service_name;
use shoal_flags::args::service::Wait;
use shoal_proto::pb;
use std::collections::BTreeSet;

use super::project::Project;
use crate::{
    command::{report_all, stack::remove},
    failure::{Exit, Failure},
    out,
    progress::follow::follow,
};

/// The services with these keys, in the order of their start. A job without a schedule is left out: a start would repeat it.
async fn lasting(project: &Project, keys: &[String]) -> Result<Vec<pb::ServiceSpec>, Failure> {
    let names = project.services(keys)?;
    let found = if names.is_empty() { Vec::new() } else { services::list(&project.client, &names).await? };
    let (once, lasting): (Vec<_>, Vec<_>) = found
        .into_iter()
        .filter_map(|it| it.spec)
        .partition(|it| it.job.as_ref().is_some_and(|job| job.schedule.is_empty()));
    for spec in once.iter().filter(|_| !keys.is_empty()) {
        out::note(format!(
            "{0} runs once, so it is left alone; 'shoal service update --force {0}' repeats it",
            spec.name
        ));
    }
    Ok(lasting)
}

pub(super) async fn stop(project: &Project, keys: &[String]) -> Result<(), Failure> {
    for spec in lasting(project, keys).await?.into_iter().rev() {
        let stop = |spec: &mut pb::ServiceSpec, _: &pb::Service| {
            projects::stop(spec);
            Ok::<_, Failure>(())
        };
        services::change(&project.client, &spec.name, false, stop).await?;
        remove::await_end(&project.client, &[spec.name.clone()].into()).await?;
        out::line(format!("service {} stopped", spec.name))?;
    }
    Ok(())
}

/// With `restarts`, the services that are not stopped get new tasks too.
pub(super) async fn start(project: &Project, keys: &[String], restarts: bool) -> Result<(), Failure> {
    if project.services(keys)?.is_empty() {
        return Err(Failure::new(Exit::NotFound, "there is nothing to start: deploy it with 'shoal up'"));
    }
    let is_due = |spec: &pb::ServiceSpec| projects::is_stopped(spec) || (restarts && spec.job.is_none());
    for spec in lasting(project, keys).await?.into_iter().filter(is_due) {
        let start = |spec: &mut pb::ServiceSpec, _: &pb::Service| {
            spec.forced += u64::from(!projects::is_stopped(spec));
            projects::start(spec);
            Ok::<_, Failure>(())
        };
        let (name, reply) = services::change(&project.client, &spec.name, false, start).await?;
        if spec.job.is_none() {
            follow(
                &project.client,
                &name,
                reply.id,
                reply.version,
                &Wait { detach: false, quiet: true, timeout: None },
            )
            .await?;
        }
        out::line(format!("service {name} {}", if projects::is_stopped(&spec) { "started" } else { "restarted" }))?;
    }
    Ok(())
}

pub(super) async fn down(project: &Project, deletes_volumes: bool) -> Result<(), Failure> {
    let (client, mut volumes) = (&project.client, Vec::new());
    if deletes_volumes {
        let needs_file = || Failure::usage("only the project's file says which volumes to delete: name it with -f");
        let declared =
            project.file.as_ref().ok_or_else(needs_file)?.project.volumes.iter().filter(|(_, it)| !it.external);
        let of_file = project.keys.iter().map(|key| service_name(project.name.as_str(), key));
        let services = BTreeSet::from_iter(project.deployed.iter().flatten().cloned().chain(of_file));
        volumes =
            projects::volumes(client, &project.name, &services, &declared.map(|(name, _)| name.clone()).collect())
                .await?;
        volumes.iter().try_for_each(|it| out::line(format!("volume {} on {} will be deleted", it.name, it.host)))?;
    }
    match project.deployed {
        Some(_) => remove::stacks(client, std::slice::from_ref(&project.name), false).await?,
        None => out::note(format!("the cluster has no stack {}", project.name)),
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
