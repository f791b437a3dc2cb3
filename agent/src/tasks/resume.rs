//! Restarts tasks after a reboot or an exit, if no manager answers. If a manager answers, it replaces the tasks instead.

use shoal_common::{
    WorkloadId,
    assignment::{Assignment, TaskAssignment, offline},
    directory::HostPaths,
    service::{ContainerSpec, RestartPolicy},
    task::HOST_NOTE,
};
use shoal_runtime::{ContainerState, Volumes};
use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};
use tokio::time::Instant;

use super::{Tasks, assigned::Assigned, shared::Sharing, status, template};
use crate::containers::{Containers, is_down};

/// The time between two attempts to take back the report of a task's end, or to get its secrets.
const RECHECK: Duration = Duration::from_secs(1);

/// The tasks that cannot restart without a manager, each with the reason.
pub(crate) type BlockedTasks = BTreeMap<WorkloadId, String>;

impl Tasks {
    /// Marks the tasks that this host restarts without a manager. The next pass starts them.
    pub(super) fn resume(&mut self, assignment: &Assignment, containers: &Containers, sharing: &Sharing, now: Instant) {
        let (is_alone, volumes) =
            (self.session_state.borrow().is_alone, self.host.runtime().known_volumes().borrow().clone());
        let mut waiting = BlockedTasks::new();
        for (id, task) in &assignment.tasks {
            let Some(life) = self.lives.get_mut(id) else { continue };
            let exit = match containers.get(id).filter(|container| is_down(task, container) && life.failure.is_none()) {
                Some(ContainerState::Exited(exit)) => Some(exit),
                Some(_) | None => None,
            };
            life.resumes_at = None;
            if exit.is_none() && std::mem::take(&mut life.resumes) {
                life.ended_at = None;
            }
            let Some(exit) = exit.filter(|_| is_alone) else { continue };
            let (ended_at, policy) = (*life.ended_at.get_or_insert(now), task.restart.filter(|_| !exit.is_by_host()));
            let sidecars = sharing.get(id).into_iter().flatten().filter_map(|id| assignment.containers.get(id));
            let sidecars = sidecars.map(|sidecar| &sidecar.spec.container);
            let mut why = obstacle(assignment, *id, task, sidecars, &volumes, &self.host.paths().borrow());
            let lacks_files =
                |(id, spec): (WorkloadId, &ContainerSpec)| !spec.files.is_empty() && !self.files.are_held(id);
            if why.is_none() && containers_of(*id, sharing, assignment).any(lacks_files) {
                self.host.ask_for_secrets();
                life.resumes_at = Some(now + RECHECK);
                why = (!self.files.has_manager()).then(|| "only managers have its secrets and configs".to_owned());
            }
            if life.resumes {
                continue;
            }
            let is_exhausted = policy.is_some_and(|it| is_exhausted(&it, &life.restarted, ended_at));
            let why = why.or_else(|| is_exhausted.then(|| "its restart policy allows no further attempt".to_owned()));
            if let Some(why) = why {
                waiting.insert(*id, format!("{}: {why}", task.name));
                continue;
            }
            let due = ended_at + policy.map_or(Duration::ZERO, |policy| policy.delay);
            // If a manager already has the report of the task's end, the task must stay ended.
            life.resumes = now >= due && self.reports.withdraw(*id);
            if !life.resumes {
                life.resumes_at = Some(due.max(now + RECHECK));
                continue;
            }
            tracing::info!(task = task.name, "no manager answers, so this host starts the task again");
            if let Some(policy) = policy {
                life.restarted.push_back(ended_at);
                life.restarted.drain(..life.restarted.len().saturating_sub(policy.max_attempts as usize));
                let cause =
                    Some(status::cause(exit)).filter(|it| !it.is_empty()).unwrap_or_else(|| "exit code 0".to_owned());
                life.note = Some(format!("{HOST_NOTE}started it again ({cause}), because no manager answered"));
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

/// The task's own container and its sidecars.
fn containers_of<'a>(
    task: WorkloadId,
    sharing: &'a Sharing,
    assignment: &'a Assignment,
) -> impl Iterator<Item = (WorkloadId, &'a ContainerSpec)> {
    let ids = sharing.get(&task).into_iter().flatten().copied().chain([task]);
    ids.filter_map(|id| Some((id, Assigned::find(assignment, id)?.spec())))
}

/// Whether the policy allows no restart after an exit at this time. The host counts only its own restarts.
fn is_exhausted(policy: &RestartPolicy, restarted: &VecDeque<Instant>, ended_at: Instant) -> bool {
    let counted = restarted.iter().filter(|at| policy.window.is_zero() || ended_at < **at + policy.window);
    policy.max_attempts > 0 && counted.count() >= policy.max_attempts as usize
}

/// Why the task cannot start without a manager.
fn obstacle<'a>(
    assignment: &Assignment,
    id: WorkloadId,
    task: &TaskAssignment,
    sidecars: impl Iterator<Item = &'a ContainerSpec>,
    volumes: &Volumes,
    paths: &HostPaths,
) -> Option<String> {
    let filled = match template::filled(id, task, assignment.node.as_ref()?) {
        Ok(filled) => filled,
        Err(why) => return Some(why),
    };
    let mut mounts = Vec::from_iter(task.container.mounts.iter().zip(&filled.container.mounts));
    for sidecar in sidecars {
        mounts.extend(sidecar.mounts.iter().zip(&sidecar.mounts));
    }
    offline::obstacle(assignment, task, mounts.into_iter(), &|name| volumes.get(name)?.backing.clone(), paths)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture;
    use shoal_common::{
        assignment::{ContainerAssignment, NetworkKind},
        directory::{DataKind, HostPath},
        network::MacvlanMode,
        service::{Backing, Mount, MountSource},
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
        let found =
            [("/etc/localtime", DataKind::None), ("/srv/app.conf", DataKind::None), ("/srv/nfs", DataKind::Local)];
        let paths = found.map(|(path, kind)| (path.to_owned(), HostPath { exists: true, kind })).into();
        obstacle(&assignment, TASK, &task, std::iter::empty(), &volumes, &paths).unwrap_or_default()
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
    fn a_host_uses_no_more_attempts_than_the_policy_allows() {
        let (start, minute) = (Instant::now(), Duration::from_secs(60));
        let restarted = [start, start + minute].into();
        for (max_attempts, window, expected) in
            [(0, 0, false), (3, 0, false), (2, 0, true), (2, 3, true), (2, 2, false)]
        {
            let policy = RestartPolicy { max_attempts, window: minute * window, ..RestartPolicy::default() };
            assert_eq!(is_exhausted(&policy, &restarted, start + minute * 2), expected, "{policy:?}");
        }
    }

    #[test]
    fn a_writable_mount_without_data_is_no_obstacle_and_one_of_unknown_kind_is() {
        for (path, data, resumes) in [
            ("/etc/localtime", None, true),
            ("/run", None, true),
            ("/srv/cache", Some(DataKind::None), true),
            ("/srv/cache", None, false),
            ("/srv/nfs", None, false),
            ("/srv/app.conf", Some(DataKind::Shared), false),
        ] {
            let mut mount = Mount::new(MountSource::Bind(path.to_owned()), "/d");
            mount.bind.data = data;
            let why = why(|_, task| Arc::make_mut(&mut task.container).mounts.push(mount));
            assert_eq!(why.is_empty(), resumes, "{path} {data:?}: {why}");
        }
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
        assert!(why(|_, task| task.lease = Some(RECHECK)).contains("its lease"));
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
