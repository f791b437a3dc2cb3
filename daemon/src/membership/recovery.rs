//! Continues a cluster that has lost its quorum, from the log of a remaining manager or from a backup.

use shoal_common::{
    Epoch, LogIndex, NodeId,
    finding::Code,
    node::{Availability, Role},
    snapshot::Access,
};
use shoal_manager::{
    NO_CLUSTER,
    membership::{
        backup::Backup,
        bootstrap::{self, Restoring},
        epoch::{self, Survey},
    },
};
use shoal_rt::{Credentials, apart, incoming};
use std::{collections::BTreeMap, net::SocketAddr, time::Duration};
use tokio::time::timeout;
use tonic::Status;

use super::{Active, Cluster, Initialised, failed, joined::Joined};

/// How long managers that have a quorum may take for a read.
const READ_TIMEOUT: Duration = Duration::from_secs(1);
/// Managers ask each other for their epochs every second.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(4);

const NOTHING_TO_RECOVER: &str = "so there is nothing to recover: to remove a manager that is gone, run 'shoal node \
                                  demote NODE' and 'shoal node rm NODE'";

/// What became of the other managers.
pub(crate) struct Continued {
    pub(crate) manager: Initialised,
    pub(crate) workers: Vec<String>,
    pub(crate) removed: Vec<String>,
}

impl Cluster {
    /// Makes this host the only manager of its cluster. The containers keep running.
    pub(crate) async fn continue_alone(&self, advertise_addr: &str) -> Result<Continued, Status> {
        let mut active = self.active.lock().await;
        let refused = |why: String| Err(Status::failed_precondition(why));
        let Some(present) = active.as_ref() else {
            return refused(self.handle.fault().map_or_else(|| NO_CLUSTER.to_owned(), |fault| fault.why));
        };
        let credentials = present.credentials.clone();
        let (node, role) = (credentials.current().node, credentials.current().role);
        if role != Role::Manager {
            return refused(format!(
                "{node} is a worker, and only a manager has the state of the cluster: run this on a manager, or restore a \
                 backup (shoal restore)"
            ));
        }
        // A log that the leader has contradicted is sound, and may be the one with the history that the user wants.
        if let Some(why) =
            self.config.retired().map_err(failed)?.filter(|why| !why.starts_with(Code::LogBehind.as_str()))
        {
            return refused(why);
        }
        if self.config.retired().map_err(failed)?.is_some()
            && let Some(other) = self.manager_of_other_history(&credentials).await
        {
            return refused(format!(
                "{other} still manages the cluster with another history, which this command would end. To keep that history, run \
                 'shoal leave --force' here and join again. To give it up, stop the daemons of the other managers first"
            ));
        }
        let (control_addr, origin) = if advertise_addr.is_empty() {
            (present.control_addr, None)
        } else {
            let named = self.named(advertise_addr, Some(present.control_addr.ip())).await?;
            (named, Some(self.origin_of_new(named.ip(), None).await?))
        };
        let mut others = present.agent.managers();
        others.remove(&node);
        let (mut survey, has_quorum) = tokio::join!(epoch::survey(&credentials, others.clone()), self.has_quorum());
        if self.host.standing().copied_in().is_some() {
            let original = present.agent.assigned_address().filter(|at| *at != present.control_addr);
            let of_original = epoch::survey(&credentials, original.map(|at| (node, at)).into_iter().collect()).await;
            if !survey.answering.is_empty() || !of_original.answering.is_empty() {
                return refused(super::copy_message());
            }
        }
        let present_epoch = LogIndex(present.agent.status().generation.0).epoch();
        let manager = self.handle.manager().ok();
        let state = manager.as_ref().map(|it| it.consensus.state().borrow().clone());
        let is_stuck = state.is_some_and(|state| {
            let mut outdated = state.outdated_managers().filter(|it| !it.left && it.id != node);
            state.witnesses_of_loss().next().is_some()
                || (state.needs_raise() && outdated.any(|it| !survey.answering.contains(&it.id)))
        }) || !self.handle.lost_hosts().addresses().is_empty();
        // Raft calls a manager only at its address in the log. So one that answers elsewhere adds to no quorum.
        let logged = present.agent.node().borrow().as_ref().map(|own| own.managers.clone()).unwrap_or_default();
        let moved = logged.into_iter().filter(|(other, at)| others.get(other) != Some(at)).map(|(other, _)| other);
        for apart in manager.iter().flat_map(|it| it.consensus.reverted().into_keys()).chain(moved) {
            survey.managing.retain(|node, epoch| *node != apart || *epoch > present_epoch);
        }
        may_continue(&others, &survey, manager.is_some(), is_stuck, present_epoch)
            .map_err(Status::failed_precondition)?;
        if has_quorum && !is_stuck {
            return refused(format!("the managers have a quorum, {NOTHING_TO_RECOVER}"));
        }
        drop(manager);

        let path = self.config.joined();
        let before = Joined::load(&path).map_err(failed)?;
        let joined = Joined { control_addr, origin: origin.or(before.origin), ..before };
        let Some(incarnation) = joined.incarnation.clone() else {
            return refused(format!("{node} has no log of the managers yet, so it cannot continue the cluster"));
        };
        let answering = others.iter().filter(|(other, _)| survey.answering.contains(other));
        self.claim(&credentials, answering.map(|(other, addr)| (*other, *addr)).collect(), present_epoch).await?;
        if let Some(present) = active.take() {
            present.end().await;
        }
        // The hosts sent these heartbeats before they began to look for another manager.
        self.heard.clear();
        self.handle.lost_hosts().clear();
        let (dir, of, answering) = (self.config.raft_dir(), credentials.clone(), survey.answering.clone());
        let alone = async move { bootstrap::continue_alone(&dir, &of, incarnation, control_addr, answering).await };
        let alone = apart::on(&self.threads.raft, alone).await;
        let again = async {
            if alone.is_ok() {
                joined.store(&path)?;
                self.config.end_retirement()?;
                self.host.standing().set_copied_in(None);
                self.handle.set_fault(None);
            }
            self.again(credentials).await
        };
        // Restart the membership even after a failure, because a failure changes nothing.
        match again.await {
            Ok(present) => *active = Some(present),
            Err(error) => {
                // End the daemon: the next one starts from what is on the disk.
                self.fatal.report(format!("cannot continue after a change of the managers: {error:#}"));
                return Err(failed(error));
            }
        }
        self.handle.settled().await;
        let [worker_token, manager_token] = alone?;
        let (workers, removed): (BTreeMap<_, _>, BTreeMap<_, _>) =
            others.into_iter().partition(|(other, _)| survey.answering.contains(other));
        tracing::warn!(%node, ?workers, ?removed, "this manager continues the cluster alone");
        let manager = Initialised { node, worker_token, manager_token, control_addr, warnings: Vec::new() };
        Ok(Continued { manager, workers: shown(workers), removed: shown(removed) })
    }

