//! The entries of the log. A command carries everything that `apply` needs, time and random values included.

mod authority;
mod change;
mod data;
mod lease;
mod machine;
mod network;
mod notify;
mod report;
mod restore;
mod route;
mod settings;
mod snapshot;
mod stack;
mod upload;
mod user;

use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, net::IpAddr, time::Duration};

use shoal_common::{
    Level, LogIndex, Name, NetworkId, NodeId, ServiceId, Timestamp, UnlockKey, WorkloadId,
    container::{Attachment, RunSpec},
    file::{Content, FileKind, FileName},
    floating::FloatingSpec,
    guest::GuestSpec,
    lan::LanReport,
    name::Labels,
    network::NetworkSpec,
    node::{Availability, Liveness, NodeDescription, Role},
    policy::{ObservedFlow, PolicyMode},
    quota::Resource,
    registry::{RegistryName, RegistrySettings, Repositories},
    service::ServiceSpec,
    tunnel::Turn,
    user::{Actor, Stacks},
    views::Views,
};

pub use authority::{CaSecrets, CaStep};
pub use change::{Contact, TaskChange};
pub use data::DataChange;
pub use lease::LeaseSpec;
pub use machine::MachineChange;
pub use network::{MtuChoice, NetworkChange};
pub use notify::{Hook, NotifyChange, SecretUrl, Topic};
pub use report::{ContainerReport, PathsReport, PreparationReport, TaskReport, VolumesReport};
pub use restore::{PlannedVolume, RestorePlan, SnapshotOwner};
pub use route::{AcmeAccount, Certificate, CertificateSource, RouteChange};
pub use settings::{ClusterSettings, Encryption, PoolsChange};
pub use snapshot::{Cause, Location, SnapshotChange, Upkeep};
pub use stack::{FileSpec, StackNetwork, StackService, StackSpec};
pub use upload::UploadChange;
pub use user::UserChange;

/// The entry that is being applied.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Entry {
    pub(crate) index: LogIndex,
    pub(crate) at: Timestamp,
}

/// A manager's digest of its state after the entries up to `index`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Checkpoint {
    pub index: LogIndex,
    /// The SHA-256 digest in hexadecimal.
    pub digest: String,
}

/// One entry of the log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Proposal {
    /// The proposer's wall clock. It is only shown to people, and compared with other times from the log.
    pub at: Timestamp,
    /// Set if the client may retry: a repeated request gets the first answer again and changes nothing.
    pub request: Option<RequestId>,
    /// Who requested the command. `None`: Shoal itself did, or the cluster is below level 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<Actor>,
    pub command: Command,
}

/// A random number that a client draws once for each operation. See [`RequestId::REMEMBERED`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RequestId(pub u128);

