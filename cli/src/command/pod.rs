//! `pod …`: containers that share one network stack.

use futures::future::try_join_all;
use shoal_client::{Client, request_id};
use shoal_docker::pod::{Row, inspected, row};
use shoal_flags::{
    args::{container::On, pod::Pod},
    networking as stack,
};
use shoal_proto::pb;
use shoal_rt::clock::now;

use super::{
    container::{could_start, listed, logs, of_type, reference, until},
    each_at_once, inspect_each, show,
};
use crate::{
    failure::{Exit, Failure},
    out,
};

const KIND: &str = "pod";

pub(super) async fn run(client: &Client, verb: &Pod) -> Result<(), Failure> {
    match verb {
        Pod::Create(a) => {
            let spec = Some(stack::pod(a, rand::random())?);
            let request = pb::CreateContainerRequest { node: a.on.node.clone(), spec, request_id: request_id() };
            let created = client.hosts().create_container(request).await?.into_inner();
            out::line(format!("task-{}", created.id))
        }
        Pod::Ls(a) => {
            let node = a.on.node.clone();
            let request = pb::ListContainersRequest { containers: Vec::new(), node, all_nodes: a.all_nodes };
            let all = listed(client, request).await?;
            let pods = all.iter().rev().filter(|c| c.spec.as_ref().is_some_and(|spec| spec.kind == KIND));
            let rows: Vec<Row> = pods.map(|pod| row(pod, &members(pod, &all), now().0)).collect();
            if a.listing.quiet {
                return rows.iter().try_for_each(|row| out::line(&row.id));
            }
            show::rows(a.listing.format.as_ref(), "POD ID", &rows, || {
                let cells = |row: &Row| {
                    [&row.id, &row.name, &row.status, &row.created, &row.containers, &row.addresses, &row.ports]
                        .map(Clone::clone)
                        .into()
                };
                let header = ["POD ID", "NAME", "STATUS", "CREATED", "CONTAINERS", "ADDRESSES", "PORTS"];
                out::table(&header, rows.iter().map(cells).collect())
            })
        }
        Pod::Inspect(a) => {
            inspect_each(a.format.format.as_ref(), &a.named.pods, |name| async move {
                let (pod, members) = find(client, &name, &a.named.on).await?;
                Ok(vec![inspected(&pod, &members)])
            })
            .await
        }
        Pod::Start(a) => {
            each_at_once(&a.pods, |name| async move {
                let (pod, members) = find(client, &name, &a.on).await?;
                let container = reference(&id(&pod), &a.on.node);
                let request = pb::StartContainerRequest { container, again: false, request_id: request_id() };
                let started = client.hosts().start_container(request).await?.into_inner();
                // Those that did not run get their next start.
                let next = |c: &pb::Container| c.start + u64::from(c.wanted != "running");
                let members = members.iter().map(|c| pb::ContainerReply { id: c.id, start: next(c) });
                let all: Vec<_> = members.chain([started]).collect();
                let running = try_join_all(all.iter().map(|one| until(client, one, "running"))).await?;
                running.iter().flatten().try_for_each(could_start).map(|()| name)
            })
            .await
        }
        Pod::Stop(a) => {
            each_at_once(&a.named.pods, |name| async move {
                let (pod, _) = find(client, &name, &a.named.on).await?;
                let container = reference(&id(&pod), &a.named.on.node);
                let grace_ms = a.time.map(|seconds| seconds.saturating_mul(1000));
                let request = pb::StopContainerRequest { container, grace_ms, request_id: request_id() };
                let reply = client.hosts().stop_container(request).await?.into_inner();
                until(client, &reply, "ended").await.map(|_| name)
            })
            .await
        }
        Pod::Rm(a) => {
            each_at_once(&a.named.pods, |name| async move {
                let (pod, members) = find(client, &name, &a.named.on).await?;
                let (container, request_id) = (reference(&id(&pod), &a.named.on.node), request_id());
                let request = pb::RemoveContainerRequest { container, force: a.force, volumes: a.volumes, request_id };
                let reply = client.hosts().remove_container(request).await?.into_inner();
                let all = members.iter().map(|c| pb::ContainerReply { id: c.id, start: c.start }).chain([reply]);
                let all: Vec<_> = all.collect();
                try_join_all(all.iter().map(|one| until(client, one, "gone"))).await.map(|_| name)
            })
            .await
        }
        Pod::Logs(a) => {
            let (pod, mut members) = find(client, &a.pod, &a.on).await?;
            let name = |c: &pb::Container| c.spec.as_ref().map(|spec| spec.name.clone()).unwrap_or_default();
            if let Some(other) = a.container.iter().find(|wanted| !members.iter().any(|c| name(c) == **wanted)) {
                let message = format!("pod {} has no container {other}", name(&pod));
                return Err(Failure::new(Exit::NotFound, message));
            }
            members.retain(|c| a.container.is_empty() || a.container.contains(&name(c)));
            let wanted = logs::Wanted::new(a.follow, a.tail.0, a.since, a.timestamps);
            logs::merged(client, &members, &wanted).await
        }
    }
}

fn id(pod: &pb::Container) -> String {
    format!("task-{}", pod.id)
}

/// The containers of a pod, oldest first.
fn members(pod: &pb::Container, all: &[pb::Container]) -> Vec<pb::Container> {
    let is_in = |c: &&pb::Container| c.spec.as_ref().is_some_and(|spec| spec.stack_of == id(pod));
    let mut members: Vec<pb::Container> = all.iter().filter(is_in).cloned().collect();
    members.sort_by_key(|c| c.id);
    members
}

/// A pod with its containers.
async fn find(client: &Client, name: &str, on: &On) -> Result<(pb::Container, Vec<pb::Container>), Failure> {
    let pod = of_type(client, name, &on.node, KIND).await?;
    let node = format!("node-{}", pod.node);
    let request = pb::ListContainersRequest { containers: Vec::new(), node, all_nodes: false };
    let all = listed(client, request).await?;
    let members = members(&pod, &all);
    Ok((pod, members))
}
