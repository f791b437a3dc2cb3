//! The audit log: who changed what, from where, and who was refused.
//!
//! `apply` writes a record for each entry that has an actor, so every manager has the same records, each once. The
//! state keeps the newest ones, and the managers copy them into files. A record names objects, and never includes their
//! content.

use shoal_common::{
    WorkloadId,
    user::{Actor, KeyDigest, Origin, Principal},
};
use std::{fmt::Display, sync::Arc};

use crate::{
    command::{
        CaStep, Command, DataChange, Entry, Location, NotifyChange, RouteChange, SnapshotChange, TaskChange,
        UploadChange, UserChange,
    },
    migration,
    reply::{Outcome, Rejection},
    state::{Record, State},
};

impl State {
    /// The record of a command that is about to be applied to this state. Routine commands have none.
    pub(crate) fn record(&self, entry: Entry, by: Actor, command: &Command, outcome: &Outcome) -> Option<Record> {
        let refusal = match (command, outcome) {
            (Command::Note { refusal, .. }, _) => refusal.clone(),
            (_, Ok(_)) => None,
            (_, Err(forbidden @ Rejection::Forbidden { .. })) if self.records_refusals() => Some(forbidden.to_string()),
            // A rejection has changed nothing.
            (_, Err(_)) => return None,
        };
        let (action, target) = self.deed(command)?;
        let host = self.hostname(by.node);
        Some(Record {
            number: self.audit.back().map_or(0, |last| last.number) + 1,
            entry: entry.index,
            at: entry.at,
            user: self.name_of(by.principal),
            from: match by.origin {
                Origin::Host => host,
                Origin::Uid(uid) => format!("uid {uid} on {host}"),
                Origin::Address(address) => format!("{address} via {host}"),
            },
            action: cut(action),
            target: cut(&target),
            refusal: refusal.as_deref().map(cut),
        })
    }

    /// Whether `apply` itself records a command that it refuses for lack of a grant. From level 6 on, the manager that
    /// took the call does, so that one limit covers all refusals.
    fn records_refusals(&self) -> bool {
        self.level < migration::CONFINES_TEAMS
    }

    pub(crate) fn keep_record(&mut self, record: Arc<Record>) {
        self.audit.push_back(record);
        if self.audit.len() > Record::KEPT {
            self.audit.pop_front();
        }
    }

    pub fn name_of(&self, principal: Principal) -> String {
        match principal {
            Principal::Root => "root".to_owned(),
            Principal::DockerApi(_) => "docker-api".to_owned(),
            Principal::Container(id, _) => format!("container:{}", self.workload_name(id)),
            Principal::User(id) => self.users.get(&id).map_or_else(|| id.to_string(), |user| user.name.to_string()),
            Principal::Stranger => "unknown".to_owned(),
        }
    }

    pub fn workload_name(&self, id: WorkloadId) -> String {
        match (self.containers.get(&id), self.tasks.get(&id)) {
            (Some(container), _) => container.spec.name.to_string(),
            (None, Some(task)) => task.name(),
            (None, None) => id.to_string(),
        }
    }

