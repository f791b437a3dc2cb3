//! Completes the managers' list of containers with what only their hosts know.
//!
//! The managers know tasks, not their containers: a task counts as starting until its first health check has passed, and
//! its templates have no values yet.

pub mod life;
pub mod port;
pub mod session;
pub mod wait;
pub mod wiring;

use futures::future::join_all;
use shoal_common::{
    container::{Phase, Wanted},
    service::ContainerSpec,
};
use shoal_proto::pb;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::timeout;
use tonic::Status;

use crate::{Client, state::ContainerExt as _};

/// How long to wait for one host's details. Its containers are then listed without them.
const HOST_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a container, or another process in one, does not run.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{}", .0.message())]
    Call(#[from] Status),
    /// The host could not start the process. The exit code is the one that a shell would report.
    #[error("{why}")]
    Unstarted { why: String, exit_code: Option<i32> },
}

/// Asks all reachable hosts at once to describe their containers, and corrects the status and spec of each task.
pub async fn descriptions(client: &Client, of: &mut [pb::Container]) -> BTreeMap<u64, pb::Description> {
    let mut by_node: BTreeMap<u64, Vec<pb::Asked>> = BTreeMap::new();
    for container in of.iter().filter(|c| !c.host_down) {
        let spec = container.spec.clone().and_then(|s| s.container).unwrap_or_default();
        let with_settings = container.service != 0 && has_templates(&spec);
        let asked = pb::Asked { container: container.id, image: spec.image, with_settings };
        by_node.entry(container.node).or_default().push(asked);
    }
    let asked = by_node.into_iter().map(|(node, containers)| async move {
        let request = pb::DescribeContainersRequest { containers };
        timeout(HOST_TIMEOUT, client.containers(Some(node)).describe_containers(request)).await
    });
    // For a host that does not answer, the list shows what the managers know.
    let answers = join_all(asked).await.into_iter().flatten().flatten();
    let described: BTreeMap<_, _> = answers.flat_map(|a| a.into_inner().containers).map(|d| (d.container, d)).collect();
    for task in of.iter_mut().filter(|container| container.service != 0) {
        if let Some(description) = described.get(&task.id) {
            correct(task, description);
        }
    }
    described
}

/// The settings of the image that a container was created from. They are empty if its host does not answer.
pub async fn image_of(client: &Client, container: &mut pb::Container) -> pb::InspectImageReply {
    let described = descriptions(client, std::slice::from_mut(container)).await;
    described.into_values().find_map(|described| described.image).unwrap_or_default()
}

/// The containers of a pod among `all`, oldest first. Those that are being removed are left out.
pub fn members(pod: &pb::Container, all: &[pb::Container]) -> Vec<pb::Container> {
    let is_in = |c: &&pb::Container| c.spec.as_ref().is_some_and(|spec| spec.stack_of.parse() == Ok(pod.id()));
    let mut members: Vec<_> =
        all.iter().filter(is_in).filter(|c| c.wanted() != Some(Wanted::Removed)).cloned().collect();
    members.sort_by_key(|member| member.id);
    members
}

/// Asks a container's host for its description and, if it runs, for its resource usage.
pub async fn details(
    client: &Client,
    found: &mut pb::Container,
) -> (Option<pb::Description>, Option<pb::ContainerStats>) {
    let listed = found.clone();
    let (mut described, running) =
        tokio::join!(descriptions(client, std::slice::from_mut(found)), running(client, &listed));
    (described.remove(&listed.id), running)
}

/// Asks the host for the processes and memory of a running container.
async fn running(client: &Client, found: &pb::Container) -> Option<pb::ContainerStats> {
    if found.phase() != Some(Phase::Running) || found.host_down {
        return None;
    }
    let request = pb::StatsRequest { containers: vec![found.id] };
    let stats = client.containers(Some(found.node)).stats(request).await.ok()?.into_inner();
    stats.containers.into_iter().next()
}

/// Corrects the phases of tasks. It asks no host unless one of them is starting.
pub async fn correct_phases(client: &Client, of: &mut [pb::Container]) {
    if of
        .iter()
        .any(|container| container.service != 0 && container.node != 0 && container.phase() == Some(Phase::Created))
    {
        descriptions(client, of).await;
    }
}

