//! The cluster's state, as a pure function of the log.
//!
//! [`State::apply`] is the only way to change it. It reads no clock, no randomness, no environment, and iterates
//! in order only, so every manager that applied the same entries holds the same bytes. Addresses, VNIs, VIPs and
//! ids are taken here and nowhere else. [`assignment`] projects what one node must know.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod apply;
pub mod assign;
mod audit;
mod brief;
mod changes;
pub mod check;
pub mod checkpoint;
pub mod command;
pub mod digest;
mod ipam;
mod level;
mod migration;
pub mod pool;
mod raise;
pub mod reply;
mod rights;
pub mod rows;
pub mod state;
pub mod table;
mod view;
mod visible;

pub use apply::cluster::epoch::Founder;
pub use assign::network_mtu;
pub use check::violations;
pub use checkpoint::Verdict;
pub use command::{
    AcmeAccount, CaSecrets, CaStep, Cause, Certificate, CertificateSource, Checkpoint, ClusterSettings, Command,
    Contact, ContainerReport, DataChange, Encryption, FileSpec, LeaseSpec, Location, MachineChange, PathsReport,
    PlannedVolume, PreparationReport, Proposal, RequestId, RestorePlan, RouteChange, SnapshotChange, SnapshotOwner,
    StackNetwork, StackService, StackSpec, TaskChange, TaskReport, Upkeep, UploadChange, UserChange, VolumesReport,
};
pub use digest::digest;
pub use ipam::lan::{Holder, Lan};
pub use raise::first_level::FirstState;
pub use reply::{Did, Outcome, Rejection, Reply, StackChange};
pub use rights::{HiddenNames, Object, Rights};
pub use state::Census;
pub use state::takeover::{path_after_rename, written_by_both};
pub use state::{
    Attempt, Attempts, Claim, Cluster, Container, Data, DataPath, Database, Domain, Event, File, FileVersion, Floating,
    Former, Guest, Happened, Key, KnownCopy, Machines, Network, Node, Order, Policy, Preparation, Recognition, Record,
    Repository, Reservation, RestoreRequest, Rotation, Service, Sites, SlotSnapshots, Stack, State, Subject, Sweeps,
    Takeover, Task, TaskSpec, TriedHosts, Undo, UpdateStatus, Upload, User, VolumeHistory, Workload, called,
};
pub use table::Table;
pub use view::{View, assignment, view, view_after};
