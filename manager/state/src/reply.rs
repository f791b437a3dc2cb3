//! What `apply` answers. A rejection is an ordinary, replicated answer. It changes only the audit log, and the answers
//! that are kept for retries.

use serde::{Deserialize, Serialize};
use shoal_common::{
    Invalid, Level, LogIndex, Name, NetworkId, NodeId, ServiceId, TaskId, WorkloadId,
    file::{FileKind, FileName},
    user::Grant,
};

/// The answer to a proposal.
pub type Outcome = Result<Reply, Rejection>;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    Done,
    Node(NodeId),
    Network(NetworkId),
    /// The service and its version after the change.
    Service(ServiceId, LogIndex),
    /// The container, and the number of the last start by its user.
    Container(WorkloadId, u64),
    Guest(WorkloadId),
    Stack(Vec<StackChange>),
    /// The newest version of a secret or config, and the services that got it.
    File {
        version: u64,
        services: Vec<Name>,
    },
    /// How many of the proposed changes were made. The others were out of date.
    Made(usize),
    /// The entry that has logged a request.
    Logged(LogIndex),
}

/// What a deploy or a removal did to one object of a stack.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StackChange {
    /// One of `service`, `network`, `secret` and `config`.
    pub kind: String,
    pub name: String,
    pub did: Did,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, strum_macros::Display)]
#[strum(serialize_all = "lowercase")]
pub enum Did {
    Created,
    Changed,
    Kept,
    Removed,
    /// The object is removed once the rest of the stack runs.
    Leaving,
    /// The object is no longer in the stack file, but was not pruned.
    Left,
}

/// Commands and files get the same rejections, so advice has to fit both.
const NAME_A_SUBNET: &str = "name a subnet (--subnet of 'network create', or ipam.config in a file)";

