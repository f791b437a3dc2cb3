//! `inspect`: shows the object that has the name, whatever its kind.

use serde_json::Value;
use shoal_client::{
    Client,
    containers::details,
    state::{ContainerExt as _, TaskExt as _},
};
use shoal_flags::args::container::Inspect;
use shoal_proto::pb;
use std::time::Duration;
use tokio::time::timeout;

use crate::{
    command::{inspect_each, network::inspected},
    connection::Connection,
    failure::{Exit, Failure},
    table::value,
};

/// How long to wait for the fields of a task. A manager without a quorum does not answer, and the container is shown
/// without them.
const TASK_TIMEOUT: Duration = Duration::from_secs(2);

pub(in crate::command) async fn run(daemon: &Connection, a: &Inspect) -> Result<(), Failure> {
    let client = daemon.client().await?;
    let client = &client;
    inspect_each(a.format.form(), &a.names, |name| async move { find(client, a, &name).await.map(|found| vec![found]) })
        .await
}

async fn find(client: &Client, a: &Inspect, name: &str) -> Result<Value, Failure> {
    let mut missing = None;
    for kind in ["container", "network", "service", "node", "task", "image"] {
        if a.kind.as_deref().is_some_and(|wanted| wanted != kind) {
            continue;
        }
        match of_kind(client, a, kind, name).await {
            Ok(found) => return Ok(found),
            // A worker can only answer for containers and networks.
            Err(f) if matches!(f.exit, Exit::NotFound | Exit::Conflict | Exit::Usage) && a.kind.is_none() => {
                missing.get_or_insert(f);
            }
            Err(f) => return Err(f),
        }
    }
    Err(match missing {
        Some(_) => {
            Failure::new(Exit::NotFound, format!("there is no container, network, service, node, task or image {name}"))
        }
        None => Failure::new(Exit::NotFound, format!("there is no {name}")),
    })
}

/// Without `--type`, the container of a task has the fields of the task too. Only managers know them.
async fn as_task(client: &Client, a: &Inspect, found: &pb::Container) -> Option<Value> {
    if a.kind.is_some() || found.service == 0 {
        return None;
    }
    let request = pb::ListTasksRequest { node: found.node().to_string(), ..Default::default() };
    let tasks = timeout(TASK_TIMEOUT, client.control().list_tasks(request)).await.ok()?.ok()?.into_inner().tasks;
    tasks.iter().find(|task| task.id == found.id).map(|found| value(&shoal_docker::task::inspected(found)))
}

async fn of_kind(client: &Client, a: &Inspect, kind: &str, name: &str) -> Result<Value, Failure> {
    let none = || Failure::new(Exit::NotFound, format!("there is no {kind} {name}"));
    let names = vec![name.to_owned()];
    match kind {
        "container" => {
            let mut found = super::one(client, name, &a.on.node).await?;
            let (described, running) = details(client, &mut found).await;
            let mut shown = value(&shoal_docker::container::inspected(&found, described.as_ref(), running.as_ref()));
            if let (Some(all), Some(Value::Object(of_task))) = (shown.as_object_mut(), as_task(client, a, &found).await)
            {
                of_task.into_iter().for_each(|(key, value)| _ = all.entry(key).or_insert(value));
            }
            Ok(shown)
        }
        "network" => inspected(client, name, &a.on).await?.into_iter().next().ok_or_else(none),
        "service" => {
            let request = pb::ListServicesRequest { services: names, ..Default::default() };
            let found = client.control().list_services(request).await?.into_inner().services;
            found.first().map(|found| value(&shoal_docker::service::inspected(found))).ok_or_else(none)
        }
        "node" => {
            let request = pb::ListNodesRequest { nodes: names, ..Default::default() };
            let found = client.control().list_nodes(request).await?.into_inner().nodes;
            found.first().map(|found| value(&shoal_docker::node::inspected(found))).ok_or_else(none)
        }
        "image" => {
            let (image, settings) = shoal_client::images::one(client, name).await?;
            Ok(value(&shoal_docker::image::inspected(&image, settings)))
        }
        _ => {
            let found = client.control().list_tasks(pb::ListTasksRequest::default()).await?.into_inner().tasks;
            let task = found.iter().find(|t| t.name == name || t.id().to_string() == name);
            task.map(|found| value(&shoal_docker::task::inspected(found))).ok_or_else(none)
        }
    }
}
