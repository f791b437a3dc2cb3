//! The encoded endpoints of networks: each change is encoded once, not for each host on the network.

use parking_lot::Mutex;
use prost::bytes::Bytes;
use shoal_common::{
    NetworkId, WorkloadId,
    assignment::{Endpoints, MapDelta},
};
use shoal_proto::convert::network_endpoints;
use std::{
    collections::VecDeque,
    sync::{Arc, OnceLock},
};

/// How many encoded changes are kept for streams that have not sent them yet.
const KEPT: usize = 256;
/// The limit of their total size. Each endpoint takes about 80 bytes.
const KEPT_BYTES: usize = 32 << 20;

#[derive(Debug, Default)]
pub(super) struct Encoded(Mutex<VecDeque<Change>>);

#[derive(Debug)]
struct Change {
    network: NetworkId,
    old: Endpoints,
    new: Endpoints,
    rows: Arc<OnceLock<Rows>>,
}

/// The encoded difference between the old and the new endpoints of a network. Empty if there is none.
#[derive(Debug, Clone, Default)]
pub(super) struct Rows {
    pub(super) bytes: Bytes,
    /// Whether an endpoint has stopped serving.
    pub(super) departs: bool,
}

impl Encoded {
    pub(super) fn between(&self, network: NetworkId, old: &Endpoints, new: &Endpoints) -> Rows {
        let encode = || {
            let rows = MapDelta::between_shared(old, new);
            if rows.is_empty() {
                return Rows::default();
            }
            let served = |id: &WorkloadId| old.get(id).is_some_and(|row| row.serving);
            let ended = rows.upsert.iter().filter(|(_, row)| !row.serving).map(|(id, _)| id);
            let departs = ended.chain(&rows.remove).any(served);
            Rows { bytes: network_endpoints(network, old, rows), departs }
        };
        // The first stream encodes the change. The other streams wait, which takes no longer than encoding it themselves.
        self.change(network, old, new).get_or_init(encode).clone()
    }

    fn change(&self, network: NetworkId, old: &Endpoints, new: &Endpoints) -> Arc<OnceLock<Rows>> {
        let mut changes = self.0.lock();
        let is_same = |c: &&Change| c.network == network && c.old.ptr_eq(old) && c.new.ptr_eq(new);
        if let Some(change) = changes.iter().rev().find(is_same) {
            return Arc::clone(&change.rows);
        }
        let size = |changes: &VecDeque<Change>| -> usize {
            changes.iter().filter_map(|change| change.rows.get()).map(|rows| rows.bytes.len()).sum()
        };
        while changes.len() >= KEPT || size(&changes) > KEPT_BYTES {
            changes.pop_front();
        }
        let rows = Arc::<OnceLock<Rows>>::default();
        changes.push_back(Change { network, old: old.clone(), new: new.clone(), rows: Arc::clone(&rows) });
        rows
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_common::{MacAddr, NodeId, ServiceId, assignment::EndpointAssignment, task::Endpoint};
    use std::net::Ipv4Addr;

    const NETWORK: NetworkId = NetworkId(1);

    fn row(serving: bool) -> Arc<EndpointAssignment> {
        let ip = Ipv4Addr::new(10, 0, 0, 2);
        let endpoint = Endpoint { network: NETWORK, link: 0, mac: MacAddr::of_v4(ip), v4: Some(ip), v6: None };
        Arc::new(EndpointAssignment {
            may_filter: false,
            owner: None,
            endpoint,
            node: NodeId(1),
            vtep: "192.0.2.1".parse().unwrap(),
            service: Some(ServiceId(3)),
            task_name: "web.1".to_owned(),
            aliases: vec![],
            serving,
            early: false,
            keeps_name: false,
            tunnel: None,
            is_host: false,
        })
    }

    #[test]
    fn hosts_confirm_that_an_endpoint_has_left_and_nothing_else() {
        let encoded = Encoded::default();
        let with = |row| Endpoints::from([(WorkloadId(7), row)].as_slice());
        let (none, starting, serving) = (Endpoints::default(), with(row(false)), with(row(true)));
        for (old, new, departs) in [
            (&none, &starting, false),
            (&starting, &serving, false),
            (&serving, &starting, true),
            (&serving, &none, true),
            (&starting, &none, false),
        ] {
            let rows = encoded.between(NETWORK, old, new);
            assert!(!rows.bytes.is_empty());
            assert_eq!(rows.departs, departs, "{old:?} {new:?}");
        }
    }
}
