//! Takes this host out of its cluster, for `shoal leave`.
//!
//! The managers first drain the host, and then mark it as down for good. Only then does the host remove its containers
//! and networks. If no manager answers, it leaves anyway.

use shoal_agent::{Agent, Host};
use shoal_common::{container::Wanted, node::Role};
use shoal_manager::Manager;
use shoal_rt::{Credentials, durable, not_a_manager};
use std::time::Duration;
use tonic::Status;

use super::{
    Cluster,
    departure::{depart, withdraw},
    failed,
    joined::{Joined, Stage},
    kept_log,
    role::remove_dir,
};
use crate::config::Config;

/// How long the other managers may take to demote a manager that leaves.
const STEP_DOWN_TIMEOUT: Duration = Duration::from_secs(15);
/// How many containers a message names.
const MAX_NAMED: usize = 20;

impl Cluster {
    /// Says what only this host has, and what a leave does with it.
    pub(crate) async fn describe_leave(&self, force: bool) -> Vec<String> {
        let active = self.active.lock().await;
        let Some(present) = active.as_ref() else { return Vec::new() };
        // Otherwise the refusal names them.
        let is_allowed = force || self.is_copy() || present.agent.status().removed;
        let files = deleted_containers(&present.agent).filter(|_| is_allowed);
        let state =
            (force && is_only_manager(&present.credentials, &present.agent)).then(|| format!("{ONLY_MANAGER}. {KEPT}"));
        state.into_iter().chain(files).collect()
    }

    /// Returns warnings.
    pub(crate) async fn leave(&self, force: bool) -> Result<Vec<String>, Status> {
        let (credentials, agent) = {
            let active = self.active.lock().await;
            let Some(present) = active.as_ref() else {
                return match self.handle.fault() {
                    None => Err(not_a_manager::status("this host is in no cluster")),
                    Some(fault) if !force => Err(Status::failed_precondition(fault.why)),
                    Some(_) => self.give_up().await.map(|()| Vec::new()),
                };
            };
            (present.credentials.clone(), present.agent.clone())
        };
        let node = credentials.current().node;
        let lives_on = if self.is_copy() {
            if !force && !self.host.runtime().volumes().await.map_err(failed)?.is_empty() {
                return Err(Status::failed_precondition(COPY_HAS_VOLUMES));
            }
            // The managers take this for the end of the copy, and not of the node.
            withdraw(&credentials, &agent, None).await;
            !is_only_manager(&credentials, &agent)
        } else {
            agent.status().removed || self.say_goodbye(&credentials, &agent, force).await?
        };
        let mut active = self.active.lock().await;
        match active.take_if(|present| present.credentials.current().node == node) {
            Some(present) => present.end().await,
            // Another call has completed the leave in the meantime.
            None => return Ok(Vec::new()),
        }
        let kept = match lives_on {
            true => kept_log::remove_unusable(&self.config).map(|()| None),
            false => kept_log::set_aside(&self.config),
        };
        let kept = kept.map_err(failed)?;
        let warnings = Vec::from_iter(kept.as_deref().map(kept_log::warning));
        if self.is_copy() {
            kept_log::renew_volume_ids(&self.host, kept.as_deref()).map_err(failed)?;
        }
        self.clear().await.map(|()| warnings).map_err(failed)
    }

    fn is_copy(&self) -> bool {
        self.host.standing().copied_in().is_some()
    }

    /// Hands this host's duties to others. Returns whether managers have recorded that it is gone, and so have the state.
    async fn say_goodbye(&self, credentials: &Credentials, agent: &Agent, force: bool) -> Result<bool, Status> {
        let (identity, is_alone) = (credentials.current(), is_only_manager(credentials, agent));
        if identity.role == Role::Manager && !force {
            return Err(Status::failed_precondition(match is_alone {
                true => format!("{ONLY_MANAGER}. To end the cluster, leave with --force"),
                false => format!(
                    "this host is a manager: demote it first (shoal node demote {}), or leave with --force, which demotes \
                     it if there is a quorum",
                    identity.node
                ),
            }));
        }
        if !force {
            self.host().check_unclaimed().map_err(Status::failed_precondition)?;
            if let Some(loss) = deleted_containers(agent) {
                let remedy = "copy what you need, and remove them with 'shoal rm --force NAME'; or leave with --force, which also \
                              fails running jobs";
                return Err(Status::failed_precondition(format!("{loss}; {remedy}")));
            }
        }
        if let Ok(manager) = self.handle.manager()
            && manager.may_step_down().await?
        {
            self.step_down(&manager, credentials).await;
        }
        self.set_leaving(true).await;
        // The others may have left in the meantime. Only a manager that has been demoted knows that another has the state.
        let own = self.handle.manager().ok().filter(|_| credentials.current().role == Role::Manager);
        let own = own.map(|manager| manager.consensus.state().borrow().clone());
        let is_last = own.as_ref().is_some_and(|state| state.managers().all(|it| it.id == identity.node));
        let is_demoted = own.is_none_or(|state| !state.is_manager(identity.node));
        if is_alone || is_last {
            return Ok(false);
        }
        let departed = depart(credentials, agent, force).await;
        if departed.is_err() {
            self.set_leaving(false).await;
        }
        Ok(departed? && is_demoted)
    }

