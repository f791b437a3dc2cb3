//! `stack quota`.

use serde::Serialize;
use shoal_client::{Client, request_id};
use shoal_common::quota::Resource;
use shoal_flags::args::stack::Quota;
use shoal_proto::pb;

use crate::{command::show, failure::Failure, out};

/// One quota. Memory is in bytes, and a limit that is `null` does not exist.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Row {
    stack: String,
    tasks: Figure,
    memory: Figure,
    #[serde(rename = "NanoCPUs")]
    nano_cpus: Figure,
    networks: Figure,
}

#[derive(Debug, Clone, Copy, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Figure {
    used: u64,
    limit: Option<u64>,
}

pub(super) async fn run(client: &Client, a: &Quota) -> Result<(), Failure> {
    let stacks = a.stack.as_ref().map(ToString::to_string).unwrap_or_default();
    let given = Resource::ALL.into_iter().zip([a.tasks, a.memory, a.cpus, a.networks]);
    let limits = given.filter_map(|(resource, limit)| {
        Some(pb::QuotaLimit { resource: resource.to_string(), most: limit?.0, used: 0 })
    });
    let limits: Vec<_> = limits.collect();
    if !limits.is_empty() {
        client
            .control()
            .set_quota(pb::SetQuotaRequest { stacks: stacks.clone(), limits, request_id: request_id() })
            .await?;
    }
    let quotas = client.control().list_quotas(pb::ListQuotasRequest { stacks }).await?.into_inner().quotas;
    let rows: Vec<Row> = quotas.into_iter().map(Row::from).collect();
    if a.listing.quiet {
        return rows.iter().try_for_each(|row| out::line(&row.stack));
    }
    show::rows(a.listing.format.as_ref(), "STACK", &rows, || {
        let cells = rows.iter().map(|row| [row.stack.clone()].into_iter().chain(row.cells()).collect());
        out::table(&["STACK", "TASKS", "MEMORY", "CPUS", "NETWORKS"], cells.collect())
    })
}

impl From<pb::Quota> for Row {
    fn from(quota: pb::Quota) -> Self {
        let [tasks, memory, nano_cpus, networks] = Resource::ALL.map(|resource| {
            let limit = quota.limits.iter().find(|limit| limit.resource == resource.to_string());
            limit.map(|limit| Figure { used: limit.used, limit: limit.most }).unwrap_or_default()
        });
        Self { stack: quota.stacks, tasks, memory, nano_cpus, networks }
    }
}

impl Row {
    fn cells(&self) -> impl Iterator<Item = String> {
        let figures = Resource::ALL.into_iter().zip([self.tasks, self.memory, self.nano_cpus, self.networks]);
        figures.map(|(resource, Figure { used, limit })| match limit {
            Some(most) => format!("{} of {}", resource.figure(used), resource.figure(most)),
            None => resource.figure(used),
        })
    }
}
