//! The `NodeContainers` service of a host: exec, attach, logs, signals and statistics of its containers.

mod copies;
mod describe;
mod port;
mod process;

use futures::{StreamExt, stream::BoxStream};
use shoal_common::{
    Invalid, NetworkId, WorkloadId, chain,
    node::Role,
    service::{Backing, VolumeName, VolumeOptions},
    signal,
};
use shoal_proto::pb::{self, node_containers_server};
use shoal_rt::{Boxed, Peer};
use shoal_runtime::{ContainerState, Error, ExecConfig};
use tonic::{Request, Response, Status, Streaming};

use super::logs;
use crate::{Host, containers, volumes};

/// Who may call the service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Access {
    /// Everybody who can open the host's own socket.
    Local,
    /// Peers whose certificate says that they are managers.
    Managers,
}

/// The service for the host's local socket, which checks no certificate.
pub fn local_containers_service(host: Host) -> Boxed<node_containers_server::NodeContainersServer<Sessions>> {
    Boxed::new(node_containers_server::NodeContainersServer::new(Sessions { host, access: Access::Local }))
}

/// The service for the network, which admits only managers.
pub fn containers_service(host: Host) -> Boxed<node_containers_server::NodeContainersServer<Sessions>> {
    Boxed::new(node_containers_server::NodeContainersServer::new(Sessions { host, access: Access::Managers }))
}

#[derive(Debug)]
pub struct Sessions {
    host: Host,
    access: Access,
}

impl Sessions {
    fn check<T>(&self, request: &Request<T>) -> Result<(), Status> {
        match (self.access, request.extensions().get::<Peer>().and_then(|p| p.identity)) {
            (Access::Local, _) => Ok(()),
            (Access::Managers, Some(peer)) if peer.role == Role::Manager => Ok(()),
            (Access::Managers, Some(peer)) => Err(Status::permission_denied(format!("{} is not a manager", peer.node))),
            (Access::Managers, None) => Err(Status::unauthenticated("the certificate of a manager is required")),
        }
    }
}

fn refused(error: impl Into<Error>) -> Status {
    let error = error.into();
    let text = chain(&error);
    match error {
        Error::NoSuchContainer(_) | Error::Image(shoal_image::Error::NoSuchImage(_)) | Error::NoSuchVolume(_) => {
            Status::not_found(text)
        }
        Error::VolumeChanged(_) => Status::aborted(text),
        _ => Status::failed_precondition(text),
    }
}

/// A process with its PID on this host, and its command line.
fn process_of(pid: i32) -> pb::Process {
    // A process that has just ended has no command line.
    let command = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let command = String::from_utf8_lossy(&command).replace('\0', " ").trim().to_owned();
    pb::Process { pid, command }
}

type Output = BoxStream<'static, Result<pb::ProcessOutput, Status>>;

#[tonic::async_trait]
impl node_containers_server::NodeContainers for Sessions {
    type ExecStream = Output;
    type AttachStream = Output;
    type ForwardPortStream = port::Output;
    type ContainerLogsStream = BoxStream<'static, Result<pb::TaskLogsReply, Status>>;

    async fn exec(&self, request: Request<Streaming<pb::ExecInput>>) -> Result<Response<Output>, Status> {
        self.check(&request)?;
        let mut inputs = request.into_inner();
        let first = inputs.message().await?.unwrap_or_default();
        let start = first
            .start
            .ok_or_else(|| Status::invalid_argument("the first message of the stream must be a start request"))?;
        let id = containers::id(WorkloadId(start.container));
        let config = ExecConfig {
            args: start.args,
            env: start.env,
            workdir: start.workdir,
            user: start.user,
            tty: start.tty,
            size: first.resize.map(process::as_size),
            stdin: start.stdin,
            privileged: start.privileged,
            time_limit: None,
        };
        let runtime = self.host.runtime();
        let one = |message| Ok(Response::new(futures::stream::iter([Ok(message)]).boxed()));
        let started = match start.detached {
            true => runtime.exec_detached(&id, config).await.map(|()| None),
            false => runtime.exec(&id, config).await.map(Some),
        };
        match started {
            Ok(Some(session)) => {
                let inputs = inputs.map(|input| input.map(Into::into)).boxed();
                Ok(Response::new(process::serve(async { Ok(session) }, inputs)))
            }
            Ok(None) => one(process::ready()),
            Err(error @ Error::Exec { .. }) => one(process::unstarted(&error)),
            Err(error) => Err(refused(error)),
        }
    }

