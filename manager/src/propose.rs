//! Proposes commands for callers that answer with a gRPC status.

use shoal_rt::clock;
use shoal_state::{Command, Proposal, Reply, RequestId};
use tonic::Status;

use crate::{Manager, refused};

/// Returns once the command is applied. A proposal is repeated if its answer is lost, so it may be applied twice.
pub(crate) async fn propose(manager: &Manager, command: Command) -> Result<Reply, Status> {
    submit(manager, None, command).await
}

/// Like [`propose`], but a repeated proposal gets the first answer and changes nothing.
pub(crate) async fn propose_once(manager: &Manager, command: Command) -> Result<Reply, Status> {
    submit(manager, Some(RequestId(rand::random())), command).await
}

async fn submit(manager: &Manager, request: Option<RequestId>, command: Command) -> Result<Reply, Status> {
    let proposal = Proposal { by: None, at: clock::now(), request, command };
    let (_, outcome) = manager.consensus.propose(proposal).await.map_err(refused)?;
    outcome.map_err(refused)
}
