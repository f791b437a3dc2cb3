//! Feature levels make managers of different versions interpret one log in the same way, and hosts of different versions
//! their assignments.
//!
//! Every host says in its description which [`Level`] it knows. Once all of them know a higher one, the leader proposes
//! [`Command::RaiseLevel`]. From that entry on, the level is part of the state. So:
//!
//! - A command (or a value in one) that needs a higher level than the logged one is never logged: the proposer refuses
//!   it by [`Command::level`]. An older manager could not decode it, and could apply nothing behind it either.
//! - A new field of an old command is not encoded while it has its default (`skip_serializing_if`). With any other
//!   value, the command needs the new level. Old managers refuse unknown fields (`deny_unknown_fields`), because
//!   ignoring them would make them diverge. A test mutates every value of every command to prove it.
//! - New behaviour of `apply` and of [`crate::assignment`] depends on [`State::level`], never on the version of the
//!   binary.
//! - A new field of an assignment is empty, and not encoded, until the level is raised. So no host ignores one.
//! - A level is never lowered. A host that does not know it cannot join, and gets no assignments ([`State::admits`]).

use shoal_common::{
    Alias, Level, ServiceId,
    container::Kind,
    node::NodeDescription,
    route::{Check, Options},
    service::{ContainerSpec, HostAddress, Placement, ServiceSpec, UpdatePolicy},
};

use crate::{
    command::{Command, TaskChange, VolumesReport},
    reply::{Outcome, Rejection, Reply},
    state::State,
};

