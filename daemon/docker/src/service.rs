//! Services.

mod spec;

use serde::Serialize;
use shoal_common::{port::PublishMode, service::UpdateState};
use shoal_proto::pb::{self, service_spec};
use std::collections::BTreeSet;

use crate::{
    Version,
    text::{some_id, time},
};
pub use spec::*;

/// A row of `service ls`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Row {
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    /// replicated, global, replicated-job or global-job.
    pub mode: String,
    /// Running and wanted tasks, such as `3/3`. A job shows `2/2 (3/5 completed)`.
    pub replicas: String,
    /// The image of the newest version.
    pub image: String,
    /// The images of the running tasks, separated by commas. Empty if all of them have `image`.
    pub running_images: String,
    /// How many running tasks have another version than the newest.
    pub outdated: u32,
    /// Whether the last update or rollback is paused.
    pub update_paused: bool,
    /// The digest of that version's image, even if the tag has moved since.
    digest: String,
    /// The ports that every host publishes: `*:8080->80/tcp`.
    pub ports: String,
}

pub fn row(s: &pb::Service) -> Row {
    let spec = s.spec.clone().unwrap_or_default();
    let ingress = s.ports.iter().filter(|p| p.mode == PublishMode::Ingress.to_string());
    let ports: Vec<String> =
        ingress.map(|p| crate::text::published(&p.host_ip, p.published, p.target, &p.protocol)).collect();
    let image = spec.container.unwrap_or_default().image;
    let running: BTreeSet<String> = s.running_images.iter().map(|image| crate::text::without_digest(image)).collect();
    let differs = running.iter().any(|running| *running != crate::text::without_digest(&image));
    Row {
        running_images: if differs { Vec::from_iter(running).join(", ") } else { String::new() },
        outdated: s.outdated,
        update_paused: s.update.as_ref().is_some_and(|it| it.state.parse().is_ok_and(|it: UpdateState| it.is_paused())),
        id: some_id("svc", s.id),
        name: spec.name,
        mode: match (&spec.mode, &spec.job) {
            (Some(service_spec::Mode::Global(_)), None) => "global",
            (Some(service_spec::Mode::Global(_)), Some(_)) => "global-job",
            (Some(service_spec::Mode::Replicas(_)) | None, None) => "replicated",
            (Some(service_spec::Mode::Replicas(_)) | None, Some(_)) => "replicated-job",
        }
        .to_owned(),
        replicas: match &spec.job {
            None => format!("{}/{}", s.running, s.wanted),
            Some(job) => {
                let at_once = if job.max_concurrent == 0 { s.wanted } else { job.max_concurrent.min(s.wanted) };
                format!("{}/{at_once} ({}/{} completed)", s.running, s.completed, s.wanted)
            }
        },
        image: crate::text::without_digest(&image),
        digest: image.split_once('@').map(|(_, digest)| digest.to_owned()).unwrap_or_default(),
        ports: ports.join(", "),
    }
}