    async fn attach(&self, request: Request<Streaming<pb::AttachInput>>) -> Result<Response<Output>, Status> {
        self.check(&request)?;
        let mut inputs = request.into_inner();
        let first = inputs.message().await?.unwrap_or_default();
        let (container, size) = (WorkloadId(first.container), first.resize.map(process::as_size));
        let inputs = process::until_silent(inputs.boxed(), self.host.waiting().enter(container));
        match self.host.runtime().attach(&containers::id(container)).await {
            Ok(session) => Ok(Response::new(process::serve(async { Ok(session) }, inputs))),
            // A client attaches first and starts the container afterwards, so wait for that start.
            Err(Error::NoSuchContainer(_) | Error::NotRunning(_)) => {
                let waiter = self.host.waiting().wait(container, size);
                let started = async move {
                    waiter.await.map_err(|_| Status::failed_precondition(format!("{container} was not started")))
                };
                Ok(Response::new(process::serve(started, inputs)))
            }
            Err(error) => Err(refused(error)),
        }
    }

    async fn forward_port(&self, request: Request<Streaming<pb::PortInput>>) -> Result<Response<port::Output>, Status> {
        self.check(&request)?;
        port::forward(&self.host, request.into_inner()).await.map(Response::new)
    }

    async fn container_logs(
        &self,
        request: Request<pb::TaskLogsRequest>,
    ) -> Result<Response<Self::ContainerLogsStream>, Status> {
        self.check(&request)?;
        logs::read(&self.host, request.into_inner()).map(Response::new)
    }

    async fn signal(&self, request: Request<pb::SignalRequest>) -> Result<Response<pb::SignalReply>, Status> {
        self.check(&request)?;
        let asked = request.into_inner();
        let bad = || Invalid::new("signal", &asked.signal, "a number or a name such as SIGHUP");
        let signal = signal::number(&asked.signal).ok_or_else(|| Status::invalid_argument(bad().to_string()))?;
        self.host.runtime().kill(&containers::id(WorkloadId(asked.container)), signal).await.map_err(refused)?;
        Ok(Response::new(pb::SignalReply {}))
    }

    async fn pause(&self, request: Request<pb::PauseRequest>) -> Result<Response<pb::PauseReply>, Status> {
        self.check(&request)?;
        let pb::PauseRequest { container, paused } = request.into_inner();
        self.host.runtime().pause(&containers::id(WorkloadId(container)), paused).await.map_err(refused)?;
        Ok(Response::new(pb::PauseReply {}))
    }

    async fn stats(&self, request: Request<pb::StatsRequest>) -> Result<Response<pb::StatsReply>, Status> {
        self.check(&request)?;
        let mut all = Vec::new();
        for container in request.into_inner().containers {
            let id = containers::id(WorkloadId(container));
            let stats = match self.host.runtime().stats(&id).await {
                Ok(stats) => stats,
                // The container has ended since the client listed it.
                Err(Error::NotRunning(_)) => continue,
                Err(error) => return Err(refused(error)),
            };
            let pid = match self.host.runtime().status(&id).map(|status| status.state) {
                Ok(ContainerState::Running { pid, .. }) => pid,
                Ok(ContainerState::Created | ContainerState::Exited(_)) | Err(_) => continue,
            };
            let processes = self.host.runtime().processes(&id).await.unwrap_or_default();
            all.push(pb::ContainerStats {
                container,
                cpu_nanos: stats.cpu_nanos,
                memory_bytes: stats.memory_bytes,
                memory_limit_bytes: stats.memory_limit_bytes.unwrap_or(0),
                pids: stats.pids,
                processes: processes.into_iter().map(process_of).collect(),
                pid,
                netns: self.host.runtime().netns(&id).unwrap_or_default().display().to_string(),
            });
        }
        let at = nix::time::clock_gettime(nix::time::ClockId::CLOCK_MONOTONIC)
            .unwrap_or(nix::sys::time::TimeSpec::new(0, 0));
        let at_nanos = std::time::Duration::from(at).as_nanos();
        Ok(Response::new(pb::StatsReply { containers: all, at_nanos: u64::try_from(at_nanos).unwrap_or(u64::MAX) }))
    }

