//! Moves volumes to another host: lets that host prepare, stops their tasks, copies the data, and starts the tasks there.
//! The old instances are removed only when the tasks serve.
//!
//! One entry of the log switches the tasks to the new volume instances. Until then the old instances count, and the
//! managers keep the tasks stopped only while this process renews its lease. So the process may end at any moment.

use futures::TryStreamExt as _;
use shoal_common::{NodeId, data::Storage};
use shoal_proto::pb::{self, move_data_request::Step};
use shoal_rt::connect::root_cause;
use std::{
    collections::{BTreeMap, BTreeSet},
    error::Error as _,
    pin::{Pin, pin},
    time::Duration,
};
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};

use super::{claims, export, import, list, remove};
use crate::{
    Client,
    nodes::{self, NamedNode},
    recovery::{self, Outage},
    request_id,
    state::ClaimExt as _,
    wait,
};

/// How often the move's lease is renewed. The managers end it after 30 s without a renewal.
const RENEW_INTERVAL: Duration = Duration::from_secs(5);
/// The longest pause between two questions whether the tasks have ended. It adds to their downtime.
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How long the old host may take to learn that its volume instance is no longer claimed.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);
/// How many hosts an error lists if none takes the volumes.
const MAX_REFUSALS_SHOWN: usize = 5;

/// The progress of a move.
#[derive(Debug, Clone, Copy)]
pub enum Event<'a> {
    /// A task still runs. The sentence names it, and says what it waits for.
    Waiting(&'a str),
    /// The tasks of these slots are being stopped.
    Stopping(&'a [String]),
    /// This many bytes of the volume have been copied so far.
    Copying { volume: &'a str, bytes: u64 },
    /// The move has failed, and its new instance of the volume could not be removed.
    LeftBehind { volume: &'a str, host: &'a str, why: &'a Status },
}

/// A move that has begun.
#[derive(Debug)]
struct Move<'a> {
    client: &'a Client,
    request: pb::MoveDataRequest,
    volumes: Vec<pb::HostVolume>,
    from: NamedNode,
    to: NamedNode,
    slots: Vec<String>,
}

/// A move whose tasks use the new volume instances.
#[derive(Debug)]
pub struct Moved<'a> {
    client: &'a Client,
    pub volumes: Vec<String>,
    pub from: NamedNode,
    pub to: NamedNode,
    pub slots: Vec<String>,
}

/// The host on which tasks use these volumes, or the daemon's own if no task does.
pub async fn source(client: &Client, volumes: &BTreeSet<String>) -> Result<NamedNode, Status> {
    let claims = claims(client, "").await?;
    let named = claims.iter().filter(|claim| !claim.is_missing() && volumes.contains(&claim.volume));
    let hosts: BTreeMap<NodeId, &str> = named.map(|claim| (NodeId(claim.node), claim.host.as_str())).collect();
    if hosts.len() > 1 {
        let hosts = Vec::from_iter(hosts.into_values()).join(", ");
        return Err(Status::invalid_argument(format!("tasks use these volumes on {hosts}: choose one with --node")));
    }
    nodes::one(client, &hosts.keys().next().map_or_else(|| nodes::SELF.to_owned(), NodeId::to_string)).await
}

/// Divides the claimed volumes of one host into groups that must move together. The volumes of one slot form a group. Slots that
/// share a volume are in the same group. A group stays out if one of its slots also has a directory, which cannot move.
pub fn groups(claims: &[pb::Claim]) -> Vec<BTreeSet<String>> {
    let directories: BTreeSet<&String> = claims.iter().filter(|it| it.is_directory()).map(|it| &it.volume).collect();
    let mut by_slot: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
    for claim in claims.iter().filter(|claim| !(claim.is_missing() || claim.is_directory() && claim.for_rollback)) {
        by_slot.entry(&claim.slot).or_default().insert(claim.volume.clone());
    }
    let mut groups = by_slot.into_values().fold(Vec::new(), |groups: Vec<BTreeSet<String>>, own| {
        let (mut apart, joined): (Vec<_>, Vec<_>) = groups.into_iter().partition(|group| group.is_disjoint(&own));
        apart.push(joined.into_iter().flatten().chain(own).collect());
        apart
    });
    groups.retain(|group| group.iter().all(|name| !directories.contains(name)));
    groups
}

/// Moves the volumes, and switches their tasks to the new instances. Without `to`, they go to any host that takes them.
/// The move is undone if it fails, or if `interrupted` completes before the switch.
pub async fn run<'a>(
    client: &'a Client,
    names: &BTreeSet<String>,
    from: &NamedNode,
    to: Option<NamedNode>,
    interrupted: impl Future<Output = ()>,
    mut progress: impl FnMut(Event<'_>),
) -> Result<Moved<'a>, Status> {
    if let Some(path) = names.iter().find(|name| matches!(name.parse(), Ok(Storage::Directory(_)))) {
        return Err(Status::invalid_argument(format!(
            "{path} is a directory of a host, and this command moves only volumes. Stop its task by a drain of that host, \
             copy the directory to the same path on the other host, and run 'shoal volume abandon TASK {path}'"
        )));
    }
    let mut interrupted = pin!(interrupted);
    let is_chosen = to.is_some();
    let targets = match to {
        Some(to) => vec![to],
        None => targets(client, from).await?,
    };
    let mut refusals = Vec::new();
    for to in targets {
        let stopped = async {
            let begun = Move::begin(client, names, from, to).await?;
            begun.await_stop(interrupted.as_mut(), &mut progress).await.map(|()| begun)
        };
        match stopped.await {
            Ok(stopped) => return stopped.finish(interrupted, progress).await,
            Err(refused) if is_chosen || refused.code() == Code::Cancelled => return Err(refused),
            Err(refused) => refusals.push(format!("\n  {}", refused.message())),
        }
    }
    refusals.truncate(MAX_REFUSALS_SHOWN);
    let why = if refusals.is_empty() { " no other host is ready and active".to_owned() } else { refusals.concat() };
    let names = Vec::from_iter(names.iter().map(String::as_str)).join(", ");
    Err(Status::unknown(format!("no host takes volume {names} from {}:{why}", from.name)))
}

