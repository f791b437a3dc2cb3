//! The role controller makes this host a manager or a worker. The role follows the certificate, and the certificate
//! follows the role that the cluster assigns.

use anyhow::Context;
use shoal_agent::{Agent, Host};
use shoal_common::{LogIndex, Timestamp, finding::Code, node::Role};
use shoal_manager::{
    Fault, Heard, Manager, ManagerHandle, OpenError, audit, blobs, checkpoint, leader,
    membership::{bootstrap, epoch, lock},
    snapshots::Storage,
};
use shoal_rt::{Backoff, Credentials, Tasks, apart, clock, durable};
use std::{ops::Range, time::Duration};
use tokio::{
    runtime::Handle,
    sync::{mpsc, watch},
    time::Instant,
};

use super::joined::Joined;
use crate::config::Config;

const RETRY: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));
/// How often to check the certificate's age. It changes at once when the clock is corrected.
const AGE_CHECK: Duration = Duration::from_secs(5);
/// The least time between two renewals of a valid certificate for its age. By a clock that is far ahead of the managers', each
/// new certificate is old at once.
const RENEWAL_PAUSE: Duration = Duration::from_secs(3600);
/// How long the leader's tasks may take to end before they are aborted.
const END_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// Become a manager: open the Raft log.
    BecomeManager,
    /// Stop being a manager, and remove the log.
    BecomeWorker,
    Renew,
    /// Store the CAs that the assignment names.
    Trust,
    /// Tell the managers that the host has completed the latest step of a CA rotation.
    Confirm,
    Rest,
}

/// Decides the next step. Only managers issue certificates, and they issue a worker's only to a node that has left
/// Raft. `faulty` means that this host cannot open its log, which a demotion resolves.
fn next(wanted: Option<Role>, certified: Role, has_log: bool, faulty: bool, old: bool, removed: bool) -> Step {
    match (certified, has_log) {
        // The cluster has removed this host: nobody renews its certificate, and its log is useless.
        (_, true) if removed => Step::BecomeWorker,
        _ if removed => Step::Rest,
        (Role::Manager, false) if faulty && wanted == Some(Role::Worker) => Step::Renew,
        (Role::Manager, false) => Step::BecomeManager,
        (Role::Worker, true) => Step::BecomeWorker,
        _ if old || wanted.is_some_and(|w| w != certified) => Step::Renew,
        _ => Step::Rest,
    }
}

/// True if the certificate is not valid now, or if half of its lifetime has passed. `since_renewal` is the steady time since this
/// process has got it.
fn is_old(validity: Range<Timestamp>, now: Timestamp, since_renewal: Option<Duration>) -> bool {
    let half = validity.start + validity.end.since(validity.start) / 2;
    !validity.contains(&now) || (now > half && since_renewal.is_none_or(|time| time >= RENEWAL_PAUSE))
}

/// Why this host must no longer use its Raft log: its state or its history differs from the other managers', or the cluster has continued
/// without it.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Retired(String);

pub(crate) struct RoleController {
    pub(crate) config: Config,
    pub(crate) credentials: Credentials,
    pub(crate) hostname: String,
    pub(crate) storage: Storage,
    pub(crate) agent: Agent,
    pub(crate) host: Host,
    pub(crate) slot: watch::Sender<Option<Manager>>,
    pub(crate) handle: ManagerHandle,
    pub(crate) heard: Heard,
    pub(crate) host_queues: shoal_rt::incoming::HostQueues,
    pub(crate) raft_threads: Handle,
    pub(crate) tasks: Tasks,
}