    async fn check_network(
        &self,
        request: Request<pb::CheckNetworkRequest>,
    ) -> Result<Response<pb::CheckNetworkReply>, Status> {
        self.check(&request)?;
        match self.host.checks().ask(NetworkId(request.into_inner().network)).await {
            Some(Ok(checked)) => Ok(Response::new(pb::CheckNetworkReply {
                generation: checked.generation.0,
                differences: checked.differences,
                vxlan: checked.vxlan,
            })),
            Some(Err(why)) => Err(Status::unavailable(why)),
            None => Err(Status::failed_precondition("this host is in no cluster")),
        }
    }

    async fn list_volumes(
        &self,
        request: Request<pb::ListVolumesRequest>,
    ) -> Result<Response<pb::ListVolumesReply>, Status> {
        self.check(&request)?;
        let asked = request.into_inner().volumes;
        let mut volumes = volumes::list(&self.host).await.map_err(refused)?;
        if let Some(none) = asked.iter().find(|name| volumes.iter().all(|volume| volume.name != **name)) {
            return Err(refused(Error::NoSuchVolume(none.clone())));
        }
        volumes.retain(|volume| asked.is_empty() || asked.contains(&volume.name));
        Ok(Response::new(pb::ListVolumesReply { volumes }))
    }

    async fn create_volume(
        &self,
        request: Request<pb::CreateVolumeRequest>,
    ) -> Result<Response<pb::CreateVolumeReply>, Status> {
        self.check(&request)?;
        let asked = request.into_inner();
        let wrong = |e: Invalid| Status::invalid_argument(e.to_string());
        let name: VolumeName = asked.name.parse().map_err(wrong)?;
        let backing = Backing::of_options(&asked.options).map_err(|e| wrong(e.at("opt")))?;
        let options = VolumeOptions { backing, labels: asked.labels, ..VolumeOptions::default() };
        self.host.runtime().create_volume(name.as_str(), options).await.map_err(refused)?;
        Ok(Response::new(pb::CreateVolumeReply {}))
    }

    async fn remove_volume(
        &self,
        request: Request<pb::RemoveVolumeRequest>,
    ) -> Result<Response<pb::RemoveVolumeReply>, Status> {
        self.check(&request)?;
        let pb::RemoveVolumeRequest { name, is_moved } = request.into_inner();
        volumes::remove(&self.host, &name, is_moved).await.map_err(refused)?;
        Ok(Response::new(pb::RemoveVolumeReply {}))
    }

    async fn merge_files(
        &self,
        request: Request<pb::MergeFilesRequest>,
    ) -> Result<Response<pb::MergeFilesReply>, Status> {
        self.check(&request)?;
        copies::merge(&self.host, request.into_inner()).await.map(Response::new)
    }

    async fn try_merge(&self, request: Request<pb::TryMergeRequest>) -> Result<Response<pb::TryMergeReply>, Status> {
        self.check(&request)?;
        copies::try_merge(&self.host, request.into_inner()).await.map(Response::new)
    }

    async fn examine_volume(
        &self,
        request: Request<pb::ExamineVolumeRequest>,
    ) -> Result<Response<pb::ExamineVolumeReply>, Status> {
        self.check(&request)?;
        copies::examine(&self.host, request.into_inner()).await.map(Response::new).map_err(refused)
    }

    async fn file_versions(
        &self,
        request: Request<pb::FileVersionsRequest>,
    ) -> Result<Response<pb::FileVersionsReply>, Status> {
        self.check(&request)?;
        copies::versions(&self.host, request.into_inner()).await.map(Response::new).map_err(refused)
    }

    async fn inspect_image(
        &self,
        request: Request<pb::InspectImageRequest>,
    ) -> Result<Response<pb::InspectImageReply>, Status> {
        self.check(&request)?;
        let reference = request.into_inner().reference;
        let image = self.host.runtime().images().inspect(&reference).map_err(refused)?;
        Ok(Response::new(describe::image(self.host.runtime().images(), image, reference)))
    }

    async fn describe_containers(
        &self,
        request: Request<pb::DescribeContainersRequest>,
    ) -> Result<Response<pb::DescribeContainersReply>, Status> {
        self.check(&request)?;
        let asked = request.into_inner().containers;
        let (assignment, host) = (self.host.assignment(), self.host.clone());
        // Describing a container reads and parses a file, which blocks.
        let described = tokio::task::spawn_blocking(move || {
            asked.into_iter().map(|asked| describe::container(&host, &assignment, asked)).collect()
        });
        let containers = described.await.map_err(|e| Status::internal(format!("cannot describe containers: {e}")))?;
        Ok(Response::new(pb::DescribeContainersReply { containers }))
    }
}
