//! Moves volumes to another host: stop their tasks, copy, start them there.
//!
//! One entry of the log switches the tasks to the new copies. Until then the old ones count, and the tasks are only held
//! for as long as this process renews that. So it may end at any moment.

use shoal_client::{Client, request_id};
use shoal_flags::args::{service::Wait, system::Nodes, volume::Move};
use shoal_proto::pb::{self, move_data_request::Step};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};
use tokio::time::sleep;
use tonic::Code;

use super::{claims, list, remove, transfer};
use crate::{
    command::{interrupt::unless_interrupted, nodes::targets, told},
    failure::{Exit, Failure},
    out,
    progress::follow::follow_kept,
};

/// Well within the 30 s after which the managers end a hold.
const RENEW_EVERY: Duration = Duration::from_secs(5);
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// How long the old host may take to learn that its copy is no longer claimed.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the tasks may take to run on the new host, which may have to pull their images.
const RESTART_TIMEOUT: Duration = Duration::from_secs(600);
const REFUSALS_SHOWN: usize = 5;

#[derive(Debug, Clone)]
struct Host {
    id: u64,
    name: String,
}

pub(super) async fn run(client: &Client, a: &Move) -> Result<(), Failure> {
    let from = match &a.node {
        Some(node) => node.clone(),
        None => {
            let claims = claims::list(client, String::new()).await?;
            let named = claims.iter().filter(|claim| claim.state != "missing" && a.volumes.contains(&claim.volume));
            let hosts: BTreeMap<u64, &str> = named.map(|claim| (claim.node, claim.host.as_str())).collect();
            if hosts.len() > 1 {
                let hosts = Vec::from_iter(hosts.into_values()).join(", ");
                return Err(Failure::usage(format!("tasks use copies on {hosts}: choose one with --node")));
            }
            hosts.keys().next().map_or_else(|| "self".to_owned(), |id| format!("node-{id}"))
        }
    };
    let volumes = BTreeSet::from_iter(a.volumes.iter().cloned());
    let (from, to) = (host(client, from).await?, host(client, a.to.clone()).await?);
    if from.id == to.id {
        return Err(Failure::new(Exit::Conflict, format!("the data is on {} already", to.name)));
    }
    begin(client, &volumes, &from, &to).await?.finish().await
}

/// Moves the data of these claims off their host. Each goes to the first other host that takes it, by the number of claims
/// that they have.
pub(in crate::command) async fn evacuate(client: &Client, held: &[pb::Claim]) -> Result<(), Failure> {
    let held: Vec<&pb::Claim> = held.iter().filter(|claim| claim.state != "missing").collect();
    let Some(from) = held.first().map(|claim| Host { id: claim.node, name: claim.host.clone() }) else { return Ok(()) };
    for volumes in groups(&held) {
        let claims = claims::list(client, String::new()).await?;
        let mut nodes = client.control().list_nodes(pb::ListNodesRequest::default()).await?.into_inner().nodes;
        nodes.retain(|node| {
            node.id != from.id
                && node.liveness() == pb::Liveness::Ready
                && node.availability() == pb::Availability::Active
        });
        nodes.sort_by_cached_key(|node| claims.iter().filter(|claim| claim.node == node.id).count());
        let mut refusals = Vec::new();
        let mut moved = None;
        for node in nodes {
            let to = Host { id: node.id, name: node.description.unwrap_or_default().hostname };
            match begin(client, &volumes, &from, &to).await {
                Ok(begun) => {
                    moved = Some(begun.finish().await);
                    break;
                }
                Err(refused) => refusals.push(refused),
            }
        }
        let names = Vec::from_iter(volumes).join(", ");
        let mut why = Vec::from_iter(refusals.iter().take(REFUSALS_SHOWN).map(|why| format!("\n  {why}"))).concat();
        if why.is_empty() {
            why.push_str(" no other one is ready and active");
        }
        let nowhere = || {
            Err(Failure::new(
                Exit::General,
                format!("{} is not drained, because no host takes volume {names}:{why}", from.name),
            ))
        };
        moved.unwrap_or_else(nowhere)?;
    }
    Ok(())
}

