//! `compose stop`, `start` and `restart`.

use futures::future::{join_all, try_join_all};
use shoal_client::{Client, projects, restart, services, slots, state::TaskExt as _, wait::tasks};
use shoal_common::{
    service::{Mode, ServiceSpec},
    setting::SENT_FILES,
    task::TaskState,
};
use shoal_compose::Condition;
use shoal_flags::args::service::Wait;
use shoal_proto::pb;
use std::{collections::BTreeSet, time::Duration};
use tokio::sync::watch;
use tonic::{Code, Status};

use super::project::Project;
use crate::{
    command::{report_all, stack::remove},
    failure::{Exit, Failure},
    out,
    progress::follow::follow,
};

/// How much longer than its stop and its health checks a restarted task may take. Its host drains it, and judges it, by itself.
const RESTART_MARGIN: Duration = Duration::from_secs(120);

fn runs_once(spec: &pb::ServiceSpec) -> bool {
    spec.job.as_ref().is_some_and(|job| job.schedule.is_empty())
}

/// The services with these keys, in the order of their start. A job without a schedule is left out once it has ended by itself: a
/// start would repeat it.
async fn unfinished(project: &Project, keys: &[String]) -> Result<Vec<pb::ServiceSpec>, Failure> {
    let mut names = project.services(keys)?;
    // An inactive profile may have a tool that resets the data.
    names.retain(|it| {
        !keys.is_empty() || project.file.as_ref().is_none_or(|file| file.project.services.contains_key(it))
    });
    let found = services::named(&project.client, &names).await?;
    let mut specs = Vec::new();
    for service in &found {
        let Some(spec) = &service.spec else { continue };
        let name = &spec.name;
        let is_over = runs_once(spec)
            && !projects::is_stopped(spec)
            && service.waits_for.is_empty()
            && (has_completed(service) || has_ended(service, &slots::tasks(&project.client, service).await?));
        if !is_over {
            specs.push(spec.clone());
        } else if !keys.is_empty() {
            out::note(format!(
                "{name} has ended, so it is left alone; 'shoal service update --force {name}' repeats it"
            ));
        }
    }
    Ok(specs)
}

fn has_completed(service: &pb::Service) -> bool {
    service.spec.as_ref().is_some_and(runs_once) && service.completed >= service.wanted.max(1)
}

/// Whether no slot of a job gets another task. Some may have completed, and others have used up their attempts.
fn has_ended(job: &pb::Service, tasks: &[pb::Task]) -> bool {
    let count = |state: pb::SlotState| tasks.iter().filter(|task| task.slot_state() == state).count();
    let (completed, ended) = (count(pb::SlotState::Completed), count(pb::SlotState::Ended));
    slots::has_ended(job, tasks) || (completed > 0 && completed + ended >= job.wanted as usize)
}

/// Does `work` for all services at once, except that each waits for those that it depends on. With `is_reverse`, it waits for
/// those that depend on it. `specs` are in the order of their start.
async fn in_order<'s, F: Future<Output = Result<(), Failure>>>(
    project: &Project,
    specs: &'s [pb::ServiceSpec],
    is_reverse: bool,
    work: impl Fn(&'s pb::ServiceSpec) -> F,
) -> Vec<Failure> {
    let (work, done) = (&work, &watch::Sender::new(BTreeSet::new()));
    let needs = |later: usize, earlier: usize| {
        earlier < later && project.dependencies(&specs[later].name).any(|it| *it == specs[earlier].name)
    };
    let each = specs.iter().enumerate().map(|(own, spec)| async move {
        let first = || (0..specs.len()).filter(|it| if is_reverse { needs(*it, own) } else { needs(own, *it) });
        drop(done.subscribe().wait_for(|done| first().all(|it| done.contains(&it))).await);
        let result = work(spec).await;
        done.send_modify(|done| _ = done.insert(own));
        result.err()
    });
    join_all(Vec::from_iter(each)).await.into_iter().flatten().collect()
}

pub(super) async fn stop(project: &Project, keys: &[String]) -> Result<(), Failure> {
    let client = &project.client;
    let stop = |spec| async move {
        stop_one(client, spec).await?;
        out::line(format!("service {} stopped", spec.name))
    };
    report_all(in_order(project, &unfinished(project, keys).await?, true, stop).await)
}

/// Stops the services that depend on others, so that they can finish their work while those still run.
pub(super) async fn stop_dependents(project: &Project) -> Result<(), Failure> {
    let mut specs = unfinished(project, &[]).await?;
    specs.retain(|spec| project.dependencies(&spec.name).next().is_some());
    // The removal follows in any case, and is refused for the same reasons.
    let failures = in_order(project, &specs, true, |spec| stop_one(&project.client, spec)).await;
    failures.iter().filter(|it| it.exit == Exit::NotConverged).for_each(|it| out::note(&it.message));
    Ok(())
}