#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Service<S = ServiceSpec> {
    #[serde(rename = "ID")]
    pub id: String,
    pub version: Version,
    pub created_at: String,
    pub updated_at: String,
    pub spec: S,
    pub endpoint: Endpoint,
    pub update_status: Option<UpdateStatus>,
    // Only the API fills in these fields.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service_status: Option<ServiceStatus>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous_spec: Option<S>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job_status: Option<JobStatus>,
    // Shoal's own fields.
    /// Changes only when the tasks have to be replaced. For example, it stays the same when ports change.
    pub spec_version: Version,
    pub sidecars: Vec<Sidecar>,
    pub earlier: Vec<Earlier>,
    pub running: u32,
    pub wanted: u32,
    pub schedule: String,
    pub next_run: String,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub blocks_link_local: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Endpoint {
    pub spec: EndpointSpec,
    pub ports: Vec<PortConfig>,
    #[serde(rename = "VirtualIPs")]
    pub virtual_ips: Vec<VirtualIp>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct VirtualIp {
    #[serde(rename = "NetworkID")]
    pub network_id: String,
    pub addr: String,
    // Shoal's own fields.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub network: Option<String>,
    #[serde(rename = "IPv6", skip_serializing_if = "Option::is_none")]
    pub ipv6: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct UpdateStatus {
    pub state: String,
    pub started_at: String,
    pub completed_at: String,
    pub message: String,
    // Shoal's own fields.
    pub since: String,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ServiceStatus {
    pub running_tasks: u32,
    pub desired_tasks: u32,
    pub completed_tasks: u32,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct JobStatus {
    pub job_iteration: Version,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Sidecar {
    pub name: String,
    pub container_spec: ContainerSpec,
    pub resources: Resources,
}

/// An earlier version, which `service rollback --to` can restore.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Earlier {
    pub version: u64,
    pub until: String,
    pub failed: bool,
    pub container_spec: ContainerSpec,
}

pub fn inspected(s: &pb::Service) -> Service {
    with_spec(s, s.spec.clone().unwrap_or_default().into())
}

/// Like [`inspected`], but shows `shown` as the spec.
pub(crate) fn with_spec<S>(s: &pb::Service, shown: S) -> Service<S> {
    let spec = s.spec.clone().unwrap_or_default();
    let vip = |v: &pb::Vip| VirtualIp {
        network_id: some_id("net", v.network),
        addr: v.v4.clone(),
        network: Some(v.network_name.clone()),
        ipv6: Some(v.v6.clone()),
    };
    let sidecar = |s: pb::Sidecar| Sidecar {
        name: s.name,
        container_spec: s.container.unwrap_or_default().into(),
        resources: s.resources.unwrap_or_default().into(),
    };
    let earlier = |e: pb::EarlierSpec| Earlier {
        version: e.version,
        until: time(e.until_ms),
        failed: e.failed,
        container_spec: e.spec.and_then(|spec| spec.container).unwrap_or_default().into(),
    };
    Service {
        id: some_id("svc", s.id),
        version: Version { index: s.version },
        created_at: time(s.created_ms),
        updated_at: time(s.updated_ms),
        endpoint: Endpoint {
            spec: EndpointSpec::from(&spec),
            ports: s.ports.iter().cloned().map(Into::into).collect(),
            virtual_ips: s.vips.iter().map(vip).collect(),
        },
        spec: shown,
        update_status: s.update.as_ref().map(update_status),
        service_status: None,
        previous_spec: None,
        job_status: None,
        spec_version: Version { index: s.spec_version },
        sidecars: spec.sidecars.into_iter().map(sidecar).collect(),
        earlier: s.earlier.iter().cloned().map(earlier).collect(),
        running: s.running,
        wanted: s.wanted,
        schedule: spec.job.map(|job| job.schedule).unwrap_or_default(),
        next_run: time(s.next_run_ms),
        blocks_link_local: s.blocks_link_local,
    }
}

fn update_status(update: &pb::UpdateStatus) -> UpdateStatus {
    let since = time(update.since_ms);
    let is_complete = matches!(update.state.parse(), Ok(UpdateState::Completed | UpdateState::RollbackCompleted));
    UpdateStatus {
        state: update.state.clone(),
        started_at: time(update.started_ms),
        completed_at: if is_complete { &since } else { crate::text::NEVER }.to_owned(),
        message: update.message.clone(),
        since,
    }
}

/// A note for the user: why an update waits, is paused or was rolled back, or when a job runs next.
pub fn update_note(s: &pb::Service) -> Option<String> {
    let name = s.spec.as_ref().map_or("", |spec| &spec.name);
    if !s.waits_for.is_empty() {
        return Some(format!("service {name}: {}", s.waits_for));
    }
    if s.next_run_ms > 0 {
        return Some(format!("{name} runs next at {}", time(s.next_run_ms)));
    }
    let update = s.update.as_ref()?;
    let what = match update.state.parse().ok()? {
        UpdateState::Paused => "is paused",
        UpdateState::RollbackPaused => "was rolled back, and the rollback is paused",
        UpdateState::RollbackStarted | UpdateState::RollbackCompleted if !update.message.is_empty() => {
            "was rolled back"
        }
        UpdateState::Updating
        | UpdateState::Completed
        | UpdateState::RollbackStarted
        | UpdateState::RollbackCompleted => return None,
    };
    Some(format!("the update of {name} {what} since {}: {}", time(update.since_ms), update.message))
}

#[cfg(test)]
mod tests;
