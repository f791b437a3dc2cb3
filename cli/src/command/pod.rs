//! `pod …`: containers that share one network stack.

use shoal_client::{
    Client,
    containers::{life, members},
    state::ContainerExt as _,
};
use shoal_common::container::Kind;
use shoal_docker::pod::{Row, inspected, row};
use shoal_flags::{
    args::{container::On, pod::Pod},
    networking as stack,
};
use shoal_proto::pb;
use shoal_rt::clock::now;
use std::time::Duration;

use super::{
    container::{listed, logs, of_type},
    each_at_once, inspect_each, show,
};
use crate::{
    failure::{Exit, Failure},
    out,
    table::ports::folded,
};

pub(super) async fn run(client: &Client, verb: &Pod) -> Result<(), Failure> {
    match verb {
        Pod::Create(a) => {
            out::line(life::create(client, &a.on.node, stack::pod(a, rand::random())?).await?.to_string())
        }
        Pod::Ls(a) => {
            let node = a.on.node.clone();
            let request = pb::ListContainersRequest { containers: Vec::new(), node, all_nodes: a.all_nodes };
            let all = listed(client, request).await?;
            let pods = all.iter().rev().filter(|c| c.is_pod());
            let rows: Vec<Row> = pods.map(|pod| row(pod, &members(pod, &all), now().0)).collect();
            if a.listing.quiet {
                return rows.iter().try_for_each(|row| out::line(&row.id));
            }
            show::rows(a.listing.format.as_ref(), "POD ID", &rows, || {
                let cells = |row: &Row| {
                    [
                        &row.id,
                        &row.name,
                        &row.status,
                        &row.created,
                        &row.containers,
                        &row.addresses,
                        &folded(&row.ports),
                    ]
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
                life::start(client, &of_type(client, &name, &a.on.node, Kind::Pod).await?).await?;
                Ok(name)
            })
            .await
        }
        Pod::Stop(a) => {
            each_at_once(&a.named.pods, |name| async move {
                let pod = of_type(client, &name, &a.named.on.node, Kind::Pod).await?;
                life::stop(client, &pod, a.time.map(Duration::from_secs)).await?;
                Ok(name)
            })
            .await
        }
        Pod::Rm(a) => {
            each_at_once(&a.named.pods, |name| async move {
                let pod = of_type(client, &name, &a.named.on.node, Kind::Pod).await?;
                life::remove(client, &pod, a.force, a.volumes).await?;
                Ok(name)
            })
            .await
        }
        Pod::Logs(a) => {
            let (pod, mut members) = find(client, &a.pod, &a.on).await?;
            let name = |c: &pb::Container| c.name().to_owned();
            if let Some(other) = a.container.iter().find(|wanted| !members.iter().any(|c| name(c) == **wanted)) {
                let message = format!("pod {} has no container {other}", name(&pod));
                return Err(Failure::new(Exit::NotFound, message));
            }
            members.retain(|c| a.container.is_empty() || a.container.contains(&name(c)));
            let wanted = logs::LogOptions::new(a.follow, a.tail.0, a.since, a.timestamps);
            logs::merged(client, &members, &wanted).await
        }
    }
}

/// A pod with its containers.
async fn find(client: &Client, name: &str, on: &On) -> Result<(pb::Container, Vec<pb::Container>), Failure> {
    let pod = of_type(client, name, &on.node, Kind::Pod).await?;
    let node = pod.node().to_string();
    let request = pb::ListContainersRequest { containers: Vec::new(), node, all_nodes: false };
    let all = listed(client, request).await?;
    let members = members(&pod, &all);
    Ok((pod, members))
}