/// The volumes that have to stay together: those of one slot, and so those of all slots that share one.
fn groups(claims: &[&pb::Claim]) -> Vec<BTreeSet<String>> {
    let mut by_slot: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
    for claim in claims {
        by_slot.entry(&claim.slot).or_default().insert(claim.volume.clone());
    }
    by_slot.into_values().fold(Vec::new(), |groups: Vec<BTreeSet<String>>, own| {
        let (mut apart, joined): (Vec<_>, Vec<_>) = groups.into_iter().partition(|group| group.is_disjoint(&own));
        apart.push(joined.into_iter().flatten().chain(own).collect());
        apart
    })
}

async fn host(client: &Client, name: String) -> Result<Host, Failure> {
    let found = targets(client, &Nodes { node: vec![name.clone()], all_nodes: false }).await?.pop();
    let found = found.and_then(|target| Some(Host { id: target.id?, name: target.name }));
    found.ok_or_else(|| Failure::new(Exit::NotFound, format!("there is no node {name}")))
}

/// A move whose tasks are held.
struct Moving<'a> {
    client: &'a Client,
    request: pb::MoveDataRequest,
    volumes: Vec<pb::HostVolume>,
    from: Host,
    to: Host,
    slots: Vec<String>,
}

/// After an error, nothing was stopped.
async fn begin<'a>(
    client: &'a Client,
    names: &BTreeSet<String>,
    from: &Host,
    to: &Host,
) -> Result<Moving<'a>, Failure> {
    let refused =
        |volume: &str, why: String| Failure::new(Exit::Conflict, format!("volume {volume} cannot move: {why}"));
    let of_source = |why: Failure| Failure { message: format!("cannot copy from {}: {why}", from.name), ..why };
    let volumes = list(client, Some(from.id), Vec::from_iter(names.iter().cloned())).await.map_err(of_source)?;
    if let Some(there) = list(client, Some(to.id), Vec::new()).await?.iter().find(|there| names.contains(&there.name)) {
        let why = format!("{} has one of this name already ('shoal volume ls --node {0}' shows who uses it)", to.name);
        return Err(refused(&there.name, why));
    }
    let claims = claims::list(client, format!("node-{}", from.id)).await?;
    for volume in &volumes {
        if !volume.options.is_empty() {
            return Err(refused(&volume.name, "it is a file system of its own (--opt)".to_owned()));
        }
        let is_slot = |user: &&String| claims.iter().any(|claim| claim.volume == volume.name && claim.slot == **user);
        if let Some(user) = volume.users.iter().find(|user| !is_slot(user)) {
            return Err(refused(&volume.name, format!("{user} uses it, and would stay on {}", from.name)));
        }
    }
    let request = pb::MoveDataRequest {
        token: rand::random(),
        from: from.id,
        to: to.id,
        volumes: Vec::from_iter(names.iter().cloned()),
        ..Default::default()
    };
    let mut moving = Moving { client, request, volumes, from: from.clone(), to: to.clone(), slots: Vec::new() };
    moving.slots = moving.step(Step::Begin, BTreeMap::new()).await?.slots;
    Ok(moving)
}

