//! The loop in which a host checks its paths, its upstream name servers, its ports and its containers. It repairs
//! nothing.

use futures::future::{join_all, select_ok};
use nix::net::if_::if_nametoindex;
use shoal_common::{
    WorkloadId,
    assignment::Assignment,
    condition::Condition,
    finding::Code,
    node::NodeDescription,
    policy::PolicyMode,
    port::{Protocol, PublishedPort},
};
use shoal_dns::{Counts, OwnWay, lookup, upstream_servers};
use shoal_kernel::NetNs;
use shoal_plan::Publisher;
use shoal_proto::pb::{self, probe_result::Outcome};
use shoal_proxy::RedirectLoop;
use shoal_runtime::ContainerState;
use std::{collections::BTreeSet, net::SocketAddr, time::Duration};
use tokio::{
    net::TcpSocket,
    sync::watch,
    time::{Instant, sleep, sleep_until, timeout},
};

use super::{
    announced, listening, namespace, packet,
    send::{Probe, SMALL_BYTES, burst, knock, knock_from, sizes, sizes_at_port},
};
use crate::{
    Host, containers,
    health::{
        BURST, CLOSED_PORT, Drops, HealthReport, Opening, Paths, Ports, Requests, Sizes, Target, WorkloadCondition,
    },
    network::progress::Converged,
};

const ROUND: Duration = Duration::from_secs(4);
/// Containers are checked only in every third round, because listing their sockets walks a table of the whole kernel.
const CONTAINERS_EVERY: u32 = 3;
/// How long a program may take after its start to listen at its ports.
const START: Duration = Duration::from_secs(10);
const UPSTREAM_TIMEOUT: Duration = Duration::from_secs(3);
/// After this many rounds in a row without an answer, the upstream name servers count as down.
const UPSTREAM_FAILURES: u32 = 3;
/// For how long a line that the log receiver has not taken is a condition.
const UNDELIVERED_SHOWN: Duration = Duration::from_secs(45);
const MAX_CONDITIONS: usize = 64;

