//! What Compose does with a whole project: it stops and starts services, and deletes their volumes.

use futures::future::join_all;
use shoal_common::{
    Invalid, Name, NodeId, WorkloadId,
    data::SlotName,
    label,
    service::ServiceSpec,
    setting::LAST_TASKS,
    unnamed::{TaskPath, replica_of, split_set_aside},
    writable::{Fate, MountKind},
};
use shoal_proto::pb;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Status};

use crate::{
    Client,
    state::{ClaimExt as _, TaskExt as _},
    volumes,
    wait::tasks,
};

/// How many hosts the label [`LAST_TASKS`] names. Silent ones come first.
const LAST_TASKS_MAX: usize = 64;
const HOST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a host may take to delete the containers of ended tasks, and to learn that their volumes are free.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(20);
const RELEASE_PAUSE: Duration = Duration::from_millis(250);

/// The names of a stack's services.
pub async fn services(client: &Client, stack: &Name) -> Result<Vec<String>, Status> {
    let request = pb::ListStacksRequest { stacks: vec![stack.to_string()], with_releases: false };
    let stacks = client.control().list_stacks(request).await?.into_inner().stacks;
    Ok(stacks.into_iter().flat_map(|stack| stack.services).collect())
}

/// `None` if there is no such stack.
pub async fn stack(client: &Client, name: &str) -> Result<Option<pb::Stack>, Status> {
    match client
        .control()
        .list_stacks(pb::ListStacksRequest { stacks: vec![name.to_owned()], with_releases: false })
        .await
    {
        Err(status) if status.code() == Code::NotFound => Ok(None),
        reply => Ok(reply?.into_inner().stacks.pop()),
    }
}

/// The releases of a stack, oldest first.
pub async fn releases(client: &Client, stack: &Name) -> Result<Vec<pb::Release>, Status> {
    let request = pb::ListStacksRequest { stacks: vec![stack.to_string()], with_releases: true };
    let stacks = client.control().list_stacks(request).await?.into_inner().stacks;
    Ok(stacks.into_iter().flat_map(|stack| stack.releases).collect())
}

pub fn is_stopped(spec: &pb::ServiceSpec) -> bool {
    ServiceSpec::<String>::try_from(spec.clone()).is_ok_and(|spec| spec.is_stopped())
}

/// Changes a spec in its typed form, as with [`ServiceSpec::stop`] and [`ServiceSpec::start`].
pub fn alter(spec: &mut pb::ServiceSpec, change: impl FnOnce(&mut ServiceSpec<String>)) -> Result<(), Invalid> {
    let mut typed = spec.clone().try_into()?;
    change(&mut typed);
    *spec = typed.into();
    Ok(())
}

/// Notes where the service runs as it is stopped, because the managers forget the task of a silent host.
pub fn note_last_tasks(spec: &mut pb::ServiceSpec, tasks: &[pb::Task]) {
    let mut all = Vec::from_iter(tasks.iter().filter(|task| task.is_up() || task.is_unknown).cloned());
    all.sort_by_key(|task| !task.is_unknown);
    let mut hosts = BTreeSet::new();
    let all = last_tasks(spec).chain(all).filter(|task| task.node != 0 && hosts.insert(task.node)).take(LAST_TASKS_MAX);
    let lines = Vec::from_iter(all.map(|task| format!("{} {} {}", task.node, task.name, task.node_name)));
    LAST_TASKS.set(&mut spec.labels, &lines);
}

/// What [`note_last_tasks`] has noted. Each task has only its name and its node.
pub fn last_tasks(spec: &pb::ServiceSpec) -> impl Iterator<Item = pb::Task> {
    LAST_TASKS.items(&spec.labels).filter_map(|line| {
        let mut words = line.splitn(3, ' ');
        let (node, name, host) = (words.next()?.parse().ok()?, words.next()?, words.next()?);
        Some(pb::Task { node, name: name.to_owned(), node_name: host.to_owned(), ..Default::default() })
    })
}

