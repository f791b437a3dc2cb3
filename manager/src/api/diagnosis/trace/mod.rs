//! A trace: `route` says from the state where packets should go, this module has the hosts send and watch them, and `verdict`
//! names the first hop that one did not pass. Only this module has effects.

mod destination;
mod end;
mod name;
mod policy;
pub(super) mod route;
mod station;
pub(super) mod verdict;

use futures::{StreamExt as _, future::join_all, stream};
use shoal_common::{NodeId, user::Right};
use shoal_proto::pb::{self, node_probes_client::NodeProbesClient};
use shoal_rt::{Expect, connect::root_cause};
use shoal_state::{Object, Rights, State};
use std::{collections::BTreeMap, time::Duration};
use tokio::{sync::oneshot, time::timeout};
use tonic::{Response, Status, Streaming, transport::Channel};

use super::examination::newest;
use crate::{
    Manager,
    api::{caller::Caller, status::Refusal},
};
pub(super) use destination::Destination;
use destination::Host;
pub(super) use end::End;
use route::{Route, Way};
use verdict::{Evidence, Verdict};

/// For a connection and its first answer, and for a report.
const HOST_TIMEOUT: Duration = Duration::from_secs(3);
/// Longer than a host waits for a name or a packet.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(7);
/// Blocks of 32 source ports, above the ephemeral ones and that of the resolver.
const PORT_BLOCKS: std::ops::Range<u32> = 61_088 / 32..65_536 / 32;

type Probes = NodeProbesClient<Channel>;

pub(super) async fn trace(
    manager: &Manager,
    caller: Caller,
    asked: pb::TraceRequest,
) -> Result<pb::TraceReply, Refusal> {
    let (state, _) = newest(manager).await;
    let (state, rights) = (&*state, caller.rights(&state));
    let to: Destination = asked.to.parse()?;
    let from = End::find(state, rights, &asked.from, caller.node)?;
    let mut shown = pb::TraceReply { from: from.to_string(), to: asked.to, ..Default::default() };
    let mut source = match within(HOST_TIMEOUT, connect(manager, state, from.node)).await {
        Ok(source) => source,
        Err(why) => return Ok(Verdict::silent_source(&from, &why).reply(shown)),
    };
    let (mut hops, mut port) = (Vec::new(), to.port);
    let addresses = match &to.host {
        Host::Address(address) => vec![*address],
        Host::Node(name) => vec![crate::api::find::node(state, name)?.description.vtep],
        Host::Name(name) => match route::through_own_host(state, rights, &from, name, &to) {
            Some((address, published)) => {
                port = Some(published);
                shown.to += &format!(", at its published port {published}");
                vec![address]
            }
            None => {
                let expected = name::expected(state, rights, &from, name);
                if expected.is_outside() {
                    may_send_anywhere(rights, &from)?;
                }
                let request = pb::ResolveRequest { workload: from.workload(), name: name.clone() };
                let judged = match within(SOURCE_TIMEOUT, answer(source.resolve(request))).await {
                    Ok(reply) => name::judge(&from, name, &expected, &reply, policy::closed_name_servers(state, &from)),
                    Err(why) => Err(Verdict::silent_source(&from, &why)),
                };
                match judged {
                    Ok((hop, addresses)) => {
                        hops.push(hop);
                        addresses
                    }
                    Err(verdict) => return Ok(verdict.reply(shown)),
                }
            }
        },
    };
    let verdict = match Route::to(state, rights, from, &addresses, port, to.is_udp) {
        Ok(route) => {
            if matches!(route.way, Way::Outside | Way::Host) {
                may_send_anywhere(rights, &route.from)?;
            }
            verdict::judge(&route, &gather(manager, state, &route, source).await)
        }
        Err(verdict) => verdict,
    };
    Ok(verdict.after(hops).reply(shown))
}

