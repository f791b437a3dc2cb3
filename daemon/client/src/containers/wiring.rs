//! Changes the networks or the name of a container. If it runs, each function returns once its host has done that.

use shoal_common::{WorkloadId, container::Phase};
use shoal_proto::pb;
use std::{collections::BTreeSet, time::Duration};
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Status};

use super::HOST_TIMEOUT;
use crate::{Client, request_id, state::ContainerExt as _};

/// How long a host may take. That covers a restart of its daemon.
const TIMEOUT: Duration = Duration::from_secs(20);
/// The shortest and the longest pause between two questions.
const PAUSE: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(250));

/// A sentence that names the host which has not done a recorded change yet.
pub type Pending = String;

/// For callers that cannot pass a warning on.
pub fn done(pending: Option<Pending>) -> Result<(), Status> {
    pending.map_or(Ok(()), |why| Err(Status::internal(why)))
}

/// A container that cannot get the link stays as it was.
pub async fn connect(client: &Client, request: pb::ConnectContainerRequest) -> Result<Option<Pending>, Status> {
    let (container, network) = (request.container.clone(), request.attachment.as_ref().map(|it| it.network.clone()));
    let node = container.as_ref().map(|it| it.node.clone()).unwrap_or_default();
    let id = client.hosts().connect_container(request).await?.into_inner().id;
    let failed = match carried_out(client, id, &node).await {
        Err(failed) if failed.code() == Code::FailedPrecondition => failed,
        other => return other,
    };
    let undo =
        pb::DisconnectContainerRequest { container, network: network.unwrap_or_default(), request_id: request_id() };
    // The failure may have another cause than this network, and then stays.
    match disconnect(client, undo).await {
        Err(other) if other.code() != Code::FailedPrecondition => Err(other),
        Ok(_) | Err(_) => Err(failed),
    }
}

pub async fn disconnect(client: &Client, request: pb::DisconnectContainerRequest) -> Result<Option<Pending>, Status> {
    let node = request.container.as_ref().map(|it| it.node.clone()).unwrap_or_default();
    let id = client.hosts().disconnect_container(request).await?.into_inner().id;
    carried_out(client, id, &node).await
}

/// Waits until the container's host has what the managers have. `FailedPrecondition` says that it never will.
pub(super) async fn carried_out(client: &Client, id: u64, node: &str) -> Result<Option<Pending>, Status> {
    let begun = Instant::now();
    loop {
        let containers = vec![WorkloadId(id).to_string()];
        let request = pb::ListContainersRequest { containers, node: node.to_owned(), ..Default::default() };
        let listed = client.hosts().list_containers(request).await?.into_inner().containers;
        let Some(wanted) = listed.first().filter(|it| it.phase() == Some(Phase::Running)) else { return Ok(None) };
        let (host, name) = (&wanted.node_name, wanted.spec.as_ref().map_or("", |spec| &spec.name));
        let networks = BTreeSet::from_iter(wanted.endpoints.iter().map(|it| it.network));
        let is_current = |it: &pb::Wiring| it.name == name && networks == it.networks.iter().copied().collect();
        let why = match described(client, wanted).await.map(|it| it.wiring) {
            None => "has not answered".to_owned(),
            Some(None) => return Ok(None),
            Some(Some(it)) if is_current(&it) && it.is_done => return Ok(None),
            Some(Some(it)) if is_current(&it) && it.is_permanent => {
                return Err(Status::failed_precondition(format!("{host} cannot connect {name}: {}", it.failure)));
            }
            Some(Some(it)) if !it.failure.is_empty() => format!("has failed so far ({})", it.failure),
            Some(Some(_)) => "has not finished".to_owned(),
        };
        if wanted.host_down || begun.elapsed() >= TIMEOUT {
            return Ok(Some(format!(
                "the change of {name} is recorded, but its host {host} {why}; it takes effect as soon as that host can"
            )));
        }
        sleep((begun.elapsed() / 4).clamp(PAUSE.0, PAUSE.1)).await;
    }
}

async fn described(client: &Client, of: &pb::Container) -> Option<pb::Description> {
    let request =
        pb::DescribeContainersRequest { containers: vec![pb::Asked { container: of.id, ..Default::default() }] };
    let answer = timeout(HOST_TIMEOUT, client.containers(Some(of.node)).describe_containers(request)).await;
    answer.ok()?.ok()?.into_inner().containers.pop()
}
