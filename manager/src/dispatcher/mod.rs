//! The dispatcher: sends assignments to agents, and receives their heartbeats and reports. Every manager can serve
//! every agent.
//!
//! The cost of a change should depend on its size, and not on that of the cluster. So `feed` wakes only the streams
//! that a change concerns, `assignments` sends differences, `encoded` and `ingress` encode a shared change once, and
//! `pace` batches fast changes. `cargo bench -p shoal-control --bench change` prints what one more replica costs.

mod assignments;
mod backlog;
mod balance;
mod certificates;
mod departure;
mod encoded;
mod feed;
mod files;
pub(crate) mod flows;
mod heard;
mod heartbeats;
mod images;
mod ingress;
mod intake;
mod leases;
pub mod lines;
mod pace;
mod reports;
mod route_files;
mod snapshots;
mod stale;
mod streams;

use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use parking_lot::Mutex;
use shoal_common::{
    Invalid, LogIndex, NodeId, TaskId,
    node::{Availability, Liveness, NodeDescription, Role},
};
use shoal_proto::{
    MAX_ASSIGNMENT_BYTES, parts,
    pb::{
        self,
        dispatcher_server::{Dispatcher, DispatcherServer},
    },
};
use shoal_rt::{Boxed, Tasks, tasks};
use shoal_state::{Command, Node, State};
use std::{
    net::SocketAddr,
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Response, Status, Streaming};

use crate::{
    Manager, ManagerHandle,
    access::OfLostHistory,
    ca::{addresses, tunnels},
    drain,
    others::Others,
    peer,
    propose::{propose, propose_once},
    refused, removed,
};
use assignments::DeltaEncoder;
use feed::{AssignmentVersion, Feed};
use heartbeats::Heartbeats;
use intake::Intake;
use reports::Reports;
use streams::Streams;

pub use heard::Heard;

/// How long a pull waits for the newest state.
const READ_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a call rests when the leader cannot log what it brings.
const STALL_PAUSE: Duration = Duration::from_secs(2);
/// How long the renewal of leases waits for the log. The host waits 5 s for the whole call.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct Dispatch {
    handle: ManagerHandle,
    heard: Heard,
    heartbeats: Heartbeats,
    reports: Reports,
    intake: Intake,
    streams: Arc<Streams>,
    /// The feed of the present manager. Its streams keep it alive.
    feed: Mutex<Weak<Feed>>,
    others: Others,
}

pub fn service(handle: ManagerHandle, heard: Heard, tasks: &Tasks) -> Boxed<DispatcherServer<Dispatch>> {
    let reports = Reports::new(handle.clone(), tasks);
    // The size limits of requests are in `shoal_proto::access`. This limit is for responses, which contain assignments.
    let (intake, feed, others) = Default::default();
    let streams = Arc::clone(&heard.backlog().streams);
    let (shutdown, balancing) = (tasks.shutdown(), balance::run(handle.clone(), Arc::clone(&streams)));
    tasks.forever("balance of agents", async move {
        shutdown.run_until_cancelled(balancing).await;
    });
    let heartbeats = Heartbeats { handle: handle.clone(), heard: heard.clone(), streams: Arc::clone(&streams) };
    Boxed::new(
        DispatcherServer::new(Dispatch { handle, heard, heartbeats, reports, intake, streams, feed, others })
            .max_encoding_message_size(MAX_ASSIGNMENT_BYTES),
    )
}

/// A pull may follow a login or an upload at once, so it prefers the newest state. Without a quorum, it gets the local one.
async fn state_for_a_pull(manager: &crate::Manager) -> Arc<State> {
    let newest = timeout(READ_TIMEOUT, manager.consensus.read()).await.ok().and_then(Result::ok);
    newest.unwrap_or_else(|| manager.consensus.state().borrow().clone())
}

#[tonic::async_trait]
impl Dispatcher for Dispatch {
    type AssignmentsStream = BoxStream<'static, Result<pb::AssignmentsReply, Status>>;
    type HeartbeatsStream = BoxStream<'static, Result<pb::HeartbeatReply, Status>>;