impl RequestId {
    /// How many answers are kept; the oldest go first.
    pub const REMEMBERED: usize = 4096;
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, strum_macros::IntoStaticStr)]
#[serde(deny_unknown_fields)]
pub enum Command {
    /// The first entry of a cluster's life: its settings and its first manager, which becomes `node-1`.
    InitCluster {
        cluster: Box<ClusterSettings>,
        node: NodeDescription,
    },
    /// A host joined. A host that retries its join is recognised by `public_key_sha256` (hex), and gets the same node.
    RegisterNode {
        role: Role,
        description: NodeDescription,
        public_key_sha256: String,
    },
    /// An agent connected and describes its host.
    DescribeNode {
        node: NodeId,
        description: NodeDescription,
    },
    /// `shoal node update|promote|demote`. `None` changes nothing.
    UpdateNode {
        node: NodeId,
        availability: Option<Availability>,
        role: Option<Role>,
        labels_add: Labels,
        labels_remove: Vec<String>,
    },
    /// Orphans the node's tasks, frees its addresses and ends the validity of its certificate. Refused for a node that
    /// is ready (unless `force`), and for a manager.
    RemoveNode {
        node: NodeId,
        force: bool,
    },
    /// Nodes that the leader started or stopped hearing from.
    SetLiveness {
        nodes: Vec<(NodeId, Liveness)>,
    },
    /// The node leaves: its tasks have ended, and it is down from now on.
    LeaveCluster {
        node: NodeId,
    },
    /// Makes the cluster plain at once, or has it wait for [`Command::SwitchToTunnels`].
    SetEncrypted {
        is_on: bool,
    },
    /// The leader saw that every host is ready for the tunnel.
    SwitchToTunnels,
    /// Only a leader of release 0.4 proposes this. Skipped unless `turn` directly follows the current turn.
    TurnKeys {
        turn: Turn,
    },
    /// Sets the other DNS schemas in which resolvers also answer.
    ShowNames {
        views: Views,
    },
    /// Sets how many ended tasks are kept for each slot.
    LimitHistory {
        tasks: u32,
    },
    /// Changes the pools from which new networks get their subnets.
    ChangePools {
        change: PoolsChange,
    },
    /// From their next start on, managers need this key. `None`: they need none.
    LockManagers {
        with: Option<UnlockKey>,
    },
    RotateJoinToken {
        role: Role,
        secret: String,
    },
    RotateCa {
        step: CaStep,
    },
    ChangeUser {
        change: UserChange,
    },
    /// Records a call in the audit log that changes nothing in the state, such as an exec, or that was refused before
    /// it became a proposal.
    Note {
        action: String,
        target: String,
        refusal: Option<String>,
    },
    CreateNetwork {
        spec: NetworkSpec,
    },
    RemoveNetwork {
        network: NetworkId,
    },
    UpdateNetwork {
        network: NetworkId,
        change: NetworkChange,
    },
    SetPolicy {
        network: NetworkId,
        mode: PolicyMode,
    },
    SetHostAccess {
        network: NetworkId,
        is_on: bool,
    },
    /// A host has observed connections that need these rules. Skipped unless the network's policy is `learn`.
    #[serde(rename = "LearnTalks")]
    #[strum(serialize = "LearnTalks")]
    LearnFlows {
        network: NetworkId,
        #[serde(rename = "talks")]
        flows: Vec<ObservedFlow>,
    },
    CreateAddress {
        address: IpAddr,
        spec: FloatingSpec,
    },
    /// The leader has chosen [`crate::Floating::hosts`].
    PlaceAddress {
        address: IpAddr,
        hosts: Vec<NodeId>,
    },
    RemoveAddress {
        address: IpAddr,
    },
    CreateService {
        spec: Box<ServiceSpec>,
    },
    /// `version` is the service's version that the user edited: a concurrent change is refused.
    UpdateService {
        service: ServiceId,
        version: LogIndex,
        spec: Box<ServiceSpec>,
        /// The spec is that of an earlier version.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        rollback: bool,
    },
    RemoveService {
        service: ServiceId,
    },
    /// The leader saw that the job's schedule is due.
    RunJob {
        service: ServiceId,
        due: Timestamp,
    },
    /// `shoal service rebalance`.
    RebalanceServices {
        services: Vec<ServiceId>,
    },
    /// `shoal compose restart`, for one task.
    RestartTask {
        task: WorkloadId,
        grace: Option<Duration>,
    },
    /// A batch of the orchestrator's decisions. A decision is skipped if the state that it was based on has changed.
    Orchestrate {
        changes: Vec<TaskChange>,
    },
    CreateContainer {
        node: NodeId,
        spec: Box<RunSpec>,
    },
    /// Starts a container. With `again`, it also restarts one that is already running (`shoal restart`).
    StartContainer {
        container: WorkloadId,
        again: bool,
    },
    StopContainer {
        container: WorkloadId,
        /// Replaces the container's own grace period.
        grace: Option<Duration>,
    },
    RemoveContainer {
        container: WorkloadId,
        force: bool,
        /// Also removes its anonymous volumes. Otherwise they become ordinary volumes.
        #[serde(default)]
        volumes: bool,
    },
    RenameContainer {
        container: WorkloadId,
        name: Name,
    },
    ConnectContainer {
        container: WorkloadId,
        attachment: Attachment,
    },
    DisconnectContainer {
        container: WorkloadId,
        network: NetworkId,
    },
    /// A program outside of Shoal reserves addresses, or renews its lease.
    ReserveAddress {
        network: NetworkId,
        lease: LeaseSpec,
    },
    ReleaseAddress {
        network: NetworkId,
        key: String,
    },
    /// A new secret or config.
    CreateFile {
        kind: FileKind,
        name: FileName,
        labels: Labels,
        content: Content,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        template: bool,
    },
    /// Changes a secret or a config. A `content` of `None` keeps the content.
    UpdateFile {
        kind: FileKind,
        name: FileName,
        labels_add: Labels,
        labels_remove: Vec<String>,
        content: Option<Content>,
    },
    RemoveFiles {
        kind: FileKind,
        names: Vec<FileName>,
    },
    /// `shoal registry set`. It replaces all settings of the registry.
    SetRegistry {
        name: RegistryName,
        settings: Box<RegistrySettings>,
    },
    RemoveRegistry {
        name: RegistryName,
    },
    /// `shoal registry grant` and `revoke`.
    GrantLogin {
        repositories: Repositories,
        stacks: Vec<Stacks>,
        revokes: bool,
    },
    /// `shoal stack quota`. `None` removes a limit, and a resource that is missing keeps its limit.
    SetQuota {
        stacks: Stacks,
        limits: BTreeMap<Resource, Option<u64>>,
    },
    ChangeData {
        change: DataChange,
    },
    ChangeUploads {
        change: UploadChange,
    },
    ChangeRoutes {
        change: Box<RouteChange>,
    },
    ChangeSnapshots {
        change: Box<SnapshotChange>,
    },
    ChangeNotifications {
        change: NotifyChange,
    },
    /// `shoal stack deploy`.
    DeployStack {
        name: Name,
        spec: Box<StackSpec>,
        /// Removes what the stack no longer has.
        prune: bool,
        /// `None`: each service stays as it is, and a new one keeps its volumes without a name.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        unnamed: Option<shoal_common::unnamed::UnnamedVolumes>,
        /// See [`crate::state::Release::commit`].
        #[serde(default, skip_serializing_if = "Option::is_none")]
        commit: Option<String>,
    },
    /// `shoal stack rollback`.
    RollBackStack {
        name: Name,
        /// The number of a release.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        to: Option<u64>,
    },
    /// `shoal up` has seen this release fail. Skipped unless it is the stack's last one.
    FailRelease {
        name: Name,
        release: u64,
        /// See [`crate::state::Deploys::found_before_failure`].
        found_before: std::collections::BTreeSet<String>,
        /// Takes the mark back, because the release has passed the same check since.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        has_passed: bool,
    },
    RemoveStack {
        name: Name,
    },
    /// Another runtime connects one of its containers to a network.
    TakeGuest {
        node: NodeId,
        spec: Box<GuestSpec>,
    },
    /// Replaces the published ports of a guest.
    PublishGuest {
        guest: WorkloadId,
        ports: Vec<shoal_common::port::PortSpec>,
    },
    ReleaseGuests {
        node: NodeId,
        guests: Vec<WorkloadId>,
    },
    /// The leader saw that every manager knows this level. Refused if one does not.
    RaiseLevel {
        level: Level,
    },
    /// A manager's digest of its state, for the others to compare.
    Checkpoint {
        node: NodeId,
        checkpoint: Checkpoint,
    },
    /// Writes a text into the assignment of a node.
    #[cfg(feature = "next-level")]
    NextLevel {
        node: NodeId,
        text: String,
    },
    /// Reports on containers and volumes, from many agents at a time. Those that are older than the known status are skipped.
    ReportContainers {
        reports: Vec<ContainerReport>,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        volumes: Vec<VolumesReport>,
    },
    /// Reports on tasks, from many agents at a time. Moves that the transition table lacks are skipped.
    ReportStatus {
        reports: Vec<TaskReport>,
    },
    /// Reports on preparations, from many agents at a time. Those on preparations that have ended are skipped.
    #[serde(rename = "ReportPulls")]
    #[strum(serialize = "ReportPulls")]
    ReportPreparations {
        reports: Vec<PreparationReport>,
    },
    /// Reports on the paths that services mount, from many agents at a time.
    ReportPaths {
        reports: Vec<PathsReport>,
    },
    /// A host's report on addresses of LANs. Those that its workloads do not have are skipped.
    ReportLan {
        node: NodeId,
        report: LanReport,
    },
    ChangeMachine {
        node: NodeId,
        change: MachineChange,
    },
    /// The first entry that a process writes as a leader. See [`shoal_common::timeline`].
    BeginTimeline {
        id: u64,
    },
    /// The node's daemon is about to restart, and its containers run on.
    AnnounceRestart {
        node: NodeId,
    },
    /// The leader has seen the node down for this long. Skipped unless it has been down ever `since`.
    ConfirmSilence {
        node: NodeId,
        since: Timestamp,
        lasted: Duration,
    },
}

impl From<SnapshotChange> for Command {
    fn from(change: SnapshotChange) -> Self {
        Self::ChangeSnapshots { change: Box::new(change) }
    }
}

impl From<NotifyChange> for Command {
    fn from(change: NotifyChange) -> Self {
        Self::ChangeNotifications { change }
    }
}

impl Command {
    /// Changes only the node's availability.
    pub fn set_availability(node: NodeId, availability: Availability) -> Self {
        Self::UpdateNode {
            node,
            availability: Some(availability),
            role: None,
            labels_add: Labels::new(),
            labels_remove: Vec::new(),
        }
    }

    /// Changes only the node's role.
    pub fn set_role(node: NodeId, role: Role) -> Self {
        Self::UpdateNode {
            node,
            availability: None,
            role: Some(role),
            labels_add: Labels::new(),
            labels_remove: Vec::new(),
        }
    }
}
