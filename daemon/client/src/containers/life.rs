//! Creates, starts, stops and removes containers and pods. Each function returns once the managers know the result, so
//! the caller's next request sees it.

use futures::future::try_join_all;
use shoal_common::{
    NodeId, WorkloadId,
    container::{RestartMode, Wanted},
    signal,
};
use shoal_docker::host::name;
use shoal_proto::pb;
use std::time::Duration;
use tokio::time::timeout;
use tonic::{Code, Status};

use super::{
    Error,
    wait::{Start, Until, settle, until},
};
use crate::{Client, request_id, state::ContainerExt as _};

const SIGKILL: i32 = 9;
/// How many generated names to try if each is taken.
const MAX_NAME_ATTEMPTS: usize = 8;
/// How long to wait for a container's files. Its host may be down.
const FILES_TIMEOUT: Duration = Duration::from_secs(5);

/// Creates a container or a pod on `node`, or on the daemon's host if that is empty. A spec without a name gets a
/// generated one.
pub async fn create(client: &Client, node: &str, mut spec: pb::RunSpec) -> Result<WorkloadId, Status> {
    let (is_unnamed, mut attempts) = (spec.name.is_empty(), 0);
    loop {
        attempts += 1;
        if is_unnamed {
            spec.name = name::name(rand::random());
        }
        let request = pb::CreateContainerRequest {
            node: node.to_owned(),
            spec: Some(spec.clone()),
            request_id: request_id(),
            revision: shoal_proto::SPEC_REVISION,
        };
        match client.hosts().create_container(request).await {
            Err(status) if status.code() == Code::AlreadyExists && is_unnamed && attempts < MAX_NAME_ATTEMPTS => {}
            created => return Ok(WorkloadId(created?.into_inner().id)),
        }
    }
}

/// Creates the files of a container before its first start, which ties it to the present version of its image. A failure
/// is ignored: the start tries again, and reports it.
pub async fn create_files(client: &Client, node: Option<NodeId>, container: WorkloadId) {
    let request = pb::CreateContainerFilesRequest { container: container.0 };
    let _ = timeout(FILES_TIMEOUT, client.disk(node.map(|node| node.0)).create_container_files(request)).await;
}

/// Starts a container, or a pod with its containers, and waits until they run.
pub async fn start(client: &Client, of: &pb::Container) -> Result<Start, Error> {
    let members = members(client, of).await?;
    let start = request_start(client, of).await?;
    let of_member = |member: &pb::Container| Start {
        container: member.id(),
        number: member.start + u64::from(member.wanted() != Some(Wanted::Running)),
    };
    try_join_all(members.iter().map(of_member).chain([start]).map(|start| started(client, start))).await?;
    Ok(start)
}

/// Requests a start without waiting. The caller can then read the container's output while it waits with [`started`].
pub async fn request_start(client: &Client, of: &pb::Container) -> Result<Start, Status> {
    let request = pb::StartContainerRequest { container: reference(of), again: false, request_id: request_id() };
    let reply = client.hosts().start_container(request).await;
    // As in Docker, a `--rm` container that cannot start is removed. The caller needs the first error, not a later one.
    if reply.is_err() && of.is_auto_removed() && !of.is_up() && request_removal(client, of, false, true).await.is_ok() {
        settle(client, Start::latest(of), Until::Removed).await;
    }
    Ok(reply?.into_inner().into())
}

/// Waits until the container runs or has run. A failed start is an error, even if the restart policy will try again.
pub async fn started(client: &Client, start: Start) -> Result<(), Error> {
    let Some(found) = until(client, start, Until::Started).await? else { return Ok(()) };
    let Some(status) = found.status.as_ref().filter(|status| status.unstarted) else { return Ok(()) };
    settle_removal(client, Some(&found)).await;
    let why = format!("container {} could not be started: {}", found.name(), status.message);
    Err(Error::Unstarted { why, exit_code: status.exit_code })
}

/// Waits a limited time until the managers know of an exit that the caller has seen in a session.
pub async fn settle_exit(client: &Client, of: &pb::Container, start: Start) {
    let goal = match &of.spec {
        Some(spec) if spec.auto_remove => Until::Removed,
        Some(spec) if spec.restart.parse() == Ok(RestartMode::No) => Until::Ended,
        // Its restart policy may start it again.
        Some(_) | None => Until::Started,
    };
    settle(client, start, goal).await;
}