    async fn assignments(
        &self,
        request: Request<pb::AssignmentsRequest>,
    ) -> Result<Response<Self::AssignmentsStream>, Status> {
        let manager = self.handle.manager()?;
        let node = peer::node(&request)?.node;
        let from = peer::address(&request)?;
        let lost = request.extensions().get::<OfLostHistory>().cloned();
        let r = request.into_inner();
        let description: NodeDescription = r
            .description
            .ok_or_else(|| Status::invalid_argument("description: it is missing"))?
            .try_into()
            .map_err(refused::<Invalid>)?;
        let applied = manager.consensus.state().borrow().applied;
        if applied.0 < r.have_generation && lost.is_none() {
            return Err(Status::unavailable(format!(
                "this manager has only applied entry {applied}, but the host has already seen {}",
                r.have_generation
            )));
        }
        let machine = assignments::StreamMachine::new(&description);
        while let Err(status) = describe(&manager, node, from, description.clone()).await {
            // An error would end the session, and with it the host's heartbeats and the renewal of its leases.
            if status.code() != Code::Unavailable || !manager.consensus.is_stalled() {
                return Err(status);
            }
            sleep(STALL_PAUSE).await;
        }
        // The call counts as a heartbeat even if it is refused below, so the host's tasks keep running while it
        // retries.
        self.heartbeats.alive(&manager, node)?;
        if let Some(OfLostHistory(refusal)) = lost {
            return Err(refusal);
        }
        let state = manager.consensus.state().borrow().clone();
        state.admits(&description).map_err(refused)?;
        let (tx, rx) = mpsc::channel(assignments::UNREAD);
        let (handle, open, feed) = (self.handle.clone(), self.streams.open(node, from), self.feed(&manager));
        let held = AssignmentVersion { generation: LogIndex(r.have_generation), digest: r.have_digest };
        let sent = DeltaEncoder::new(held, state.applied);
        tasks::detached("assignments of one agent", async move {
            let conditions = stale::conditions(manager.consensus.state(), node, description.conditions);
            tokio::select! {
                () = conditions => {}
                () = assignments::send(open, machine, sent, feed, handle.vacated(), tx) => {}
            }
        });
        let messages = ReceiverStream::new(rx).flat_map(|message| match message {
            Ok(message) => stream::iter(parts::split(message).into_iter().map(Ok)).left_stream(),
            Err(status) => stream::iter([Err(status)]).right_stream(),
        });
        Ok(Response::new(messages.boxed()))
    }

    async fn heartbeat(&self, request: Request<pb::HeartbeatRequest>) -> Result<Response<pb::HeartbeatReply>, Status> {
        self.heartbeats.answer(peer::node(&request)?.node, request.into_inner()).await.map(Response::new)
    }

    async fn heartbeats(
        &self,
        request: Request<Streaming<pb::HeartbeatRequest>>,
    ) -> Result<Response<Self::HeartbeatsStream>, Status> {
        self.handle.manager()?;
        Ok(Response::new(self.heartbeats.clone().answer_all(peer::node(&request)?.node, request.into_inner())))
    }

    async fn list_checkups(
        &self,
        _: Request<pb::ListCheckupsRequest>,
    ) -> Result<Response<pb::ListCheckupsReply>, Status> {
        let log_fault = self.handle.manager()?.consensus.log_fault().unwrap_or_default().to_owned();
        let unreached = self.handle.unreached().borrow().iter().map(|(node, why)| (node.0, why.clone())).collect();
        Ok(Response::new(pb::ListCheckupsReply {
            checkups: self.handle.health_reports().recent(),
            unreached,
            log_fault,
        }))
    }

    async fn report_status(
        &self,
        request: Request<pb::ReportStatusRequest>,
    ) -> Result<Response<pb::ReportStatusReply>, Status> {
        let manager = self.handle.manager()?;
        let node = peer::node(&request)?.node;
        let _turn = self.intake.begin(node).await?;
        let state = manager.consensus.state().borrow().clone();
        let mut rows = intake::rows(&state, node, request.into_inner())?;
        let has_dropped = manager.consensus.is_stalled() && rows.keep_for_full_log(&state);
        let logged = if rows.is_empty() { Ok(()) } else { self.reports.submit(rows).await };
        if has_dropped || (logged.is_err() && manager.consensus.is_stalled()) {
            // The first heartbeat of a daemon waits for this report.
            self.heard.tell(node);
            sleep(STALL_PAUSE).await;
            return Err(Status::aborted("the leader cannot log its decisions"));
        }
        logged?;
        Ok(Response::new(pb::ReportStatusReply {}))
    }

