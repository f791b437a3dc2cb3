//! Which tasks of its last assignment a host may start again while no manager answers.
//!
//! The managers may have replaced a task while its host was off, or cut off. They give up the tasks of a host one by one, so other
//! hosts may still accept its packets. A task resumes only if that does no harm:
//!
//! - Its data must have no second writer. Local volumes and claimed directories are this host's own. A task with a lease
//!   never resumes.
//! - The addresses of a bridge are this host's own. An address of an overlay passes to another host only after this one has
//!   confirmed that the task is gone. Otherwise it is reused only after all others, and other hosts then send its packets to the
//!   new owner. So the task is in the position of one that runs on behind a partition.
//! - An address of a macvlan network would be on the LAN twice.

use super::{Assignment, NetworkKind, TaskAssignment};
use crate::{
    directory::{self, HostPaths},
    service::{Backing, Mount, MountSource},
    writable::{Fate, MountKind},
};

/// Why the task cannot start without a manager. Each of its `mounts` comes as in the spec, and with its templates filled.
/// `backing` says what is behind a volume that exists, and `paths` what the host has found at the paths that services mount.
pub fn obstacle<'a>(
    assignment: &Assignment,
    task: &TaskAssignment,
    mounts: impl Iterator<Item = (&'a Mount, &'a Mount)>,
    backing: &dyn Fn(&str) -> Option<Backing>,
    paths: &HostPaths,
) -> Option<String> {
    if !task.resumes {
        return Some("only a manager decides whether it runs again".to_owned());
    }
    if task.lease.is_some() {
        return Some("it writes to shared storage, and only a manager can renew its lease".to_owned());
    }
    let is_claimed = |mount: &Mount| mount.host_source().is_some_and(|source| task.directories.contains(source));
    let mut unclaimed = mounts.filter(|(mount, _)| !mount.read_only && !is_claimed(mount));
    let shared = unclaimed.find_map(|(_, filled)| {
        let (behind, what) = behind(filled, backing, paths)?;
        let may_be_shared = match behind.durability(Some(filled), true) {
            Fate::Shared => true,
            // A directory that the slot has not claimed may be the empty one below a missing network mount.
            Fate::Kept => behind != MountKind::Device,
            Fate::InSnapshots | Fate::ThrownAway => false,
        };
        may_be_shared.then(|| format!("it writes to {what}, which a task on another host may use by now"))
    });
    shared.or_else(|| shared_address(assignment, task))
}

/// What is behind a mount, and its name for users. What the host cannot tell counts as a network file system. `None` for a
/// mount that only this task has.
fn behind(mount: &Mount, backing: &dyn Fn(&str) -> Option<Backing>, paths: &HostPaths) -> Option<(MountKind, String)> {
    let of_path = |path: &str| match paths.get(path).filter(|found| found.exists) {
        _ if directory::is_of_system(path) => MountKind::System,
        Some(found) => MountKind::of_path(found.kind),
        None => MountKind::Network,
    };
    match &mount.source {
        MountSource::Bind(path) => Some((of_path(path), path.clone())),
        MountSource::Volume(name) => {
            let backing = backing(name.as_str()).or_else(|| mount.volume.backing.clone());
            let behind = MountKind::of_volume(backing.as_ref()).or_else(|| Some(of_path(&backing?.device)))?;
            Some((behind, format!("volume {name}")))
        }
        MountSource::Template(name) => Some((MountKind::Network, format!("volume {name}"))),
        MountSource::Anonymous(_) | MountSource::Tmpfs | MountSource::Sent(_) => None,
    }
}

/// Why another task may have one of this task's addresses.
pub fn shared_address(assignment: &Assignment, task: &TaskAssignment) -> Option<String> {
    task.endpoints.iter().find_map(|endpoint| {
        let network = assignment.networks.get(&endpoint.network)?;
        let containers = assignment.containers.values().flat_map(|container| &container.endpoints);
        let mut others = containers.chain(assignment.guests.values().map(|guest| &guest.endpoint));
        let is_fenced = match network.kind {
            NetworkKind::Bridge(_) => true,
            NetworkKind::Overlay { .. } => !others.any(|other| other.network == endpoint.network),
            NetworkKind::Macvlan { .. } => false,
        };
        (!is_fenced).then(|| format!("another task may have its address on network {} by now", network.name))
    })
}