impl RoleController {
    /// Runs until the membership ends. `opened` is the manager that `init` has just created, if any.
    pub(crate) async fn run(self, opened: Option<Manager>) {
        let shutdown = self.tasks.shutdown();
        let (lost, mut losses) = mpsc::channel(1);
        let mut leading: Option<Tasks> = opened.map(|manager| self.start_manager(manager, &lost));
        let mut assigned = self.agent.node();
        let mut unlocks = self.handle.unlocks();
        let mut backoff = Backoff::new(RETRY.0, RETRY.1);
        let mut confirmed = LogIndex(0);
        let mut renewed: Option<Instant> = None;
        loop {
            let assignment = assigned.borrow_and_update().as_ref().map(|n| (n.role, n.trust.clone()));
            let (wanted, trust) =
                (assignment.as_ref().map(|(role, _)| *role), assignment.map(|(_, trust)| trust).unwrap_or_default());
            let identity = self.credentials.current();
            // If a worker still has a log, its demotion was interrupted.
            let faulty = self.handle.fault().is_some();
            let left = identity.role == Role::Worker && (faulty || self.config.raft_dir().exists());
            let has_log = leading.is_some() || left;
            let removed = self.agent.status().removed;
            let old = !identity.has_present_issuer()
                || is_old(identity.issued..identity.expires, clock::now(), renewed.map(|at| at.elapsed()));
            let step = match next(wanted, identity.role, has_log, faulty, old, removed) {
                _ if trust.step > identity.trust.step => Step::Trust,
                Step::Rest if !removed && identity.trust.step > confirmed => Step::Confirm,
                step => step,
            };
            self.handle.set_opening(matches!(step, Step::BecomeManager));
            let done = match step {
                Step::Rest => Ok(()),
                Step::BecomeManager => match self.open_unlocked().await {
                    Ok(manager) => {
                        self.handle.set_fault(None);
                        leading = Some(self.start_manager(manager, &lost));
                        Ok(())
                    }
                    Err(error) => self.fault(error),
                },
                Step::BecomeWorker => {
                    if let Some(leading) = leading.take() {
                        leading.end(END_TIMEOUT).await;
                    }
                    self.become_worker().await
                }
                Step::Renew => self.renew(old).await.map(|()| renewed = Some(Instant::now())),
                Step::Trust => self.keep(identity.trusting(&trust)),
                Step::Confirm => self.confirm(identity.trust.step).await.map(|()| confirmed = identity.trust.step),
            };
            let pause = match (step, done) {
                (Step::Rest, _) => AGE_CHECK,
                (_, Ok(())) => {
                    backoff.reset();
                    continue;
                }
                // `fault` has logged the error.
                (Step::BecomeManager, Err(_)) => backoff.delay(),
                (_, Err(error)) => {
                    tracing::warn!(error = format!("{error:#}"), ?step, "cannot change this host's role yet");
                    backoff.delay()
                }
            };
            tokio::select! {
                () = shutdown.cancelled() => break,
                changed = assigned.changed() => if changed.is_err() { break },
                () = self.agent.removed(), if !removed => {}
                _ = unlocks.changed() => {}
                Some(fault) = losses.recv() => {
                    if let Some(leading) = leading.take() {
                        leading.end(END_TIMEOUT).await;
                    }
                    self.manager_stopped(fault).await;
                }
                () = tokio::time::sleep(pause) => {}
            }
        }
        if let Some(leading) = leading {
            leading.end(END_TIMEOUT).await;
            let manager = self.slot.send_replace(None);
            if let Some(manager) = manager {
                manager.consensus.shutdown().await;
            }
        }
    }

    async fn open_unlocked(&self) -> anyhow::Result<Manager> {
        match self.open().await {
            Err(error) if is_locked(&error) && self.is_unlocked().await => self.open().await,
            opened => opened,
        }
    }

    async fn open(&self) -> anyhow::Result<Manager> {
        if self.host.standing().copied_in().is_some() {
            return Err(Retired(copy_message()).into());
        }
        if let Some(why) = self.config.retired()? {
            return Err(Retired(why).into());
        }
        // Everything that this host has acted on was committed, so the leader's log contains it.
        let seen = LogIndex(self.agent.status().generation.0);
        let (dir, path) = (self.config.raft_dir(), self.config.joined());
        let mut joined = Joined::load(&path).with_context(|| format!("cannot read {}", path.display()))?;
        let incarnation = match &joined.incarnation {
            Some(incarnation) => incarnation.clone(),
            None => {
                let created = bootstrap::create(&dir, &self.credentials, bootstrap::new_incarnation()).await?;
                joined.incarnation = Some(created.clone());
                // The log store's id must be on disk before the first vote.
                joined.store(&path).with_context(|| format!("cannot write {}", path.display()))?;
                created
            }
        };
        let credentials = self.credentials.clone();
        let heartbeat = self.config.raft_heartbeat;
        let open = async move { bootstrap::open(&dir, credentials, incarnation, seen, heartbeat).await };
        Ok(apart::on(&self.raft_threads, open).await?)
    }

