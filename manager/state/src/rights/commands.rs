//! Which rights each command needs for what it names. `apply` checks them, so a revoked grant takes effect on every
//! manager at the same entry.

use shoal_common::{
    NetworkId, ServiceId,
    file::{FileKind, FileName},
    route::HostName,
    user::Right,
};

use super::{Object, Rights};
use crate::{
    command::{
        Command, DataChange, FileSpec, RouteChange, SnapshotChange, StackNetwork, StackService, StackSpec, TaskChange,
        UploadChange, UserChange,
    },
    reply::Rejection,
    state::labelled_stack,
};

type Checked = Result<(), Rejection>;

impl Rights<'_> {
    /// Checks the caller's rights for a command. A command about something that does not exist passes, because it is
    /// refused anyway.
    pub fn permit(self, command: &Command) -> Checked {
        if self.has(Right::Admin, Object::All) {
            return Ok(());
        }
        let new = match command {
            Command::CreateService { spec } => Some(&spec.labels),
            Command::CreateNetwork { spec } => Some(&spec.labels),
            Command::CreateFile { labels, .. } => Some(labels),
            _ => None,
        };
        // The stack label adds a new object to that stack, so the caller must be allowed to change the stack.
        new.and_then(labelled_stack).map_or(Ok(()), |stack| self.may_change_stack(stack.as_str()))?;
        let admin = || self.need(Right::Admin, Object::All, &command.name());
        match command {
            Command::CreateService { spec } => self.may_deploy_service(Object::Named(spec.name.as_str()), spec),
            Command::UpdateService { service, spec, .. } => {
                let present = self.state.services.get(service);
                present.map_or(Ok(()), |present| self.may_deploy_service(present.into(), spec))
            }
            Command::RemoveService { service } => self.may_change_service(*service),
            // A restart needs the rights of a forced update.
            Command::RestartTask { task, .. } => {
                self.need_for_workload(Right::Deploy, *task)?;
                let service = self.state.tasks.get(task).and_then(|task| self.state.services.get(&task.service));
                service.map_or(Ok(()), |service| self.may_deploy_service(service.into(), &service.spec))
            }
            Command::RebalanceServices { services } => services.iter().try_for_each(|id| self.may_change_service(*id)),
            Command::Orchestrate { changes } => changes.iter().try_for_each(|change| match change {
                TaskChange::Shutdown { task, .. } | TaskChange::Forget { task } => {
                    self.need_for_workload(Right::Deploy, *task)
                }
                _ => admin(),
            }),

            Command::DeployStack { name, spec, .. } => self.may_deploy(name.as_str(), spec),
            Command::RollBackStack { name, to } => {
                self.may_change_stack(name.as_str())?;
                self.may_deploy(name.as_str(), &self.state.deploy_before(name, *to)?.spec)
            }
            Command::FailRelease { name, .. } | Command::RemoveStack { name } => self.may_change_stack(name.as_str()),

            Command::CreateNetwork { spec } => self.may_lay(Object::Named(spec.name.as_str()), spec),
            Command::RemoveNetwork { network }
            | Command::UpdateNetwork { network, .. }
            | Command::SetPolicy { network, .. }
            | Command::ReserveAddress { network, .. }
            | Command::ReleaseAddress { network, .. } => self.may_change_network(*network),

            Command::CreateFile { kind, name, .. } | Command::UpdateFile { kind, name, .. } => {
                self.may_change_file(*kind, name)
            }
            Command::RemoveFiles { kind, names } => names.iter().try_for_each(|name| self.may_change_file(*kind, name)),
            Command::ChangeData { change } => self.may_change_data(change),
            Command::ChangeSnapshots { change } if change.services().is_empty() => admin(),
            Command::ChangeSnapshots { change } => self.may_request_snapshots(change),

            Command::ChangeRoutes { change } => match &**change {
                RouteChange::Renew { host, .. } => self.may_renew(host),
                _ => admin(),
            },

            Command::ChangeUploads { change } => match change {
                UploadChange::Add { name, stack, .. } => {
                    self.may_upload(name)?;
                    stack.as_ref().map_or(Ok(()), |stack| self.may_change_stack(stack.as_str()))
                }
                UploadChange::Remove { names } => names.iter().try_for_each(|name| self.may_upload(name)),
                UploadChange::Hold { .. } | UploadChange::Sweep => admin(),
            },

            Command::CreateContainer { spec, .. } => self.may_run(spec),
            Command::StartContainer { container, .. } => self.may_enter(*container),
            Command::StopContainer { container, .. }
            | Command::RemoveContainer { container, .. }
            | Command::DisconnectContainer { container, .. } => self.need_for_workload(Right::Deploy, *container),
            Command::RenameContainer { container, name } => {
                self.may_enter(*container)?;
                self.need(Right::Deploy, Object::Named(name.as_str()), &format_args!("container {name}"))
            }
            Command::ConnectContainer { container, attachment } => {
                self.need_for_workload(Right::Deploy, *container)?;
                self.may_join(attachment.network)
            }

            // These commands need no grant. To accept an invitation, having it is enough.
            Command::ChangeUser { change: UserChange::Accept { .. } } | Command::Note { .. } => Ok(()),

            Command::ChangeUser { .. }
            | Command::RotateCa { .. }
            | Command::InitCluster { .. }
            | Command::RegisterNode { .. }
            | Command::DescribeNode { .. }
            | Command::UpdateNode { .. }
            | Command::RemoveNode { .. }
            | Command::SetLiveness { .. }
            | Command::LeaveCluster { .. }
            | Command::SetEncrypted { .. }
            | Command::SwitchToTunnels
            | Command::TurnKeys { .. }
            | Command::ShowNames { .. }
            | Command::LimitHistory { .. }
            | Command::ChangePools { .. }
            | Command::ChangeNotifications { .. }
            | Command::SetHostAccess { .. }
            | Command::LearnFlows { .. }
            | Command::CreateAddress { .. }
            | Command::PlaceAddress { .. }
            | Command::RemoveAddress { .. }
            | Command::LockManagers { .. }
            | Command::RotateJoinToken { .. }
            | Command::RunJob { .. }
            | Command::SetRegistry { .. }
            | Command::RemoveRegistry { .. }
            | Command::GrantLogin { .. }
            | Command::SetQuota { .. }
            | Command::TakeGuest { .. }
            | Command::PublishGuest { .. }
            | Command::ReleaseGuests { .. }
            | Command::RaiseLevel { .. }
            | Command::Checkpoint { .. }
            | Command::ReportContainers { .. }
            | Command::ReportStatus { .. }
            | Command::ReportLan { .. }
            | Command::ReportPaths { .. }
            | Command::ChangeMachine { .. }
            | Command::BeginTimeline { .. }
            | Command::AnnounceRestart { .. }
            | Command::ConfirmSilence { .. }
            | Command::ReportPreparations { .. } => admin(),
            #[cfg(feature = "next-level")]
            Command::NextLevel { .. } => admin(),
        }
    }

    fn may_deploy(self, name: &str, spec: &StackSpec) -> Checked {
        // A policy is set only on a network of the stack.
        let StackSpec {
            networks,
            files,
            services,
            policies: _,
            is_partial: _,
            is_for_one_off: _,
            project: _,
            // These count only for the services above.
            retried: _,
            copies: _,
            recreated: _,
            renewed: _,
        } = spec;
        self.may_change_stack(name)?;
        // A new object of the stack may have any name, except one that belongs to another stack.
        for FileSpec { kind, name, labels: _, content: _, template: _ } in files {
            self.may_change_file(*kind, name)?;
        }
        for network in networks {
            let present = self.state.find_network(network.name.as_str(), None);
            self.may_lay(present.map_or(Object::Named(network.name.as_str()), Object::Network), network)?;
        }
        for StackService { spec, networks, after, fixed: _ } in services {
            self.may_deploy_service(self.state.object_of_service(spec.name.as_str()), spec)?;
            // A service that waits for another one says what that is doing.
            for (other, _) in after.iter().filter(|_| self.confines()) {
                self.need(Right::View, self.state.object_of_service(other.as_str()), &format_args!("service {other}"))?;
            }
            for (network, _) in networks {
                match network {
                    StackNetwork::Own(own) => {
                        let present = self.state.find_network(own.as_str(), None);
                        present.map_or(Ok(()), |present| self.may_join(present.id))?;
                    }
                    StackNetwork::Existing(id) => self.may_join(*id)?,
                }
            }
        }
        Ok(())
    }

    fn may_change_stack(self, name: &str) -> Checked {
        self.need(Right::Deploy, Object::Stack(name), &format_args!("stack {name}"))
    }

    fn may_change_service(self, id: ServiceId) -> Checked {
        let Some(service) = self.state.services.get(&id) else { return Ok(()) };
        self.need(Right::Deploy, service.into(), &format_args!("service {}", service.spec.name))
    }

    fn may_change_network(self, id: NetworkId) -> Checked {
        let Some(network) = self.state.networks.get(&id) else { return Ok(()) };
        self.need(Right::Deploy, Object::Network(network), &format_args!("network {}", network.name()))
    }

    fn may_change_file(self, kind: FileKind, name: &FileName) -> Checked {
        let right = match kind {
            FileKind::Secret | FileKind::Config => Right::Deploy,
            FileKind::Login => Right::Admin,
        };
        self.need(right, Object::File(&(kind, name.clone())), &format_args!("{kind} {name}"))
    }

    /// Whoever may change a route of the name can already give it another certificate.
    fn may_renew(self, host: &HostName) -> Checked {
        let routing = || self.state.routes().filter(|(_, route)| route.host == *host).map(|(service, _)| service);
        let own = routing().find(|service| self.has(Right::Deploy, (*service).into()));
        let service = own.or_else(|| routing().find(|service| self.sees(*service)));
        self.need(
            Right::Deploy,
            service.map_or(Object::All, Object::from),
            &format_args!("the certificate of {host}"),
        )?;
        self.may_route(host)
    }

    fn may_request_snapshots(self, change: &SnapshotChange) -> Checked {
        for name in change.services() {
            self.need(Right::Deploy, self.state.object_of_service(name.as_str()), &format_args!("service {name}"))?;
        }
        let (SnapshotChange::RequestRestore { slot, .. } | SnapshotChange::Undo { slot }) = change else {
            return Ok(());
        };
        // A later entry of the leader replaces the volumes, for all slots that use them.
        let mut volumes = self.state.snapshot_volumes(slot);
        if let SnapshotChange::RequestRestore { plan: Some(plan), .. } = change {
            for owner in &plan.owners {
                self.need(Right::Deploy, self.state.object_of_snapshots(owner), &"a snapshot of other data")?;
            }
            // A service's snapshots also have the volumes of other stacks that it mounts.
            for source in plan.parts.iter().flat_map(|part| part.directories.values()) {
                self.need(Right::Use, Object::Volume(source.as_str()), &format_args!("the data of volume {source}"))?;
            }
            volumes.retain(|name, _| plan.volumes.contains_key(name));
        }
        for volume in volumes.keys() {
            self.need(Right::Deploy, Object::Volume(volume.as_str()), &format_args!("volume {volume}"))?;
        }
        // Whoever only reads a volume, or did so once, has no say in what it has.
        let mut writers = volumes.values().flat_map(|instance| self.state.writers(*instance));
        writers.try_for_each(|slot| self.may_touch(self.state.object_of_service(slot.service.as_str()), "service"))
    }

    fn may_change_data(self, change: &DataChange) -> Checked {
        let volume = |name: &str| self.need(Right::Deploy, Object::Volume(name), &format_args!("volume {name}"));
        match change {
            DataChange::Abandon { slot, .. } => {
                let object = self.state.object_of_service(slot.service.as_str());
                self.need(Right::Deploy, object, &format_args!("the data of {slot}"))
            }
            DataChange::Lease { volumes, .. } => volumes.iter().try_for_each(|name| volume(name.as_str())),
            // Only the caller that has leased the volumes knows the token.
            DataChange::Release { .. } => Ok(()),
            DataChange::Move { instances, .. } => instances.keys().try_for_each(|name| volume(name.as_str())),
        }
    }
}