pub fn forget_last_tasks(spec: &mut pb::ServiceSpec) {
    LAST_TASKS.clear(&mut spec.labels);
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostVolume {
    pub node: NodeId,
    pub host: String,
    pub name: String,
}

/// The volumes that `down -v` deletes: those that the file has `declared`, and those without a name of its `services`. It fails if
/// a host that may have one does not answer.
pub async fn volumes(
    client: &Client,
    stack: &Name,
    services: &BTreeSet<String>,
    declared: &BTreeSet<String>,
) -> Result<Vec<HostVolume>, Status> {
    let is_unnamed =
        |claim: &pb::Claim| services.contains(claim.service()) && claim.volume.starts_with(&format!("{}-", claim.slot));
    let mut claims = volumes::claims(client, "").await?;
    claims.retain(|claim| declared.contains(&claim.volume) || is_unnamed(claim));
    // A volume that no task has written to has no claim.
    let mut tasks = tasks(client, "", "").await?;
    tasks.retain(|task| services.contains(&task.service_name) && !task.is_unknown);
    let coming = yet_to_be_set_aside(client, &tasks).await?;
    let of_tasks = tasks.into_iter().map(|task| (task.node, task.node_name));
    let mut hosts = BTreeMap::from_iter(claims.iter().map(|it| (it.node, it.host.clone())).chain(of_tasks));
    let members = crate::nodes::list(client, &[]).await?;
    hosts.retain(|node, _| members.iter().any(|it| it.id == *node));
    // No slot claims the dump of a cache, and the next deploy would start with it.
    let is_of_slot = |volume: &pb::HostVolume| {
        let set_aside = split_set_aside(&volume.name).filter(|_| volume.anonymous);
        let name = set_aside.map_or(volume.name.as_str(), |(of_slot, _)| of_slot);
        let mut pairs = services.iter().filter_map(|service| name.parse().ok().zip(service.parse().ok()));
        volume.labels.contains_key(label::UNNAMED) && pairs.any(|(name, service)| replica_of(&name, &service).is_some())
    };
    let is_meant = |volume: &&pb::HostVolume| {
        (declared.contains(&volume.name)
            || is_of_slot(volume)
            || claims.iter().any(|claim| claim.volume == volume.name))
            && volume.labels.get(label::STACK).is_none_or(|owner| owner == stack.as_str())
    };
    let listed = hosts.keys().map(|node| timeout(HOST_TIMEOUT, volumes::list(client, Some(NodeId(*node)), &[])));
    let mut all = Vec::new();
    for ((node, host), answer) in hosts.iter().zip(join_all(Vec::from_iter(listed)).await) {
        let found = answer.unwrap_or_else(|_| Err(Status::unavailable("it does not answer"))).map_err(|status| {
            Status::new(status.code(), format!("cannot list the volumes of {host}: {}", status.message()))
        })?;
        let volume =
            |it: &pb::HostVolume| HostVolume { node: NodeId(*node), host: host.clone(), name: it.name.clone() };
        all.extend(found.iter().filter(is_meant).map(volume));
    }
    all.extend(coming);
    Ok(all)
}

/// The volumes that these tasks set aside when they end, if they have written to them.
async fn yet_to_be_set_aside(client: &Client, tasks: &[pb::Task]) -> Result<Vec<HostVolume>, Status> {
    let running = Vec::from_iter(tasks.iter().filter(|task| task.is_up() && task.is_wanted()));
    let services = Vec::from_iter(BTreeSet::from_iter(running.iter().map(|task| task.service_name.clone())));
    if services.is_empty() {
        return Ok(Vec::new());
    }
    let mut mounts = client.control().list_mounts(pb::ListMountsRequest { services }).await?.into_inner().mounts;
    let thrown_away = Fate::ThrownAway.to_string();
    mounts.retain(|it| it.kind == MountKind::Unnamed.as_str() && it.source.is_empty() && it.fate == thrown_away);
    let volume = |mount: &pb::TaskMount| {
        let task = running.iter().find(|task| task.name == mount.slot && task.node_name == mount.host)?;
        let at = mount.path.parse::<TaskPath>().ok().filter(|at| at.sidecar.is_none() && !at.is_scratch())?;
        let name = format!("{}.{}", at.volume(&mount.slot.parse::<SlotName>().ok()?), WorkloadId(task.id));
        Some(HostVolume { node: NodeId(task.node), host: task.node_name.clone(), name })
    };
    Ok(mounts.iter().filter_map(volume).collect())
}

/// Deletes a volume whose services have just been removed. Its host refuses that if anything else uses it.
pub async fn remove_volume(client: &Client, volume: &HostVolume) -> Result<(), Status> {
    let deadline = Instant::now() + RELEASE_TIMEOUT;
    loop {
        match volumes::remove(client, Some(volume.node), &volume.name).await {
            Err(status) if status.code() == Code::FailedPrecondition && Instant::now() < deadline => {
                sleep(RELEASE_PAUSE).await;
            }
            Err(status) if status.code() == Code::NotFound => return Ok(()),
            removed => return removed,
        }
    }
}
