//! Finds out what the managers need to judge an update: whether a task passes its checks, and how it answers visitors.

use futures::future::join_all;
use shoal_common::{ServiceId, WorkloadId, route::RouteCheck};
use shoal_plan::route_target;
use shoal_proto::pb;
use shoal_proxy::{Sample, TaskAnswers};
use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};
use tokio::{net::TcpStream, time::timeout};

use super::{command::run_command, namespace};
use crate::{Host, containers};

const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a task that serves already may take for its answer.
const SERVING_TIMEOUT: Duration = Duration::from_secs(5);

/// Connects to a routed port of a task, from inside its network namespace. The error says what is wrong with the port.
pub(crate) async fn connect(host: &Host, id: WorkloadId, port: u16) -> Result<TcpStream, String> {
    let fault = |state: &str| format!("its routed port {port}: {state}");
    let task = host.assignment().tasks.get(&id).cloned();
    let own = task.and_then(|task| task.endpoints.iter().flat_map(|it| it.addresses()).find(IpAddr::is_ipv4));
    let (own, ns) = own.zip(namespace(host, Some(id)).ok()).ok_or_else(|| fault("the task has no network"))?;
    let Ok(stream) = ns.tcp_stream((own, port).into(), CONNECT_TIMEOUT).await else {
        let is_inside = ns.tcp_stream((Ipv4Addr::LOCALHOST, port).into(), CONNECT_TIMEOUT).await.is_ok();
        return Err(fault(if is_inside {
            "it listens only at 127.0.0.1, and should at 0.0.0.0"
        } else {
            "nothing listens there"
        }));
    };
    stream.set_nonblocking(true).and_then(|()| TcpStream::from_std(stream)).map_err(|error| fault(&error.to_string()))
}

/// The status with which a task answers a check, or why there is none.
pub(crate) async fn status(host: &Host, id: WorkloadId, check: &RouteCheck, limit: Duration) -> Result<u16, String> {
    let stream = connect(host, id, check.port).await?;
    match timeout(limit, shoal_proxy::check::status(stream, check)).await {
        Ok(Ok(status)) => Ok(status),
        Ok(Err(_)) => Err(unanswered(check, "it closes the connection, or speaks another protocol")),
        Err(_) => Err(unanswered(check, &format!("none has come within {} s", limit.as_secs()))),
    }
}

/// What a task waits for while it has not passed a check.
pub(crate) fn unanswered(check: &RouteCheck, why: &str) -> String {
    format!("a good answer to GET {}{}: {why}", check.host, check.path)
}

/// Whether a running task passes each of these checks. Without any: whether it passes its health check, if it has one.
pub(crate) async fn check(host: &Host, id: WorkloadId, routes: &[RouteCheck]) -> pb::CheckTaskReply {
    if !routes.is_empty() {
        // A task that is only busy must not release its successors from the check.
        let passes = |check| async move {
            match timeout(SERVING_TIMEOUT, status(host, id, check, SERVING_TIMEOUT * 2)).await {
                Ok(Ok(status)) => (status < 500, u32::from(status)),
                Ok(Err(_)) => (false, 0),
                Err(_) => (true, 0),
            }
        };
        let (passed, statuses) = join_all(Vec::from_iter(routes.iter().map(passes))).await.into_iter().unzip();
        return pb::CheckTaskReply { passed, statuses };
    }
    let container = containers::id(id);
    let has_passed = match host.runtime().status(&container).map(|status| status.probe) {
        Ok(Some(probe)) => run_command(host.runtime(), &container, probe.args, probe.timeout).await.is_ok(),
        Ok(None) => true,
        Err(_) => false,
    };
    pb::CheckTaskReply { passed: vec![has_passed], statuses: Vec::new() }
}

/// The samples of this host's proxy. `None` if it has none, or the service has no route.
pub(crate) async fn samples(host: &Host, service: ServiceId) -> Option<Vec<pb::AnswerSample>> {
    let assignment = host.assignment();
    let row = assignment.ingress.get(&service)?;
    let routes = row.routes.as_ref()?;
    let samples = crate::proxy::sample(host.run_dir(), routes.service.as_str()).await?;
    let backends = routes.routes.iter().flat_map(|(_, backends)| backends);
    let backends = BTreeMap::from_iter(backends.filter_map(|it| Some((route_target(&assignment, row, it)?, it))));
    let answers = |TaskAnswers { addr, requests, failures }| {
        let backend = backends.get(&addr)?;
        Some(pb::TaskAnswers { node: backend.node.0, port: backend.port.into(), requests, failures })
    };
    let sample = |Sample { id, tasks }| pb::AnswerSample { id, tasks: tasks.into_iter().filter_map(answers).collect() };
    Some(samples.into_iter().map(sample).collect())
}