fn has_templates(spec: &pb::ContainerSpec) -> bool {
    let words = spec.entrypoint.iter().chain(&spec.args);
    words
        .chain(spec.env.values())
        .chain(spec.labels.values())
        .chain(&spec.hostname)
        .any(|t| ContainerSpec::is_template(t))
}

fn correct(task: &mut pb::Container, described: &pb::Description) {
    let phase = task.phase();
    if let Some(status) = task.status.as_mut().filter(|_| described.running && phase != Some(Phase::Exited)) {
        if phase == Some(Phase::Created) {
            // Clear the message. It says what the task waits for, but would be shown as the output of a failed health check.
            (status.phase, status.message) = (Phase::Running.to_string(), String::new());
        }
        status.since_ms = described.started_at_ms;
        if status.health.is_empty() {
            status.health.clone_from(&described.task_health);
        }
    }
    let spec = task.spec.as_mut().and_then(|spec| spec.container.as_mut());
    if let (Some(spec), Some(settings)) = (spec, &described.settings) {
        fill(spec, settings);
    }
}

/// Replaces each template by the value that the container was started with.
fn fill(spec: &mut pb::ContainerSpec, got: &pb::StartedWith) {
    let env: BTreeMap<&str, &str> = got.env.iter().filter_map(|entry| entry.split_once('=')).collect();
    let words = got.args.iter().map(String::as_str);
    let labels = spec.labels.iter_mut().filter_map(|(key, text)| Some((text, got.labels.get(key)?.as_str())));
    let texts = labels
        .chain(spec.env.iter_mut().filter_map(|(key, text)| Some((text, *env.get(key.as_str())?))))
        .chain(spec.hostname.iter_mut().zip([got.hostname.as_str()]))
        .chain(spec.entrypoint.iter_mut().zip(words.clone()))
        // The arguments are matched from the end, because the image's entrypoint may precede them.
        .chain(spec.args.iter_mut().rev().zip(words.rev()));
    for (text, value) in texts.filter(|(text, _)| ContainerSpec::is_template(text)) {
        value.clone_into(text);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_is_shown_as_its_container_is() {
        for (phase, health, running, shown) in [
            ("created", "", true, ("running", "starting", 5)),
            ("created", "", false, ("created", "", 9)),
            ("running", "unhealthy", true, ("running", "unhealthy", 5)),
            ("exited", "", true, ("exited", "", 9)),
        ] {
            let status =
                pb::RunStatus { phase: phase.into(), health: health.into(), since_ms: 9, ..Default::default() };
            let mut task = pb::Container { status: Some(status), ..Default::default() };
            let task_health = "starting".to_owned();
            correct(&mut task, &pb::Description { running, started_at_ms: 5, task_health, ..Default::default() });
            let status = task.status.unwrap();
            assert_eq!((status.phase.as_str(), status.health.as_str(), status.since_ms), shown);
        }
    }

    #[test]
    fn templates_get_the_values_that_the_container_has() {
        let spec = |value: &str| pb::ContainerSpec {
            labels: [("l".to_owned(), value.to_owned()), ("plain".to_owned(), "as given".to_owned())].into(),
            env: [("E".to_owned(), value.to_owned())].into(),
            hostname: Some(value.to_owned()),
            args: vec![value.to_owned(), "last".to_owned()],
            ..Default::default()
        };
        let got = pb::StartedWith {
            labels: [("l".to_owned(), "w=1".to_owned()), ("shoal.task.name".to_owned(), "web.1".to_owned())].into(),
            hostname: "w=1".to_owned(),
            args: ["/entry", "w=1", "last"].map(str::to_owned).into(),
            env: ["PATH=/bin", "E=w=1"].map(str::to_owned).into(),
        };
        let mut shown = spec("{{.Node.Hostname}}");
        assert!(has_templates(&shown));
        fill(&mut shown, &got);
        assert_eq!(shown, spec("w=1"));
    }
}
