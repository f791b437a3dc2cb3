//! Standalone containers, in Docker's shape.

mod api;
pub mod client_config;
mod inspect;
mod summary;

use serde::Serialize;
use shoal_common::container::{Phase, Wanted};
use shoal_proto::pb;
use std::{collections::BTreeMap, time::Duration};

use crate::{
    merged::Merged,
    phase,
    text::{approximately, listed, some_id, time},
    wanted,
};
pub use api::*;
pub use inspect::*;
pub use summary::*;

/// A row of `ps`, with Docker's names for `--format`.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Row {
    #[serde(rename = "ID")]
    pub id: String,
    pub image: String,
    pub command: String,
    pub created_at: String,
    pub running_for: String,
    pub status: String,
    pub state: String,
    pub ports: String,
    pub names: String,
    pub networks: String,
    pub node: String,
    #[serde(serialize_with = "in_a_row")]
    pub labels: BTreeMap<String, String>,
    /// starting, healthy, unhealthy or none.
    #[serde(skip)]
    pub health: String,
}

fn in_a_row<S: serde::Serializer>(labels: &BTreeMap<String, String>, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(&listed(labels))
}

/// `described` has the details that only the container's host knows.
pub fn row(c: &pb::Container, described: Option<&pb::Description>, now_ms: u64) -> Row {
    let spec = c.spec.clone().unwrap_or_default();
    let container = spec.container.unwrap_or_default();
    let mut merged = Merged::of(&container, described.and_then(|d| d.image.as_ref()));
    merged.labels.remove(client_config::LABEL);
    let ago = |ms: u64| approximately(Duration::from_millis(now_ms.saturating_sub(ms)));
    let paused = described.is_some_and(|described| described.paused);
    let words: Vec<&str> = merged.command().map(String::as_str).collect();
    Row {
        id: some_id("task", c.id),
        image: container.image,
        command: words.join(" "),
        created_at: time(c.created_ms),
        // The time is 0 if the host answers without a manager, because only managers know when a task was created.
        running_for: if c.created_ms == 0 { "N/A".to_owned() } else { format!("{} ago", ago(c.created_ms)) },
        status: status(c, ago) + if paused { " (Paused)" } else { "" },
        state: if paused { "paused".to_owned() } else { c.status.clone().unwrap_or_default().phase },
        health: health(&c.status.clone().unwrap_or_default()).to_owned(),
        ports: ports(&c.ports).join(", "),
        names: spec.name,
        networks: match spec.stack.as_str() {
            "own" => c.networks.iter().map(|n| n.name.as_str()).collect::<Vec<_>>().join(","),
            "container" => format!("container:{}", spec.stack_of),
            stack => stack.to_owned(),
        },
        node: c.node_name.clone(),
        labels: merged.labels,
    }
}

fn health(status: &pb::RunStatus) -> &str {
    if status.health.is_empty() { "none" } else { &status.health }
}

fn status(c: &pb::Container, ago: impl Fn(u64) -> String) -> String {
    let s = c.status.clone().unwrap_or_default();
    let code = s.exit_code.map(|code| format!(" ({code})")).unwrap_or_default();
    match (wanted(c), phase(&s)) {
        (Some(Wanted::Removed), _) => "Removal In Progress".to_owned(),
        (_, Some(Phase::Running | Phase::Restarting)) if c.host_down => "Unknown (its host is down)".to_owned(),
        (_, Some(Phase::Running)) => match s.health.as_str() {
            "" => format!("Up {}", ago(s.since_ms)),
            "starting" => format!("Up {} (health: starting)", ago(s.since_ms)),
            health => format!("Up {} ({health})", ago(s.since_ms)),
        },
        (_, Some(Phase::Restarting)) => format!("Restarting{code} {} ago", ago(s.since_ms)),
        (_, Some(Phase::Exited)) if s.exit_code.is_none() && s.message.is_empty() => "Created".to_owned(),
        (_, Some(Phase::Exited)) => format!("Exited{code} {} ago", ago(s.since_ms)),
        (Some(Wanted::Running), _) => "Starting".to_owned(),
        (_, _) => "Created".to_owned(),
    }
}

/// Formats each port as `0.0.0.0:8000->80/tcp`. A port that is bound to no address gets a second line for IPv6.
pub fn ports(ports: &[pb::PortSpec]) -> Vec<String> {
    ports
        .iter()
        .flat_map(|p| hosts(p).into_iter().map(|h| format!("{h}->{}/{}", p.container_port, p.protocol)))
        .collect()
}

/// The addresses at which the host publishes a port.
pub fn hosts(p: &pb::PortSpec) -> Vec<String> {
    match p.host_ip.as_str() {
        "" => vec![format!("0.0.0.0:{}", p.host_port), format!("[::]:{}", p.host_port)],
        ip if ip.contains(':') => vec![format!("[{ip}]:{}", p.host_port)],
        ip => vec![format!("{ip}:{}", p.host_port)],
    }
}

/// The value of `--network`.
fn network_mode(c: &pb::Container, spec: &pb::RunSpec) -> String {
    match spec.stack.as_str() {
        "own" => c.networks.first().map(|n| n.name.clone()).unwrap_or_default(),
        "container" => format!("container:{}", spec.stack_of),
        stack => stack.to_owned(),
    }
}
