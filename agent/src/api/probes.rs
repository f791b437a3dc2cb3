//! The `NodeProbes` service, which does this host's part of a trace or of an update's judgement, and tells its usage
//! and the state of its ports. Only managers may call it ([`shoal_proto::Who`]).

use futures::{
    FutureExt as _, StreamExt as _,
    future::{BoxFuture, join_all, ready},
    stream::{self, BoxStream, FuturesUnordered},
};
use shoal_common::{Invalid, ServiceId, WorkloadId, chain};
use shoal_dns::{OwnWay, RESOLVER_ADDRESS, Way, lookup};
use shoal_kernel::NetNs;
use shoal_proto::pb::{self, node_probes_server};
use shoal_rt::Boxed;
use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};
use tokio::{
    net::{TcpStream, UdpSocket, lookup_host},
    sync::Semaphore,
    time::timeout,
};
use tonic::{Request, Response, Status, Streaming};

use crate::{
    Host,
    network_check::PortQuestion,
    probes::{capture::PacketCapture, health_report::upstream, namespace, release, send::Probe},
};

/// How long a name lookup may take. It is longer than the resolver waits for upstream servers.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);
const CAPTURE_TIMEOUT: Duration = Duration::from_secs(10);
/// How many packet captures may run at a time. Each makes the kernel run a filter on every packet.
const MAX_CAPTURES: usize = 16;
/// How many targets one probe request may have, and how many namespaces one capture may watch.
const MAX: usize = 32;

pub fn probes_service(host: Host) -> Boxed<node_probes_server::NodeProbesServer<Probes>> {
    Boxed::new(node_probes_server::NodeProbesServer::new(Probes {
        host,
        captures: Arc::new(Semaphore::new(MAX_CAPTURES)),
    }))
}

#[derive(Debug)]
pub struct Probes {
    host: Host,
    captures: Arc<Semaphore>,
}

#[derive(Debug)]
struct Inside(NetNs);

impl Way for Inside {
    fn udp(&self, local: SocketAddr) -> BoxFuture<'_, io::Result<UdpSocket>> {
        async move {
            let socket = self.0.udp_socket(local).await?;
            socket.set_nonblocking(true)?;
            UdpSocket::from_std(socket)
        }
        .boxed()
    }

    fn tcp(&self, _: SocketAddr) -> BoxFuture<'_, io::Result<TcpStream>> {
        async { Err(io::ErrorKind::Unsupported.into()) }.boxed()
    }
}

impl Probes {
    fn namespace(&self, workload: u64) -> Result<NetNs, Status> {
        let ns = namespace(&self.host, (workload != 0).then_some(WorkloadId(workload)));
        ns.map_err(|error| Status::failed_precondition(chain(&error)))
    }
}

/// Resolves a name as a container does. The error is the `failure` of the reply.
async fn ask_resolver(ns: NetNs, name: &str) -> Result<Vec<IpAddr>, &'static str> {
    let (way, server) = (Inside(ns), (RESOLVER_ADDRESS, 53).into());
    for is_v6 in [false, true] {
        let addresses = lookup(&way, server, name, is_v6).await.map_err(|_| "silent")?.ok_or("upstream")?;
        if !addresses.is_empty() {
            return Ok(addresses);
        }
    }
    Err("unknown")
}

/// Resolves a name as the host's own programs do. The error is the `failure` of the reply.
async fn ask_libc(name: &str, servers: &[SocketAddr]) -> Result<Vec<IpAddr>, &'static str> {
    if let Ok(found) = lookup_host((name, 0)).await {
        let mut addresses: Vec<IpAddr> = found.map(|at| at.ip()).collect();
        addresses.sort_by_key(IpAddr::is_ipv6);
        return Ok(addresses);
    }
    // The standard library hides the error code of getaddrinfo(3), so ask the name servers whether they work.
    let answers: FuturesUnordered<_> = servers.iter().map(|server| lookup(&OwnWay, *server, name, false)).collect();
    Err(if answers.any(|answer| ready(matches!(answer, Ok(Some(_))))).await { "unknown" } else { "upstream" })
}

#[tonic::async_trait]
impl node_probes_server::NodeProbes for Probes {
    type WitnessStream = BoxStream<'static, Result<pb::WitnessReply, Status>>;

