//! What users have asked of a container's network namespace itself.

use shoal_common::{LinkName, WorkloadId, assignment::Assignment, gateway};
use std::collections::BTreeMap;

/// The combined settings of all containers that share one namespace.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Settings {
    /// Whether one of the containers may configure the namespace.
    pub(super) is_self_managed: bool,
    /// The values of `--sysctl`, by path. The runtime sets them when the container starts.
    sysctls: BTreeMap<String, String>,
}

impl Settings {
    /// The settings by the owner of each namespace. Most namespaces have none.
    pub(super) fn of(assignment: &Assignment) -> BTreeMap<WorkloadId, Self> {
        let tasks = assignment.tasks.iter().map(|(id, task)| (*id, &*task.container));
        let containers = assignment.containers.iter().map(|(id, container)| (*id, &container.spec.container));
        let mut all: BTreeMap<_, Self> = BTreeMap::new();
        for (id, spec) in tasks.chain(containers) {
            let is_self_managed = spec.privileges.administers_network();
            if is_self_managed || !spec.tuning.sysctls.is_empty() {
                let own = all.entry(assignment.netns_owner(id)).or_default();
                own.is_self_managed |= is_self_managed;
                own.sysctls
                    .extend(spec.tuning.sysctls.iter().map(|(name, value)| (name.replace('.', "/"), value.clone())));
            }
        }
        all
    }

    /// Whether a user has set this sysctl. The kernel copies `all/disable_ipv6` to `default`.
    pub(super) fn decides(&self, path: &str) -> bool {
        let is_copy = || path == disable_ipv6("default") && self.sysctls.contains_key(&disable_ipv6("all"));
        self.sysctls.contains_key(path) || is_copy()
    }

    /// The managers give such a link no IPv6 address, unless it is of an earlier level, or a container that shares it has the
    /// sysctl.
    pub(super) fn is_without_ipv6(&self, link: &LinkName) -> bool {
        self.sysctls.iter().any(|sysctl| gateway::disables_ipv6(sysctl, link.as_str()))
    }
}

fn disable_ipv6(of: &str) -> String {
    format!("net/ipv6/conf/{of}/disable_ipv6")
}
