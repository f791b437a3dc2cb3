//! Unlocks this manager's log after a start of the daemon.
//!
//! The key comes from a user of this host (`shoal unlock`), from another manager whose user has just entered it there, or
//! from a program that the configuration file names.

use anyhow::Context as _;
use shoal_common::UnlockKey;
use shoal_manager::unlock;
use shoal_proto::pb::{self, dispatcher_client::DispatcherClient};
use shoal_rt::Expect;
use std::time::Duration;
use tokio::{process::Command, time::timeout};
use tonic::Status;

use super::{Cluster, role::RoleController};

/// How long another manager may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the program may take.
const OUTPUT_TIMEOUT: Duration = Duration::from_secs(30);

impl Cluster {
    /// Waits until this host is a manager, or cannot be one for another reason.
    pub(crate) async fn unlock(&self, key: UnlockKey) -> Result<(), Status> {
        let handle = self.handle();
        if handle.manager().is_ok() {
            return Err(Status::failed_precondition("this manager is not locked"));
        }
        let (dir, with) = (self.config().raft_dir(), key.clone());
        let fits = tokio::task::spawn_blocking(move || unlock(&dir, &with)).await;
        let fits = fits.map_err(|error| Status::internal(error.to_string()))?;
        if !fits
            .map_err(|error| Status::failed_precondition(format!("cannot read a Raft log on this host: {error}")))?
        {
            return Err(Status::permission_denied(
                "the key does not fit this manager's log: if the unlock key was rotated while this manager was down, use the previous one",
            ));
        }
        let attempt = async || {
            handle.set_fault(None);
            handle.set_unlocked(key.clone());
            handle.settled().await;
            handle.manager().map(drop)
        };
        // The first failure may come from an attempt that began before the key was known, so try twice.
        if attempt().await.is_ok() { Ok(()) } else { attempt().await }
    }
}

impl RoleController {
    /// Tries to unlock the log with a key from another manager or from `unlock-command`. Returns whether that worked.
    pub(super) async fn is_unlocked(&self) -> bool {
        let key = match self.offered().await {
            Some(key) => Some(key),
            None => self.printed().await.unwrap_or_else(|error| {
                tracing::warn!(error = format!("{error:#}"), "unlock-command did not print a key");
                None
            }),
        };
        let Some(key) = key else { return false };
        let dir = self.config.raft_dir();
        tokio::task::spawn_blocking(move || unlock(&dir, &key)).await.is_ok_and(|fits| fits.unwrap_or(false))
    }

    async fn offered(&self) -> Option<UnlockKey> {
        for (node, addr) in self.agent.managers() {
            let asked = async {
                let channel = shoal_rt::connect(addr, Expect::Node(node), &self.credentials).await.ok()?;
                let asked = pb::OfferedUnlockKeyRequest {};
                DispatcherClient::new(channel).offered_unlock_key(asked).await.ok()?.into_inner().key.parse().ok()
            };
            if let Ok(Some(key)) = timeout(ANSWER_TIMEOUT, asked).await {
                return Some(key);
            }
        }
        None
    }

    async fn printed(&self) -> anyhow::Result<Option<UnlockKey>> {
        let Some(command) = &self.config.unlock_command else { return Ok(None) };
        let output = Command::new("sh").arg("-c").arg(command).kill_on_drop(true).output();
        let output = timeout(OUTPUT_TIMEOUT, output).await.context("it takes too long")??;
        anyhow::ensure!(output.status.success(), "it ended with {}", output.status);
        Ok(Some(String::from_utf8_lossy(&output.stdout).parse()?))
    }
}