    /// Records why this host cannot be a manager, for `shoal info` and for the other managers.
    fn fault(&self, error: anyhow::Error) -> anyhow::Result<()> {
        let lasting = match error.downcast_ref::<bootstrap::Error>() {
            Some(bootstrap::Error::Open(OpenError::Refused { .. })) => true,
            Some(bootstrap::Error::Open(OpenError::Failed(_))) => {
                // After a failed sync, only a new process may read these files again.
                self.tasks.fatal().report(format!("{error:#}"));
                true
            }
            Some(_) | None => false,
        };
        let retired =
            error.is::<Retired>() || matches!(error.downcast_ref(), Some(bootstrap::Error::Open(OpenError::Newer(_))));
        let locked = is_locked(&error);
        let why = if locked {
            format!(
                "{}: this manager is locked: run 'shoal unlock' here, or on another locked manager. To see the key, run \
                 'shoal unlock-key' on a manager that is not locked",
                Code::Locked
            )
        } else if retired {
            // The message already says how to recover.
            format!("{error:#}")
        } else if lasting {
            let node = &self.hostname;
            format!(
                "{error:#}. This host does not vote, because that could lose acknowledged changes. To recover, demote \
                 and promote it on another manager (shoal node demote {node} && shoal node promote {node}), or \
                 restore {}",
                self.config.raft_dir().display()
            )
        } else {
            format!("{error:#}; retrying every {} s", RETRY.1.as_secs())
        };
        let fault = Fault { why, lasting: lasting || retired || locked };
        if self.handle.fault().as_ref() != Some(&fault) {
            tracing::error!(why = fault.why, "this host cannot be a manager");
            self.handle.set_fault(Some(fault));
        }
        Err(error)
    }

    /// Starts the manager's tasks, and returns them. Sends to `lost` if the manager ends because its disk is full or it
    /// was replaced; any other failure ends the daemon.
    fn start_manager(&self, manager: Manager, lost: &mpsc::Sender<Fault>) -> Tasks {
        let leading = self.tasks.part();
        let (heard, storage, raft_threads) = (self.heard.clone(), self.storage.clone(), self.raft_threads.clone());
        let duties = leader::run(manager.clone(), self.handle.clone(), heard, storage, raft_threads, leading.clone());
        leading.forever("leader", duties);
        let (ended, queues) = (leading.shutdown(), self.host_queues.clone());
        let probing = self.heard.clone().probe(move || queues.clone().pass());
        leading.forever("probe of queues", async move { ended.run_until_cancelled(probing).await.unwrap_or(()) });
        let (member, fatal) = (manager.consensus.clone(), leading.fatal().clone());
        let full = lost.clone();
        let locking = lock::run(manager.clone(), self.config.raft_dir(), leading.shutdown().cancelled_owned());
        leading.forever("lock of the log", locking);
        let (ended, copying) =
            (leading.shutdown(), audit::run(manager.clone(), self.config.data_dir.join(crate::AUDIT)));
        leading.forever("audit", async move { ended.run_until_cancelled(copying).await.unwrap_or(()) });
        let (ended, fetching) = (leading.shutdown(), blobs::run(manager.clone(), self.storage.blobs.clone()));
        leading.forever("uploads", async move { ended.run_until_cancelled(fetching).await.unwrap_or(()) });
        let ended = leading.shutdown();
        leading.forever("watch over Raft", async move {
            if let Some(why) = ended.run_until_cancelled(member.fatal()).await {
                if member.ended_for_space(&why) {
                    let why = format!("{}: {why}; retrying every {} s", Code::LogDiskFull, RETRY.1.as_secs());
                    // The channel holds one message. The controller reads it, unless it is ending.
                    let _ = full.send(Fault { why, lasting: false }).await;
                } else {
                    fatal.report(format!("this manager had to stop: {why}"));
                }
                ended.cancelled().await;
            }
        });
        let (fatal, ended) = (leading.fatal().clone(), leading.shutdown());
        let (checking, config) = (checkpoint::run(manager.clone()), self.config.clone());
        leading.forever("checkpoints", async move {
            let Some(why) = ended.run_until_cancelled(checking).await else { return };
            config.retire(&why);
            fatal.report(why);
            ended.cancelled().await;
        });
        let (ended, host, copied) = (leading.shutdown(), self.host.clone(), lost.clone());
        leading.forever("watch for being a copy", async move {
            if ended.run_until_cancelled(host.standing().is_copy()).await.is_some() {
                let _ = copied.send(Fault { why: copy_message(), lasting: true }).await;
                ended.cancelled().await;
            }
        });
        let (ended, replaced) = (leading.shutdown(), epoch::replaced(manager.clone(), self.handle.clone()));
        let (config, lost, member) = (self.config.clone(), lost.clone(), manager.consensus.clone());
        let successor = self.handle.successor().clone();
        leading.forever("comparison of histories", async move {
            let why = tokio::select! {
                why = replaced => why,
                why = member.contradicted() => why,
                () = ended.cancelled() => return,
            };
            successor.send_replace(None).into_iter().for_each(|address| config.note_successor(address));
            config.retire(&why);
            let _ = lost.send(Fault { why, lasting: true }).await;
            ended.cancelled().await;
        });
        self.slot.send_replace(Some(manager));
        tracing::info!("this host is a manager");
        leading
    }

