//! Which hosts keep the output of a slot's ended tasks. It outlasts the tasks, so that `logs` asks only those hosts.

use serde::{Deserialize, Serialize};
use shoal_common::{
    NodeId, ServiceId, Timestamp,
    task::{LOGS_KEPT_FOR, Slot},
};
use std::{collections::BTreeSet, iter::successors};

use crate::table::{Index, Table};

type Key = (ServiceId, Slot, NodeId);

const FIRST_SLOT: Slot = Slot::Replica(0);

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "Table<Key, Timestamp>", into = "Table<Key, Timestamp>")]
pub struct LogHosts {
    /// When the slot's last task on the node has ended.
    ends: Table<Key, Timestamp>,
    by_node: Index<(NodeId, ServiceId, Slot)>,
    by_end: Index<(Timestamp, Key)>,
}

impl LogHosts {
    /// The most pairs of a slot and a host, because each takes memory on every manager. The oldest go first.
    const MAX: usize = 200_000;

    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// Each slot with each of its hosts, and when its last task has ended there. The host may have left the cluster.
    pub fn of_service(&self, service: ServiceId) -> impl Iterator<Item = (Slot, NodeId, Timestamp)> {
        let rows = self.ends.range((service, FIRST_SLOT, NodeId(0))..);
        rows.take_while(move |(key, _)| key.0 == service).map(|((_, slot, node), at)| (*slot, *node, *at))
    }

    pub(crate) fn services_on(&self, node: NodeId) -> BTreeSet<ServiceId> {
        successors(self.first_on(node, ServiceId(0)), |last| self.first_on(node, ServiceId(last.0 + 1))).collect()
    }

    fn first_on(&self, node: NodeId, from: ServiceId) -> Option<ServiceId> {
        self.by_node.range((node, from, FIRST_SLOT)..).next().filter(|row| row.0 == node).map(|row| row.1)
    }

    /// The nodes for which [`Self::services_on`] differs.
    pub(crate) fn with_other_services(&self, before: &Self) -> BTreeSet<NodeId> {
        let has = |all: &Self, (service, _, node): Key| all.first_on(node, service) == Some(service);
        let keys = before.ends.diff(&self.ends).map(|row| crate::table::key(&row));
        keys.filter(|key| has(before, *key) != has(self, *key)).map(|key| key.2).collect()
    }

    pub(crate) fn only(&self, services: impl Iterator<Item = ServiceId>) -> Self {
        let rows = |service| self.of_service(service).map(move |(slot, node, at)| ((service, slot, node), at));
        services.flat_map(rows).collect::<Table<Key, Timestamp>>().into()
    }

    pub(crate) fn note_end(&mut self, key: Key, at: Timestamp) {
        if let Some(before) = self.ends.insert(key, at) {
            self.by_end.remove(&(before, key));
        }
        self.by_node.insert((key.2, key.0, key.1));
        self.by_end.insert((at, key));
    }

    pub(crate) fn forget_service(&mut self, service: ServiceId) {
        for (slot, node, at) in Vec::from_iter(self.of_service(service)) {
            self.remove((service, slot, node), at);
        }
    }

    pub(crate) fn expire(&mut self, now: Timestamp) {
        while let Some((at, key)) = self.by_end.get_min().copied()
            && (now.since(at) > LOGS_KEPT_FOR || self.ends.len() > Self::MAX)
        {
            self.remove(key, at);
        }
    }

    fn remove(&mut self, key: Key, at: Timestamp) {
        self.ends.remove(&key);
        self.by_node.remove(&(key.2, key.0, key.1));
        self.by_end.remove(&(at, key));
    }
}

impl From<Table<Key, Timestamp>> for LogHosts {
    fn from(ends: Table<Key, Timestamp>) -> Self {
        let mut all = Self::default();
        ends.into_iter().for_each(|(key, at)| all.note_end(key, at));
        all
    }
}

impl From<LogHosts> for Table<Key, Timestamp> {
    fn from(all: LogHosts) -> Self {
        all.ends
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_keeps_logs_until_a_week_after_the_last_end_or_until_the_service_is_removed() {
        let (web, db, node) = (ServiceId(4), ServiceId(5), NodeId(1));
        let mut all = LogHosts::default();
        for (service, slot, at) in [(web, 1, 10), (web, 2, 10), (db, 1, 10), (web, 1, 20)] {
            all.note_end((service, Slot::Replica(slot), node), Timestamp(at));
        }
        assert_eq!((all.services_on(node), all.services_on(NodeId(0))), ([web, db].into(), [].into()));
        assert_eq!(all.only([db].into_iter()).services_on(node), [db].into());
        let before = all.clone();
        all.expire(Timestamp(11) + LOGS_KEPT_FOR);
        assert_eq!(Vec::from_iter(all.of_service(web)), [(Slot::Replica(1), node, Timestamp(20))]);
        assert_eq!(all.with_other_services(&before), [node].into());
        all.forget_service(web);
        assert_eq!(all, LogHosts::default());
    }
}
