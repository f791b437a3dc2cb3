//! Carries out the trace of a URL. [`shoal_diagnosis::trace::url`] makes the decisions.

use futures::future::join_all;
use shoal_common::{finding::Code, route::is_page_lost};
use shoal_diagnosis::trace::url::{Routed, Url};
use shoal_proto::pb;
use shoal_rt::clock;

use super::snapshot::newest;
use crate::{
    Manager,
    api::caller::Caller,
    refusal::Refusal,
    routes::{addresses, proxies},
};

pub(super) async fn trace(
    manager: &Manager,
    caller: Caller,
    url: &str,
    is_brief: bool,
) -> Result<pb::TraceReply, Refusal> {
    let (url, known): (Url, _) = (url.parse()?, caller.knowing(newest(manager).await.0));
    let (url, state) = (&url, known.whole());
    let routed = Routed::find(state, known.rights(), url)?;
    // Without a task, each proxy would hold the request for a long time.
    let mut requests = Vec::new();
    for node in proxies::asked(state).filter(|_| routed.task("").is_some()).take(if is_brief { 1 } else { usize::MAX })
    {
        requests.push(async move { (node.id, proxies::ask(state, node, url).await) });
    }
    let (answers, addresses) =
        tokio::join!(join_all(requests), async { if is_brief { None } else { Some(addresses(&url.host).await) } });
    let ends = pb::TraceReply { from: url.to_string(), to: routed.address().to_owned(), ..Default::default() };
    let mut reply = routed.judge(&answers, addresses.as_ref(), clock::now()).reply(ends);
    let failed_from = |status| {
        let failed = answers.iter().filter_map(|(_, it)| it.as_ref().ok()).find(|it| it.status >= status);
        failed.and_then(|it| it.task.as_deref()).unwrap_or_default()
    };
    reply.status = answers.iter().filter_map(|(_, it)| Some(u32::from(it.as_ref().ok()?.status))).max().unwrap_or(0);
    reply.failed_task = Some(failed_from(if is_page_lost(reply.status) { 400 } else { 500 }).to_owned());
    if reply.code == Code::RouteUnanswered.as_str()
        && let Some((task, port)) = routed.task(failed_from(502))
        && let Some(address) = task.endpoints.iter().flat_map(|it| it.addresses()).find(|ip| ip.is_ipv4())
    {
        // A packet from the task to itself shows whether it listens.
        let asked = pb::TraceRequest { from: task.id.to_string(), to: format!("{address}:{port}"), is_brief };
        if let Ok(packet) = super::trace::trace(manager, caller, asked).await {
            reply.hops.extend(packet.hops);
            if !packet.arrived {
                (reply.code, reply.message, reply.remedy) = (packet.code, packet.message, packet.remedy);
                reply.failed_task = Some(task.name());
            }
        }
    }
    // A canary of another stack may have answered.
    known.redact(
        reply.hops.iter_mut().map(|hop| &mut hop.saw).chain([&mut reply.message]).chain(&mut reply.failed_task),
    );
    Ok(reply)
}
