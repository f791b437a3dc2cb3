//! The metrics of a host. They are read at each scrape, so a removed container leaves no series behind.

use shoal_common::{WorkloadId, container::Wanted};
use shoal_dns::Counts;
use shoal_image::Space;
use shoal_runtime::{ContainerState, Stats};
use std::{collections::BTreeMap, sync::atomic::Ordering};

use crate::{Host, containers};

#[derive(Debug)]
pub struct HostUsage {
    /// The containers by name. Of two tasks in one slot, only the newer one is listed.
    pub containers: BTreeMap<String, ContainerUsage>,
    pub disk: Option<Space>,
    pub name_queries: u64,
    pub forwarded_queries: u64,
    /// How many operations the reconciler has needed to undo changes by other programs.
    pub repairs: u64,
    pub paths_passed: usize,
    pub paths_failed: usize,
    /// `None` if the host runs no proxy.
    pub proxy: Option<shoal_proxy::Counts>,
}

#[derive(Debug)]
pub struct ContainerUsage {
    pub id: WorkloadId,
    /// The service and the slot are empty for a standalone container.
    pub service: String,
    pub slot: String,
    /// `None` while the container waits for its restart.
    pub stats: Option<Stats>,
    pub oom_kills: u64,
    pub started_ms: Option<u64>,
    /// How often this host has restarted the container. It is 0 for a task, which is replaced instead.
    pub restarts: u32,
}

impl Host {
    pub async fn usage(&self) -> HostUsage {
        let (assignment, runtime, mut all) = (self.assignment(), self.runtime(), BTreeMap::new());
        for (id, state) in containers::of(runtime) {
            let started_ms =
                if let ContainerState::Running { started_at_ms, .. } = state { Some(started_at_ms) } else { None };
            let (task, container) = (assignment.tasks.get(&assignment.netns_owner(id)), assignment.containers.get(&id));
            // A sidecar has the same name in every task, so the task's name goes in front.
            let parts = task.map(|it| it.name.as_str()).into_iter().chain(container.map(|it| it.spec.name.as_str()));
            let name = Some(parts.collect::<Vec<_>>().join("/")).filter(|name| !name.is_empty());
            let is_wanted = container.is_some_and(|it| it.wanted == Wanted::Running);
            let Some(name) = name.filter(|_| started_ms.is_some() || is_wanted) else { continue };
            let stats = runtime.stats(&containers::id(id)).await.ok();
            let (service, slot) = task.map(|it| (it.service_name.to_string(), it.slot.to_string())).unwrap_or_default();
            let (oom_kills, restarts) =
                (runtime.oom_kills(&containers::id(id)), container.map_or(0, |it| it.known.restarts));
            all.insert(name, ContainerUsage { id, service, slot, stats, oom_kills, started_ms, restarts });
        }
        let counts = if all.is_empty() { Counts::default() } else { self.name_counts().await };
        let paths = self.health_report().borrow().paths.probed();
        let paths_passed = paths.iter().filter(|path| path.code.is_empty()).count();
        HostUsage {
            containers: all,
            proxy: crate::proxy::counts(self.run_dir()).await,
            disk: runtime.images().space().ok(),
            name_queries: counts.queries,
            forwarded_queries: counts.forwarded,
            repairs: self.repairs().load(Ordering::Relaxed),
            paths_passed,
            paths_failed: paths.len() - paths_passed,
        }
    }

    /// The resolver's counters, which are zero while there is no resolver.
    pub(crate) async fn name_counts(&self) -> Counts {
        self.resolver().counts().await.unwrap_or_default()
    }
}
