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
    Alias, Level,
    container::{Kind, RunSpec},
    network::NetworkSpec,
    node::NodeDescription,
    route::{Check, Options},
    service::{ContainerSpec, HostAddress, Placement, ServiceSpec, UpdatePolicy},
};

use crate::{
    command::{Command, StackService, StackSpec, TaskChange, TaskReport, VolumesReport},
    reply::Rejection,
    state::State,
};

impl TaskReport {
    /// Whether it reports an end after which the leader must decide on a successor. A host does not restart a task whose end
    /// the managers have taken, so a leader that cannot log that decision must not take the report.
    pub fn needs_decision(&self, state: &State) -> bool {
        let has_service = state.tasks.get(&self.task).is_some_and(|task| state.services.contains_key(&task.service));
        self.state.is_terminal() && has_service
    }
}

impl Command {
    /// The lowest level at which all managers understand this command: the highest level of its parts. Each command has one
    /// arm, whose pattern names every field, so that a new one does not compile until it has its level.
    pub fn level(&self) -> Level {
        match self {
            // These commands do not depend on the level. `apply` checks that every manager knows the level that they set.
            Self::InitCluster { cluster: _, node: _ } | Self::RaiseLevel { level: _ } => Level::FIRST,

            Self::RegisterNode { description, role: _, public_key_sha256: _ }
            | Self::DescribeNode { description, node: _ } => of_description(description),
            Self::CreateNetwork { spec } => of_network(spec),
            Self::CreateService { spec } => of_service(spec),
            Self::UpdateService { spec, rollback, service: _, version: _ } => {
                of_service(spec).max(Level::highest([(*rollback, Level::HAS_GUESTS)]))
            }
            Self::CreateContainer { spec, node: _ } => of_container(spec),
            Self::DeployStack { spec, unnamed, commit, name: _, prune: _ } => of_stack(spec).max(Level::highest([
                (unnamed.is_some(), Level::KNOWS_MOUNTS),
                (commit.is_some(), Level::LISTS_RELEASES),
            ])),
            Self::RollBackStack { to, name: _ } => {
                Level::KNOWS_FAILURES.max(Level::highest([(to.is_some(), Level::LISTS_RELEASES)]))
            }
            Self::Orchestrate { changes } => changes.iter().map(TaskChange::level).max().unwrap_or_default(),
            Self::ReportContainers { volumes, reports: _ } => {
                volumes.iter().map(VolumesReport::level).max().unwrap_or_default()
            }
            Self::ChangeData { change } => change.level(),
            Self::ChangeRoutes { change } => change.level(),
            Self::ChangeSnapshots { change } => change.level(),

            // All parts of the remaining commands are as old as the command.
            Self::UpdateNode { node: _, availability: _, role: _, labels_add: _, labels_remove: _ }
            | Self::RemoveNode { node: _, force: _ }
            | Self::SetLiveness { nodes: _ }
            | Self::LeaveCluster { node: _ }
            | Self::RotateJoinToken { role: _, secret: _ }
            | Self::RemoveNetwork { network: _ }
            | Self::RemoveService { service: _ }
            | Self::StartContainer { container: _, again: _ }
            | Self::StopContainer { container: _, grace: _ }
            | Self::RemoveContainer { container: _, force: _, volumes: _ }
            | Self::RenameContainer { container: _, name: _ }
            | Self::ConnectContainer { container: _, attachment: _ }
            | Self::DisconnectContainer { container: _, network: _ }
            | Self::ReportStatus { reports: _ } => Level::FIRST,
            Self::Checkpoint { node: _, checkpoint: _ } => Level(1),
            Self::TurnKeys { turn: _ } => Level::ENCRYPTS,
            Self::TakeGuest { node: _, spec: _ }
            | Self::ReleaseGuests { node: _, guests: _ }
            | Self::ReserveAddress { network: _, lease: _ }
            | Self::ReleaseAddress { network: _, key: _ }
            | Self::CreateFile { kind: _, name: _, labels: _, content: _, template: _ }
            | Self::UpdateFile { kind: _, name: _, labels_add: _, labels_remove: _, content: _ }
            | Self::RemoveFiles { kind: _, names: _ }
            | Self::RemoveStack { name: _ }
            | Self::RebalanceServices { services: _ }
            | Self::RunJob { service: _, due: _ }
            | Self::LockManagers { with: _ }
            | Self::ShowNames { views: _ } => Level::HAS_GUESTS,
            Self::SetRegistry { name: _, settings: _ }
            | Self::RemoveRegistry { name: _ }
            | Self::ReportPreparations { reports: _ } => Level::PULLS_FIRST,
            Self::SetPolicy { network: _, mode: _ } | Self::LearnFlows { network: _, flows: _ } => Level::HAS_POLICIES,
            Self::CreateAddress { address: _, spec: _ }
            | Self::PlaceAddress { address: _, hosts: _ }
            | Self::RemoveAddress { address: _ } => Level::FLOATS_ADDRESSES,
            Self::RotateCa { step: _ } => Level::ROTATES_CA,
            Self::ChangeUser { change: _ } | Self::Note { action: _, target: _, refusal: _ } => Level::HAS_USERS,
            Self::LimitHistory { tasks: _ } => Level::LIMITS_HISTORY,
            Self::ReportPaths { reports: _ } => Level::KNOWS_DIRECTORIES,
            Self::GrantLogin { repositories: _, stacks: _, revokes: _ } | Self::SetQuota { stacks: _, limits: _ } => {
                Level::CONFINES_TEAMS
            }
            Self::ChangeUploads { change: _ } => Level::KEEPS_IMAGES,
            Self::AnnounceRestart { node: _ } | Self::ConfirmSilence { node: _, since: _, lasted: _ } => {
                Level::KNOWS_SILENCE
            }
            Self::ChangeMachine { node: _, change: _ } => Level::KNOWS_MACHINES,
            Self::ChangeNotifications { change: _ } => Level::NOTIFIES,
            Self::BeginTimeline { id: _ } => Level::HAS_TIMELINES,
            Self::ReportLan { node: _, report: _ } => Level::KNOWS_LANS,
            Self::PublishGuest { guest: _, ports: _ } => Level::KNOWS_WAYS,
            Self::SetHostAccess { network: _, is_on: _ } => Level::HAS_HOST_ACCESS,
            Self::UpdateNetwork { network: _, change: _ } => Level::CHANGES_NETWORKS,
            #[cfg(feature = "next-level")]
            Self::NextLevel { node: _, text: _ } => Level::KNOWN,
        }
    }

