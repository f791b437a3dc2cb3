//! `ca …`. The managers carry a rotation out; the command only watches it.

use serde::Serialize;
use shoal_client::Client;
use shoal_flags::args::user::{Ca, Rotate};
use shoal_proto::pb;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tonic::Code;

use super::show;
use crate::{
    failure::{Exit, Failure},
    out,
};

const LOOK: Duration = Duration::from_millis(250);
/// The command gives up if the managers do not answer, or the rotation makes no progress, for this long.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Hosts that a message names.
const NAMED: usize = 10;

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Status {
    /// Of the CA that issues certificates.
    #[serde(rename = "SHA256")]
    sha256: String,
    /// trusting, issuing, or empty.
    rotation: String,
    /// Hosts that have not taken the last step yet.
    waiting: Vec<String>,
    /// Those that cannot, because they are down.
    down: Vec<String>,
}

pub(super) async fn run(client: &Client, verb: &Ca) -> Result<(), Failure> {
    match verb {
        Ca::Rotate(a) => rotate(client, a).await,
        Ca::Status(a) => {
            let status = status(client).await?;
            show::one(a.format.as_ref(), &status, || {
                out::line(format!("CA: sha256:{}", status.sha256))?;
                out::row(format!("Rotation: {}", status.step()))?;
                let behind = [("Waiting for", &status.waiting), ("Behind, and down", &status.down)];
                let mut behind = behind.into_iter().filter(|(_, hosts)| !hosts.is_empty());
                behind.try_for_each(|(what, hosts)| out::row(format!("{what}: {}", named(hosts))))
            })
        }
    }
}

async fn rotate(client: &Client, a: &Rotate) -> Result<(), Failure> {
    client.control().rotate_ca(pb::RotateCaRequest { force: a.force }).await?;
    if a.detach {
        return Ok(());
    }
    let stalled =
        |why: String| Failure::new(Exit::NotConverged, format!("{why}. The managers go on: see 'shoal ca status'"));
    let (mut seen, mut since) = (Status::default(), Instant::now());
    loop {
        match status(client).await {
            Ok(now) if now != seen => {
                if now.rotation != seen.rotation && !now.rotation.is_empty() {
                    out::note(now.step());
                }
                (seen, since) = (now, Instant::now());
            }
            Ok(_) if since.elapsed() > TIMEOUT => {
                return Err(stalled(format!("waiting for {}", named(&seen.waiting))));
            }
            Ok(_) => {}
            // A leader has been lost.
            Err(status) if status.code() == Code::Unavailable && since.elapsed() < TIMEOUT => {}
            Err(status) => return Err(status.into()),
        }
        match seen {
            Status { ref sha256, ref waiting, .. } if sha256.is_empty() || !waiting.is_empty() => {}
            _ if seen.rotation.is_empty() => return done(&seen),
            _ if !a.force && !seen.down.is_empty() => {
                let down = named(&seen.down);
                return Err(stalled(format!(
                    "the rotation waits for hosts that are down: {down}. Start them, or use --force"
                )));
            }
            _ => {}
        }
        sleep(LOOK).await;
    }
}

fn done(status: &Status) -> Result<(), Failure> {
    if !status.down.is_empty() {
        out::note(format!(
            "warning: these hosts were down, and may have to leave, be removed with 'node rm', and join again: {}",
            named(&status.down)
        ));
    }
    out::note("The CA and the join tokens are new. Take a new backup: earlier ones have the old CA.");
    out::line(format!("sha256:{}", status.sha256))
}

async fn status(client: &Client) -> Result<Status, tonic::Status> {
    let cluster = client.control().get_cluster(pb::GetClusterRequest {}).await?.into_inner();
    let mut status = Status { sha256: cluster.ca_sha256, rotation: cluster.ca_rotation, ..Status::default() };
    if !cluster.ca_behind.is_empty() {
        let nodes = client.control().list_nodes(pb::ListNodesRequest::default()).await?.into_inner().nodes;
        for node in nodes.into_iter().filter(|node| cluster.ca_behind.binary_search(&node.id).is_ok()) {
            let list = if node.liveness() == pb::Liveness::Down { &mut status.down } else { &mut status.waiting };
            list.push(node.description.unwrap_or_default().hostname);
        }
    }
    Ok(status)
}

impl Status {
    fn step(&self) -> &str {
        match self.rotation.as_str() {
            "" => "none",
            "trusting" => "step 1 of 2: hosts learn the new CA",
            "issuing" => "step 2 of 2: hosts get new certificates",
            other => other,
        }
    }
}

fn named(hosts: &[String]) -> String {
    match hosts.split_at_checked(NAMED).filter(|(_, more)| !more.is_empty()) {
        Some((first, more)) => format!("{} and {} more", first.join(", "), more.len()),
        None if hosts.is_empty() => "the leader".to_owned(),
        None => hosts.join(", "),
    }
}
