//! How a manager gives up its role.

use shoal_common::node::Role;
use shoal_rt::clock;
use shoal_state::{Command, Proposal, RequestId};

use tonic::Status;

use super::quorum;
use crate::{Manager, refused};

impl Manager {
    /// Whether there are other managers that can demote this one. Refuses if they would lose their quorum.
    pub async fn may_step_down(&self) -> Result<bool, Status> {
        // If there is no quorum now, stepping down makes nothing worse.
        let Ok(state) = self.consensus.read().await else { return Ok(false) };
        quorum::keeps_without(self, &state, self.node).await.map_err(refused)?;
        Ok(state.managers().any(|other| other.id != self.node))
    }

    /// Makes this manager a worker. Once it has left the Raft group, it gets a worker's certificate.
    pub async fn step_down(&self) -> Result<(), String> {
        let command = Command::set_role(self.node, Role::Worker);
        let proposal = Proposal { by: None, at: clock::now(), request: Some(RequestId(rand::random())), command };
        let (_, outcome) = self.consensus.propose(proposal).await.map_err(|e| e.to_string())?;
        outcome.map(drop).map_err(|rejection| rejection.to_string())
    }
}