    /// The action and the target of a command.
    pub fn deed<'c>(&self, command: &'c Command) -> Option<(&'c str, String)> {
        let service =
            |id| self.services.get(id).map_or_else(|| id.to_string(), |service| service.spec.name.to_string());
        let target = match command {
            Command::Note { action, target, .. } => return Some((action, target.clone())),
            Command::ChangeUser { change } => return Some(self.user_deed(change)),
            Command::ChangeData { change: DataChange::Abandon { slot, .. } } => {
                return Some(("AbandonData", slot.to_string()));
            }
            Command::ChangeData { change: DataChange::Lease { volumes, renews: false, .. } } => {
                return Some(("MoveData", listed(volumes)));
            }
            Command::ChangeUploads { change: UploadChange::Add { name, .. } } => {
                return Some(("AddUpload", name.to_string()));
            }
            Command::ChangeUploads { change: UploadChange::Remove { names } } => {
                return Some(("RemoveUpload", listed(names)));
            }
            Command::ChangeNotifications { change } => {
                let NotifyChange::SetUrl { hook, url } = change else { return None };
                return Some((if url.is_some() { "SetUrl" } else { "RemoveUrl" }, hook.flag().to_owned()));
            }
            Command::ChangeRoutes { change } => {
                return match &**change {
                    RouteChange::Configure { settings, .. } => {
                        Some(("ConfigureProxies", settings.directory().unwrap_or_default().to_owned()))
                    }
                    RouteChange::Renew { host, .. } => Some(("RenewCertificate", host.to_string())),
                    _ => None,
                };
            }
            Command::ChangeSnapshots { change } => {
                return match &**change {
                    SnapshotChange::SetUp { access, location: Some(Location::TakenOver), .. } => {
                        Some(("SetUpSnapshots", format!("{access}, taken over")))
                    }
                    SnapshotChange::SetUp { access, .. } => Some(("SetUpSnapshots", access.to_string())),
                    SnapshotChange::RequestSnapshot { slots } => Some(("CreateSnapshot", listed(slots))),
                    SnapshotChange::RequestRestore { slot, plan: Some(plan), .. } => {
                        let parts = Vec::from_iter(plan.parts.iter().map(|it| format!("{} of {}", it.snapshot.id, it.service)));
                        Some(("RestoreSnapshot", format!("{slot} {}", parts.join(", "))))
                    }
                    SnapshotChange::RequestRestore { slot, snapshot, .. } => {
                        Some(("RestoreSnapshot", format!("{slot} {}", snapshot.as_ref().map_or("newest", |id| id.as_str()))))
                    }
                    SnapshotChange::PrepareRestore { slot, .. } => Some(("RestoreSnapshot", format!("{slot}, prepared"))),
                    SnapshotChange::ConfirmLoss => Some(("RecoverLostData", String::new())),
                    SnapshotChange::Undo { slot } => Some(("UndoRestore", slot.to_string())),
                    SnapshotChange::RequestCheck => Some(("CheckSnapshots", String::new())),
                    _ => None,
                };
            }
            Command::Orchestrate { changes } => {
                return match changes.first()? {
                    TaskChange::Shutdown { task, .. } => Some(("StopContainer", self.workload_name(*task))),
                    TaskChange::Forget { task } => Some(("RemoveContainer", self.workload_name(*task))),
                    _ => None,
                };
            }
            Command::CreateService { spec } | Command::UpdateService { spec, .. } => {
                format!("{} {}", spec.name, spec.container.image)
            }
            Command::RemoveService { service: id } => service(id),
            Command::RestartTask { task, .. } => self.workload_name(*task),
            Command::RebalanceServices { services } => listed(services.iter().map(service)),
            Command::DeployStack { name, .. } | Command::RollBackStack { name, .. } | Command::FailRelease { name, .. } | Command::RemoveStack { name } => {
                name.to_string()
            }
            Command::CreateNetwork { spec } => spec.name.to_string(),
            Command::RemoveNetwork { network } | Command::UpdateNetwork { network, .. } => {
                self.networks.get(network)?.name().to_string()
            }
            Command::SetPolicy { network, mode } => format!("{} {mode}", self.networks.get(network)?.name()),
            Command::SetHostAccess { network, is_on } => {
                format!("{} {}", self.networks.get(network)?.name(), if *is_on { "on" } else { "off" })
            }
            Command::CreateAddress { address, .. } | Command::RemoveAddress { address } => address.to_string(),
            Command::CreateFile { kind, name, .. } | Command::UpdateFile { kind, name, .. } => format!("{kind} {name}"),
            Command::RemoveFiles { kind, names } => format!("{kind} {}", listed(names)),
            Command::CreateContainer { spec, .. } => format!("{} {}", spec.name, spec.container.image),
            Command::StartContainer { container, .. }
            | Command::StopContainer { container, .. }
            | Command::RemoveContainer { container, .. }
            | Command::RenameContainer { container, .. }
            | Command::ConnectContainer { container, .. }
            | Command::DisconnectContainer { container, .. } => self.workload_name(*container),
            Command::UpdateNode { node, .. } | Command::RemoveNode { node, .. } | Command::ChangeMachine { node, .. } => self.hostname(*node),
            Command::SetRegistry { name, .. } | Command::RemoveRegistry { name } => name.to_string(),
            Command::GrantLogin { repositories, stacks, .. } => format!("{repositories} {}", listed(stacks)),
            Command::SetQuota { stacks, .. } => stacks.to_string(),
            Command::RotateJoinToken { role, .. } => role.to_string(),
            Command::SetEncrypted { is_on } => is_on.to_string(),
            Command::RotateCa { step: CaStep::Force } => "--force".to_owned(),
            Command::RotateCa { .. }
            | Command::SwitchToTunnels
            | Command::ShowNames { .. }
            | Command::LimitHistory { .. }
            | Command::ChangePools { .. }
            | Command::LockManagers { .. } => String::new(),

            // Programs send these commands constantly, and their records would displace all others.
            Command::ChangeData { .. }
            | Command::ReserveAddress { .. }
            | Command::ReleaseAddress { .. }
            | Command::TakeGuest { .. }
            | Command::PublishGuest { .. }
            | Command::ReleaseGuests { .. }
            // No user sends these commands.
            | Command::ChangeUploads { .. }
            | Command::InitCluster { .. }
            | Command::RegisterNode { .. }
            | Command::DescribeNode { .. }
            | Command::SetLiveness { .. }
            | Command::LeaveCluster { .. }
            | Command::TurnKeys { .. }
            | Command::LearnFlows { .. }
            | Command::PlaceAddress { .. }
            | Command::RunJob { .. }
            | Command::RaiseLevel { .. }
            | Command::Checkpoint { .. }
            | Command::ReportContainers { .. }
            | Command::ReportStatus { .. }
            | Command::ReportLan { .. }
            | Command::ReportPaths { .. }
            | Command::BeginTimeline { .. }
            | Command::AnnounceRestart { .. }
            | Command::ConfirmSilence { .. }
            | Command::ReportPreparations { .. } => return None,
            #[cfg(feature = "next-level")]
            Command::NextLevel { .. } => return None,
        };
        Some((command.name(), target))
    }

    fn user_deed(&self, change: &UserChange) -> (&'static str, String) {
        let owner = |key: &KeyDigest| self.keys.get(key).map(|key| self.name_of(Principal::User(key.user)));
        let of = |owner: &dyn Display, key: &KeyDigest| format!("{owner} {key:.12}");
        match change {
            UserChange::Create { name, grants } => ("CreateUser", format!("{name} {}", listed(grants))),
            UserChange::Update { name, add, remove } => {
                let changes = add.iter().map(|grant| format!("+{grant}"));
                let changes = changes.chain(remove.iter().map(|grant| format!("-{grant}")));
                ("UpdateUser", format!("{name} {}", listed(changes)))
            }
            UserChange::Remove { name } => ("RemoveUser", name.to_string()),
            UserChange::Invite { name, key, .. } => ("InviteUser", of(name, key)),
            UserChange::AddToken { name, key, .. } => ("CreateToken", of(name, key)),
            UserChange::Accept { invitation, certificate } => {
                ("AcceptInvitation", of(&owner(invitation).unwrap_or_default(), certificate))
            }
            UserChange::RemoveKey { key } => ("RemoveKey", of(&owner(key).unwrap_or_default(), key)),
        }
    }
}

fn listed(items: impl IntoIterator<Item = impl Display>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(" ")
}

fn cut(text: &str) -> String {
    text.chars().take(Record::TEXT_CHARS).collect()
}