/// Stops a container, or a pod with its containers. `grace` replaces its own time between the stop signal and SIGKILL;
/// the managers refuse that for a task.
pub async fn stop(client: &Client, of: &pb::Container, grace: Option<Duration>) -> Result<(), Status> {
    let stopping = request_stop(client, of, grace).await?;
    settle_removal(client, until(client, stopping, Until::Ended).await?.as_ref()).await;
    Ok(())
}

/// Stops the container of a task, which its service then replaces. `grace` can only shorten the service's grace period.
pub async fn stop_task(client: &Client, of: &pb::Container, grace: Option<Duration>) -> Result<(), Status> {
    let stopping = request_stop(client, of, None).await?;
    if let Some(grace) = grace
        && timeout(grace, until(client, stopping, Until::Ended)).await.is_err()
    {
        // An error is ignored: the task may have ended just now. If not, its host kills it a little later.
        let _ = send_signal(client, of, "KILL").await;
    }
    until(client, stopping, Until::Ended).await.map(drop)
}

/// Restarts a container, or a pod with its containers. As in Docker, a `--rm` container survives this.
pub async fn restart(client: &Client, of: &pb::Container, grace: Option<Duration>) -> Result<(), Error> {
    if let Some(grace) = grace {
        let members = members(client, of).await?;
        if needs_own_stop(members.iter().chain([of]), grace)? {
            stop(client, of, Some(grace)).await?;
        }
    }
    let request = pb::StartContainerRequest { container: reference(of), again: true, request_id: request_id() };
    started(client, client.hosts().start_container(request).await?.into_inner().into()).await
}

/// Whether a restart has to stop these containers itself to honour `grace`. Otherwise their host stops them, each with
/// its own grace period.
///
/// A stop removes a `--rm` container, so only its host may restart it. That is refused if the host would kill it sooner
/// than the caller allows.
fn needs_own_stop<'a>(all: impl Iterator<Item = &'a pb::Container> + Clone, grace: Duration) -> Result<bool, Status> {
    let own = |of: &pb::Container| {
        Duration::from_millis(
            of.spec.as_ref().and_then(|spec| spec.container.as_ref()).map_or(0, |c| c.stop_grace_ms()),
        )
    };
    let mut running = all.filter(|container| container.is_up());
    let Some(auto_removed) = running.clone().find(|container| container.is_auto_removed()) else {
        return Ok(running.any(|container| own(container) != grace));
    };
    match running.find(|container| !container.is_pod() && own(container) < grace) {
        Some(hurried) => Err(Status::invalid_argument(format!(
            "container {} was created with --rm, so a restart cannot wait longer than the stop timeout of {} ({} s)",
            auto_removed.name(),
            hurried.name(),
            own(hurried).as_secs()
        ))),
        None => Ok(false),
    }
}

/// Sends a signal. After SIGKILL, the restart policy does not start the container again.
pub async fn kill(client: &Client, of: &pb::Container, signal: &str) -> Result<(), Status> {
    // `docker run` forwards Ctrl-C as soon as there is output, which can be before the managers know of the start.
    if !of.is_up() {
        return Err(not_running(of));
    }
    if signal::number(signal) != Some(SIGKILL) {
        return send_signal(client, of, signal).await;
    }
    if of.service().is_none() {
        request_stop(client, of, Some(Duration::ZERO)).await?;
        // The signal cuts an earlier stop's grace period short. It fails if the container has ended already.
        let _ = send_signal(client, of, signal).await;
    } else {
        send_signal(client, of, signal).await?;
    }
    settle_removal(client, settle(client, Start::latest(of), Until::Ended).await.as_ref()).await;
    Ok(())
}

/// Sends a signal and does nothing else, so the restart policy applies if the process ends.
pub async fn send_signal(client: &Client, to: &pb::Container, signal: &str) -> Result<(), Status> {
    let request = pb::SignalRequest { container: to.id, signal: signal.to_owned() };
    client.containers(Some(to.node)).signal(request).await.map(drop)
}

/// Freezes or thaws all processes of a container.
pub async fn set_paused(client: &Client, of: &pb::Container, paused: bool) -> Result<(), Status> {
    if !of.runs() {
        return Err(not_running(of));
    }
    client.containers(Some(of.node)).pause(pb::PauseRequest { container: of.id, paused }).await.map(drop)
}