impl Command {
    /// The lowest level at which all managers understand this command.
    pub fn level(&self) -> Level {
        match self {
            // These commands do not depend on the level. `apply` checks that every manager knows the level that they set.
            Command::InitCluster { .. } | Command::RaiseLevel { .. } => Level(0),
            Command::SetRegistry { .. } | Command::RemoveRegistry { .. } | Command::ReportPreparations { .. } => {
                Level::PULLS_FIRST
            }
            Command::DeployStack { unnamed: Some(_), .. } => Level::KNOWS_MOUNTS,
            Command::DeployStack { commit: Some(_), .. } | Command::RollBackStack { to: Some(_), .. } => {
                Level::LISTS_RELEASES
            }
            Command::DeployStack { spec, .. } if spec.is_partial => Level::LISTS_RELEASES,
            Command::ChangeMachine { .. } => Level::KNOWS_MACHINES,
            Command::ChangeNotifications { .. } => Level::NOTIFIES,
            Command::BeginTimeline { .. } => Level::HAS_TIMELINES,
            Command::ReportLan { .. } => Level::KNOWS_LANS,
            Command::PublishGuest { .. } => Level::KNOWS_WAYS,
            Command::SetHostAccess { .. } => Level::HAS_HOST_ACCESS,
            Command::CreateNetwork { spec } if spec.host_access => Level::HAS_HOST_ACCESS,
            Command::DeployStack { spec, .. } if spec.networks.iter().any(|it| it.host_access) => {
                Level::HAS_HOST_ACCESS
            }
            Command::ReportPaths { .. } => Level::KNOWS_DIRECTORIES,
            Command::GrantLogin { .. } | Command::SetQuota { .. } => Level::CONFINES_TEAMS,
            Command::ChangeRoutes { change } => change.level(),
            Command::ChangeSnapshots { change } => change.level(),
            Command::ChangeUploads { .. } => Level::KEEPS_IMAGES,
            Command::AnnounceRestart { .. } | Command::ConfirmSilence { .. } => Level::KNOWS_SILENCE,
            Command::RegisterNode { description, .. } | Command::DescribeNode { description, .. }
                if !description.unreached.is_empty() =>
            {
                Level::JUDGES_HOSTS
            }
            Command::RegisterNode { description, .. } | Command::DescribeNode { description, .. }
                if description.boot_id.is_some() || !description.unplugged.is_empty() =>
            {
                Level::KNOWS_SILENCE
            }
            Command::SetPolicy { .. } | Command::LearnFlows { .. } => Level::HAS_POLICIES,
            Command::CreateAddress { .. } | Command::PlaceAddress { .. } | Command::RemoveAddress { .. } => {
                Level::FLOATS_ADDRESSES
            }
            Command::RegisterNode { description, .. } | Command::DescribeNode { description, .. }
                if description.supports_mesh || !description.own.is_empty() || !description.floating.is_empty() =>
            {
                Level::ROUTING_MESH
            }
            Command::RegisterNode { description, .. } | Command::DescribeNode { description, .. }
                if !description.routes.is_empty() || !description.conditions.is_empty() =>
            {
                Level::PULLS_FIRST
            }
            Command::RegisterNode { description, .. } | Command::DescribeNode { description, .. }
                if !description.generic.is_empty() =>
            {
                Level::HAS_GUESTS
            }
            Command::RegisterNode { description, .. } | Command::DescribeNode { description, .. }
                if !description.keys.is_empty() =>
            {
                Level::ENCRYPTS
            }
            Command::CreateNetwork { spec } if spec.encrypted.is_some() => Level::ENCRYPTS,
            Command::TurnKeys { .. } => Level::ENCRYPTS,
            Command::TakeGuest { .. }
            | Command::ReleaseGuests { .. }
            | Command::ReserveAddress { .. }
            | Command::ReleaseAddress { .. }
            | Command::CreateFile { .. }
            | Command::UpdateFile { .. }
            | Command::RemoveFiles { .. }
            | Command::RemoveStack { .. }
            | Command::RebalanceServices { .. }
            | Command::RunJob { .. }
            | Command::LockManagers { .. }
            | Command::ShowNames { .. } => Level::HAS_GUESTS,
            Command::UpdateService { spec, rollback: true, .. } => of_service(spec).max(Level::HAS_GUESTS),
            Command::CreateService { spec } | Command::UpdateService { spec, .. } => of_service(spec),
            Command::DeployStack { spec, .. } => {
                let aliases =
                    spec.services.iter().flat_map(|service| &service.networks).map(|(_, aliases)| of_aliases(aliases));
                spec.services
                    .iter()
                    .map(|service| of_service(&service.spec))
                    .chain(aliases)
                    .chain(spec.policies.values().map(|_| Level::HAS_POLICIES))
                    .fold(Level::HAS_GUESTS, Level::max)
            }
            Command::Orchestrate { changes } => changes.iter().map(TaskChange::level).max().unwrap_or_default(),
            Command::ReportContainers { volumes, .. } => {
                volumes.iter().map(VolumesReport::level).max().unwrap_or_default()
            }
            Command::ChangeData { change } => change.level(),
            Command::RotateCa { .. } => Level::ROTATES_CA,
            Command::ChangeUser { .. } | Command::Note { .. } => Level::HAS_USERS,
            Command::LimitHistory { .. } => Level::LIMITS_HISTORY,
            Command::RollBackStack { .. } => Level::KNOWS_FAILURES,
            Command::CreateContainer { spec, .. } if spec.ipc_of.is_some() => Level::SHARES_IPC,
            Command::CreateContainer { spec, .. }
                if spec.kind != Kind::Container || spec.networking.shared().is_some() =>
            {
                spec.container.level().max(Level::HAS_GUESTS)
            }
            Command::CreateContainer { spec, .. } => spec.container.level(),
            Command::RegisterNode { .. }
            | Command::DescribeNode { .. }
            | Command::UpdateNode { .. }
            | Command::RemoveNode { .. }
            | Command::SetLiveness { .. }
            | Command::LeaveCluster { .. }
            | Command::RotateJoinToken { .. }
            | Command::CreateNetwork { .. }
            | Command::RemoveNetwork { .. }
            | Command::RemoveService { .. }
            | Command::StartContainer { .. }
            | Command::StopContainer { .. }
            | Command::RemoveContainer { .. }
            | Command::RenameContainer { .. }
            | Command::ConnectContainer { .. }
            | Command::DisconnectContainer { .. }
            | Command::ReportStatus { .. } => Level(0),
            Command::Checkpoint { .. } => Level(1),
            #[cfg(feature = "next-level")]
            Command::NextLevel { .. } => Level::KNOWN,
        }
    }

    /// Whether the command may use the reserve of a full log. These end workloads, or are needed to carry that out, and
    /// none of them starts one.
    pub fn helps_to_free_space(&self) -> bool {
        matches!(
            self,
            Command::RemoveService { .. }
                | Command::RemoveStack { .. }
                | Command::StopContainer { .. }
                | Command::RemoveContainer { .. }
                | Command::DescribeNode { .. }
                | Command::SetLiveness { .. }
                | Command::ReportStatus { .. }
                | Command::ReportContainers { .. }
        )
    }

