//! Tasks.

use serde::Serialize;
use serde_json::Value;
use shoal_proto::pb::{self, TaskState};
use std::collections::BTreeMap;

use super::{
    network::Networks,
    objects::{Image, ImageOnly, value},
    service::{job_iteration, template},
};
use crate::{
    Driver, Version, id,
    task::{self, NetworkSpec},
};

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Task<'a> {
    #[serde(flatten)]
    inspected: task::Task<&'a Value>,
    updated_at: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    job_iteration: Option<Version>,
}

/// Tasks with their services. Each version of a spec is converted once, however many tasks have it.
#[derive(Debug)]
pub struct Tasks<'a> {
    tasks: &'a [pb::Task],
    services: BTreeMap<u64, &'a pb::Service>,
    /// The key is the service's id and the version of its spec.
    templates: BTreeMap<(u64, u64), Value>,
}

impl<'a> Tasks<'a> {
    /// If `services` lacks the version of a task's spec, the task's `Spec` has only the image.
    pub fn new(tasks: &'a [pb::Task], services: &'a [pb::Service]) -> Self {
        let services: BTreeMap<_, _> = services.iter().map(|service| (service.id, service)).collect();
        let mut templates = BTreeMap::new();
        for task in tasks {
            templates.entry((task.service, task.spec_version)).or_insert_with(|| {
                let spec = services.get(&task.service).and_then(|service| spec_of(task, service));
                spec.map_or_else(|| value(ImageOnly { container_spec: Image { image: &task.image } }), template)
            });
        }
        Self { tasks, services, templates }
    }

    pub fn shown(&self, networks: &Networks) -> Vec<Task<'_>> {
        self.tasks.iter().map(|task| self.one(task, networks)).collect()
    }

    fn one(&self, task: &pb::Task, networks: &Networks) -> Task<'_> {
        let mut shown = task::with_spec(task, &self.templates[&(task.service, task.spec_version)]);
        let container = &mut shown.status.container_status.container_id;
        for id in [&mut shown.id, &mut shown.service_id, &mut shown.node_id, container] {
            *id = id::long(id);
        }
        shown.status.err = error(task);
        let attachments = std::mem::take(&mut shown.networks_attachments).into_iter().zip(&task.endpoints);
        // As in Docker, the default bridge is left out: no other host reaches its addresses.
        for (mut attachment, endpoint) in attachments.filter(|(_, it)| !networks.is_default_bridge(it.network)) {
            attachment.network.id = id::long(&attachment.network.id);
            attachment.addresses.iter_mut().for_each(|it| *it = networks.with_prefix(endpoint.network, it));
            attachment.network.spec = networks.spec(endpoint.network).map(|spec| NetworkSpec {
                name: spec.name.clone(),
                labels: super::network::labels(spec),
                driver_configuration: Driver { name: spec.driver.clone() },
                scope: "swarm",
            });
            shown.networks_attachments.push(attachment);
        }
        let is_job = |service: &&&pb::Service| service.spec.as_ref().is_some_and(|spec| spec.job.is_some());
        let job_iteration = self.services.get(&task.service).filter(is_job).map(|job| {
            // Docker counts the slots of jobs from 0.
            shown.slot = shown.slot.saturating_sub(1);
            Version {
                index: if task.spec_version == job.spec_version { job_iteration(job) } else { task.spec_version },
            }
        });
        Task { updated_at: shown.status.timestamp.clone(), job_iteration, inspected: shown }
    }
}

/// Finds the spec from which the task was created: the current one, or else the oldest one that was replaced after the
/// task's version.
fn spec_of<'a>(task: &pb::Task, service: &'a pb::Service) -> Option<&'a pb::ServiceSpec> {
    let earlier = service.earlier.iter().rfind(|earlier| earlier.version >= task.spec_version);
    let spec = match earlier {
        _ if task.spec_version == service.spec_version => service.spec.as_ref(),
        Some(earlier) => earlier.spec.as_ref(),
        None => None,
    };
    spec.filter(|spec| spec.container.as_ref().is_some_and(|container| container.image == task.image))
}

/// The reason why the task has failed, has no host, is unknown, or stays although it should be replaced.
fn error(task: &pb::Task) -> Option<String> {
    let state = task.status.as_ref()?.state();
    let is_wrong = matches!(
        state,
        TaskState::Pending | TaskState::Failed | TaskState::Rejected | TaskState::Orphaned | TaskState::Unhealthy
    );
    (is_wrong || !task.reason.is_empty()).then(|| task::error(task)).filter(|error| !error.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_task_has_the_spec_of_its_own_version_its_error_and_addresses_that_others_reach() {
        let spec = |label: &str| {
            let labels = [("is".to_owned(), label.to_owned())].into();
            let container = Some(pb::ContainerSpec { image: "web".into(), labels, ..Default::default() });
            Some(pb::ServiceSpec { container, ..Default::default() })
        };
        let earlier = [(7, "old"), (3, "oldest")].map(|(version, label)| pb::EarlierSpec {
            spec: spec(label),
            version,
            ..Default::default()
        });
        let web =
            [pb::Service { id: 1, spec: spec("new"), spec_version: 9, earlier: earlier.into(), ..<_>::default() }];
        let network = |id, subnet: &str, is_default| pb::Network {
            id,
            spec: Some(pb::NetworkSpec {
                bridge: Some(pb::BridgeOptions { is_default, ..<_>::default() }),
                ..<_>::default()
            }),
            subnets: vec![pb::Subnet { subnet: subnet.into(), ..Default::default() }],
            ..Default::default()
        };
        let networks = [network(4, "10.0.1.0/24", false), network(5, "172.17.0.0/16", true)].into_iter().collect();
        let endpoints = [(5, "172.17.0.2"), (4, "10.0.1.3")].map(|(network, v4)| pb::Endpoint {
            network,
            v4: v4.into(),
            ..Default::default()
        });
        let tasks = [9, 5, 2].map(|spec_version| pb::Task {
            service: 1,
            spec_version,
            image: "web".into(),
            endpoints: endpoints.to_vec(),
            status: Some(pb::TaskStatus { state: TaskState::Failed.into(), exit_code: Some(3), ..Default::default() }),
            ..Default::default()
        });
        let shown = json!(Tasks::new(&tasks, &web).shown(&networks));
        assert_eq!([0, 1, 2].map(|n| &shown[n]["Spec"]["ContainerSpec"]["Labels"]["is"]), ["new", "old", "oldest"]);
        assert_eq!(shown[0]["Status"]["Err"], "ended with exit code 3");
        let attachments = shown[0]["NetworksAttachments"].as_array().unwrap();
        assert_eq!(Vec::from_iter(attachments.iter().map(|it| &it["Addresses"])), [&json!(["10.0.1.3/24"])]);
    }
}