async fn stop_one(client: &Client, spec: &pb::ServiceSpec) -> Result<(), Failure> {
    let before = tasks(client, &spec.name, "").await?;
    let stop = |spec: &mut pb::ServiceSpec, found: &pb::Service| {
        // A job may have completed while the services that depend on it were stopping.
        if !has_completed(found) {
            projects::alter(spec, ServiceSpec::stop)?;
        }
        projects::note_last_tasks(spec, &before);
        Ok::<_, Failure>(())
    };
    services::change(client, &spec.name, false, stop).await?;
    let mut doubts = remove::await_end(client, &[spec.name.clone()].into(), before).await?;
    // The managers have forgotten the tasks that an earlier stop could not reach.
    let silent = remove::silent_nodes(client).await;
    doubts.extend(projects::last_tasks(spec).filter(|it| silent.contains(&it.node)).map(|it| remove::doubt(&it)));
    if !doubts.is_empty() {
        return Err(Failure::new(Exit::NotConverged, Vec::from_iter(doubts).join("\n")));
    }
    let forget = |spec: &mut pb::ServiceSpec, _: &pb::Service| {
        projects::forget_last_tasks(spec);
        Ok::<_, Failure>(())
    };
    services::change(client, &spec.name, false, forget).await.map(drop)
}

/// Which services are started again, besides the stopped ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Also {
    /// Those that `up` would start again.
    EndedServers,
    Ended,
    /// `grace` replaces the time in which a running container has to stop.
    All {
        grace: Option<Duration>,
    },
}

/// Each service waits only for those that it depends on, because one may need another without saying so. As in Compose, `start`
/// starts these too, and `restart` does not.
pub(super) async fn start(project: &Project, keys: &[String], also: Also) -> Result<(), Failure> {
    if project.services(keys)?.is_empty() {
        return Err(Failure::new(Exit::NotFound, "there is nothing to start: deploy it with 'shoal up'"));
    }
    let (named, keys) = (
        project.services(keys)?,
        &if matches!(also, Also::All { .. }) { keys.to_vec() } else { project.with_dependencies(keys) },
    );
    let (client, all) = (&project.client, unfinished(project, keys).await?);
    let due = all.iter().map(|it| is_due(client, it, if named.contains(&it.name) { also } else { Also::EndedServers }));
    let due = try_join_all(Vec::from_iter(due)).await?;
    let specs = &Vec::from_iter(all.into_iter().zip(due).filter_map(|(spec, is_due)| is_due.then_some(spec)));
    if also != Also::EndedServers && specs.iter().any(|spec| has_files(project, spec)) {
        out::note("the services keep the files, secrets and configs of their last deploy; 'shoal up' sends edits");
    }
    let start = |spec| async move {
        await_jobs(project, spec, specs).await?;
        start_one(client, spec, also).await
    };
    report_all(in_order(project, specs, false, start).await)
}

/// Restarts the services that the words name, and then the slots.
pub(super) async fn restart(project: &Project, words: &[String], grace: Option<Duration>) -> Result<(), Failure> {
    let (client, asked) = (&project.client, project.slots(words)?);
    let keys = Vec::from_iter(words.iter().filter(|word| project.split(word).1.is_none()).cloned());
    if asked.is_empty() || words.is_empty() || !keys.is_empty() {
        start(project, &keys, Also::All { grace }).await?;
    }
    for (service, slot) in asked.iter().flat_map(|it| it.named.iter().map(|slot| (&it.service, slot))) {
        let spec = services::one(client, service).await?.spec.unwrap_or_default();
        let (spec, mut tasks) = (ServiceSpec::<String>::try_from(spec)?, tasks(client, service, "").await?);
        tasks.retain(|task| task.name == *slot);
        if spec.job.is_some() || spec.is_stopped() || restart::in_order(tasks.clone()).is_empty() {
            return Err(Failure::new(
                Exit::Conflict,
                format!("{slot} has no server to restart: see 'shoal compose ps'"),
            ));
        }
        restart_each(client, &spec, tasks, grace).await?;
        out::line(format!("task {slot} restarted"))?;
    }
    Ok(())
}

/// Whether the service has something that `up` takes from the project's files.
fn has_files(project: &Project, spec: &pb::ServiceSpec) -> bool {
    let is_sent = |mount: &pb::Mount| mount.r#type == "sent" || SENT_FILES.is_set(&mount.volume_labels);
    let is_from_file = |kind: &str, name: &String| {
        project.file.as_ref().is_none_or(|file| {
            let declared = if kind == "secret" { &file.project.secrets } else { &file.project.configs };
            declared.get(name).is_some_and(|it| it.file.is_some())
        })
    };
    spec.container.iter().any(|container| {
        container.mounts.iter().any(is_sent) || container.files.iter().any(|it| is_from_file(&it.kind, &it.name))
    })
}

