//! Restarts tasks after a reboot, if no manager answers. If a manager answers, it replaces the tasks instead.
//!
//! The managers may have replaced a task while its host was off. They give up the tasks of a host one by one, so other
//! hosts may still accept its packets. A task resumes only if that does no harm:
//!
//! - Its data must have no second writer. Local volumes and claimed directories are this host's own. A task with a lease
//!   never resumes.
//! - The addresses of a bridge are this host's own. An address of an overlay is reused only after all others, and other
//!   hosts then send its packets to the new owner. So the task is in the position of one that runs on behind a partition.
//! - An address of a macvlan network would be on the LAN twice.

use shoal_common::{
    WorkloadId,
    assignment::{Assignment, TaskAssignment},
    service::{Backing, ContainerSpec, Mount, MountSource},
};
use shoal_runtime::Volumes;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;

use super::{Tasks, shared::Sharing, template, volumes::is_among};
use crate::containers::{Containers, is_down, shared_address};

/// How long to wait for a manager before a task resumes. After a power cut, the managers need time to start too.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);

/// The tasks that cannot restart after a reboot without a manager, each with the reason.
pub(crate) type BlockedTasks = BTreeMap<WorkloadId, String>;

impl Tasks {
    /// Marks the tasks that this host restarts after a reboot without a manager. The next pass starts them.
    pub(super) fn resume(&mut self, assignment: &Assignment, containers: &Containers, sharing: &Sharing, now: Instant) {
        let (is_alone, volumes) =
            (!self.session_state.borrow().connected, self.host.runtime().known_volumes().borrow().clone());
        let mut waiting = BlockedTasks::new();
        for (id, task) in &assignment.tasks {
            let Some(life) = self.lives.get_mut(id) else { continue };
            let is_down =
                containers.get(id).is_some_and(|container| is_down(task, container)) && life.failure.is_none();
            if !is_down && std::mem::take(&mut life.resumes) {
                life.ended_at = None;
            }
            if !is_down || !is_alone || life.resumes || life.ended_at.is_none_or(|at| now < at + TIMEOUT) {
                continue;
            }
            let sidecars = sharing.get(id).into_iter().flatten().filter_map(|id| assignment.containers.get(id));
            match obstacle(assignment, *id, task, sidecars.map(|sidecar| &sidecar.spec.container), &volumes) {
                Some(why) => drop(waiting.insert(*id, format!("{}: {why}", task.name))),
                // If a manager already has the report of the task's end, the task must stay ended.
                None => {
                    life.resumes = self.reports.withdraw(*id);
                    if life.resumes {
                        tracing::info!(task = task.name, "no manager answers, so this host starts the task again");
                    }
                }
            }
        }
        self.waiting.send_if_modified(|known| {
            for why in waiting.iter().filter(|(id, _)| !known.contains_key(id)).map(|(_, why)| why) {
                tracing::warn!("a task waits for a manager: {why}");
            }
            std::mem::replace(known, waiting) != *known
        });
    }
}

/// Why the task cannot start without a manager.
fn obstacle<'a>(
    assignment: &Assignment,
    id: WorkloadId,
    task: &TaskAssignment,
    mut sidecars: impl Iterator<Item = &'a ContainerSpec>,
    volumes: &Volumes,
) -> Option<String> {
    if !task.resumes {
        return Some("only a manager decides whether it runs again".to_owned());
    }
    if task.lease.is_some() {
        return Some("it writes to shared storage, and only a manager can renew its lease".to_owned());
    }
    let filled = match template::filled(id, task, assignment.node.as_ref()?) {
        Ok(filled) => filled,
        Err(why) => return Some(why),
    };
    let of_container = |spec: &ContainerSpec, filled: &ContainerSpec| match spec.files.is_empty() {
        true => {
            let mut mounts = spec.mounts.iter().zip(&filled.mounts).filter(|(it, _)| !is_among(it, &task.directories));
            mounts.find_map(|(_, mount)| shared_data(mount, volumes))
        }
        false => Some("only managers have its secrets and configs".to_owned()),
    };
    of_container(&task.container, &filled.container)
        .or_else(|| sidecars.find_map(|spec| of_container(spec, spec)))
        .or_else(|| shared_address(assignment, task))
}