/// Keeps the host's health report up to date. Never returns.
pub(crate) async fn run(
    host: Host,
    converged: watch::Receiver<Converged>,
    proxy: watch::Receiver<crate::routes::Progress>,
) {
    let (mut paths, mut upstream_failures, mut of_containers) = (Paths::default(), 0, Vec::new());
    let (mut ports, mut drops, mut requests) = (Ports::default(), Drops::default(), Requests::default());
    let (mut sizes, mut of_versions) = (Sizes::default(), None);
    // The random delay keeps hosts that start together from probing at the same moment.
    sleep(ROUND.mul_f64(rand::random())).await;
    for round in (0..CONTAINERS_EVERY).cycle() {
        let (next, assignment) = (Instant::now() + ROUND, announced(&host));
        let ways = ports.choose(&assignment);
        let (chosen, in_turn) = {
            let converged = converged.borrow();
            let is_wired = |id| converged.wired.contains_key(&id);
            (paths.choose(&assignment, is_wired), sizes.choose(&assignment, is_wired, &paths, ways.len()))
        };
        let host = &host;
        let probes = chosen.into_iter().map(|path| async move {
            let probe = Probe { to: (path.to, CLOSED_PORT).into(), is_udp: false, source_port: 0, tries_sizes: true };
            let from = namespace(host, Some(path.from)).ok()?;
            if let Opening::Tcp(port) = path.opening {
                return probe_port(&from, (path.to, port).into())
                    .await
                    .map(|(result, answered)| (path, result, answered));
            }
            // The burst comes second, so that it neither delays the probe nor waits for a neighbour's address.
            let result = probe.send(&from).await;
            Some((path, result, burst(&from, path.to).await.unwrap_or(0)))
        });
        let ways = ways.into_iter().map(|way| async move { (way, is_dark(way.to).await) });
        let in_turn = in_turn.into_iter().map(|(path, to)| async move { Some((path, try_sizes(host, to).await?)) });
        let (results, dark, passed, silent) =
            tokio::join!(join_all(probes), join_all(ways), join_all(in_turn), silent_upstream(host, &assignment));
        sizes.note(passed.into_iter().flatten());
        ports.note(&dark);
        paths.note(results.into_iter().flatten());
        if host.standing().unconnected_for(Duration::ZERO).is_some() {
            paths.note_lost_session();
        }
        upstream_failures = if silent.is_some() { upstream_failures + 1 } else { 0 };
        count_drops(host, &assignment, &mut drops).await;
        if round == 0 {
            of_containers = examine_containers(host, &assignment).await;
            of_versions = crate::copies::fill_disk(host).await;
        }
        let failing = failing_routes(host, &assignment, &mut requests).await;
        let mut conditions = of_network(&converged.borrow());
        conditions.extend(failing);
        let unserved = proxy.borrow().problem.as_ref().map(|why| Condition::warning(Code::ProxyDown, why));
        conditions.extend(unserved.map(WorkloadCondition::of_host));
        conditions.extend(ports.conditions(|node| paths.fails_to(node)));
        conditions.extend(sizes.condition(&paths));
        conditions.extend(of_containers.iter().cloned());
        conditions.extend(host.history().borrow().conditions.iter().cloned());
        conditions.truncate(MAX_CONDITIONS);
        let silent_upstream = silent.filter(|_| upstream_failures >= UPSTREAM_FAILURES);
        let mut notes = Vec::from_iter(sizes.of_mesh(&paths));
        notes.extend(of_versions.clone().map(WorkloadCondition::of_host));
        let unreached = paths.unreached().into_iter().chain(ports.unreached());
        let unreached = unreached.take(NodeDescription::MAX_UNREACHED).collect();
        let unreached_only = paths.unreached_only(&unreached, &assignment, &host.observed().borrow());
        host.health_report().send_replace(HealthReport {
            paths: paths.clone(),
            unreached,
            unreached_only,
            unanswered: paths.unanswered().chain(ports.unanswered()).chain(sizes.unanswered.iter().copied()).collect(),
            silent_upstream,
            conditions,
            notes,
            drops: drops.reported(),
        });
        sleep_until(next).await;
    }
}

async fn failing_routes(host: &Host, assignment: &Assignment, requests: &mut Requests) -> Vec<WorkloadCondition> {
    let has_proxy = assignment.node.as_ref().is_some_and(|node| node.proxy.is_some());
    let counts = if has_proxy { crate::proxy::counts(host.run_dir()).await } else { None };
    let shoal_proxy::Counts { routes, redirect_loops, has_lacked_memory, .. } = counts.unwrap_or_default();
    requests.note(routes);
    requests.retain(assignment.ingress.iter().filter(|_| has_proxy).filter_map(|(_, row)| row.routes.as_ref()));
    let condition = |code, name: &str, why: String| {
        let mut rows = assignment.ingress.iter();
        let (id, _) =
            rows.find(|(_, row)| row.routes.as_ref().is_some_and(|routes| routes.service.as_str() == name))?;
        let condition = Condition::warning(code, &why);
        Some(WorkloadCondition { subject: Some(Publisher::Service(*id)), port: None, condition })
    };
    let looping = redirect_loops.iter().filter_map(|RedirectLoop { route, service, sender }| {
        let why = format!("{sender} sends requests for {route} with X-Forwarded-Proto: https, and is not trusted");
        condition(Code::BalancerUntrusted, service, why)
    });
    let lack = has_lacked_memory.then(|| {
        let condition = Condition::warning(
            Code::ProxyOverloaded,
            "its proxy has refused or cut off visitors in the last 2 minutes",
        );
        WorkloadCondition::of_host(condition)
    });
    let failing = requests.failing().filter_map(|(name, why)| condition(Code::RouteFailing, name, why));
    failing.chain(looping).chain(lack).collect()
}