/// Why a change was refused. Each variant has its own message and its own gRPC status.
///
/// A message names things as a user types them, and never by id: nodes by [`crate::State::node_name`]. A property test
/// checks this. The variants and their fields are stored, so some keep an id that the message leaves out.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Rejection {
    #[error("this cluster is already initialised")]
    AlreadyInitialised,
    /// The host would not carry out the change.
    #[error("host {node} is down: retry once it is back (rm -f removes a container of a host that does not come back)")]
    NodeDown { node: String },
    #[error("this cluster is not initialised yet: run 'shoal init'")]
    NotInitialised,
    #[error(transparent)]
    Invalid(#[from] Invalid),
    #[error("there is no {kind} {name}")]
    NotFound { kind: String, name: String },
    #[error("the {kind} name {name} is taken by {holder}; choose another name, or remove that one first")]
    NameTaken { kind: String, name: Name, holder: String },
    #[error(
        "subnet {subnet} overlaps {other} of {holder}; choose another subnet, or use 'shoal network create --allow-overlap' \
         (a file then names that network with 'external: true')"
    )]
    SubnetOverlap { subnet: String, other: String, holder: String },
    #[error("subnet {subnet} overlaps {other}, which is on an interface of node {node}; choose another subnet")]
    UnderlayOverlap { subnet: String, other: String, node: String },
    /// Of a pool that no command can change.
    #[error("no subnet is left in the address pool {pool}; remove a network, or {NAME_A_SUBNET}")]
    PoolExhausted { pool: String, used: usize },
    #[error(
        "no subnet is left in the address pools {pools} (networks in them: {networks}); add a pool with 'shoal cluster \
         update --default-addr-pool-add SUBNET', remove a network, or {NAME_A_SUBNET}"
    )]
    PoolsFull { pools: String, networks: usize },
    #[error("all VXLAN network identifiers (VNIs) are in use; remove an overlay network")]
    VniExhausted,
    #[error(
        "network {network} has no free address: all {total} of {subnet} are in use ({holders}); remove tasks or create a larger network"
    )]
    AddressesExhausted { network: Name, subnet: String, total: u128, holders: String },
    #[error("network {network} is in use by {users}; remove them first")]
    NetworkInUse { network: Name, users: String },
    #[error("network {network} cannot change {change} while it is in use by {users}; {advice}")]
    NetworkCannotChange { network: Name, change: String, users: String, advice: String },
    #[error(
        "networks {first} and {second} have overlapping subnets ({subnet} and {other}), so no container can be on both"
    )]
    OverlapInService { first: Name, second: Name, subnet: String, other: String },
    #[error(
        "service {service} has changed in the meantime (version {current}, not {given}); inspect it again and retry"
    )]
    VersionConflict { service: Name, given: LogIndex, current: LogIndex },
    #[error("node {node} is still ready; drain it and stop its daemon first, or pass --force")]
    NodeIsReady { node: String },
    #[error("node {node} is a manager; demote it first: shoal node demote {node}")]
    NodeIsManager { node: String },
    #[error(
        "{node} runs Shoal {version}, which knows feature level {knows} of the managers' log, and this cluster is at \
         level {level}: install a newer version on {node} first"
    )]
    LevelUnknown { node: String, version: String, knows: Level, level: Level },
    #[error("node {node} is the last manager; promote another one first")]
    LastManager { node: String },
    #[error("container {container} is running; stop it first, or pass --force")]
    ContainerRuns { container: Name },
    #[error(
        "container {user} is running, and uses the network of {container}; stop it first, or pass --force to stop both"
    )]
    StackInUse { container: Name, user: Name },
    #[error("container {container} shares the network of a container that was removed; create it again")]
    StackGone { container: Name },
    #[error("container {container} is not connected to network {network}")]
    NotConnected { container: Name, network: Name },
    #[error("container {container} has {stack} and can join no other network")]
    NeverConnected { container: Name, stack: String },
    #[error("container {container} is already connected to network {network}")]
    ConnectedAlready { container: Name, network: Name },
    #[error(
        "network {network} is not attachable: run 'shoal network update --attachable {network}', or run a service on it"
    )]
    NotAttachable { network: Name },
    #[error("network {network} belongs to another host; a bridge network exists on one host only")]
    NetworkElsewhere { network: Name, node: NodeId },
    #[error("address {address} is in use by {holder}")]
    AddressTaken { address: String, holder: String },
    #[error("port {port} of the host is in use by {holder}")]
    PortTaken { port: String, holder: String },
    #[error("route {route} is in use by {holder}")]
    RouteTaken { route: String, holder: String },
    #[error("host {node} has too few {kind} left")]
    ResourceTaken { node: String, kind: String },
    #[error("the host has no free port left")]
    PortsExhausted { node: NodeId },
    #[error("no port from 30000 to 32767 is free on all hosts; name one with published=PORT")]
    IngressExhausted,
    #[error("network {network} is on every host and cannot be removed")]
    PredefinedNetwork { network: String },
    #[error(
        "a service cannot use network {network}: a {driver} network exists on one host only; use one with driver overlay or \
         macvlan"
    )]
    LocalNetwork { network: Name, driver: String },
    #[error("there is a {kind} {name} already: change it with 'shoal {kind} update {name}'")]
    FileExists { kind: FileKind, name: FileName },
    #[error("{kind} {name} is in use by service {users}; remove it from there first")]
    FileInUse { kind: FileKind, name: FileName, users: String },
    #[error("{task} is not assigned to this node")]
    NotYourTask { task: TaskId, node: NodeId },
    #[error(
        "network {network} has no parent on host {node}: it was created for other hosts, without \
         --opt parent@{node}=LINK and without --opt parent=LINK"
    )]
    NoParent { network: Name, node: String },
    #[error("{slot} runs with its data on {host}; data can be abandoned only while its task is waiting or stopped")]
    DataInUse { slot: String, host: String },
    #[error("volume {volume} is being moved already; a move that was interrupted ends after 30 s")]
    VolumeMoves { volume: String },
    #[error("{slot} may have written to volume {volume} since the move began, so it stays where it is; try again")]
    MoveOvertaken { volume: String, slot: String },
    #[error("{}", not_of_stack(.kind, .name, .stack, .owner.as_ref()))]
    NotOfStack { kind: String, name: String, stack: Name, owner: Option<Name> },
    #[error("stack {stack} has no earlier successful deploy to roll back to; deploy a stack file instead")]
    NoEarlierDeploy { stack: Name },
    #[error("{caller} lacks the grant {grant} for {what}")]
    Forbidden { caller: String, grant: Grant, what: String },
    #[error("the CA is being rotated already")]
    Rotating,
    #[error(
        "a new stack {stack} would own all names {stack}_…, but {holder} of user {user} has or uses one of them; \
         remove that first, grant deploy:{stack} to {user}, or give the stack a name without '_'"
    )]
    NamesInUse { stack: Name, holder: String, user: String },
    #[error(
        "{caller} may not use the cluster's login for {repository}; an admin can allow it: shoal registry grant \
         {repository} STACK"
    )]
    LoginNotGranted { caller: String, repository: String },
    #[error(
        "stack {stacks} would exceed its quota of {resource}: it has {has}, would have {needs}, and may have {most}; see \
         'shoal stack quota'"
    )]
    OverQuota { stacks: String, resource: String, has: Box<str>, needs: Box<str>, most: Box<str> },
    #[error("the cluster has no repository for snapshots: an admin has to run 'shoal snapshot setup' first")]
    SnapshotsNotSetUp,
    #[error(
        "this cluster only reads its snapshots, because it was restored or another has taken them over; 'shoal doctor' \
         has the remedy"
    )]
    SnapshotsReadOnly,
    #[error("{slot} is being restored already")]
    RestoreUnderWay { slot: String },
    /// The caller may not know which stack that is.
    #[error("{caller} lacks the grant use:STACK for the name {host}, where STACK is the stack that has routed it")]
    NameNotGranted { caller: String, host: String },
}

impl Rejection {
    /// Whether the caller lacks a right.
    pub fn is_denial(&self) -> bool {
        matches!(self, Self::Forbidden { .. } | Self::LoginNotGranted { .. } | Self::NameNotGranted { .. })
    }
}

fn not_of_stack(kind: &str, name: &str, stack: &Name, owner: Option<&Name>) -> String {
    let whose =
        owner.map_or_else(|| "was created without a stack".to_owned(), |owner| format!("belongs to stack {owner}"));
    let as_it_is = if kind == "service" { "" } else { "mark it 'external: true' to use it as it is, " };
    format!("{kind} {name} {whose}, so stack {stack} cannot have it: {as_it_is}choose another name, or remove it first")
}