/// A viewer may try the paths among what it sees. To call other machines is what a program in the container could do.
fn may_send_anywhere(rights: Rights<'_>, from: &End) -> Result<(), Refusal> {
    match from.id {
        Some(id) => Ok(rights.may_enter(id)?),
        None => Ok(rights.need(Right::Host, Object::All, &"a trace from a host to anything but a published port")?),
    }
}

async fn gather(manager: &Manager, state: &State, route: &Route, mut source: Probes) -> Evidence {
    let first_port = rand::random_range(PORT_BLOCKS) * 32;
    let known = &source;
    let opening = route.nodes().into_iter().map(|node| async move {
        let opened = async {
            let host = if node == route.from.node { known.clone() } else { connect(manager, state, node).await? };
            PacketCapture::open(host, route.capture_request(node, first_port)).await
        };
        (node, within(HOST_TIMEOUT, opened).await)
    });
    let captures = join_all(opening.collect::<Vec<_>>()).await;
    let request = pb::ProbeRequest { workload: route.from.workload(), targets: route.targets(first_port) };
    let (results, relayed) =
        tokio::join!(within(SOURCE_TIMEOUT, answer(source.probe(request))), relayed(manager, state, route));
    let results = results.map(|reply| reply.results);
    let reports = captures
        .into_iter()
        .map(|(node, capture)| async move { (node, within(HOST_TIMEOUT, async { capture?.report().await }).await) });
    let reports: BTreeMap<_, _> = join_all(reports.collect::<Vec<_>>()).await.into_iter().collect();
    Evidence { first_port, results, relayed, reports }
}

/// The sizes that pass between the hosts of [`Route::relays`].
async fn relayed(manager: &Manager, state: &State, route: &Route) -> Vec<pb::ProbeResult> {
    let Some((entry, others)) = route.relays() else { return Vec::new() };
    let target = |end: &&End| pb::ProbeTarget {
        address: end.vtep.clone(),
        port: 1,
        is_udp: true,
        source_port: 0,
        tries_sizes: true,
    };
    let request = pb::ProbeRequest { workload: 0, targets: others.iter().map(target).collect() };
    let asked = async { answer(connect(manager, state, entry.node).await?.probe(request)).await };
    within(HOST_TIMEOUT, asked).await.map(|reply| reply.results).unwrap_or_default()
}

/// A host that watches. It stops when this is dropped.
struct PacketCapture {
    end: oneshot::Sender<()>,
    replies: Streaming<pb::WitnessReply>,
}

impl PacketCapture {
    async fn open(mut host: Probes, request: pb::WitnessRequest) -> Result<Self, String> {
        let (end, ended) = oneshot::channel();
        let requests = stream::iter([request]).chain(stream::pending()).take_until(ended);
        let mut replies = answer(host.witness(requests)).await?;
        replies.message().await.map_err(|status| reason(&status))?;
        Ok(Self { end, replies })
    }

    async fn report(mut self) -> Result<pb::WitnessReply, String> {
        drop(self.end);
        self.replies
            .message()
            .await
            .map_err(|status| reason(&status))?
            .ok_or_else(|| "it has sent no report".to_owned())
    }
}

async fn connect(manager: &Manager, state: &State, node: NodeId) -> Result<Probes, String> {
    let addr = state.nodes.get(&node).ok_or("it has left the cluster")?.description.control_addr;
    let channel = shoal_rt::connect(addr, Expect::Node(node), &manager.credentials).await;
    channel.map(Probes::new).map_err(|error| root_cause(&error))
}

async fn answer<T>(call: impl Future<Output = Result<Response<T>, Status>>) -> Result<T, String> {
    call.await.map(Response::into_inner).map_err(|status| reason(&status))
}

fn reason(status: &Status) -> String {
    match status.code() {
        tonic::Code::Unimplemented => "its version of Shoal cannot trace".to_owned(),
        _ => status.message().to_owned(),
    }
}

async fn within<T>(limit: Duration, work: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    timeout(limit, work).await.unwrap_or_else(|_| Err(format!("no answer within {} s", limit.as_secs())))
}