/// Waits for those of the `started` jobs whose completion the service needs.
async fn await_jobs(project: &Project, spec: &pb::ServiceSpec, started: &[pb::ServiceSpec]) -> Result<(), Failure> {
    let own = project.file.as_ref().and_then(|file| file.project.services.get(&spec.name));
    let is_needed =
        |job: &str| own.and_then(|it| it.depends_on.get(job)).is_some_and(|it| it.condition == Condition::Completed);
    for job in started {
        if runs_once(job) && is_needed(&job.name) {
            let found = services::one(&project.client, &job.name).await?;
            follow(&project.client, &job.name, found.id, found.version, &Wait { quiet: true, ..Wait::default() })
                .await
                .map_err(|why| Failure { message: format!("{} was not started: {why}", spec.name), ..why })?;
        }
    }
    Ok(())
}

async fn is_due(client: &Client, spec: &pb::ServiceSpec, also: Also) -> Result<bool, Failure> {
    let service = services::one(client, &spec.name).await?;
    let tasks = slots::tasks(client, &service).await?;
    let is_due = match also {
        Also::EndedServers => slots::has_ended(&service, &tasks),
        Also::Ended => !tasks.is_empty() && tasks.iter().all(|task| task.state().is_some_and(|it| it.is_terminal())),
        Also::All { .. } => true,
    };
    Ok(projects::is_stopped(spec) || (is_due && spec.job.is_none()))
}

async fn start_one(client: &Client, spec: &pb::ServiceSpec, also: Also) -> Result<(), Failure> {
    let (typed, before) = (ServiceSpec::<String>::try_from(spec.clone())?, tasks(client, &spec.name, "").await?);
    match also {
        Also::All { grace } if !typed.is_stopped() && before.iter().any(restart::has_process) => {
            restart_each(client, &typed, before, grace).await?;
        }
        Also::All { .. } | Also::Ended | Also::EndedServers => give_tasks(client, &typed, &before).await?,
    }
    let did = if matches!(also, Also::All { .. }) && !typed.is_stopped() { "restarted" } else { "started" };
    out::line(format!("service {} {did}", spec.name))
}

/// Stops at the first task that does not come back, so that the others keep serving.
async fn restart_each(
    client: &Client,
    spec: &ServiceSpec<String>,
    tasks: Vec<pb::Task>,
    grace: Option<Duration>,
) -> Result<(), Failure> {
    let stop = grace.unwrap_or(spec.container.stop_grace);
    let timeout = stop.saturating_add(spec.update.long_grace()).saturating_add(RESTART_MARGIN);
    let (service, times) = (&spec.name, restart::Times { grace, timeout, monitor: spec.update.monitor });
    let too_old = |status: Status| match status.code() == Code::Unimplemented
        || status.message().contains("feature level")
    {
        true => Failure::usage(format!(
            "a restart keeps its containers once all hosts are upgraded; until then, 'shoal service update --force {service}' \
             replaces them"
        )),
        false => status.into(),
    };
    for task in restart::in_order(tasks) {
        restart::task(client, &task, times, out::note).await.map_err(too_old)?.map_err(|why| {
            let advice = format!("the restart of {service} ends here; see 'shoal service ps {service}'");
            Failure::new(Exit::NotConverged, format!("{why}; {advice}"))
        })?;
    }
    Ok(())
}

/// Starts a service that is stopped, or of which nothing runs. `before` are its tasks.
async fn give_tasks(client: &Client, typed: &ServiceSpec<String>, before: &[pb::Task]) -> Result<(), Failure> {
    // The slots of a failed update get their last good version.
    if typed.job.is_none()
        && !typed.is_stopped()
        && services::is_paused(&services::one(client, typed.name.as_str()).await?)
    {
        return restart_each(client, typed, before.to_vec(), None).await;
    }
    // A forced update would repeat a global job on the hosts where it has completed.
    let is_partly_done = typed.starts_once()
        && typed.job.as_ref().is_some_and(|job| job.schedule.is_none())
        && typed.mode == Mode::Global
        && before.iter().any(|task| task.state() == Some(TaskState::Complete))
        && before.iter().all(|task| !task.is_up());
    let is_last = |task: &&pb::Task| before.iter().all(|it| it.slot != task.slot || it.id <= task.id);
    for interrupted in before.iter().filter(|task| is_partly_done && !task.is_wanted()).filter(is_last) {
        restart::request(client, interrupted, None).await?;
    }
    let start = |spec: &mut pb::ServiceSpec, found: &pb::Service| {
        let starts_once = runs_once(spec) && typed.starts_once() && !is_partly_done;
        let needs_force =
            !projects::is_stopped(spec) || starts_once || (found.has_completed_before && spec.job.is_none());
        spec.forced += u64::from(needs_force);
        projects::alter(spec, ServiceSpec::start)?;
        Ok::<_, Failure>(())
    };
    let (name, reply) = services::change(client, typed.name.as_str(), false, start).await?;
    if typed.job.is_none() {
        follow(client, &name, reply.id, reply.version, &Wait { quiet: true, ..Wait::default() }).await?;
    }
    Ok(())
}