    /// The manager has stopped. The agent continues, and the host becomes a manager again once that is possible.
    async fn manager_stopped(&self, fault: Fault) {
        tracing::error!(why = fault.why, "this host cannot be a manager any more");
        self.handle.set_fault(Some(fault));
        if let Some(manager) = self.slot.send_replace(None) {
            manager.consensus.shutdown().await;
        }
    }

    async fn become_worker(&self) -> anyhow::Result<()> {
        let manager = self.slot.send_replace(None);
        // Clear the log store's id first. After a crash, a later promotion then starts with a new log.
        let path = self.config.joined();
        if let Some(joined) = Joined::find(&path)?.filter(|joined| joined.incarnation.is_some()) {
            Joined { incarnation: None, ..joined }
                .store(&path)
                .context("cannot record that this host has given up its copy of the managers' log")?;
        }
        let dir = self.config.raft_dir();
        match manager {
            Some(manager) => {
                manager.consensus.shutdown().await;
                remove_dir(self.storage.blobs.dir())?;
                remove_dir(&dir)?;
            }
            // This process has not opened the log, perhaps because it is unreadable. Move it aside instead of deleting it.
            None if dir.exists() => {
                let aside = durable::set_aside(&dir).map_err(durable::Error::into_io)?;
                tracing::warn!(kept = %aside.display(), "moved this host's unusable Raft log aside");
            }
            None => {}
        }
        self.handle.set_fault(None);
        tracing::info!("this host is no longer a manager");
        Ok(())
    }
}

pub(crate) fn copy_message() -> String {
    format!(
        "{}: this machine is a copy of another, which is the node. It has stopped its containers. 'shoal leave' here drops the \
         identity that it has copied, and changes nothing for the original. If this machine is the right one, run on a manager: \
         shoal node update --machine THIS_IP HOST. If the original was the only manager and is gone for good, run here: shoal init \
         --force-new-cluster",
        Code::HostCopied
    )
}

fn is_locked(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(bootstrap::Error::Open(OpenError::Locked)))
}

pub(crate) fn remove_dir(dir: &std::path::Path) -> anyhow::Result<()> {
    match std::fs::remove_dir_all(dir) {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => {
            Err(e).with_context(|| format!("cannot remove {}", dir.display()))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Role::{Manager, Worker};

    #[test]
    fn a_clock_that_is_far_ahead_costs_one_renewal_an_hour() {
        let day = |count: u64| Timestamp(count * 24 * 3_600_000);
        for (today, since_renewal, expected) in [
            (40, None, false),
            (70, None, true),
            (70, Some(Duration::ZERO), false),
            (70, Some(RENEWAL_PAUSE), true),
            // The clock has been set since the renewal.
            (5, Some(Duration::ZERO), true),
            (100, Some(Duration::ZERO), true),
        ] {
            assert_eq!(is_old(day(10)..day(100), day(today), since_renewal), expected, "{today} {since_renewal:?}");
        }
    }

    #[test]
    fn the_certificate_follows_the_assigned_role_and_the_manager_follows_the_certificate() {
        for (certified, has_log, step) in [
            (Manager, true, Step::BecomeWorker),
            (Manager, false, Step::Rest),
            (Worker, true, Step::BecomeWorker),
            (Worker, false, Step::Rest),
        ] {
            assert_eq!(
                next(Some(Manager), certified, has_log, false, true, true),
                step,
                "{certified:?} {has_log}, removed"
            );
        }
        for (wanted, certified, has_log, old, step) in [
            (None, Worker, false, false, Step::Rest),
            (Some(Worker), Worker, false, false, Step::Rest),
            (Some(Manager), Manager, true, false, Step::Rest),
            // A promoted host first gets its certificate, and then opens a log.
            (Some(Manager), Worker, false, false, Step::Renew),
            (Some(Manager), Manager, false, false, Step::BecomeManager),
            // A demoted host stays a manager until it has a worker's certificate.
            (Some(Worker), Manager, true, false, Step::Renew),
            (Some(Worker), Worker, true, false, Step::BecomeWorker),
            // A restarted manager opens its log before it has an assignment.
            (None, Manager, false, false, Step::BecomeManager),
            (None, Worker, false, true, Step::Renew),
            (Some(Manager), Manager, true, true, Step::Renew),
        ] {
            assert_eq!(
                next(wanted, certified, has_log, false, old, false),
                step,
                "{wanted:?} {certified:?} {has_log} {old}"
            );
        }
        // It cannot open its log. It retries until it is demoted, and then gets a worker's certificate.
        assert_eq!(next(Some(Manager), Manager, false, true, true, false), Step::BecomeManager);
        assert_eq!(next(Some(Worker), Manager, false, true, false, false), Step::Renew);
    }
}
