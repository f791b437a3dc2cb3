//! `snapshot …`, and the flags of services that concern snapshots.

use clap::{Args, Subcommand};
use shoal_common::{parse::duration, service::SnapshotPolicy, snapshot::SnapshotId};
use std::{path::PathBuf, time::Duration};

use super::Listing;

#[derive(Debug, Subcommand)]
pub enum Snapshot {
    /// Say where the cluster keeps its snapshots, and save its state there
    Setup(Setup),
    /// Take a snapshot of the volumes of each task of a service, while it runs
    Create {
        #[arg(value_name = "SERVICE[.SLOT]")]
        service: String,
    },
    /// List the snapshots in the repositories
    #[command(visible_alias = "list")]
    Ls(List),
    /// Replace the volumes of a task by a snapshot, also if its host is lost; the old volumes are kept
    Restore(Restore),
    /// Give a task the volumes back that its last restore has replaced; a second undo takes the first one back
    Undo {
        #[arg(value_name = "SERVICE[.SLOT]")]
        slot: String,
    },
    /// After 'restore --from': give up the hosts that have not joined, and restore the snapshots of all their tasks
    Recover,
    /// Check all repositories, and try the restore of each task without changing anything
    Check,
}

#[derive(Debug, Args)]
pub struct Setup {
    /// A repository of restic, such as s3:https://HOST/BUCKET/PATH; Shoal creates several below it
    pub url: String,
    /// A file with RESTIC_PASSWORD and the keys of the storage, as NAME=VALUE (default: only this command's RESTIC_PASSWORD)
    #[arg(long, value_name = "FILE")]
    pub env_file: Option<PathBuf>,
    /// In a restored cluster: replace the original for good, which then takes no more snapshots
    #[arg(long)]
    pub take_over: bool,
}

#[derive(Debug, Args)]
pub struct List {
    #[command(flatten)]
    pub listing: Listing,
    /// Default: all services
    pub service: Option<String>,
}

#[derive(Debug, Args)]
pub struct Restore {
    #[arg(value_name = "SERVICE[.SLOT]")]
    pub slot: String,
    /// An ID from 'shoal snapshot ls' (default: the newest of each volume's data)
    #[arg(long, value_name = "ID")]
    pub snapshot: Option<SnapshotId>,
    /// The service whose snapshot it is, also a removed one (default: the task's own)
    #[arg(long, value_name = "SERVICE[.SLOT]")]
    pub from: Option<String>,
    /// The host that gets the data (default: the task's own if it is up, and otherwise one that fits)
    #[arg(long, value_name = "NODE")]
    pub to: Option<String>,
}

#[derive(Debug, Default, Args)]
pub struct Policy {
    /// Take a snapshot of each task's volumes this often; 0: never, and that is intended
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub snapshot_every: Option<Duration>,
    /// How long snapshots are kept, counted from the newest [default: 14d]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub snapshot_keep: Option<Duration>,
    /// A shell command that runs in the task before each snapshot; '' removes it
    #[arg(long, value_name = "COMMAND")]
    pub snapshot_before: Option<String>,
    /// Restore the newest snapshot on another host if a task's host has been down for this long; 0: never
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub recover_after: Option<Duration>,
}

impl From<&Policy> for SnapshotPolicy {
    fn from(flags: &Policy) -> Self {
        let Policy { snapshot_every: every, snapshot_keep: keep, snapshot_before, recover_after } = flags;
        Self { every: *every, keep: *keep, before: snapshot_before.clone(), recover_after: *recover_after }
    }
}