    /// The command's name, for messages. It leaves out the arguments, which may be secret.
    pub fn name(&self) -> &'static str {
        match self {
            Command::InitCluster { .. } => "InitCluster",
            Command::RaiseLevel { .. } => "RaiseLevel",
            Command::Checkpoint { .. } => "Checkpoint",
            #[cfg(feature = "next-level")]
            Command::NextLevel { .. } => "NextLevel",
            Command::RegisterNode { .. } => "RegisterNode",
            Command::DescribeNode { .. } => "DescribeNode",
            Command::UpdateNode { .. } => "UpdateNode",
            Command::RemoveNode { .. } => "RemoveNode",
            Command::SetLiveness { .. } => "SetLiveness",
            Command::LeaveCluster { .. } => "LeaveCluster",
            Command::TurnKeys { .. } => "TurnKeys",
            Command::RotateJoinToken { .. } => "RotateJoinToken",
            Command::RotateCa { .. } => "RotateCa",
            Command::ChangeUser { .. } => "ChangeUser",
            Command::Note { .. } => "Note",
            Command::CreateNetwork { .. } => "CreateNetwork",
            Command::RemoveNetwork { .. } => "RemoveNetwork",
            Command::SetPolicy { .. } => "SetPolicy",
            Command::SetHostAccess { .. } => "SetHostAccess",
            Command::LearnFlows { .. } => "LearnTalks",
            Command::CreateAddress { .. } => "CreateAddress",
            Command::PlaceAddress { .. } => "PlaceAddress",
            Command::RemoveAddress { .. } => "RemoveAddress",
            Command::CreateService { .. } => "CreateService",
            Command::UpdateService { .. } => "UpdateService",
            Command::RemoveService { .. } => "RemoveService",
            Command::RebalanceServices { .. } => "RebalanceServices",
            Command::RunJob { .. } => "RunJob",
            Command::Orchestrate { .. } => "Orchestrate",
            Command::CreateContainer { .. } => "CreateContainer",
            Command::StartContainer { .. } => "StartContainer",
            Command::StopContainer { .. } => "StopContainer",
            Command::RemoveContainer { .. } => "RemoveContainer",
            Command::RenameContainer { .. } => "RenameContainer",
            Command::ConnectContainer { .. } => "ConnectContainer",
            Command::DisconnectContainer { .. } => "DisconnectContainer",
            Command::ShowNames { .. } => "ShowNames",
            Command::LimitHistory { .. } => "LimitHistory",
            Command::LockManagers { .. } => "LockManagers",
            Command::CreateFile { .. } => "CreateFile",
            Command::UpdateFile { .. } => "UpdateFile",
            Command::RemoveFiles { .. } => "RemoveFiles",
            Command::SetRegistry { .. } => "SetRegistry",
            Command::RemoveRegistry { .. } => "RemoveRegistry",
            Command::GrantLogin { revokes: false, .. } => "GrantLogin",
            Command::GrantLogin { revokes: true, .. } => "RevokeLogin",
            Command::SetQuota { .. } => "SetQuota",
            Command::ChangeData { .. } => "ChangeData",
            Command::ChangeRoutes { .. } => "ChangeRoutes",
            Command::ChangeSnapshots { .. } => "ChangeSnapshots",
            Command::ChangeNotifications { .. } => "ChangeNotifications",
            Command::ChangeUploads { .. } => "ChangeUploads",
            Command::ReportPreparations { .. } => "ReportPulls",
            Command::ReportLan { .. } => "ReportLan",
            Command::ReportPaths { .. } => "ReportPaths",
            Command::ChangeMachine { .. } => "ChangeMachine",
            Command::BeginTimeline { .. } => "BeginTimeline",
            Command::AnnounceRestart { .. } => "AnnounceRestart",
            Command::ConfirmSilence { .. } => "ConfirmSilence",
            Command::DeployStack { .. } => "DeployStack",
            Command::RollBackStack { .. } => "RollBackStack",
            Command::RemoveStack { .. } => "RemoveStack",
            Command::ReserveAddress { .. } => "ReserveAddress",
            Command::ReleaseAddress { .. } => "ReleaseAddress",
            Command::TakeGuest { .. } => "TakeGuest",
            Command::PublishGuest { .. } => "PublishGuest",
            Command::ReleaseGuests { .. } => "ReleaseGuests",
            Command::ReportContainers { .. } => "ReportContainers",
            Command::ReportStatus { .. } => "ReportStatus",
        }
    }
}

