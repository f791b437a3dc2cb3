//! Removes stacks, for `stack rm` and `down`.

use shoal_client::{Client, projects::services, request_id, wait::tasks_ended};
use shoal_common::Name;
use shoal_proto::pb;
use std::collections::BTreeSet;

use super::converge::said;
use crate::{command::snapshot::last::before_removal, failure::Failure, out};

pub(super) async fn stacks(client: &Client, stacks: &[Name], detach: bool) -> Result<(), Failure> {
    let mut removed = BTreeSet::new();
    for stack in stacks {
        let names = services(client, stack).await.unwrap_or_default();
        before_removal(client, |it: &pb::Service| it.spec.as_ref().is_some_and(|spec| names.contains(&spec.name)))
            .await;
        let request = pb::RemoveStackRequest { name: stack.to_string(), request_id: request_id() };
        let reply = client.control().remove_stack(request).await?.into_inner();
        said(&reply.changes)?;
        removed.extend(reply.changes.into_iter().filter(|change| change.kind == "service").map(|change| change.name));
    }
    if detach { Ok(()) } else { await_end(client, &removed).await }
}

/// Waits until no task of these services is known to run.
pub(super) async fn await_end(client: &Client, services: &BTreeSet<String>) -> Result<(), Failure> {
    for task in tasks_ended(client, services).await? {
        out::note(format!("{} may still run on {}, which is silent", task.name, task.node_name));
    }
    Ok(())
}
