//! The logs of a service's containers, from all hosts that run or ran one; and the access logs of the proxies.

mod ask;
mod follow;
mod merge;
mod subject;

use futures::{StreamExt, future::ready, stream::BoxStream};
use shoal_proto::pb;
use shoal_state::State;
use std::collections::{BTreeMap, BTreeSet};
use tonic::Status;

use self::{
    ask::Hosts,
    subject::{Source, Subject},
};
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
    let request =
        pb::TaskLogsRequest { follow: asked.follow, tail: asked.tail, since_ms: asked.since_ms, ..Default::default() };
    Ok(read(manager, subject, sources, request))
}

/// The lines of the hosts' access logs that pass the filter.
pub(super) fn of_proxies(
    manager: &Manager,
    state: &State,
    asked: &pb::RouteLogsRequest,
    filter: pb::AccessFilter,
) -> Result<Lines, Refusal> {
    let subject = Subject::proxies();
    let sources = subject.sources(state, true);
    let most = if asked.follow { MAX_FOLLOWED } else { MAX_MERGED };
    if sources.len() > most {
        let hosts = sources.len();
        return Err(Refusal::TooMuch(format!(
            "{hosts} hosts run a proxy, but at most {most} can be read at once; choose fewer with --proxy-constraint"
        )));
    }
    let pb::RouteLogsRequest { follow, tail, since_ms, .. } = *asked;
    Ok(read(manager, subject, sources, pb::TaskLogsRequest { task: 0, follow, tail, since_ms, access: Some(filter) }))
}

fn read(manager: &Manager, subject: Subject, sources: Vec<Source>, request: pb::TaskLogsRequest) -> Lines {
    let is_followed = request.follow;
    let hosts = Hosts::new(manager.credentials.clone(), request);
    let lines = if is_followed {
        follow::follow(subject, hosts, manager.consensus.state())
    } else {
        let mut hosts = hosts;
        merge::in_order_of_time(sources.into_iter().map(|s| hosts.lines(s, None)).collect())
    };
    each_gap_once(lines).map(Ok).boxed()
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