/// The other hosts that take tasks. Those with fewer claims come first.
async fn targets(client: &Client, from: &NamedNode) -> Result<Vec<NamedNode>, Status> {
    let (claims, mut nodes) = (claims(client, "").await?, nodes::list(client, &[]).await?);
    nodes.retain(|node| {
        node.id != from.id.0
            && node.liveness() == pb::Liveness::Ready
            && node.availability() == pb::Availability::Active
    });
    nodes.sort_by_cached_key(|node| claims.iter().filter(|claim| claim.node == node.id).count());
    Ok(nodes.into_iter().map(Into::into).collect())
}

impl<'a> Move<'a> {
    /// Checks that the volumes can move, and asks the managers to stop their tasks. If it fails, no task was stopped.
    async fn begin(
        client: &'a Client,
        names: &BTreeSet<String>,
        from: &NamedNode,
        to: NamedNode,
    ) -> Result<Self, Status> {
        if from.id == to.id {
            return Err(Status::failed_precondition(format!("the data is on {} already", to.name)));
        }
        let refused = |name: &str, why: &str| Status::failed_precondition(format!("volume {name} cannot move: {why}"));
        let names = Vec::from_iter(names.iter().cloned());
        let volumes = list(client, Some(from.id), &names).await;
        let volumes = volumes.map_err(|why| reworded(&why, |why| format!("cannot copy from {}: {why}", from.name)))?;
        if let Some(there) = list(client, Some(to.id), &[]).await?.iter().find(|there| names.contains(&there.name)) {
            let why =
                format!("{} has one of this name already ('shoal volume ls --node {0}' shows who uses it)", to.name);
            return Err(refused(&there.name, &why));
        }
        let claims = claims(client, &from.id.to_string()).await?;
        for volume in &volumes {
            if !volume.options.is_empty() {
                return Err(refused(&volume.name, "it is a file system of its own (--opt)"));
            }
            let is_slot = |user: &str| claims.iter().any(|claim| claim.volume == volume.name && claim.slot == user);
            if let Some(user) = volume.users.iter().find(|user| !is_slot(user)) {
                return Err(refused(&volume.name, &format!("{user} uses it, and would stay on {}", from.name)));
            }
        }
        let (token, from) = (rand::random(), from.clone());
        let request = pb::MoveDataRequest { token, from: from.id.0, to: to.id.0, volumes: names, ..Default::default() };
        let mut begun = Self { client, request, volumes, from, to, slots: Vec::new() };
        begun.slots = begun.step(Step::Begin, BTreeMap::new()).await?.slots;
        Ok(begun)
    }