    /// Names a manager that is at work while this one is retired.
    async fn manager_of_other_history(&self, credentials: &Credentials) -> Option<String> {
        if let Some(address) = self.config.successor()
            && shoal_rt::connect(address, shoal_rt::Expect::AnyManager, credentials).await.is_ok()
        {
            return Some(address.ip().to_string());
        }
        timeout(COMPARISON_TIMEOUT, self.handle.next_comparison()).await.ok()?.map(|node| node.to_string())
    }

    /// Fails unless this is the only one of the answering managers that continues the cluster.
    async fn claim(
        &self,
        credentials: &Credentials,
        others: BTreeMap<NodeId, SocketAddr>,
        epoch: Epoch,
    ) -> Result<(), Status> {
        let (succession, node) = (self.handle.succession(), credentials.current().node);
        let claimed = async {
            succession.begin(node, epoch)?;
            let survey = epoch::claim(credentials, others).await;
            let newer = survey.managing.iter().find(|(_, of)| **of > epoch).map(|(other, _)| *other);
            survey.continued_by.or(newer).map_or_else(|| succession.commit(node, epoch), Err)
        };
        claimed.await.map_err(|other| {
            succession.abandon(node);
            let other = self.node_name(other);
            Status::failed_precondition(format!(
                "{other} is continuing this cluster at this moment, so nothing was changed here"
            ))
        })
    }

    /// Whether the managers have a quorum. It asks Raft, not the state, because a partly demoted host still votes.
    async fn has_quorum(&self) -> bool {
        let Ok(manager) = self.handle.manager() else { return false };
        timeout(READ_TIMEOUT, manager.consensus.read()).await.is_ok_and(|read| read.is_ok())
    }

