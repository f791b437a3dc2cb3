//! Which host has which volumes.

use shoal_common::{NodeId, node::Liveness, service::HostVolumes};
use shoal_state::{Command, VolumesReport, violations};

use crate::world::World;

fn report(node: u64, names: &[&str]) -> Command {
    let volumes: HostVolumes = names.iter().map(|name| (name.parse().unwrap(), None)).collect();
    Command::ReportContainers {
        reports: vec![],
        volumes: vec![VolumesReport {
            node: NodeId(node),
            volumes,
            instances: Default::default(),
            removed: Default::default(),
            mounts: Default::default(),
        }],
    }
}

fn hosts(w: &World) -> Vec<u64> {
    w.state.volumes.keys().map(|node| node.0).collect()
}

#[test]
fn volumes_are_known_until_their_host_has_none_leaves_or_is_removed() {
    let mut w = World::three_nodes();
    for node in 1..=3 {
        w.apply(report(node, &["data", "Conf.1"])).unwrap();
    }
    assert_eq!(hosts(&w), [1, 2, 3]);
    w.apply(report(1, &[])).unwrap();
    w.apply(Command::LeaveCluster { node: NodeId(2) }).unwrap();
    assert_eq!(hosts(&w), [3]);
    // This report was sent before the node left.
    w.apply(report(2, &["data"])).unwrap();
    assert_eq!(hosts(&w), [3]);
    w.apply(Command::SetLiveness { nodes: vec![(NodeId(3), Liveness::Down)] }).unwrap();
    assert_eq!(hosts(&w), [3], "it may come back");
    w.apply(Command::RemoveNode { node: NodeId(3), force: false }).unwrap();
    w.apply(report(3, &["data"])).unwrap();
    assert_eq!((hosts(&w), violations(&w.state)), (vec![], vec![]));
}
