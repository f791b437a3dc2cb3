//! Removes stacks, for `stack rm` and `down`.

use shoal_client::{
    Client, nodes,
    projects::services,
    request_id,
    state::TaskExt as _,
    wait::{tasks, tasks_ended},
};
use shoal_common::Name;
use shoal_proto::pb;
use std::collections::BTreeSet;

use super::converge::said;
use crate::{command::snapshot::last::before_removal, failure::Failure, out};

pub(super) async fn stacks(client: &Client, stacks: &[Name], detach: bool) -> Result<(), Failure> {
    let save = async {
        for stack in stacks {
            let names = services(client, stack).await.unwrap_or_default();
            before_removal(client, |it: &pb::Service| it.spec.as_ref().is_some_and(|spec| names.contains(&spec.name)))
                .await;
        }
        Ok(())
    };
    stacks_after(client, stacks, detach, save).await
}

/// Removes nothing unless `prepare` succeeds, which takes the last snapshots.
pub(super) async fn stacks_after(
    client: &Client,
    stacks: &[Name],
    detach: bool,
    prepare: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    let mut removed = BTreeSet::new();
    let before = if detach { Vec::new() } else { tasks(client, "", "").await.unwrap_or_default() };
    prepare.await?;
    for stack in stacks {
        let request = pb::RemoveStackRequest { name: stack.to_string(), request_id: request_id() };
        let reply = client.control().remove_stack(request).await?.into_inner();
        said(&reply.changes)?;
        removed.extend(reply.changes.into_iter().filter(|change| change.kind == "service").map(|change| change.name));
    }
    if !detach {
        await_end(client, &removed, before).await?.into_iter().for_each(out::note);
    }
    Ok(())
}

/// Waits until no task of these services is known to run, and returns a sentence for each that may. The managers forget the task of
/// a silent host, so this needs the tasks from `before` the change.
pub(super) async fn await_end(
    client: &Client,
    services: &BTreeSet<String>,
    mut before: Vec<pb::Task>,
) -> Result<BTreeSet<String>, Failure> {
    let unknown = tasks_ended(client, services).await?;
    let silent = silent_nodes(client).await;
    before.retain(|task| services.contains(&task.service_name) && task.is_up() && silent.contains(&task.node));
    Ok(before.iter().chain(&unknown).map(doubt).collect())
}

pub(super) fn doubt(task: &pb::Task) -> String {
    format!("{} may still run on {}, which is silent", task.name, task.node_name)
}

pub(super) async fn silent_nodes(client: &Client) -> BTreeSet<u64> {
    let nodes = nodes::list(client, &[]).await.unwrap_or_default();
    nodes.iter().filter(|it| it.liveness() == pb::Liveness::Down).map(|it| it.id).collect()
}
