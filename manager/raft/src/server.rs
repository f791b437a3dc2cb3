//! Answers messages of other members. The sender needs a manager's certificate. But a certificate can be out of date,
//! so a removed node is refused by every member that knows of the removal, and requests to a leader need a sender that
//! the leader knows as a manager. For Raft's own messages see [`crate::sender`].

use futures::{Stream, StreamExt as _, stream::BoxStream};
use openraft::raft::{TransferLeaderRequest, VoteRequest};
use serde::{Serialize, de::DeserializeOwned};
use shoal_common::{NodeId, node::Role};
use shoal_proto::pb::{
    RaftMessage, ReadIndexReply, ReadIndexRequest,
    raft_server::{Raft as RaftService, RaftServer},
};
use shoal_rt::{Boxed, Peer};
use std::{io, sync::Arc, time::Duration};
use tonic::{Request, Response, Status, Streaming};

use crate::{
    appended::{Append, Appended},
    codec,
    consensus::Consensus,
    error::{LeaderError, fits},
    rt,
    sender::Sender,
    store::snapshot::Snapshot,
    transport::{Kind, MAX_MESSAGE_BYTES},
    types::{Announced, Logged, TypeConfig},
};

/// How long to wait for the next piece of a snapshot. Meanwhile, no other manager can send one.
const PIECE_TIMEOUT: Duration = Duration::from_secs(20);

/// The member that runs on this host now, or the reason why there is none.
pub type Member = Arc<dyn Fn() -> Result<Consensus, String> + Send + Sync>;

pub struct Server {
    member: Member,
}

impl std::fmt::Debug for Server {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Server").finish_non_exhaustive()
    }
}

/// The gRPC service to add to the daemon's server.
pub fn service(member: Member) -> Boxed<RaftServer<Server>> {
    Boxed::new(
        RaftServer::new(Server { member })
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES),
    )
}

impl Server {
    fn member<T>(&self, request: &Request<T>) -> Result<(Consensus, NodeId), Status> {
        let node = sender(request)?;
        let member = (self.member)().map_err(Status::unavailable)?;
        Ok((member, node))
    }

    async fn reply(&self, kind: Kind, request: Request<RaftMessage>) -> Result<Response<RaftMessage>, Status> {
        let (member, from) = self.member(&request)?;
        let payload = answer(&member, from, kind, &request.into_inner().payload).await?;
        Ok(Response::new(RaftMessage { payload }))
    }
}

/// The node of the peer's certificate, which has to be a manager's.
fn sender<T>(request: &Request<T>) -> Result<NodeId, Status> {
    let peer = request.extensions().get::<Peer>().and_then(|p| p.identity);
    let manager = peer.filter(|p| p.role == Role::Manager);
    Ok(manager.ok_or_else(|| Status::permission_denied("only managers may send Raft messages"))?.node)
}

/// Refuses nodes that were removed.
fn hear(member: &Consensus, from: NodeId) -> Result<(), Status> {
    if member.state().borrow().was_removed(from) {
        return Err(Status::permission_denied(format!("{from} was removed from the cluster")));
    }
    Ok(())
}

/// Checks the sender of one of Raft's own messages.
fn hear_raft(member: &Consensus, from: NodeId) -> Result<Sender, Status> {
    member.check_history()?;
    hear(member, from)?;
    let state = member.state();
    let is_worker = state.borrow().nodes.get(&from).is_some_and(|n| n.role == Role::Worker);
    let sender =
        Sender { node: from, in_group: member.is_in_group(from), is_worker, led_since: member.led_since(from) };
    sender.is_heard(member.lease())?;
    Ok(sender)
}

/// Checks the sender of a request to the leader, whose state is the newest.
fn hear_as_leader(member: &Consensus, from: NodeId) -> Result<(), Status> {
    hear(member, from)?;
    // A follower refuses the request later, with an error that makes the sender look for the leader.
    if member.leadership().borrow().is_self && !member.state().borrow().is_manager(from) {
        return Err(Status::permission_denied(format!("{from} is not a manager any more")));
    }
    Ok(())
}

/// This member's answer to a request.
pub(crate) async fn answer(member: &Consensus, from: NodeId, kind: Kind, payload: &[u8]) -> Result<Vec<u8>, Status> {
    let raft = member.raft();
    let failed = |e: &dyn std::fmt::Display| Status::unavailable(e.to_string());
    match kind {
        Kind::AppendEntries => {
            let append: Append = decode(payload)?;
            // A member that was reverted to the time when it was alone may have used the sender's id for something else since.
            if let Some(history) = append.history.as_ref().filter(|_| member.is_alone() || hear(member, from).is_ok()) {
                member.compare_timelines(history);
            }
            hear_raft(member, from)?.may_claim(&append.vote, member.term())?;
            member.compare_entries(&append).await;
            member.check_history()?;
            let (last, is_stalled) = (append.last(), append.is_stalled);
            let result = raft.append_entries(append.into_request()).await.map_err(|e| failed(&e))?;
            member.heard(from, is_stalled);
            encode(&Appended::of(result, last))
        }
        Kind::Vote | Kind::PreVote => {
            let sender = hear_raft(member, from)?;
            let asked: VoteRequest<TypeConfig> = decode(payload)?;
            sender.may_claim(&asked.vote, member.term())?;
            let answer = if kind == Kind::Vote { raft.vote(asked).await } else { raft.pre_vote(asked).await };
            encode(&answer.map_err(|e| failed(&e))?)
        }
        Kind::TransferLeader => {
            let sender = hear_raft(member, from)?;
            let asked: TransferLeaderRequest<TypeConfig> = decode(payload)?;
            sender.may_claim(asked.from_leader(), member.term())?;
            encode(&raft.handle_transfer_leader(asked).await.map_err(|e| failed(&e))?)
        }
        Kind::Propose => {
            hear_as_leader(member, from)?;
            fits(payload).map_err(|e| Status::invalid_argument(e.to_string()))?;
            encode(&member.propose_as_leader(decode::<Logged>(payload)?).await.map_err(refusal)?)
        }
    }
}