async fn count_drops(host: &Host, assignment: &Assignment, drops: &mut Drops) {
    drops.age();
    for (id, _) in assignment.networks.iter().filter(|(_, network)| network.policy == PolicyMode::Enforce) {
        match host.kernel().dropped(*id).await {
            Ok(packets) => drops.note(assignment, *id, packets.iter().filter_map(|it| packet::opening(it)).collect()),
            Err(error) => {
                tracing::debug!(network = %id, error = shoal_common::chain(&error), "cannot read dropped packets")
            }
        }
    }
}

/// Whether a connection from this host gets no answer. This host may also lack the address family, or its link to the mesh.
async fn is_dark(to: SocketAddr) -> bool {
    let Ok(socket) = (if to.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }) else { return false };
    knock(socket, to).await.is_ok_and(|is_answered| !is_answered)
}

/// Returns the MTU of the path to a target, and the largest size that passes. `None` if this host cannot send there.
async fn try_sizes(host: &Host, target: Target) -> Option<(u16, u16)> {
    match target {
        Target::Endpoint { from, to } => sizes(&namespace(host, Some(from)).ok()?, to).await.ok(),
        Target::Opening { from, to } => {
            let is_answered = knock_from(&namespace(host, Some(from)).ok()?, to).await.ok()?;
            Some((SMALL_BYTES, if is_answered { SMALL_BYTES } else { 0 }))
        }
        Target::Port { to, room_bytes } => sizes_at_port(&namespace(host, None).ok()?, to, room_bytes).await.ok(),
    }
}

/// Probes a path at the one port that a policy leaves open. That shows neither losses nor the size of packets.
async fn probe_port(from: &NetNs, to: SocketAddr) -> Option<(pb::ProbeResult, u16)> {
    let begun = Instant::now();
    let (outcome, answered) =
        if knock_from(from, to).await.ok()? { (Outcome::Answered, BURST) } else { (Outcome::Silent, 0) };
    let micros = u64::try_from(begun.elapsed().as_micros()).unwrap_or(u64::MAX);
    Some((pb::ProbeResult { outcome: outcome.into(), micros, ..Default::default() }, answered))
}

pub(crate) async fn upstream(host: &Host) -> Vec<SocketAddr> {
    let text = tokio::fs::read_to_string(host.resolver().resolv_conf()).await.unwrap_or_default();
    upstream_servers(&text, |link| if_nametoindex(link).ok())
}

/// Returns the upstream name servers if none of them answers. They are checked only after a container has needed them, because a
/// cluster may be cut off from the outside on purpose.
async fn silent_upstream(host: &Host, assignment: &Assignment) -> Option<Vec<SocketAddr>> {
    let has_containers = !assignment.tasks.is_empty() || !assignment.containers.is_empty();
    let counts = if has_containers { host.name_counts().await } else { Counts::default() };
    let servers = Some(upstream(host).await).filter(|servers| counts.forwarded > 0 && !servers.is_empty())?;
    // Any answer counts, even a refusal: a server for internal names may refuse to resolve the root zone.
    let asked = select_ok(servers.iter().map(|server| Box::pin(lookup(&OwnWay, *server, ".", false))));
    let is_answered = timeout(UPSTREAM_TIMEOUT, asked).await.is_ok_and(|answer| answer.is_ok());
    (!is_answered).then_some(servers)
}

pub(super) fn paused(host: &Host, id: WorkloadId) -> Option<WorkloadCondition> {
    let is_paused = host.runtime().is_paused(&containers::id(id));
    is_paused.then(|| {
        let is_fenced = host.runtime().is_fenced(&containers::id(id));
        let why = if is_fenced { "it is frozen until the managers renew its lease" } else { "it is paused" };
        WorkloadCondition::of_container(id, Condition::warning(Code::Paused, why))
    })
}

fn of_network(converged: &Converged) -> Vec<WorkloadCondition> {
    let taken = converged.taken.iter().map(|(holder, port, message)| WorkloadCondition {
        subject: Some(*holder),
        port: Some(*port),
        condition: Condition::warning(Code::PortTaken, message),
    });
    // The reconciler has retried each failure several times. Only the first is reported, because the others usually follow.
    let failed = converged.failures.values().take(1).map(|it| Condition::warning(Code::KernelDiffers, &it.why));
    failed.map(WorkloadCondition::of_host).chain(taken).collect()
}

