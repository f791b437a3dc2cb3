//! The logs of a service's containers, from all hosts that run or ran one.

mod ask;
mod follow;
mod merge;
mod subject;

use futures::{StreamExt, future::ready, stream::BoxStream};
use shoal_proto::pb;
use std::collections::{BTreeMap, BTreeSet};
use tonic::Status;

use self::{ask::Hosts, subject::Subject};
use super::caller::Caller;
use crate::{Manager, refusal::Refusal};

pub(super) type Lines = BoxStream<'static, Result<pb::ServiceLogsReply, Status>>;

/// How many tasks' logs one call may read from the start. Each stream buffers up to 2 MiB while others are read.
const MAX_MERGED: usize = 256;
/// How many tasks one call may follow at a time. Those on one host share a connection and its 5 MiB.
const MAX_FOLLOWED: usize = 2000;

pub(super) async fn service(
    manager: &Manager,
    caller: Caller,
    asked: pb::ServiceLogsRequest,
) -> Result<Lines, Refusal> {
    let state = caller.read(manager).await?;
    let subject = Subject::find(&state, &asked.service, &asked.sidecar)?;
    let sources = subject.sources(&state, !asked.follow);
    let most = if asked.follow { MAX_FOLLOWED } else { MAX_MERGED };
    if sources.len() > most {
        return Err(Refusal::TooMuch(format!(
            "{} has {} tasks with logs, but at most {most} can be read at once; name one task, such as {}",
            asked.service,
            sources.len(),
            sources.first().map_or("", |s| s.name.as_str()),
        )));
    }
    let hosts = Hosts::new(manager.credentials.clone(), &asked);
    let lines = if asked.follow {
        follow::follow(subject, hosts, manager.consensus.state())
    } else {
        let mut hosts = hosts;
        merge::in_order_of_time(sources.into_iter().map(|s| hosts.lines(s, None)).collect())
    };
    Ok(each_gap_once(lines).map(Ok).boxed())
}

/// Reports an unreachable host once, not for each task or attempt. If a line of the host arrives in between, the next
/// failure is reported again.
fn each_gap_once(lines: BoxStream<'static, pb::ServiceLogsReply>) -> BoxStream<'static, pb::ServiceLogsReply> {
    let mut reported: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    let news = move |line: pb::ServiceLogsReply| {
        let news = if line.gap.is_empty() {
            reported.remove(&line.node);
            true
        } else {
            reported.entry(line.node.clone()).or_default().insert(line.gap.clone())
        };
        ready(news.then_some(line))
    };
    lines.filter_map(news).boxed()
}
