//! Carries out a trace: it has the hosts of a route send and capture packets. [`shoal_diagnosis::trace`] makes the decisions.

use futures::{StreamExt as _, future::join_all, stream};
use shoal_diagnosis::trace::{
    Destination, End, Evidence, HANDSHAKE_CAPTURE, Route, Target, Verdict, judge, name, through_host_access,
    through_own_host,
};
use shoal_proto::pb;
use std::{collections::BTreeMap, time::Duration};
use tokio::sync::oneshot;
use tonic::Streaming;

use super::snapshot::newest;
use crate::{
    Manager,
    api::{caller::Caller, find},
    probes::{Probes, answer, connect, within},
    refusal::Refusal,
};

/// How long a host may take to accept a connection and answer, or to send its capture.
const HOST_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the host of the source may take. It is longer than that host waits for a name or a packet.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(7);
/// Each trace uses one block of 32 source ports. The blocks lie above the ephemeral ports and the resolver's port.
const PORT_BLOCKS: std::ops::Range<u32> = 61_088 / 32..65_536 / 32;

pub(super) async fn trace(
    manager: &Manager,
    caller: Caller,
    asked: pb::TraceRequest,
) -> Result<pb::TraceReply, Refusal> {
    let known = caller.knowing(newest(manager).await.0);
    let (state, rights) = (known.whole(), known.rights());
    // A verdict on a service without a backend quotes the health check of its last task.
    let narrowed = |verdict: Verdict, ends| {
        let object = verdict.object().to_owned();
        let mut reply = verdict.reply(ends);
        known.narrow_quote(&object, &mut reply.message);
        reply
    };
    let to: Destination = asked.to.parse()?;
    let from = match asked.from.strip_prefix("node:") {
        Some(node) => End::of_node(state, find::node(state, node)?.id),
        None => End::find(state, rights, &asked.from, caller.node)?,
    };
    let mut shown = pb::TraceReply { from: from.to_string(), to: asked.to, ..Default::default() };
    let mut source = match within(HOST_TIMEOUT, connect(manager, from.node)).await {
        Ok(source) => source,
        Err(why) => return Ok(Verdict::silent_source(&from, &why).reply(shown)),
    };
    let (mut hops, mut port) = (Vec::new(), to.port);
    let addresses = match &to.target {
        Target::Address(address) => vec![*address],
        Target::Node(name) => vec![find::node(state, name)?.description.vtep],
        Target::Name(name) => match through_own_host(state, rights, &from, name, &to) {
            Some((address, published)) => {
                port = Some(published);
                shown.to += &format!(", at its published port {published}");
                vec![address]
            }
            None if let Some(addresses) = through_host_access(state, rights, &from, name) => addresses,
            None => {
                let expected = name::expected(state, rights, &from, name);
                if expected.is_outside() {
                    from.may_send_anywhere(rights)?;
                }
                let request = pb::ResolveRequest { workload: from.workload(), name: name.clone() };
                let judged = match within(SOURCE_TIMEOUT, answer(source.resolve(request))).await {
                    Ok(reply) => name::judge(state, &from, name, &expected, &reply),
                    Err(why) => Err(Verdict::silent_source(&from, &why)),
                };
                match judged {
                    Ok((hop, addresses)) => {
                        hops.push(hop);
                        addresses
                    }
                    Err(verdict) => return Ok(narrowed(verdict, shown)),
                }
            }
        },
    };
    let verdict = match Route::to(state, rights, from, &addresses, port, to.is_udp) {
        Ok(route) => {
            if route.leaves_cluster() {
                route.from.may_send_anywhere(rights)?;
            }
            match judge(&route, &gather(manager, &route, source.clone(), Duration::ZERO).await) {
                verdict if verdict.needs_longer_capture() => {
                    judge(&route, &gather(manager, &route, source, HANDSHAKE_CAPTURE).await)
                }
                verdict => verdict,
            }
        }
        Err(verdict) => verdict,
    };
    Ok(narrowed(verdict.after(hops), shown))
}

async fn gather(manager: &Manager, route: &Route, mut source: Probes, at_least: Duration) -> Evidence {
    let first_port = rand::random_range(PORT_BLOCKS) * 32;
    let known = &source;
    let opening = route.nodes().into_iter().map(|node| async move {
        let opened = async {
            let host = if node == route.from.node { known.clone() } else { connect(manager, node).await? };
            PacketCapture::open(host, route.capture_request(node, first_port)).await
        };
        (node, within(HOST_TIMEOUT, opened).await)
    });
    let captures = join_all(opening.collect::<Vec<_>>()).await;
    let request = route.probe_request(first_port);
    let (results, mesh_results, ()) = tokio::join!(
        within(SOURCE_TIMEOUT, answer(source.probe(request))),
        probe_mesh(manager, route),
        tokio::time::sleep(at_least)
    );
    let results = results.map(|reply| reply.results);
    let reports = captures
        .into_iter()
        .map(|(node, capture)| async move { (node, within(HOST_TIMEOUT, async { capture?.report().await }).await) });
    let reports: BTreeMap<_, _> = join_all(reports.collect::<Vec<_>>()).await.into_iter().collect();
    Evidence { first_port, results, mesh_results, reports }
}

/// Measures the packet sizes that pass between the ingress node and the hosts of the backends.
async fn probe_mesh(manager: &Manager, route: &Route) -> Vec<pb::ProbeResult> {
    let Some((ingress, request)) = route.mesh_probe_request() else { return Vec::new() };
    let asked = async { answer(connect(manager, ingress).await?.probe(request)).await };
    within(HOST_TIMEOUT, asked).await.map(|reply| reply.results).unwrap_or_default()
}

/// A packet capture that runs on a host. Dropping this value stops it.
struct PacketCapture {
    end: oneshot::Sender<()>,
    replies: Streaming<pb::WitnessReply>,
}

impl PacketCapture {
    async fn open(mut host: Probes, request: pb::WitnessRequest) -> Result<Self, String> {
        let (end, ended) = oneshot::channel();
        let requests = stream::iter([request]).chain(stream::pending()).take_until(ended);
        let mut replies = answer(host.witness(requests)).await?;
        replies.message().await.map_err(|status| status.message().to_owned())?;
        Ok(Self { end, replies })
    }

    async fn report(mut self) -> Result<pb::WitnessReply, String> {
        drop(self.end);
        self.replies
            .message()
            .await
            .map_err(|status| status.message().to_owned())?
            .ok_or_else(|| "it has sent no report".to_owned())
    }
}
