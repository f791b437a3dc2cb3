//! The logs of a service's containers, from all hosts that run or ran one; and the access logs of the proxies.

mod ask;
mod follow;
mod merge;
mod subject;
mod tail;

use futures::{StreamExt, future::ready, stream, stream::BoxStream};
use shoal_common::Timestamp;
use shoal_proto::pb;
use shoal_rt::clock::now;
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

type Replies = BoxStream<'static, pb::ServiceLogsReply>;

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
    let subject = Subject::find(&state, &asked)?;
    let sources = subject.sources(&state, !asked.follow);
    let (ended, sources): (Vec<_>, Vec<_>) =
        sources.into_iter().partition(|it| asked.with_history && it.ended.is_some());
    let most = if asked.follow { MAX_FOLLOWED } else { MAX_MERGED };
    if sources.len() > most {
        return Err(Refusal::TooMuch(format!(
            "{} has {} tasks with logs, but at most {most} can be read at once; name one task, such as {}",
            if asked.services.is_empty() { &asked.service } else { "this set of services" },
            sources.len(),
            sources.first().map_or("", |s| s.name.as_str()),
        )));
    }
    let request =
        pb::TaskLogsRequest { follow: asked.follow, tail: asked.tail, since_ms: asked.since_ms, ..Default::default() };
    if !asked.with_history {
        return Ok(read(manager, subject, sources, request));
    }
    let listed = ended.iter().map(|source| source.task).collect();
    let history = subject.history(&state, ended, Timestamp(asked.since_ms), now());
    if !asked.follow {
        return Ok(each_gap_once(with_history(manager, history, sources, &request)));
    }
    // The lines of running tasks count for the tail of their slots. They are sent by the streams that follow them.
    let counts = asked.tail.is_some() && !history.is_empty() && sources.len() <= MAX_MERGED;
    let followed = BTreeSet::from_iter(sources.iter().map(|source| source.task.0));
    let earlier = with_history(manager, history, if counts { sources.clone() } else { Vec::new() }, &request);
    let earlier = earlier.filter(move |line| ready(!followed.contains(&line.task_id)));
    let hosts = Hosts::new(manager.lines.clone(), request);
    Ok(each_gap_once(earlier.chain(follow::follow(subject, hosts, manager.consensus.state(), sources, listed)).boxed()))
}

/// What ended and running tasks have written so far. `history` has the latest first.
fn with_history(
    manager: &Manager,
    history: Vec<Source>,
    running: Vec<Source>,
    request: &pb::TaskLogsRequest,
) -> Replies {
    if request.tail == Some(0) {
        return stream::empty().boxed();
    }
    let unasked = history.get(MAX_MERGED).filter(|it| it.ended >= Some(Timestamp(request.since_ms))).map(|_| {
        let text = format!(
            "older output is missing: at most {MAX_MERGED} hosts are asked for it; name one slot, or use --since"
        );
        pb::ServiceLogsReply { line: text.into_bytes(), notice: true, missed: true, ..Default::default() }
    });
    let mut hosts = Hosts::new(manager.lines.clone(), pb::TaskLogsRequest { follow: false, ..request.clone() });
    let sources = history.into_iter().take(MAX_MERGED).rev().chain(running);
    let mut lines = merge::in_order_of_time(sources.map(|source| hosts.lines(source, None)).collect());
    if let Some(count) = request.tail {
        lines = tail::of_each_slot(lines, count as usize);
    }
    let mut told = BTreeSet::new();
    let lines =
        lines.filter(move |it| ready(!it.notice || told.insert((it.node_id, it.task.clone(), it.line.clone()))));
    stream::iter(unasked).chain(lines).boxed()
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
    Ok(read(
        manager,
        subject,
        sources,
        pb::TaskLogsRequest { follow, tail, since_ms, access: Some(filter), ..Default::default() },
    ))
}

fn read(manager: &Manager, subject: Subject, sources: Vec<Source>, request: pb::TaskLogsRequest) -> Lines {
    let is_followed = request.follow;
    let hosts = Hosts::new(manager.lines.clone(), request);
    let lines = if is_followed {
        follow::follow(subject, hosts, manager.consensus.state(), sources, BTreeSet::new())
    } else {
        let mut hosts = hosts;
        merge::in_order_of_time(sources.into_iter().map(|s| hosts.lines(s, None)).collect())
    };
    each_gap_once(lines)
}

/// Reports an unreachable host once, not for each task or attempt. If a line of the host arrives in between, the next
/// failure is reported again.
fn each_gap_once(lines: Replies) -> Lines {
    let mut reported: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    let news = move |line: pb::ServiceLogsReply| {
        let news = if line.gap.is_empty() {
            reported.remove(&line.node);
            true
        } else {
            // The reason of a delay changes while a daemon restarts.
            let why = if line.delayed { String::new() } else { line.gap.clone() };
            reported.entry(line.node.clone()).or_default().insert(why)
        };
        ready(news.then_some(line))
    };
    lines.filter_map(news).map(Ok).boxed()
}