    async fn leave(&self, request: Request<pb::DepartureRequest>) -> Result<Response<pb::DepartureReply>, Status> {
        let manager = self.handle.manager()?;
        let node = peer::node(&request)?.node;
        let pb::DepartureRequest { gone, spares_jobs } = request.into_inner();
        let running_jobs = if spares_jobs { drain::running_jobs(&manager, node) } else { Vec::new() };
        if !running_jobs.is_empty() {
            return Ok(Response::new(pb::DepartureReply { running_jobs }));
        }
        if gone && is_half_a_member(&manager, node) {
            return forget(&manager, node).await;
        }
        let command =
            if gone { Command::LeaveCluster { node } } else { Command::set_availability(node, Availability::Drain) };
        propose(&manager, command).await?;
        if !gone {
            drain::stop_tasks(&manager, node, drain::Stops::Unmovable).await?;
        }
        Ok(Response::new(pb::DepartureReply::default()))
    }

    async fn await_departure(
        &self,
        request: Request<pb::AwaitDepartureRequest>,
    ) -> Result<Response<pb::AwaitDepartureReply>, Status> {
        self.departed(&self.handle.manager()?, LogIndex(request.into_inner().index)).await;
        Ok(Response::new(pb::AwaitDepartureReply {}))
    }

    async fn await_departure_here(
        &self,
        request: Request<pb::AwaitDepartureRequest>,
    ) -> Result<Response<pb::AwaitDepartureReply>, Status> {
        self.departed_here(&self.handle.manager()?, LogIndex(request.into_inner().index)).await;
        Ok(Response::new(pb::AwaitDepartureReply {}))
    }

    async fn relay_heartbeats(
        &self,
        request: Request<pb::RelayHeartbeatsRequest>,
    ) -> Result<Response<pb::RelayHeartbeatsReply>, Status> {
        let manager = self.handle.manager()?;
        let sender = peer::manager(&request)?.node;
        if !manager.consensus.leadership().borrow().is_self {
            return Err(Status::failed_precondition("this manager does not lead"));
        }
        // The sender may have been demoted since it got its certificate.
        if !manager.consensus.state().borrow().is_manager(sender) {
            return Err(Status::permission_denied(format!("{sender} is not a manager any more")));
        }
        // Its hosts would get old assignments, and no leases. It sends them away when it cannot pass their heartbeats on.
        if manager.consensus.stays_behind(sender) {
            return Err(Status::unavailable(format!("{sender} stays behind the leader")));
        }
        let pb::RelayHeartbeatsRequest { nodes, is_behind, sent } = request.into_inner();
        self.heard.backlog().report(sender, sent.map(LogIndex));
        self.heard.relay(sender, nodes.into_iter().map(NodeId), is_behind);
        Ok(Response::new(pb::RelayHeartbeatsReply {}))
    }

    async fn get_files(&self, request: Request<pb::GetFilesRequest>) -> Result<Response<pb::GetFilesReply>, Status> {
        let manager = self.handle.manager()?;
        let node = peer::node(&request)?.node;
        let task = TaskId(request.into_inner().task);
        let here = manager.consensus.state().borrow().clone();
        let files = match files::of(&here, task, node) {
            // This manager may lag, so try again with the newest state.
            Err(_) => files::of(&*manager.consensus.read().await.map_err(refused)?, task, node)?,
            Ok(files) => files,
        };
        Ok(Response::new(pb::GetFilesReply { files }))
    }

    async fn get_certificates(
        &self,
        request: Request<pb::GetCertificatesRequest>,
    ) -> Result<Response<pb::GetCertificatesReply>, Status> {
        let state = self.handle.manager()?.consensus.state().borrow().clone();
        certificates::after(&state, peer::node(&request)?.node, LogIndex(request.get_ref().after)).map(Response::new)
    }