    /// Waits until the other host has prepared and the tasks have ended. The move is cancelled if that host cannot run them.
    async fn await_stop(
        &self,
        interrupted: Pin<&mut impl Future<Output = ()>>,
        progress: &mut impl FnMut(Event<'_>),
    ) -> Result<(), Status> {
        let stopped = async {
            let (begun, mut said, mut is_stopping) = (Instant::now(), BTreeSet::new(), false);
            loop {
                let reply = self.step(Step::Renew, BTreeMap::new()).await?;
                if reply.waiting.is_empty() && !self.slots.is_empty() && !std::mem::replace(&mut is_stopping, true) {
                    progress(Event::Stopping(&self.slots));
                }
                if reply.stopping.is_empty() {
                    return Ok(());
                }
                for why in reply.waiting.iter().filter(|why| said.insert((*why).clone())) {
                    progress(Event::Waiting(why));
                }
                // Each renewal is an entry of the log, and a pull may take many minutes.
                sleep((begun.elapsed() / 20).clamp(wait::POLL_INTERVAL, MAX_POLL_INTERVAL)).await;
            }
        };
        let stopped: Result<(), Status> = tokio::select! {
            stopped = stopped => stopped,
            () = interrupted => Err(Status::cancelled("interrupted")),
        };
        let Err(why) = stopped else { return Ok(()) };
        self.undo(&BTreeMap::new(), progress).await;
        Err(reworded(&why, |why| format!("{why}; the data stays on {}", self.from.name)))
    }

    /// Copies the volumes, and switches their tasks to the new instances. The move is undone if the copy fails, or if
    /// `interrupted` completes before it.
    async fn finish(
        self,
        interrupted: impl Future<Output = ()>,
        mut progress: impl FnMut(Event<'_>),
    ) -> Result<Moved<'a>, Status> {
        let mut instances = BTreeMap::new();
        let mut outcome = tokio::select! {
            copied = self.copy(&mut instances, &mut progress) => copied,
            lost = self.renew() => Err(lost),
            () = interrupted => Err(Status::cancelled("interrupted")),
        };
        if outcome.is_ok() {
            outcome = self.step(Step::Finish, instances.clone()).await.map(drop);
            // Only `Aborted` proves that the tasks were not switched. After any other error, both instances must stay.
            if let Some(why) = outcome.as_ref().err().filter(|why| why.code() != Code::Aborted) {
                let advice = "both hosts have the data now, and 'shoal volume claims' shows which one the tasks use";
                return Err(reworded(why, |why| format!("{why}; {advice}")));
            }
        }
        if let Err(why) = outcome {
            self.undo(&instances, &mut progress).await;
            return Err(reworded(&why, |why| format!("{why}; the data stays on {}", self.from.name)));
        }
        let Self { client, request, from, to, slots, .. } = self;
        Ok(Moved { client, volumes: request.volumes, from, to, slots })
    }

    /// Adds the id of each new volume instance to `instances`.
    async fn copy(
        &self,
        instances: &mut BTreeMap<String, u64>,
        progress: &mut impl FnMut(Event<'_>),
    ) -> Result<(), Status> {
        for pb::HostVolume { name, labels, .. } in &self.volumes {
            let (request, mut bytes) =
                (pb::ExportVolumeRequest { name: name.clone(), force: false, for_move: true }, 0);
            let archive = export(self.client, Some(self.from.id), request).await?.inspect_ok(|data| {
                bytes += data.len() as u64;
                progress(Event::Copying { volume: name, bytes });
            });
            let first = pb::VolumeChunk { name: name.clone(), labels: labels.clone(), data: Vec::new() };
            instances.insert(name.clone(), import(self.client, Some(self.to.id), first, archive).await?);
        }
        Ok(())
    }

    /// Renews the move's lease, and returns only when the lease has ended. It keeps trying while the managers do not answer.
    async fn renew(&self) -> Status {
        loop {
            sleep(RENEW_INTERVAL).await;
            match self.step(Step::Renew, BTreeMap::new()).await {
                Err(status) if matches!(status.code(), Code::Aborted | Code::FailedPrecondition) => return status,
                Ok(_) | Err(_) => {}
            }
        }
    }

    async fn undo(&self, instances: &BTreeMap<String, u64>, progress: &mut impl FnMut(Event<'_>)) {
        // If no manager answers, the lease ends by itself.
        let _ = self.step(Step::Cancel, BTreeMap::new()).await;
        for volume in instances.keys() {
            if let Err(why) = remove(self.client, Some(self.to.id), volume).await {
                progress(Event::LeftBehind { volume, host: &self.to.name, why: &why });
            }
        }
    }

    async fn step(&self, step: Step, copies: BTreeMap<String, u64>) -> Result<pb::MoveDataReply, Status> {
        let request =
            pb::MoveDataRequest { step: step.into(), copies, request_id: request_id(), ..self.request.clone() };
        Ok(self.client.control().move_data(request).await?.into_inner())
    }
}

impl Moved<'_> {
    /// Removes the volume instances on the old host. Call it after [`Self::recovered`]. Returns an error for each one that is left.
    pub async fn remove_old(&self) -> Vec<Status> {
        let mut failures = Vec::new();
        for name in &self.volumes {
            let (begun, request) = (Instant::now(), pb::RemoveVolumeRequest { name: name.clone(), is_moved: true });
            while let Err(why) = self.client.containers(Some(self.from.id.0)).remove_volume(request.clone()).await {
                if why.code() == Code::Aborted || begun.elapsed() >= RELEASE_TIMEOUT {
                    let host = &self.from.name;
                    failures.push(reworded(&why, |why| format!("the old instance of {name} is left on {host}: {why}")));
                    break;
                }
                wait::pause().await;
            }
        }
        failures
    }

    /// Waits until the slots serve on the new host. `progress` gets each reason for the wait once.
    pub async fn recovered(&self, progress: impl FnMut(&str)) -> Result<Result<(), Outage>, Status> {
        recovery::of_slots(self.client, &self.slots, progress).await
    }
}

/// The same error with more context in its message.
fn reworded(status: &Status, message: impl FnOnce(&str) -> String) -> Status {
    match status.source() {
        Some(broken) => Status::unavailable(message(&format!("the connection broke: {}", root_cause(broken)))),
        None => Status::new(status.code(), message(status.message())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn volumes_of_one_slot_and_of_slots_that_share_one_move_together() {
        let claims = [
            ("a.1", "one"),
            ("a.1", "two"),
            ("b.1", "own"),
            ("c.1", "three"),
            ("d.1", "two"),
            ("d.1", "three"),
            ("e.1", "/srv"),
            ("e.1", "tied"),
        ]
        .map(|(slot, volume)| pb::Claim { slot: slot.into(), volume: volume.into(), ..Default::default() });
        let groups: Vec<String> = groups(&claims).into_iter().map(|g| Vec::from_iter(g).join(" ")).collect();
        assert_eq!(groups, ["own", "one three two"]);
    }
}