async fn examine_containers(host: &Host, assignment: &Assignment) -> Vec<WorkloadCondition> {
    let mut found = Vec::new();
    for (id, state) in containers::of(host.runtime()) {
        let ContainerState::Running { started_at_ms, .. } = state else { continue };
        if let kills @ 1.. = host.runtime().oom_kills(&containers::id(id)) {
            let message = format!("the kernel has killed {kills} of its processes");
            found.push(WorkloadCondition::of_container(id, Condition::warning(Code::OutOfMemory, &message)));
        }
        found.extend(paused(host, id));
        if host.runtime().has_undelivered_logs(&containers::id(id), UNDELIVERED_SHOWN) {
            let condition = Condition::warning(Code::LogsUndelivered, "its log receiver does not take its lines");
            found.push(WorkloadCondition::of_container(id, condition));
        }
        let ports = published(assignment, id);
        let has_started = shoal_rt::clock::now().since(shoal_common::Timestamp(started_at_ms)) >= START;
        let Some(ns) = (has_started && !ports.is_empty()).then(|| namespace(host, Some(id)).ok()).flatten() else {
            continue;
        };
        for protocol in [Protocol::Tcp, Protocol::Udp] {
            let ports: Vec<u16> = ports.iter().filter(|(of, _)| *of == protocol).map(|(_, port)| *port).collect();
            if ports.is_empty() {
                continue;
            }
            let Ok(sockets) = listening(&ns, protocol == Protocol::Udp).await else { continue };
            // Some programs publish a range of ports and open them on demand, so only the first closed port is
            // reported.
            let heard: BTreeSet<u16> =
                sockets.iter().filter(|at| !at.ip().is_loopback()).map(SocketAddr::port).collect();
            let is_routed = |port| assignment.tasks.get(&id).is_some_and(|task| task.route_ports.contains_key(port));
            let deaf = ports.iter().find(|port| !heard.contains(port));
            let deaf = deaf.and_then(|port| {
                unheard(*port, protocol, if is_routed(port) { "routed" } else { "published" }, &sockets)
            });
            found.extend(deaf.map(|condition| WorkloadCondition::of_container(id, condition)));
        }
    }
    found
}

/// The container ports of a workload to which published ports lead.
fn published(assignment: &Assignment, id: WorkloadId) -> BTreeSet<(Protocol, u16)> {
    let inner = |port: &PublishedPort| (port.protocol, port.container_port);
    let mut ports: BTreeSet<_> =
        assignment.containers.get(&id).into_iter().flat_map(|it| &it.ports).map(inner).collect();
    if let Some(task) = assignment.tasks.get(&id).filter(|task| task.known == shoal_common::task::TaskState::Running) {
        let ingress = assignment.ingress.get(&task.service).into_iter();
        let ingress =
            ingress.flat_map(|it| it.former.get(&task.spec_version).map_or(&it.ports, |former| &former.ports));
        ports.extend(ingress.map(|port| (port.protocol, port.target)).chain(task.ports.iter().map(inner)));
        ports.extend(task.route_ports.keys().map(|port| (Protocol::Tcp, *port)));
    }
    ports
}

fn unheard(port: u16, protocol: Protocol, role: &str, sockets: &[SocketAddr]) -> Option<Condition> {
    let at_port = || sockets.iter().filter(|at| at.port() == port);
    if at_port().any(|at| !at.ip().is_loopback()) {
        return None;
    }
    Some(match at_port().next() {
        Some(at) => Condition::warning(
            Code::ListensOnLoopback,
            &format!("its port {port}/{protocol} is {role}, and it listens only at {at}"),
        ),
        None => Condition::warning(
            Code::NothingListens,
            &format!("its port {port}/{protocol} is {role}, and nothing listens there"),
        ),
    })
}