    async fn get_route_file(
        &self,
        request: Request<pb::GetRouteFileRequest>,
    ) -> Result<Response<pb::GetRouteFileReply>, Status> {
        let state = self.handle.manager()?.consensus.state().borrow().clone();
        route_files::content(&state, peer::node(&request)?.node, request.get_ref()).map(Response::new)
    }

    async fn get_repository(
        &self,
        request: Request<pb::GetRepositoryRequest>,
    ) -> Result<Response<pb::RepositoryAccess>, Status> {
        // A manager that lags could give keys for an order that has been withdrawn.
        let state = self.handle.manager()?.consensus.read().await.map_err(refused)?;
        snapshots::access(&state, peer::node(&request)?.node, request.get_ref()).map(Response::new)
    }

    async fn report_order(
        &self,
        request: Request<pb::ReportOrderRequest>,
    ) -> Result<Response<pb::ReportOrderReply>, Status> {
        let (manager, node) = (self.handle.manager()?, peer::node(&request)?.node);
        let (order, status) = (LogIndex(request.get_ref().order), request.into_inner().try_into());
        let news =
            snapshots::news(&manager.consensus.state().borrow(), node, order, status.map_err(refused::<Invalid>)?);
        if let Some(change) = news {
            propose(&manager, change.into()).await?;
        }
        Ok(Response::new(pb::ReportOrderReply {}))
    }

    async fn get_login(&self, request: Request<pb::GetLoginRequest>) -> Result<Response<pb::GetLoginReply>, Status> {
        let state = state_for_a_pull(&self.handle.manager()?).await;
        Ok(Response::new(files::access(&state, &request.into_inner().registry)))
    }

    async fn find_upload(
        &self,
        request: Request<pb::FindUploadRequest>,
    ) -> Result<Response<pb::FindUploadReply>, Status> {
        let image = request.get_ref().image.parse().map_err(refused::<shoal_common::Invalid>)?;
        let state = state_for_a_pull(&self.handle.manager()?).await;
        Ok(Response::new(pb::FindUploadReply { upload: crate::api::uploads::shown(&state, &image) }))
    }

    async fn find_needed_images(
        &self,
        request: Request<pb::FindNeededImagesRequest>,
    ) -> Result<Response<pb::FindNeededImagesReply>, Status> {
        // This needs the newest state: a manager that lags would not know the newest versions of services.
        let state = self.handle.manager()?.consensus.read().await.map_err(refused)?;
        Ok(Response::new(pb::FindNeededImagesReply { ids: images::needed(&state, request.into_inner().images) }))
    }

    async fn report_talks(
        &self,
        request: Request<pb::ReportTalksRequest>,
    ) -> Result<Response<pb::ReportTalksReply>, Status> {
        let manager = self.handle.manager()?;
        let node = peer::node(&request)?.node;
        // The caller's assignment has come from this member, so its state is new enough.
        let state = manager.consensus.state().borrow().clone();
        if let Some(command) = flows::news(&state, node, request.into_inner())? {
            propose(&manager, command).await?;
        }
        Ok(Response::new(pb::ReportTalksReply {}))
    }

    async fn renew_leases(
        &self,
        request: Request<pb::RenewLeasesRequest>,
    ) -> Result<Response<pb::RenewLeasesReply>, Status> {
        let node = peer::node(&request)?.node;
        let manager = self.handle.manager()?;
        let state = manager.consensus.read().await.map_err(refused)?;
        let changes = leases::accepted(&state, node, request.get_ref());
        if !changes.is_empty() {
            // After a failure, the host's next request says the same. The renewals must not fail with it.
            drop(timeout(ACCEPT_TIMEOUT, propose(&manager, Command::Orchestrate { changes })).await);
        }
        Ok(Response::new(leases::renew(&state, node, request.get_ref())))
    }

