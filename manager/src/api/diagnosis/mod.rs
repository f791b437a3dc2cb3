//! The `Diagnosis` service. It gathers facts from the managers and the hosts, and `shoal_diagnosis` judges them.

mod silent;
mod snapshot;
mod trace;
mod url;
mod usage;

use shoal_common::user::Principal;
use shoal_diagnosis::{ClusterSnapshot, findings, overview};
use shoal_proto::{
    MAX_MESSAGE_BYTES,
    pb::{self, diagnosis_server},
};
use shoal_raft::space::Level;
use shoal_rt::Boxed;
use std::sync::Arc;
use tonic::{Request, Response, Status};

use super::{Answer, caller::Caller, find};
use crate::{Manager, ManagerHandle, others::Others, refused};

/// Clones share their connections to other managers.
#[derive(Debug, Clone)]
pub struct Diagnosis {
    handle: ManagerHandle,
    others: Arc<Others>,
    silent: silent::SilentHosts,
}

/// What a manager adds to the metrics of its host.
#[derive(Debug)]
pub struct Figures {
    pub overview: pb::Overview,
    pub findings: Vec<pb::Finding>,
    pub term: u64,
    pub is_leader: bool,
    pub voters: usize,
    pub is_log_short_of_space: bool,
    /// For each failing slot: its service, its name, and how many of its tasks have failed in a row.
    pub failing: Vec<(String, String, u32)>,
}

impl Diagnosis {
    pub(super) fn handle(&self) -> &ManagerHandle {
        &self.handle
    }

    pub fn new(handle: ManagerHandle) -> Self {
        Self { handle, others: Arc::default(), silent: Default::default() }
    }

    pub fn service(self) -> Boxed<diagnosis_server::DiagnosisServer<Self>> {
        Boxed::new(diagnosis_server::DiagnosisServer::new(self).max_encoding_message_size(MAX_MESSAGE_BYTES))
    }

    /// Returns `None` if this host is not a manager.
    pub async fn figures(&self) -> Option<Figures> {
        let manager = self.handle.manager().ok()?;
        let it = self.examine(&manager).await;
        let rights = it.state.rights(Principal::Root);
        let failed = it.state.services.values().flat_map(|service| findings::failing_slots(&it.state, service, it.now));
        let leadership = manager.consensus.leadership().borrow().clone();
        Some(Figures {
            overview: overview::without_findings(&it, rights),
            findings: findings::findings(&it, rights),
            term: leadership.term,
            is_leader: leadership.is_self,
            voters: leadership.voters.len(),
            is_log_short_of_space: manager.consensus.space() != Level::Enough,
            failing: failed
                .map(|(task, _)| (task.service_name.to_string(), task.slot.to_string(), task.failures.unwrap_or(1)))
                .collect(),
        })
    }

    pub(crate) async fn examine(&self, manager: &Manager) -> ClusterSnapshot {
        snapshot::take(manager, &self.handle, &self.others, &self.silent).await
    }

    pub(super) async fn snapshot<T>(&self, request: &Request<T>) -> Result<(ClusterSnapshot, Caller), Status> {
        let manager = self.handle.manager_once_known().await?;
        let caller = Caller::user(&manager, request);
        Ok((self.examine(&manager).await, caller))
    }
}

#[tonic::async_trait]
impl diagnosis_server::Diagnosis for Diagnosis {
    async fn trace(&self, request: Request<pb::TraceRequest>) -> Answer<pb::TraceReply> {
        let manager = self.handle.manager_once_known().await?;
        let caller = Caller::user(&manager, &request);
        let asked = request.into_inner();
        Ok(Response::new(match asked.to.is_empty() {
            true => url::trace(&manager, caller, &asked.from, asked.is_brief).await?,
            false => trace::trace(&manager, caller, asked).await?,
        }))
    }

    async fn list_findings(&self, request: Request<pb::ListFindingsRequest>) -> Answer<pb::ListFindingsReply> {
        let (it, caller) = self.snapshot(&request).await?;
        let state = caller.knowing(Arc::clone(&it.state));
        let (mut findings, mut notes) = findings::findings_and_notes(&it, state.rights());
        findings.iter_mut().chain(&mut notes).for_each(|it| state.redact_quote(&it.object, &mut it.message));
        let (unexamined, unprobed) =
            (findings::hosts_without_report(&it), findings::unprobed_networks(&it, state.rights()));
        Ok(Response::new(pb::ListFindingsReply { findings, unexamined, unprobed, notes }))
    }

    async fn get_usage(&self, request: Request<pb::GetUsageRequest>) -> Answer<pb::Usage> {
        let manager = self.handle.manager_once_known().await?;
        let caller = Caller::user(&manager, &request);
        Ok(Response::new(usage::get(&manager, caller, request.into_inner()).await?))
    }

    async fn get_overview(&self, request: Request<pb::GetOverviewRequest>) -> Answer<pb::Overview> {
        let (it, caller) = self.snapshot(&request).await?;
        let (state, asked) = (caller.knowing(Arc::clone(&it.state)), request.get_ref());
        let mut shown = match (asked.service.as_str(), asked.node.as_str()) {
            _ if asked.is_brief => overview::brief(&it),
            ("", "") => overview::of_cluster(&it, state.rights()),
            ("", node) => overview::of_node(&it, state.rights(), find::node(state.whole(), node).map_err(refused)?.id),
            (service, _) => overview::of_service(&it, find::service(&state, service).map_err(refused)?.id),
        };
        shown.findings.iter_mut().for_each(|it| state.redact_quote(&it.object, &mut it.message));
        shown.snapshots.iter_mut().for_each(|it| state.narrow_quote(&it.service, &mut it.error));
        for task in &mut shown.tasks {
            state.redact_quote(if task.service.is_empty() { &task.name } else { &task.service }, &mut task.message);
        }
        Ok(Response::new(shown))
    }
}