/// The patterns name every field, so that a new one does not compile until it has its level.
fn of_service(spec: &ServiceSpec) -> Level {
    let ServiceSpec {
        networks,
        container,
        placement,
        update,
        rollback,
        publish,
        sidecars,
        forced,
        job,
        generic,
        allowed,
        resolve_early,
        routes,
        snapshots,
        // Every release knows these.
        name: _,
        labels: _,
        mode: _,
        endpoint_mode: _,
        resources: _,
        restart: _,
    } = spec;
    let Placement { preferences, rebalances, platforms, replace_after, constraints: _, max_replicas_per_node: _ } =
        placement;
    let own = Level::highest([
        (!sidecars.is_empty() || *forced > 0 || job.is_some() || !generic.is_empty(), Level::HAS_GUESTS),
        (*rollback != UpdatePolicy::default() || !preferences.is_empty() || *rebalances, Level::HAS_GUESTS),
        (container.extra_hosts.iter().any(|(_, at)| *at == HostAddress::Gateway), Level::SHARES_HOST),
        (publish.iter().any(|it| it.host_ip.is_some()), Level::BINDS_PORTS),
        (!platforms.is_empty(), Level::PULLS_FIRST),
        (*resolve_early, Level::NAMES_EARLY),
        (!allowed.is_empty(), Level::HAS_POLICIES),
        (replace_after.is_some(), Level::KNOWS_SILENCE),
        (!routes.is_empty(), Level::HAS_ROUTES),
        (!snapshots.is_unset(), Level::HAS_SNAPSHOTS),
        (publish.iter().any(|it| it.host_ip.is_some_and(|ip| ip.is_unspecified())), Level::KNOWS_WAYS),
        (routes.iter().any(|route| route.check != Check::LikeOld), Level::PROVES_RELEASES),
        (routes.iter().any(|it| it.options != Options::default() || it.host.is_wildcard()), Level::HAS_ROUTE_OPTIONS),
    ]);
    let aliases = networks.iter().map(|attachment| of_aliases(&attachment.aliases));
    let parts = spec.containers().map(ContainerSpec::level).chain(aliases).chain([update, rollback].map(of_policy));
    parts.fold(own, Level::max)
}

fn of_policy(policy: &UpdatePolicy) -> Level {
    let UpdatePolicy {
        doubles,
        waits_for_health,
        stays_on_data,
        // `is_basic` judges these.
        parallelism: _,
        delay: _,
        order: _,
        monitor: _,
        failure_action: _,
        max_failure_ratio: _,
        timeout: _,
    } = *policy;
    Level::highest([
        (!policy.is_basic(), Level::HAS_GUESTS),
        (doubles || waits_for_health || stays_on_data, Level::PROVES_RELEASES),
    ])
}

fn of_aliases(aliases: &[Alias]) -> Level {
    if aliases.iter().any(|alias| alias.as_str().contains('.')) { Level::HAS_DOTTED_ALIASES } else { Level(0) }
}

impl State {
    /// The highest level that every host knows, including hosts that are down.
    pub fn known_by_all(&self) -> Level {
        let present = self.nodes.values().filter(|node| !node.left);
        present.map(|node| node.description.level).min().unwrap_or_default()
    }

    /// Refuses a host that does not know the cluster's level. A manager could not read the log. An agent would ignore new
    /// fields of its assignment, and could send in the clear what has to be encrypted.
    pub fn admits(&self, description: &NodeDescription) -> Result<(), Rejection> {
        if description.level >= self.level {
            return Ok(());
        }
        Err(Rejection::LevelUnknown {
            node: description.hostname.clone(),
            version: description.version.clone(),
            knows: description.level,
            level: self.level,
        })
    }

    /// Raises the level. If this manager's version does not know it, the caller of `apply` stops the manager, because
    /// it could not apply what follows.
    pub(crate) fn raise_level(&mut self, to: Level) -> Outcome {
        if to <= self.level {
            return Ok(Reply::Done);
        }
        let raised = State { level: to, ..self.clone() };
        for manager in self.managers() {
            raised.admits(&manager.description)?;
        }
        let from = std::mem::replace(&mut self.level, to);
        if from == Level::FIRST {
            self.leave_first_level();
        }
        if from < Level::KNOWS_FAILURES && to >= Level::KNOWS_FAILURES {
            self.note_past_failures();
        }
        if from < Level::RESUMES_TASKS || (from < Level::JUDGES_HOSTS && to >= Level::JUDGES_HOSTS) {
            let services: Vec<ServiceId> = self.services.keys().copied().collect();
            services.into_iter().for_each(|service| self.settle_resumes(service));
        }
        if from < Level::KEEPS_VERSIONS && to >= Level::KEEPS_VERSIONS {
            self.adopt_versions();
            self.adopt_tasks();
        }
        if from < Level::CONFINES_TEAMS && to >= Level::CONFINES_TEAMS {
            self.adopt_owners();
        }
        if from < Level::KNOWS_LANS && to >= Level::KNOWS_LANS {
            self.adopt_endpoints();
            self.release_all_unusable();
        }
        Ok(Reply::Done)
    }
}