impl Moving<'_> {
    async fn step(&self, step: Step, copies: BTreeMap<String, u64>) -> Result<pb::MoveDataReply, tonic::Status> {
        let request =
            pb::MoveDataRequest { step: step.into(), copies, request_id: request_id(), ..self.request.clone() };
        Ok(self.client.control().move_data(request).await?.into_inner())
    }

    async fn finish(self) -> Result<(), Failure> {
        let mut copies = BTreeMap::new();
        let copied = tokio::select! {
            copied = unless_interrupted(self.copy(&mut copies)) => copied,
            lost = self.renew() => Err(lost),
        };
        let switched = match copied {
            Ok(()) => match self.step(Step::Finish, copies.clone()).await {
                Err(status) if status.code() != Code::Aborted => {
                    let why = Failure::from(status);
                    let message =
                        format!("{why}; both hosts have a copy now, and 'shoal volume claims' shows which counts");
                    return Err(Failure { message, ..why });
                }
                answer => answer.map(drop).map_err(Failure::from),
            },
            Err(why) => Err(why),
        };
        if let Err(why) = switched {
            self.undo(&copies).await;
            return Err(Failure { message: format!("{why}; the data stays on {}", self.from.name), ..why });
        }
        for volume in &self.volumes {
            out::line(format!("{} moved from {} to {}", volume.name, self.from.name, self.to.name))?;
        }
        unless_interrupted(async {
            let mut left = Vec::new();
            for volume in &self.volumes {
                left.extend(self.remove_old(&volume.name).await.err());
            }
            left.extend(self.restarted().await.err());
            told(left)
        })
        .await
    }

    /// Waits until the services of the stopped tasks run again. A job runs when it is due.
    async fn restarted(&self) -> Result<(), Failure> {
        let all = self.client.control().list_services(pb::ListServicesRequest::default()).await?.into_inner().services;
        let wait = Wait { detach: false, quiet: true, timeout: Some(RESTART_TIMEOUT) };
        for service in &all {
            let Some(spec) = service.spec.as_ref().filter(|spec| spec.job.is_none()) else { continue };
            if self.slots.iter().any(|slot| slot.rsplit_once('.').is_some_and(|(name, _)| name == spec.name)) {
                follow_kept(self.client, &spec.name, service, &wait).await?;
            }
        }
        Ok(())
    }

    async fn copy(&self, copies: &mut BTreeMap<String, u64>) -> Result<(), Failure> {
        if !self.slots.is_empty() {
            out::note(format!("stopping {}", self.slots.join(", ")));
        }
        while !self.step(Step::Renew, BTreeMap::new()).await?.stopping.is_empty() {
            sleep(LOOK_EVERY).await;
        }
        for volume in &self.volumes {
            copies.insert(volume.name.clone(), transfer::copy(self.client, volume, self.from.id, self.to.id).await?);
        }
        Ok(())
    }

    /// Returns when the hold has ended. Managers that do not answer for a while are no reason to give up.
    async fn renew(&self) -> Failure {
        loop {
            sleep(RENEW_EVERY).await;
            match self.step(Step::Renew, BTreeMap::new()).await {
                Err(status) if matches!(status.code(), Code::Aborted | Code::FailedPrecondition) => {
                    return status.into();
                }
                Ok(_) | Err(_) => {}
            }
        }
    }

    async fn undo(&self, copies: &BTreeMap<String, u64>) {
        // Without an answer, the hold ends by itself.
        let _ = self.step(Step::Cancel, BTreeMap::new()).await;
        for name in copies.keys() {
            if let Err(why) = remove(self.client, Some(self.to.id), name).await {
                out::note(format!("an unused copy of {name} is left on {}: {why}", self.to.name));
            }
        }
    }

    async fn remove_old(&self, name: &str) -> Result<(), Failure> {
        let (begun, request) = (Instant::now(), pb::RemoveVolumeRequest { name: name.to_owned(), is_moved: true });
        while let Err(status) = self.client.containers(Some(self.from.id)).remove_volume(request.clone()).await {
            if status.code() == Code::Aborted || begun.elapsed() >= RELEASE_TIMEOUT {
                let why = Failure::from(status);
                let message = format!("the old copy of {name} is left on {}: {why}", self.from.name);
                return Err(Failure { message, ..why });
            }
            sleep(LOOK_EVERY).await;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn volumes_of_one_slot_and_of_slots_that_share_one_move_together() {
        let claims =
            [("a.1", "one"), ("a.1", "two"), ("b.1", "own"), ("c.1", "three"), ("d.1", "two"), ("d.1", "three")]
                .map(|(slot, volume)| pb::Claim { slot: slot.into(), volume: volume.into(), ..Default::default() });
        let groups: Vec<String> = groups(&claims.each_ref()).into_iter().map(|g| Vec::from_iter(g).join(" ")).collect();
        assert_eq!(groups, ["own", "one three two"]);
    }
}
