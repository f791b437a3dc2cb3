//! `compose stop`, `start`, `restart` and `down`.

use futures::future::join_all;
use shoal_client::{Client, projects, services, state::TaskExt as _, volumes, wait::tasks};
use shoal_compose::MountSource;
use shoal_flags::args::service::Wait;
use shoal_proto::pb;
use std::collections::BTreeSet;
use tokio::sync::watch;

use super::project::Project;
use crate::{
    command::{
        report_all,
        stack::{remove, up::has_ended},
    },
    failure::{Exit, Failure},
    out,
    progress::follow::follow,
};

/// The services with these keys, in the order of their start. A job without a schedule is left out: a start would repeat it.
async fn lasting(project: &Project, keys: &[String]) -> Result<Vec<pb::ServiceSpec>, Failure> {
    let mut names = project.services(keys)?;
    // An inactive profile may have a tool that resets the data.
    names.retain(|it| {
        !keys.is_empty() || project.file.as_ref().is_none_or(|file| file.project.services.contains_key(it))
    });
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
    let (client, mut failures) = (&project.client, Vec::new());
    let (mut on_silent_hosts, silent) = (volumes::claims(client, "").await?, remove::silent_nodes(client).await);
    on_silent_hosts.retain(|claim| claim.used && silent.contains(&claim.node));
    for spec in lasting(project, keys).await?.into_iter().rev() {
        let stop = |spec: &mut pb::ServiceSpec, _: &pb::Service| {
            projects::stop(spec);
            Ok::<_, Failure>(())
        };
        let before = tasks(client, &spec.name, "").await?;
        services::change(client, &spec.name, false, stop).await?;
        let mut doubts = remove::await_end(client, &[spec.name.clone()].into(), before).await?;
        if doubts.is_empty() {
            // After an earlier stop, only its data still shows where a task was.
            let is_own = |it: &&pb::Claim| it.slot.rsplit_once('.').is_some_and(|(service, _)| service == spec.name);
            let doubt = |it: &pb::Claim| format!("{} may still run on {}, which is silent", it.slot, it.host);
            doubts.extend(on_silent_hosts.iter().filter(is_own).map(doubt));
        }
        if doubts.is_empty() {
            out::line(format!("service {} stopped", spec.name))?;
        }
        failures.extend(doubts.into_iter().map(|why| Failure::new(Exit::NotConverged, why)));
    }
    report_all(failures)
}

/// Which services get new tasks, besides the stopped ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Also {
    /// Those that `up` would start again.
    EndedServers,
    Ended,
    All,
}

/// Each service waits only for those that it depends on, because one may need another without saying so.
pub(super) async fn start(project: &Project, keys: &[String], also: Also) -> Result<(), Failure> {
    if project.services(keys)?.is_empty() {
        return Err(Failure::new(Exit::NotFound, "there is nothing to start: deploy it with 'shoal up'"));
    }
    let (specs, done) = (&lasting(project, keys).await?, &watch::Sender::new(BTreeSet::new()));
    let each = specs.iter().enumerate().map(|(index, spec)| async move {
        let own = project.file.as_ref().and_then(|file| file.project.services.get(&spec.name));
        let needed = || (0..index).filter(|it| own.is_some_and(|own| own.depends_on.contains_key(&specs[*it].name)));
        drop(done.subscribe().wait_for(|done| needed().all(|it| done.contains(&it))).await);
        let started = start_one(&project.client, spec, also).await;
        done.send_modify(|done| _ = done.insert(index));
        started.err()
    });
    report_all(join_all(Vec::from_iter(each)).await.into_iter().flatten().collect())
}

async fn start_one(client: &Client, spec: &pb::ServiceSpec, also: Also) -> Result<(), Failure> {
    let is_stopped = projects::is_stopped(spec);
    let tasks = tasks(client, &spec.name, "").await?;
    let is_due = match also {
        Also::EndedServers => has_ended(spec, &tasks),
        Also::Ended => !tasks.is_empty() && tasks.iter().all(|task| task.state().is_some_and(|it| it.is_terminal())),
        Also::All => true,
    };
    if !(is_stopped || (is_due && spec.job.is_none())) {
        return Ok(());
    }
    if spec.container.iter().any(|it| !it.files.is_empty() || it.mounts.iter().any(|it| it.r#type == "sent")) {
        out::note(format!(
            "{} keeps the files and secrets of its last deploy; 'shoal up' sends edited ones",
            spec.name
        ));
    }
    let start = |spec: &mut pb::ServiceSpec, _: &pb::Service| {
        spec.forced += u64::from(!projects::is_stopped(spec));
        projects::start(spec);
        Ok::<_, Failure>(())
    };
    let (name, reply) = services::change(client, &spec.name, false, start).await?;
    if spec.job.is_none() {
        follow(client, &name, reply.id, reply.version, &Wait { quiet: true, ..Wait::default() }).await?;
    }
    out::line(format!("service {name} {}", if also == Also::All && !is_stopped { "restarted" } else { "started" }))
}

pub(super) async fn down(project: &Project, deletes_volumes: bool) -> Result<(), Failure> {
    let (client, mut volumes) = (&project.client, Vec::new());
    if deletes_volumes {
        let needs_file = || Failure::usage("only the project's file says which volumes to delete: name it with -f");
        let file = &project.file.as_ref().ok_or_else(needs_file)?.project;
        // Like Compose, spare what only an inactive profile mounts, or no service at all.
        let mounted = BTreeSet::from_iter(file.services.values().flat_map(|it| &it.volumes).filter_map(|it| {
            if let MountSource::Volume { name: Some(name), .. } = &it.source { Some(name.as_str()) } else { None }
        }));
        let declared = file.volumes.iter().filter(|(name, it)| !it.external && mounted.contains(name.as_str()));
        let services = file.services.keys().cloned().collect();
        volumes =
            projects::volumes(client, &project.name, &services, &declared.map(|(name, _)| name.clone()).collect())
                .await?;
        volumes.iter().try_for_each(|it| out::line(format!("volume {} on {} will be deleted", it.name, it.host)))?;
    }
    if project.deployed.is_some() {
        remove::stacks(client, std::slice::from_ref(&project.name), false).await?;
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
