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
//! - Below [`Level::OLDEST`], nothing is logged but the raise to it (`raise.rs`).

use shoal_common::{
    Level,
    container::RunSpec,
    network::NetworkSpec,
    node::NodeDescription,
    service::{ContainerSpec, Mount, Placement, ServiceSpec, Tuning, UpdatePolicy},
};

use crate::{
    command::{Command, NetworkChange, StackService, StackSpec, TaskChange, TaskReport},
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
    /// The lowest level at which all managers understand this command: the highest level of its parts. The
    /// patterns name every field, so that a new one does not compile until it has its level.
    pub fn level(&self) -> Level {
        match self {
            // These commands raise an old cluster. `apply` checks that every manager knows the level that they set.
            Self::InitCluster { cluster: _, node: _ } | Self::RaiseLevel { level: _ } => Level::default(),
            Self::DescribeNode { description, node: _ } => of_description(description),

            Self::RegisterNode { description, role: _, public_key_sha256: _ } => {
                of_description(description).max(Level::OLDEST)
            }
            Self::CreateNetwork { spec } => of_network(spec),
            Self::CreateService { spec } | Self::UpdateService { spec, service: _, version: _, rollback: _ } => {
                of_service(spec)
            }
            Self::CreateContainer { spec, node: _ } => of_run(spec),
            Self::DeployStack { spec, name: _, prune: _, unnamed: _, commit: _ } => of_stack(spec),
            Self::ReportContainers { volumes, reports: _ } => {
                let mut mounts = volumes.iter().flat_map(|report| report.mounts.values().flatten());
                if mounts.any(|mount| mount.holds.is_some()) { Level::V0_5 } else { Level::OLDEST }
            }
            Self::ReportStatus { reports } => {
                if reports.iter().any(|report| report.start != 0) {
                    Level::V0_5
                } else {
                    Level::OLDEST
                }
            }
            Self::RestartTask { task: _, grace: _ } | Self::SetEncrypted { is_on: _ } | Self::SwitchToTunnels => {
                Level::V0_5
            }
            Self::ChangePools { change: _ } => Level::V0_5,
            Self::UpdateNetwork { change, network: _ } => {
                let NetworkChange {
                    encrypted,
                    subnet,
                    hosts_add,
                    hosts_remove,
                    labels_add: _,
                    labels_remove: _,
                    attachable: _,
                    mtu: _,
                } = change;
                newest_if(encrypted.is_some() || subnet.is_some() || !hosts_add.is_empty() || !hosts_remove.is_empty())
            }
            Self::ReportLan { report, node: _ } => newest_if(!report.grown.is_empty()),
            Self::FailRelease { name: _, release: _, found_before: _, has_passed: _ } => Level::V0_5,

            // A new variant of one of their parts fails a test, until it has its level here.
            Self::Orchestrate { changes } => {
                let is_new =
                    |it: &TaskChange| matches!(it, TaskChange::NoteAnswered { found, .. } if !found.is_empty());
                if changes.iter().any(is_new) { Level::V0_5 } else { Level::OLDEST }
            }
            Self::ChangeData { change: _ }
            | Self::ChangeRoutes { change: _ }
            | Self::ChangeSnapshots { change: _ }
            | Self::UpdateNode { node: _, availability: _, role: _, labels_add: _, labels_remove: _ }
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
            | Self::Checkpoint { node: _, checkpoint: _ }
            | Self::TurnKeys { turn: _ }
            | Self::TakeGuest { node: _, spec: _ }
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
            | Self::ShowNames { views: _ }
            | Self::SetRegistry { name: _, settings: _ }
            | Self::RemoveRegistry { name: _ }
            | Self::ReportPreparations { reports: _ }
            | Self::SetPolicy { network: _, mode: _ }
            | Self::LearnFlows { network: _, flows: _ }
            | Self::CreateAddress { address: _, spec: _ }
            | Self::PlaceAddress { address: _, hosts: _ }
            | Self::RemoveAddress { address: _ }
            | Self::RotateCa { step: _ }
            | Self::ChangeUser { change: _ }
            | Self::Note { action: _, target: _, refusal: _ }
            | Self::LimitHistory { tasks: _ }
            | Self::ReportPaths { reports: _ }
            | Self::GrantLogin { repositories: _, stacks: _, revokes: _ }
            | Self::SetQuota { stacks: _, limits: _ }
            | Self::ChangeUploads { change: _ }
            | Self::AnnounceRestart { node: _ }
            | Self::ConfirmSilence { node: _, since: _, lasted: _ }
            | Self::ChangeMachine { node: _, change: _ }
            | Self::ChangeNotifications { change: _ }
            | Self::BeginTimeline { id: _ }
            | Self::PublishGuest { guest: _, ports: _ }
            | Self::SetHostAccess { network: _, is_on: _ }
            | Self::RollBackStack { name: _, to: _ } => Level::OLDEST,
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

    /// The command's name, for messages and the audit. It leaves out the arguments, which may be secret.
    pub fn name(&self) -> &'static str {
        match self {
            Command::GrantLogin { revokes: true, .. } => "RevokeLogin",
            other => other.into(),
        }
    }
}

fn newest_if(is_new: bool) -> Level {
    if is_new { Level::V0_5 } else { Level::OLDEST }
}

/// Below [`Level::OLDEST`], only stored descriptions are proposed, which every manager has read before.
fn of_description(description: &NodeDescription) -> Level {
    let NodeDescription {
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
        tunnel,
        keys: _,
        generic: _,
        routes: _,
        conditions: _,
        supports_mesh: _,
        own: _,
        floating: _,
        boot_id: _,
        unplugged: _,
        unreached: _,
        unreached_only: _,
    } = description;
    if tunnel.is_some() { Level::V0_5 } else { Level::default() }
}

fn of_network(spec: &NetworkSpec) -> Level {
    let NetworkSpec {
        name: _,
        driver: _,
        subnets: _,
        ipv6: _,
        internal: _,
        attachable: _,
        allow_overlap: _,
        mtu: _,
        labels: _,
        encrypted: _,
        host_access: _,
        ipv6_is_outgoing: _,
        hosts,
        spared,
    } = spec;
    newest_if(!hosts.is_empty() || !spared.is_empty())
}

fn of_run(spec: &RunSpec) -> Level {
    let RunSpec {
        container,
        name: _,
        resources: _,
        ports: _,
        exposed: _,
        restart: _,
        auto_remove: _,
        links: _,
        networking: _,
        kind: _,
        ipc_of: _,
    } = spec;
    of_container(container)
}

fn of_stack(spec: &StackSpec) -> Level {
    let StackSpec {
        networks,
        services,
        files: _,
        policies: _,
        is_partial: _,
        is_for_one_off: _,
        retried: _,
        copies,
        project: _,
        recreated: _,
        renewed: _,
    } = spec;
    let of_member = |StackService { spec, fixed, networks: _, after: _ }: &StackService| {
        of_service(spec).max(newest_if(fixed.values().any(|it| it.mac.is_some())))
    };
    let of_copies = if copies.values().any(|sent| sent.rules.is_some()) { Level::V0_5 } else { Level::OLDEST };
    services.iter().map(of_member).chain(networks.iter().map(of_network)).fold(of_copies, Level::max)
}

fn of_service(spec: &ServiceSpec) -> Level {
    let ServiceSpec {
        placement,
        update,
        rollback,
        container: _,
        sidecars,
        name: _,
        labels: _,
        mode: _,
        endpoint_mode: _,
        resources: _,
        restart: _,
        networks,
        publish: _,
        forced: _,
        job: _,
        generic: _,
        allowed: _,
        resolve_early: _,
        routes: _,
        snapshots: _,
    } = spec;
    let Placement {
        constraints: _,
        max_replicas_per_node: _,
        preferences: _,
        rebalances: _,
        platforms: _,
        replace_after: _,
    } = placement;
    let own =
        newest_if(sidecars.iter().any(|it| it.member.is_some()) || networks.iter().any(|it| it.fixed.mac.is_some()));
    spec.containers().map(of_container).chain([update, rollback].map(of_policy)).fold(own, Level::max)
}

fn of_policy(policy: &UpdatePolicy) -> Level {
    let UpdatePolicy {
        parallelism: _,
        delay: _,
        order: _,
        monitor: _,
        failure_action: _,
        max_failure_ratio: _,
        timeout: _,
        doubles: _,
        waits_for_health: _,
        stays_on_data: _,
    } = policy;
    Level::OLDEST
}

fn of_container(spec: &ContainerSpec) -> Level {
    let ContainerSpec {
        mounts,
        tuning,
        image: _,
        entrypoint: _,
        args: _,
        env: _,
        hostname: _,
        workdir: _,
        user: _,
        stop_grace: _,
        stop_signal: _,
        ports: _,
        terminal: _,
        dns: _,
        extra_hosts: _,
        privileges: _,
        health: _,
        files: _,
        labels: _,
    } = spec;
    let Tuning {
        init: _,
        ulimits: _,
        sysctls: _,
        devices: _,
        shm_bytes: _,
        groups: _,
        no_new_privileges: _,
        unconfined: _,
        oom_score_adj: _,
        apparmor: _,
        log: _,
        cpuset: _,
        cpu_shares: _,
        memory_swap_bytes: _,
        host: _,
        has_no_network,
    } = tuning;
    let of_mount = |Mount { source: _, target: _, read_only: _, bind: _, volume: _, tmpfs: _ }: &Mount| Level::OLDEST;
    mounts.iter().map(of_mount).fold(newest_if(*has_no_network), Level::max)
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