/// Removes a container, or a pod with its containers. `force` also removes one that runs. `volumes` also removes its
/// anonymous volumes.
pub async fn remove(client: &Client, of: &pb::Container, force: bool, volumes: bool) -> Result<(), Status> {
    let members = members(client, of).await?;
    request_removal(client, of, force, volumes).await?;
    let removals = members.iter().chain([of]).map(|one| until(client, Start::latest(one), Until::Removed));
    try_join_all(removals.collect::<Vec<_>>()).await.map(drop)
}

pub async fn rename(client: &Client, of: &pb::Container, name: &str) -> Result<Option<super::wiring::Pending>, Status> {
    let request = pb::RenameContainerRequest { container: reference(of), name: name.into(), request_id: request_id() };
    client.hosts().rename_container(request).await?;
    match super::wiring::carried_out(client, of.id, &NodeId(of.node).to_string()).await {
        // A network that the container lacked before has nothing to do with its name.
        Err(failed) if failed.code() == Code::FailedPrecondition => Ok(None),
        other => other,
    }
}

async fn request_stop(client: &Client, of: &pb::Container, grace: Option<Duration>) -> Result<Start, Status> {
    let grace_ms = grace.map(|grace| u64::try_from(grace.as_millis()).unwrap_or(u64::MAX));
    let request = pb::StopContainerRequest { container: reference(of), grace_ms, request_id: request_id() };
    Ok(client.hosts().stop_container(request).await?.into_inner().into())
}

async fn request_removal(client: &Client, of: &pb::Container, force: bool, volumes: bool) -> Result<(), Status> {
    let request = pb::RemoveContainerRequest { container: reference(of), force, volumes, request_id: request_id() };
    client.hosts().remove_container(request).await.map(drop)
}

/// If the container is being removed because of `--rm`, waits a limited time until its name and ports are free.
async fn settle_removal(client: &Client, ended: Option<&pb::Container>) {
    if let Some(ended) = ended.filter(|ended| ended.wanted() == Some(Wanted::Removed)) {
        settle(client, Start::latest(ended), Until::Removed).await;
    }
}

/// The containers that start, stop and are removed with this one. Only a pod has any.
async fn members(client: &Client, of: &pb::Container) -> Result<Vec<pb::Container>, Status> {
    if !of.is_pod() {
        return Ok(Vec::new());
    }
    let request = pb::ListContainersRequest { node: of.node().to_string(), ..Default::default() };
    Ok(super::members(of, &client.hosts().list_containers(request).await?.into_inner().containers))
}

/// The error for a container that does not run. Docker's clients match on its wording.
fn not_running(container: &pb::Container) -> Status {
    Status::failed_precondition(format!("container {} is not running", container.name()))
}

/// Refers to a container by an id like `task-+7`. Managers try names before ids, and another container may be named `task-7`. A
/// name cannot contain a plus sign, but `+7` still parses as a number.
fn reference(of: &pb::Container) -> Option<pb::ContainerRef> {
    Some(pb::ContainerRef { container: of.id().to_string().replace('-', "-+"), node: String::new() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_common::Name;

    #[test]
    fn a_restart_never_stops_a_container_that_a_stop_would_remove() {
        let running = |auto_remove: &bool| {
            let container = Some(pb::ContainerSpec { stop_grace_ms: Some(10_000), ..Default::default() });
            let spec = Some(pb::RunSpec { auto_remove: *auto_remove, container, ..Default::default() });
            pb::Container { spec, wanted: Wanted::Running.to_string(), ..Default::default() }
        };
        for (auto_remove, seconds, stops) in [
            (&[false][..], 5, Some(true)),
            (&[false], 10, Some(false)),
            (&[false], 60, Some(true)),
            (&[true], 0, Some(false)),
            (&[true], 10, Some(false)),
            (&[true], 60, None),
            (&[false, true], 5, Some(false)),
        ] {
            let all: Vec<_> = auto_remove.iter().map(running).collect();
            let decided = needs_own_stop(all.iter(), Duration::from_secs(seconds));
            assert_eq!(decided.ok(), stops, "{auto_remove:?} {seconds}");
        }
    }

    #[test]
    fn a_reference_is_an_id_and_cannot_be_a_name() {
        let text = reference(&pb::Container { id: 7, ..Default::default() }).unwrap().container;
        assert_eq!((text.parse().ok(), text.parse::<Name>().ok()), (Some(WorkloadId(7)), None));
    }
}