fn shared_data(mount: &Mount, volumes: &Volumes) -> Option<String> {
    let is_shared = |backing: &Backing| !backing.is_of_one_host() && backing.kind != "tmpfs";
    let what = match &mount.source {
        _ if mount.read_only => return None,
        MountSource::Bind(path) => path.clone(),
        MountSource::Volume(name) => {
            let found = volumes.get(name.as_str()).and_then(|about| about.backing.as_ref());
            found.or(mount.volume.backing.as_ref()).filter(|backing| is_shared(backing))?;
            format!("volume {name}")
        }
        MountSource::Template(name) => format!("volume {name}"),
        MountSource::Anonymous(_) | MountSource::Tmpfs | MountSource::Sent(_) => return None,
    };
    Some(format!("it writes to {what}, which a task on another host may use by now"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture;
    use shoal_common::{
        assignment::{ContainerAssignment, NetworkKind},
        network::MacvlanMode,
    };
    use shoal_runtime::AboutVolume;
    use std::sync::Arc;

    const TASK: WorkloadId = WorkloadId(1);

    fn why(change: impl FnOnce(&mut Assignment, &mut TaskAssignment)) -> String {
        let mut assignment = fixture::assignment(1, &[TASK.0]);
        let mut task = TaskAssignment { resumes: true, ..(*assignment.tasks[&TASK]).clone() };
        change(&mut assignment, &mut task);
        let nfs = Backing { kind: "nfs".to_owned(), device: ":/a".to_owned(), options: String::new() };
        let volumes = [("remote".to_owned(), AboutVolume { backing: Some(nfs), ..Default::default() })].into();
        obstacle(&assignment, TASK, &task, std::iter::empty(), &volumes).unwrap_or_default()
    }

    fn with_mount(source: MountSource, read_only: bool) -> String {
        let (bind, volume, tmpfs) = Default::default();
        let mount = Mount { source, target: "/d".to_owned(), read_only, bind, volume, tmpfs };
        why(|_, task| {
            task.directories.insert("/srv/db".to_owned());
            Arc::make_mut(&mut task.container).mounts.push(mount);
        })
    }

    #[test]
    fn a_task_resumes_unless_its_data_or_its_address_may_have_another_user() {
        let volume = |name: &str| MountSource::Volume(name.parse().unwrap());
        assert_eq!(why(|_, _| {}), "");
        assert_eq!(with_mount(volume("local"), false), "");
        assert_eq!(with_mount(volume("remote"), true), "");
        assert!(with_mount(volume("remote"), false).contains("volume remote"));
        assert!(with_mount(MountSource::Bind("/mnt".to_owned()), false).contains("/mnt"));
        assert_eq!(with_mount(MountSource::Bind("/srv/db".to_owned()), false), "");
        assert!(why(|_, task| task.lease = Some(TIMEOUT)).contains("its lease"));
        assert!(why(|_, task| task.resumes = false).contains("only a manager"));

        let macvlan = NetworkKind::Macvlan { parent: "eth0".parse().unwrap(), mode: MacvlanMode::Bridge };
        assert!(why(|a, _| a.networks.values_mut().for_each(|n| n.kind = macvlan.clone())).contains("its address"));
        let with_neighbour = why(|assignment, task| {
            let neighbour = ContainerAssignment { endpoints: task.endpoints.clone(), ..fixture::container(2) };
            assignment.containers.insert(WorkloadId(2), Arc::new(neighbour));
        });
        assert!(with_neighbour.contains("its address"), "{with_neighbour}");
    }
}