    async fn set_leaving(&self, is_leaving: bool) {
        if let Some(present) = self.active.lock().await.as_mut() {
            present.is_leaving = is_leaving;
        }
    }

    /// Demotes this manager before it leaves. A manager that just disappears stays a voter: with two managers, the other
    /// one would never have a majority again.
    async fn step_down(&self, manager: &Manager, credentials: &Credentials) {
        let stepped = async {
            manager.step_down().await?;
            // The certificate changes to a worker's once the other managers have removed this one from Raft.
            let mut now = credentials.changes();
            now.wait_for(|identity| identity.role == Role::Worker).await.map(drop).map_err(|e| e.to_string())
        };
        let why = match tokio::time::timeout(STEP_DOWN_TIMEOUT, stepped).await {
            Ok(Ok(())) => return,
            Ok(Err(why)) => why,
            Err(_) => format!("timed out after {STEP_DOWN_TIMEOUT:?}"),
        };
        tracing::warn!(why, "this manager leaves, but the others have not demoted it");
    }

    /// Removes everything that makes this host a member. After a crash, the next start of the daemon continues with it.
    pub(super) async fn clear(&self) -> anyhow::Result<()> {
        self.handle.set_member(false);
        erase(&self.config, &self.host).await?;
        // Clear the fault: it was about the log that was just removed.
        self.handle.set_fault(None);
        Ok(())
    }

    /// Removes the membership of a host that has lost its identity, and moves its log aside.
    async fn give_up(&self) -> Result<(), Status> {
        let dir = self.config.raft_dir();
        if dir.exists() {
            let aside = durable::set_aside(&dir).map_err(failed)?;
            tracing::warn!(kept = %aside.display(), "moved this host's Raft log aside");
        }
        self.clear().await.map_err(failed)
    }
}

pub(super) const ONLY_MANAGER: &str = "this host is the only manager, so only it has the cluster's services, secrets and CA: \
    'shoal backup' saves them";
const COPY_HAS_VOLUMES: &str = "this machine counts as a copy, and has volumes. If they have the newer data, make it the node: \
    shoal node update --machine IP HOST. Otherwise leave with --force: they stay, but no service uses them again";
const KEPT: &str = "A leave sets them aside, and the other hosts are left without a manager";

/// Names the standalone containers. Unlike tasks, they start nowhere else.
fn deleted_containers(agent: &Agent) -> Option<String> {
    let listed = agent.containers()?.containers;
    let standalone = listed.into_iter().filter(|it| it.service == 0 && it.wanted.parse() != Ok(Wanted::Removed));
    let names = Vec::from_iter(standalone.filter_map(|it| Some(it.spec?.name)));
    let (named, others) = names.split_at(names.len().min(MAX_NAMED));
    let more = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
    (!named.is_empty()).then(|| {
        format!("a leave deletes these containers with their files, except for volumes: {}{more}", named.join(", "))
    })
}

pub(super) fn is_only_manager(credentials: &Credentials, agent: &Agent) -> bool {
    let identity = credentials.current();
    identity.role == Role::Manager && agent.managers().keys().all(|node| *node == identity.node)
}

async fn erase(config: &Config, host: &Host) -> anyhow::Result<()> {
    if let Some(joined) = Joined::find(&config.joined())? {
        Joined { stage: Stage::Leaving, incarnation: None, ..joined }.store(&config.joined())?;
    }
    // Remove the identity first. After a crash, the host is then in no cluster, instead of being a second copy of a node.
    durable::remove(&config.identity())?;
    remove_dir(&config.raft_dir())?;
    remove_dir(&config.uploads_dir())?;
    host.standing().set_copied_in(None);
    host.clear().await?;
    durable::remove(&config.joined())?;
    Ok(())
}

/// Drops the identity of a host whose daemon does not run, and tells no manager.
pub(crate) async fn forget(config: &Config, host: &Host) -> anyhow::Result<()> {
    for name in host.runtime().pick(|_, _, labels| labels.get(shoal_common::label::CONTAINER_NAME).cloned()) {
        tracing::warn!("deleting the container {name} with its files, except for volumes");
    }
    let kept = kept_log::set_aside(config)?;
    if let Some(dir) = &kept {
        tracing::warn!("{}", kept_log::warning(dir));
    }
    kept_log::renew_volume_ids(host, kept.as_deref())?;
    // Either file may be damaged, and `erase` would read one.
    for file in [config.identity(), config.joining(), config.joined()] {
        durable::remove(&file)?;
    }
    erase(config, host).await
}