    async fn resolve(&self, request: Request<pb::ResolveRequest>) -> Result<Response<pb::ResolveReply>, Status> {
        let pb::ResolveRequest { workload, name } = request.into_inner();
        let servers = upstream(&self.host).await;
        let found = match workload {
            0 => timeout(RESOLVE_TIMEOUT, ask_libc(&name, &servers)).await.unwrap_or(Err("upstream")),
            _ => {
                timeout(RESOLVE_TIMEOUT, ask_resolver(self.namespace(workload)?, &name)).await.unwrap_or(Err("silent"))
            }
        };
        Ok(Response::new(pb::ResolveReply {
            addresses: found.iter().flatten().map(ToString::to_string).collect(),
            failure: found.err().unwrap_or_default().to_owned(),
            upstream: servers.iter().map(|server| server.ip().to_string()).collect(),
        }))
    }

    async fn witness(
        &self,
        request: Request<Streaming<pb::WitnessRequest>>,
    ) -> Result<Response<Self::WitnessStream>, Status> {
        let mut requests = request.into_inner();
        let asked = requests.message().await?.filter(|asked| asked.networks.len() + asked.workloads.len() <= MAX);
        let asked = asked.ok_or_else(|| Status::invalid_argument(format!("expected at most {MAX} namespaces")))?;
        let permit = Arc::clone(&self.captures).try_acquire_owned();
        let permit = permit.map_err(|_| {
            Status::resource_exhausted(format!("it is already capturing {MAX_CAPTURES} traces, which is the limit"))
        })?;
        let capture = PacketCapture::open(self.host.clone(), asked).await;
        let capture =
            capture.map_err(|error| Status::failed_precondition(format!("it cannot capture packets: {error}")))?;
        let report = async move {
            let _permit = permit;
            Ok(capture.report(timeout(CAPTURE_TIMEOUT, requests.message()).map(drop)).await)
        };
        Ok(Response::new(stream::iter([Ok(pb::WitnessReply::default())]).chain(stream::once(report)).boxed()))
    }

    async fn get_host_usage(&self, request: Request<pb::GetUsageRequest>) -> Result<Response<pb::Usage>, Status> {
        let series = self.host.history().borrow().of(&request.get_ref().service);
        Ok(Response::new(pb::Usage { step_ms: crate::history::STEP.as_secs() * 1000, series, missing_hosts: 0 }))
    }

    async fn check_task(&self, request: Request<pb::CheckTaskRequest>) -> Result<Response<pb::CheckTaskReply>, Status> {
        let pb::CheckTaskRequest { task, routes } = request.into_inner();
        let routes = routes.into_iter().take(MAX).map(TryInto::try_into).collect::<Result<Vec<_>, _>>();
        let routes = routes.map_err(|invalid| Status::invalid_argument(chain(&invalid)))?;
        Ok(Response::new(release::check(&self.host, WorkloadId(task), &routes).await))
    }

    async fn sample_answers(
        &self,
        request: Request<pb::SampleAnswersRequest>,
    ) -> Result<Response<pb::SampleAnswersReply>, Status> {
        let samples = release::samples(&self.host, ServiceId(request.get_ref().service)).await;
        Ok(Response::new(pb::SampleAnswersReply { samples: samples.unwrap_or_default() }))
    }

    async fn try_host_ports(
        &self,
        request: Request<pb::TryHostPortsRequest>,
    ) -> Result<Response<pb::TryHostPortsReply>, Status> {
        let question = |pb::PortQuestion { service, port, is_of_proxy }| {
            Ok(PortQuestion { service: ServiceId(service), port: port.unwrap_or_default().try_into()?, is_of_proxy })
        };
        let questions = request.into_inner().questions.into_iter().map(question).collect::<Result<_, Invalid>>();
        let questions = questions.map_err(|invalid| Status::invalid_argument(chain(&invalid)))?;
        let answers = self.host.checks().try_ports(questions).await;
        let answers = answers.ok_or_else(|| Status::unavailable("it cannot examine its ports"))?;
        Ok(Response::new(pb::TryHostPortsReply { answers }))
    }

    async fn probe(&self, request: Request<pb::ProbeRequest>) -> Result<Response<pb::ProbeReply>, Status> {
        let pb::ProbeRequest { workload, targets } = request.into_inner();
        let probe = |target: &pb::ProbeTarget| {
            let to = SocketAddr::new(target.address.parse().ok()?, target.port.try_into().ok()?);
            let source_port = target.source_port.try_into().ok()?;
            Some(Probe { to, is_udp: target.is_udp, source_port, tries_sizes: target.tries_sizes })
        };
        let probes = targets.iter().map(probe).collect::<Option<Vec<_>>>().filter(|probes| probes.len() <= MAX);
        let probes =
            probes.ok_or_else(|| Status::invalid_argument(format!("expected at most {MAX} addresses with ports")))?;
        let ns = self.namespace(workload)?;
        let results = join_all(probes.into_iter().map(|probe| probe.send(&ns))).await;
        Ok(Response::new(pb::ProbeReply { results }))
    }
}
