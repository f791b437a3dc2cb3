//! Where this host looks for its managers.

use shoal_common::NodeId;
use std::{collections::BTreeMap, net::SocketAddr};

use crate::Host;

#[derive(Debug, Clone)]
pub(crate) struct Managers {
    pub(crate) host: Host,
    /// The addresses that the daemon knew when it started the agent.
    pub(crate) first: BTreeMap<NodeId, SocketAddr>,
    pub(crate) own: (NodeId, SocketAddr),
}

impl Managers {
    /// Only a session can correct the assignment after the managers or their addresses have changed. So what a manager has said itself,
    /// or a user with `shoal join`, counts more.
    pub(crate) fn addresses(&self) -> BTreeMap<NodeId, SocketAddr> {
        let assigned = self.host.assignment().node.as_ref().map(|node| node.managers.clone());
        let mut all = assigned.filter(|all| !all.is_empty()).unwrap_or_else(|| self.first.clone());
        all.extend(self.host.announced().borrow().clone());
        all.entry(self.own.0).and_modify(|known| *known = self.own.1);
        all
    }

    /// Resolves when another manager is announced at an address that is not among these.
    pub(super) async fn announced_besides(&self, known: &[(NodeId, SocketAddr)]) {
        let is_new = |(node, at): (&NodeId, &SocketAddr)| *node != self.own.0 && !known.contains(&(*node, *at));
        drop(self.host.announced().subscribe().wait_for(|announced| announced.iter().any(is_new)).await);
    }

    /// Call this when an assignment has come from `sender`. Its address stays, because the log may not have it yet.
    pub(super) fn forget_announced(&self, sender: (NodeId, SocketAddr)) {
        self.host.announced().send_modify(|announced| announced.retain(|node, at| (*node, *at) == sender));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::HostConfig;
    use std::{path::PathBuf, time::Duration};

    #[tokio::test]
    async fn an_address_that_was_announced_in_an_earlier_cluster_hides_no_manager_of_the_next() {
        let dir = tempfile::tempdir().unwrap();
        let config = HostConfig {
            snapshot_pause_max: Duration::from_secs(10),
            data_dir: dir.path().join("data"),
            run_dir: dir.path().join("run"),
            cgroup_parent: "none".to_owned(),
            program: "/bin/false".into(),
            supervisor: PathBuf::from("/bin/false").into(),
            proxy_memory_bytes: None,
            host_ns: None,
            resolv_conf: "/etc/resolv.conf".into(),
            dns_listen: None,
        };
        let host = Host::open(config).await.unwrap();
        let at = |last: u8| SocketAddr::from(([192, 0, 2, last], 2377));
        let managers = Managers { host: host.clone(), first: [(NodeId(1), at(1))].into(), own: (NodeId(2), at(2)) };
        host.announced().send_replace([(NodeId(1), at(9))].into());
        let before = managers.addresses();
        host.delete_stored_assignment().unwrap();
        nix::mount::umount(&dir.path().join("run/netns")).unwrap();
        assert_eq!([before[&NodeId(1)], managers.addresses()[&NodeId(1)]], [at(9), at(1)]);
    }
}