    async fn announce_restart(
        &self,
        request: Request<pb::AnnounceRestartRequest>,
    ) -> Result<Response<pb::AnnounceRestartReply>, Status> {
        let manager = self.handle.manager()?;
        let node = peer::node(&request)?.node;
        propose(&manager, Command::AnnounceRestart { node }).await?;
        Ok(Response::new(pb::AnnounceRestartReply {}))
    }

    async fn offered_unlock_key(
        &self,
        _: Request<pb::OfferedUnlockKeyRequest>,
    ) -> Result<Response<pb::OfferedUnlockKeyReply>, Status> {
        let key = self.handle.offered_key().map(|key| key.to_string()).unwrap_or_default();
        Ok(Response::new(pb::OfferedUnlockKeyReply { key }))
    }

    async fn get_epoch(&self, request: Request<pb::GetEpochRequest>) -> Result<Response<pb::GetEpochReply>, Status> {
        let node = peer::node(&request)?.node;
        let manager = self.handle.manager()?;
        let state = manager.consensus.state().borrow().clone();
        let (epoch, is_member) = (state.applied.epoch(), state.nodes.contains_key(&node));
        let asks = request.get_ref().continues && is_member && peer::manager(&request).is_ok();
        let refused = asks.then(|| self.handle.succession().grant(manager.node, node, epoch).err()).flatten();
        let (continued_by, lacks_quorum) = (refused.map_or(0, |by| by.0), !manager.consensus.is_led());
        Ok(Response::new(pb::GetEpochReply { epoch: epoch.0, is_member, continued_by, lacks_quorum }))
    }
}

impl Dispatch {
    /// Returns the feed that the streams of this manager share, and creates it if there is none.
    fn feed(&self, manager: &Manager) -> Arc<Feed> {
        let states = manager.consensus.state();
        let mut current = self.feed.lock();
        if let Some(feed) = current.upgrade().filter(|feed| feed.is_of(&states)) {
            return feed;
        }
        let feed = Arc::new(Feed::new(states));
        *current = Arc::downgrade(&feed);
        tasks::detached("states for streams of assignments", Arc::clone(&feed).run(Arc::clone(&self.streams)));
        feed
    }
}

/// Whether the node is a manager that never became a voter, or a host that has never had a session. When it leaves, it is removed
/// at once.
fn is_half_a_member(manager: &Manager, node: NodeId) -> bool {
    let votes = manager.consensus.leadership().borrow().voters.contains(&node);
    let is_new =
        |it: &Node| it.role == Role::Manager || (it.liveness == Liveness::Unknown && it.liveness_since == it.joined);
    manager.consensus.state().borrow().nodes.get(&node).is_some_and(is_new) && !votes
}

async fn forget(manager: &Manager, node: NodeId) -> Result<Response<pb::DepartureReply>, Status> {
    let demote = Command::set_role(node, Role::Worker);
    for command in [demote, Command::LeaveCluster { node }, Command::RemoveNode { node, force: true }] {
        // A proposal is repeated if its answer is lost. Without a request id, the second one would not find the node.
        propose_once(manager, command).await?;
    }
    Ok(Response::new(pb::DepartureReply::default()))
}

/// Updates the node's description in the state. That also ends a restart that the node has announced.
async fn describe(
    manager: &Manager,
    node: NodeId,
    from: SocketAddr,
    description: NodeDescription,
) -> Result<(), Status> {
    let mut state = manager.consensus.state().borrow().clone();
    if !state.nodes.contains_key(&node) {
        // The node may have just joined, and not be applied here yet.
        state = manager.consensus.read().await.map_err(refused)?;
    }
    let known = state.nodes.get(&node).ok_or_else(|| removed(node))?;
    let description = tunnels::of_session(known, from.ip(), description);
    if known.description == description && known.restarts.is_none() {
        return Ok(());
    }
    addresses::check(&state, Some(node), from.ip(), &description).map_err(refused)?;
    drop(state);
    propose(manager, Command::DescribeNode { node, description }).await?;
    let state = manager.consensus.state().borrow().clone();
    for (_, link) in state.overlapped_links().into_iter().filter(|(of, _)| *of == node) {
        tracing::warn!(
            %node,
            %link,
            "networks may overlap this link of a host: avoiding it would leave less than half of an address pool"
        );
    }
    Ok(())
}