    /// Starts the parts of the membership again.
    pub(super) async fn again(&self, credentials: Credentials) -> anyhow::Result<Active> {
        let joined = Joined::load(&self.config.joined())?;
        let listener = incoming::listen(self.config.listen_addr)?;
        let description = self.describe(joined.control_addr, joined.origin.unwrap_or_default()).await?;
        Ok(self.activate(credentials, joined, description, listener, None))
    }

    /// Fails if this host is in a cluster.
    pub(crate) async fn may_restore(&self) -> Result<(), Status> {
        self.not_yet_in(self.active.lock().await.as_ref())
    }

    /// Makes this host, which is in no cluster, the first manager of a cluster that was lost. With `snapshots`, the cluster
    /// fetches its volumes from there.
    pub(crate) async fn restore(
        &self,
        backup: Backup,
        snapshots: Option<Access>,
        advertise_addr: &str,
        availability: Availability,
    ) -> Result<Initialised, Status> {
        let mut active = self.active.lock().await;
        self.not_yet_in(active.as_ref())?;
        let (control_addr, origin) = self.control_addr(advertise_addr, None).await?;
        let description = self.describe(control_addr, origin).await.map_err(failed)?;
        let mut restoring = Restoring::new(backup, description.clone(), availability)?;
        if let Some(access) = snapshots {
            restoring.recover_from(access);
        }
        let (first, incarnation, dir) = (restoring.node, bootstrap::new_incarnation(), self.config.raft_dir());
        let (named, heartbeat) = (incarnation.clone(), self.config.raft_heartbeat);
        let founded = async move { bootstrap::restore(&dir, restoring, named, heartbeat).await };
        let mut done = self.enter_first(&mut active, first, description, origin, incarnation, founded).await?;
        done.warnings.extend(self.warning_of_choice(advertise_addr, control_addr.ip()).await);
        Ok(done)
    }
}

fn shown(managers: BTreeMap<NodeId, SocketAddr>) -> Vec<String> {
    managers.into_iter().map(|(node, addr)| format!("{node} ({addr})")).collect()
}

/// Refuses if there is a quorum, or if another manager has already continued the cluster. `manages` says whether this
/// host has a readable log. A quorum is no obstacle if it `is_stuck`: hosts have shown that it has lost a part of its
/// history, or a manager that is gone holds back the raise of an old cluster.
fn may_continue(
    others: &BTreeMap<NodeId, SocketAddr>,
    survey: &Survey,
    manages: bool,
    is_stuck: bool,
    present: Epoch,
) -> Result<(), String> {
    if let Some((node, _)) = survey.managing.iter().find(|(_, epoch)| **epoch > present) {
        return Err(format!(
            "{node} has continued this cluster already: run 'shoal leave --force' here, and join this host to it"
        ));
    }
    let (managing, all) = (survey.managing.len() + usize::from(manages), others.len() + 1);
    if managing * 2 <= all || is_stuck {
        return Ok(());
    }
    Err(format!("{managing} of {all} managers answer, which is a quorum, {NOTHING_TO_RECOVER}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_with_a_quorum_or_a_newer_epoch_is_not_continued_by_another_manager() {
        let addr = SocketAddr::from(([192, 0, 2, 1], 2377));
        for (others, managing, manages, refused) in [
            (&[2, 3][..], &[][..], true, None),
            (&[2, 3], &[(2, 0)], true, Some("2 of 3 managers answer")),
            // This host cannot read its log.
            (&[2, 3], &[(2, 0)], false, None),
            (&[2], &[], true, None),
            (&[], &[], true, Some("1 of 1 managers answer")),
            (&[2, 3], &[(2, 5)], true, Some("node-2 has continued this cluster already")),
        ] {
            let others = others.iter().map(|id| (NodeId(*id), addr)).collect();
            let managing = managing.iter().map(|(id, epoch)| (NodeId(*id), Epoch(*epoch))).collect();
            let survey = Survey { managing, ..Survey::default() };
            let answer = may_continue(&others, &survey, manages, false, Epoch(0));
            match refused {
                Some(part) => assert!(answer.is_err_and(|why| why.contains(part)), "{others:?} {survey:?}"),
                None => assert_eq!(answer, Ok(()), "{others:?} {survey:?}"),
            }
        }
    }
}