pub(crate) async fn read_index(member: &Consensus, from: NodeId) -> Result<ReadIndexReply, Status> {
    hear_as_leader(member, from)?;
    let index = member.read_index_as_leader().await.map_err(refusal)?;
    let faults = member.faults().into_iter().map(|(node, why)| (node.0, why)).collect();
    let held = member.held().into_iter().map(|(node, held)| (node.0, held.0)).collect();
    Ok(ReadIndexReply { index, faults, held })
}

/// Installs a snapshot that arrives in pieces. The first piece announces it; the others go to the disk as they arrive.
pub(crate) async fn install_snapshot<S>(member: &Consensus, from: NodeId, mut pieces: S) -> Result<Vec<u8>, Status>
where
    S: Stream<Item = Result<Vec<u8>, Status>> + Send + Unpin,
{
    let sender = hear_raft(member, from)?;
    let Some(head) = pieces.next().await else {
        return Err(Status::invalid_argument("the stream ended before its first message"));
    };
    let Announced { vote, meta, sha256, after } = decode(&head?)?;
    sender.may_claim(&vote, member.term())?;
    member.compare_snapshot(meta.last_log_id);
    member.check_history()?;
    let (disk, snapshots) = (member.disk().clone(), member.snapshots().clone());
    let failed = |e: io::Error| match e.kind() {
        io::ErrorKind::InvalidData | io::ErrorKind::FileTooLarge => Status::invalid_argument(e.to_string()),
        _other => Status::unavailable(e.to_string()),
    };
    let Some(after) = after else { return encode(&snapshots.held_of(sha256)) };
    let mut receiving = disk.blocking(move || snapshots.receive(sha256, after)).await.map_err(failed)?;
    let late = |_| Status::deadline_exceeded(format!("no piece of the snapshot came within {PIECE_TIMEOUT:?}"));
    while let Some(piece) = rt::timeout(PIECE_TIMEOUT, pieces.next()).await.map_err(late)? {
        let piece = piece?;
        receiving = disk
            .blocking(move || {
                receiving.push(&piece)?;
                Ok(receiving)
            })
            .await
            .map_err(failed)?;
    }
    let snapshot = disk.blocking(move || receiving.finish()).await.map_err(failed)?;
    let answer = member.raft().install_full_snapshot(vote, Snapshot { meta, snapshot }).await;
    encode(&answer.map_err(|e| Status::unavailable(e.to_string()))?)
}

fn decode<T: DeserializeOwned>(payload: &[u8]) -> Result<T, Status> {
    codec::decode(payload).map_err(|e| Status::invalid_argument(e.to_string()))
}

fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>, Status> {
    codec::encode(value).map_err(|e| Status::internal(e.to_string()))
}

#[tonic::async_trait]
impl RaftService for Server {
    type AppendEntriesStream = BoxStream<'static, Result<RaftMessage, Status>>;

    async fn append_entries(
        &self,
        request: Request<Streaming<RaftMessage>>,
    ) -> Result<Response<Self::AppendEntriesStream>, Status> {
        let (member, from) = self.member(&request)?;
        // End the stream with the member: the host may leave and join another cluster, and an idle stream would delay
        // the end of the server.
        let ended = member.ended();
        let answers = request.into_inner().then(move |message| {
            let member = member.clone();
            async move {
                let payload = answer(&member, from, Kind::AppendEntries, &message?.payload).await?;
                Ok(RaftMessage { payload })
            }
        });
        let answers = answers.take_until(ended);
        Ok(Response::new(answers.boxed()))
    }

    async fn vote(&self, request: Request<RaftMessage>) -> Result<Response<RaftMessage>, Status> {
        self.reply(Kind::Vote, request).await
    }

    async fn pre_vote(&self, request: Request<RaftMessage>) -> Result<Response<RaftMessage>, Status> {
        self.reply(Kind::PreVote, request).await
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<RaftMessage>>,
    ) -> Result<Response<RaftMessage>, Status> {
        let (member, from) = self.member(&request)?;
        let pieces = request.into_inner().map(|piece| piece.map(|piece| piece.payload));
        let payload = install_snapshot(&member, from, pieces).await?;
        Ok(Response::new(RaftMessage { payload }))
    }

    async fn transfer_leader(&self, request: Request<RaftMessage>) -> Result<Response<RaftMessage>, Status> {
        self.reply(Kind::TransferLeader, request).await
    }

    async fn propose(&self, request: Request<RaftMessage>) -> Result<Response<RaftMessage>, Status> {
        self.reply(Kind::Propose, request).await
    }

    async fn read_index(&self, request: Request<ReadIndexRequest>) -> Result<Response<ReadIndexReply>, Status> {
        let (member, from) = self.member(&request)?;
        Ok(Response::new(read_index(&member, from).await?))
    }
}

fn refusal(error: LeaderError) -> Status {
    match error {
        LeaderError::NotLeader => Status::failed_precondition("this manager is not the leader"),
        LeaderError::Unsure(why) => Status::unavailable(why),
    }
}
