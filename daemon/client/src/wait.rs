//! Waits for services, tasks, floating addresses and the CA. [`crate::containers::wait`] waits for containers.
//!
//! The managers stream the changes of a service. All else is polled.

use serde::Serialize;
use shoal_common::ServiceId;
use shoal_proto::pb;
use shoal_rt::clock::now;
use std::{collections::BTreeSet, time::Duration};
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Status};

use crate::{
    Client,
    convergence::{Summary, Verdict, Watch},
    state::{Rotation, TaskExt as _},
};

pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(250);
pub(crate) const RECONNECT_PAUSE: Duration = Duration::from_millis(500);
/// How often a wait reconnects. With the pauses between them, the attempts outlast an election or a daemon's restart.
const MAX_RECONNECTS: u32 = 60;
/// How long a new floating address may lack a holder. It usually gets one in about two seconds.
const HOLDER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a rotation of the CA may make no progress, or the managers may not answer.
const ROTATION_TIMEOUT: Duration = Duration::from_secs(60);

/// The pause between two polls.
pub(crate) async fn pause() {
    sleep(POLL_INTERVAL).await;
}

/// Counts how often one wait has lost its manager.
#[derive(Default)]
pub(crate) struct Reconnects(u32);

impl Reconnects {
    pub(crate) fn remain(&self) -> bool {
        self.0 < MAX_RECONNECTS
    }

    pub(crate) async fn pause(&mut self) {
        self.0 += 1;
        sleep(RECONNECT_PAUSE).await;
    }
}

/// Waits until a service has converged or cannot converge. `progress` is called with each new state and any new warnings.
pub async fn service(
    client: &Client,
    id: ServiceId,
    mut watch: Watch,
    mut progress: impl FnMut(&Summary, &[String]),
) -> Result<Verdict, Status> {
    let (mut reconnects, mut warned) = (Reconnects::default(), BTreeSet::new());
    loop {
        let mut stream = match client.control().watch_service(pb::WatchServiceRequest { service: id.to_string() }).await
        {
            Ok(reply) => reply.into_inner(),
            Err(status) if status.code() == Code::Unavailable && reconnects.remain() => {
                reconnects.pause().await;
                continue;
            }
            Err(status) if status.code() == Code::NotFound && reconnects.0 > 0 => return Ok(Verdict::Removed),
            Err(status) => return Err(status),
        };
        loop {
            let again = match watch.verdict(now()) {
                Verdict::Waiting { again } => again,
                verdict => return Ok(verdict),
            };
            match timeout(again, stream.message()).await {
                // The verdict may change as time passes.
                Err(_) => {}
                Ok(Ok(Some(mut reply))) => {
                    watch.observe(&reply, now());
                    reply.warnings.retain(|warning| warned.insert(warning.clone()));
                    progress(watch.summary(), &reply.warnings);
                }
                Ok(Ok(None) | Err(_)) if reconnects.remain() => break,
                Ok(Ok(None)) => {
                    return Err(Status::unavailable(
                        "the manager stopped sending updates while this command was waiting",
                    ));
                }
                Ok(Err(status)) => return Err(status),
            }
        }
        reconnects.pause().await;
    }
}

/// Waits until all tasks of these removed services have ended. Returns those of silent hosts, which may still run.
pub async fn tasks_ended(client: &Client, services: &BTreeSet<String>) -> Result<Vec<pb::Task>, Status> {
    loop {
        let mut left = tasks(client, "", "").await?;
        left.retain(|task| services.contains(&task.service_name) && task.is_up());
        if left.iter().all(|task| task.is_unknown) {
            return Ok(left);
        }
        pause().await;
    }
}

pub async fn tasks(client: &Client, service: &str, node: &str) -> Result<Vec<pb::Task>, Status> {
    let request = pb::ListTasksRequest { service: service.to_owned(), node: node.to_owned() };
    Ok(client.control().list_tasks(request).await?.into_inner().tasks)
}

/// Waits a limited time until a host holds a floating address. If none does, returns the reason.
pub async fn address_held(client: &Client, address: &str) -> Result<Option<String>, Status> {
    let deadline = Instant::now() + HOLDER_TIMEOUT;
    loop {
        let all = client.control().list_addresses(pb::ListAddressesRequest {}).await?.into_inner().addresses;
        match all.into_iter().find(|found| found.address == address && found.holder.is_empty()) {
            Some(_) if Instant::now() < deadline => pause().await,
            unheld => return Ok(unheld.map(|unheld| unheld.problem)),
        }
    }
}

/// The cluster's CA, as `ca status` shows it.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct CaStatus {
    /// The digest of the CA that issues certificates.
    #[serde(rename = "SHA256")]
    pub sha256: String,
    rotation: String,
    /// The hosts that have not taken the rotation's latest step yet.
    pub waiting: Vec<String>,
    /// The hosts that cannot take the rotation's latest step, because they are down.
    pub down: Vec<String>,
}

impl CaStatus {
    pub async fn get(client: &Client) -> Result<Self, Status> {
        let cluster = client.control().get_cluster(pb::GetClusterRequest {}).await?.into_inner();
        let mut status = Self { sha256: cluster.ca_sha256, rotation: cluster.ca_rotation, ..Self::default() };
        if !cluster.ca_behind.is_empty() {
            let nodes = crate::nodes::list(client, &[]).await?;
            for node in nodes.into_iter().filter(|node| cluster.ca_behind.binary_search(&node.id).is_ok()) {
                let list = if node.liveness() == pb::Liveness::Down { &mut status.down } else { &mut status.waiting };
                list.push(node.description.unwrap_or_default().hostname);
            }
        }
        Ok(status)
    }

    pub fn rotation(&self) -> Option<Rotation> {
        Rotation::parse(&self.rotation)
    }
}

/// How the wait for a rotation of the CA ended.
#[derive(Debug, Clone, PartialEq)]
pub enum Rotated {
    Done(CaStatus),
    /// These hosts have not taken the next step in time. An empty list means that the leader is late.
    Stalled(Vec<String>),
    /// These hosts are down, and the rotation was not forced.
    Blocked(Vec<String>),
}

/// Waits for the end of a rotation of the CA. `progress` gets the status at the beginning of each step.
pub async fn ca_rotated(
    client: &Client,
    is_forced: bool,
    mut progress: impl FnMut(&CaStatus),
) -> Result<Rotated, Status> {
    let (mut last, mut since) = (CaStatus::default(), Instant::now());
    loop {
        match CaStatus::get(client).await {
            Ok(status) if status != last => {
                if status.rotation != last.rotation && status.rotation() != Some(Rotation::Idle) {
                    progress(&status);
                }
                (last, since) = (status, Instant::now());
            }
            Ok(_) if since.elapsed() > ROTATION_TIMEOUT => return Ok(Rotated::Stalled(last.waiting)),
            Ok(_) => {}
            // The managers are electing a leader.
            Err(status) if status.code() == Code::Unavailable && since.elapsed() < ROTATION_TIMEOUT => {}
            Err(status) => return Err(status),
        }
        if !last.sha256.is_empty() && last.waiting.is_empty() {
            if last.rotation() == Some(Rotation::Idle) {
                return Ok(Rotated::Done(last));
            }
            if !is_forced && !last.down.is_empty() {
                return Ok(Rotated::Blocked(last.down));
            }
        }
        pause().await;
    }
}
