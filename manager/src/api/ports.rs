//! Asks the hosts about the ports of a deploy. The question also lets them try again the ports that they have yielded.
//!
//! So the signal to try again needs no log entry.

use futures::{StreamExt as _, future::ready, stream};
use shoal_common::{NodeId, user::Right};
use shoal_diagnosis::ports::{self, Answers};
use shoal_proto::{MAX_MESSAGE_BYTES, pb};
use shoal_rt::tasks;
use std::{collections::BTreeSet, time::Duration};
use tokio::{
    sync::mpsc,
    time::{Instant, timeout_at},
};

use super::{caller::Caller, diagnosis::Diagnosis};
use crate::{
    Manager, ManagerHandle,
    probes::{Probes, answer, connect, within},
    refusal::Refusal,
};

/// How many hosts are asked at a time. This many answers are enough, if each port is served.
const HOSTS_AT_ONCE: usize = 64;
/// How long the caller waits at most.
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the caller waits for further hosts once each port is served.
const STRAGGLER_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a host may take once it is connected. It tries its ports even if its answer comes too late for the caller.
const HOST_TIMEOUT: Duration = Duration::from_secs(10);

type Replies = mpsc::Sender<(NodeId, pb::TryHostPortsReply)>;

pub(super) async fn try_ports(
    handle: &ManagerHandle,
    manager: &Manager,
    caller: Caller,
    asked: pb::TryPortsRequest,
) -> Result<pb::TryPortsReply, Refusal> {
    let state = caller.read(manager).await?;
    let (mut seen, mut questions) = (BTreeSet::new(), Vec::new());
    for name in &asked.services {
        let service = state.service_to_change(name)?;
        state.rights().need(Right::Deploy, service.into(), &format_args!("service {}", service.spec.name))?;
        if seen.insert(service.id) {
            questions.extend(ports::questions(service));
        }
    }
    if questions.is_empty() {
        return Ok(pb::TryPortsReply::default());
    }
    let (hosts, (replies, mut replied)) = (ports::hosts(state.whole(), &questions), mpsc::channel(HOSTS_AT_ONCE));
    let request = pb::TryHostPortsRequest { questions: questions.clone() };
    tasks::detached("question about ports", ask_all(handle.clone(), manager.clone(), hosts, request, replies));

    let (mut answers, mut end) = (Answers::default(), Instant::now() + REPLY_TIMEOUT);
    while let Ok(Some((node, reply))) = timeout_at(end, replied.recv()).await {
        answers.add(node, reply);
        if answers.are_all_served(&questions) {
            if answers.hosts() >= HOSTS_AT_ONCE {
                break;
            }
            end = end.min(Instant::now() + STRAGGLER_TIMEOUT);
        }
    }
    drop(replied);
    let mut reports = answers.reports(state.whole(), &questions);
    state.redact(reports.iter_mut().flat_map(|report| &mut report.taken).map(|owner| &mut owner.program));
    Ok(pb::TryPortsReply { reports })
}

/// Asks hosts for as long as the caller waits. Of the rest, it asks those that report a lack of these ports.
async fn ask_all(
    handle: ManagerHandle,
    manager: Manager,
    hosts: Vec<NodeId>,
    request: pb::TryHostPortsRequest,
    replies: Replies,
) {
    let (manager, request, replies) = (&manager, &request, &replies);
    // A host that connects later may have just booted, and would take the ports of programs that have not started yet.
    let while_awaited = |node| async move {
        let host = tokio::select! {
            host = connect(manager, node) => host.ok()?,
            () = replies.closed() => return None,
        };
        let _ = replies.send((node, ask(host, request).await?)).await;
        Some(node)
    };
    let awaited = stream::iter(hosts.clone()).take_while(|_| ready(!replies.is_closed())).map(while_awaited);
    let asked: BTreeSet<NodeId> = awaited.buffer_unordered(HOSTS_AT_ONCE).filter_map(ready).collect().await;
    if hosts.len() > asked.len().max(HOSTS_AT_ONCE) {
        let lacking = ports::lacking(&Diagnosis::new(handle).examine(manager).await, &request.questions);
        let rest = Vec::from_iter(hosts.into_iter().filter(|node| lacking.contains(node) && !asked.contains(node)));
        let tell = |node| async move {
            if let Ok(host) = within(REPLY_TIMEOUT, connect(manager, node)).await {
                ask(host, request).await;
            }
        };
        stream::iter(rest).for_each_concurrent(HOSTS_AT_ONCE, tell).await;
    }
}

async fn ask(host: Probes, request: &pb::TryHostPortsRequest) -> Option<pb::TryHostPortsReply> {
    let mut host = host.max_decoding_message_size(MAX_MESSAGE_BYTES);
    let reply = within(HOST_TIMEOUT, answer(host.try_host_ports(request.clone()))).await;
    reply.inspect_err(|why| tracing::debug!(why, "a host has not answered about the ports of a deploy")).ok()
}