    /// Whether the command may use the reserve of a full log. These end workloads, or are needed to carry that out, and
    /// none of them starts one.
    pub fn helps_to_free_space(&self, state: &State) -> bool {
        if let Command::ReportStatus { reports } = self {
            return !reports.iter().any(|report| report.needs_decision(state));
        }
        matches!(
            self,
            Command::RemoveService { .. }
                | Command::RemoveStack { .. }
                | Command::StopContainer { .. }
                | Command::RemoveContainer { .. }
                | Command::DescribeNode { .. }
                | Command::SetLiveness { .. }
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
            Command::UpdateNetwork { .. } => "UpdateNetwork",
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

fn of_description(description: &NodeDescription) -> Level {
    let NodeDescription {
        keys,
        generic,
        routes,
        conditions,
        supports_mesh,
        own,
        floating,
        boot_id,
        unplugged,
        unreached,
        unreached_only,
        // Every release that has levels knows these.
        hostname: _,
        control_addr: _,
        vtep: _,
        underlay_mtu: _,
        underlay: _,
        capacity: _,
        os: _,
        arch: _,
        version: _,
        level: _,
        addresses: _,
        default_bridge: _,
    } = description;
    Level::highest([
        (!keys.is_empty(), Level::ENCRYPTS),
        (!generic.is_empty(), Level::HAS_GUESTS),
        (!routes.is_empty() || !conditions.is_empty(), Level::PULLS_FIRST),
        (*supports_mesh || !own.is_empty() || !floating.is_empty(), Level::ROUTING_MESH),
        (boot_id.is_some() || !unplugged.is_empty(), Level::KNOWS_SILENCE),
        (!unreached.is_empty(), Level::JUDGES_HOSTS),
        (!unreached_only.is_empty(), Level::NAMES_TRANSPORTS),
    ])
}

fn of_network(spec: &NetworkSpec) -> Level {
    let NetworkSpec {
        encrypted,
        host_access,
        ipv6_is_outgoing,
        // Every release knows these.
        name: _,
        driver: _,
        subnets: _,
        ipv6: _,
        internal: _,
        attachable: _,
        allow_overlap: _,
        mtu: _,
        labels: _,
    } = spec;
    Level::highest([
        (encrypted.is_some(), Level::ENCRYPTS),
        (*host_access, Level::HAS_HOST_ACCESS),
        (*ipv6_is_outgoing, Level::HAS_OUTGOING_IPV6),
    ])
}

fn of_container(spec: &RunSpec) -> Level {
    let RunSpec {
        container,
        networking,
        kind,
        ipc_of,
        // Every release knows these.
        name: _,
        resources: _,
        ports: _,
        exposed: _,
        restart: _,
        auto_remove: _,
        links: _,
    } = spec;
    container.level().max(Level::highest([
        (*kind != Kind::Container || networking.shared().is_some(), Level::HAS_GUESTS),
        (ipc_of.is_some(), Level::SHARES_IPC),
    ]))
}

fn of_stack(spec: &StackSpec) -> Level {
    let StackSpec {
        networks,
        services,
        policies,
        is_partial,
        is_for_one_off,
        retried,
        copies,
        project,
        recreated,
        renewed,
        files: _,
    } = spec;
    let own = Level::highest([
        (true, Level::HAS_GUESTS),
        (!policies.is_empty(), Level::HAS_POLICIES),
        (*is_partial || *is_for_one_off, Level::LISTS_RELEASES),
        (!retried.is_empty(), Level::RETRIES_FIRST_RUNS),
        (!copies.is_empty() || project.is_some() || !recreated.is_empty() || !renewed.is_empty(), Level::NAMES_COPIES),
    ]);
    let of_member = |StackService { spec, networks, fixed, after: _ }: &StackService| {
        let own = of_service(spec).max(Level::highest([(!fixed.is_empty(), Level::KEEPS_ADDRESSES)]));
        networks.iter().map(|(_, aliases)| of_aliases(aliases)).fold(own, Level::max)
    };
    services.iter().map(of_member).chain(networks.iter().map(of_network)).fold(own, Level::max)
}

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
        (networks.iter().any(|it| !it.fixed.is_unset()), Level::KEEPS_ADDRESSES),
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
}
