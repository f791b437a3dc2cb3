//! The endpoints of networks. All simulated hosts of a network receive the same bytes, so one decodes them for all.
//! Otherwise this program would need more CPU than the managers that it measures.

use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, OnceLock},
};

use prost::{Message as _, bytes::Bytes};
use shoal_common::{
    NetworkId,
    assignment::{Assignment, Endpoints, MapDelta, Table as _},
};
use shoal_proto::{
    convert::{delta_after, network_endpoints},
    pb,
};

use super::ingress::{Patches, Wholes};

/// How many changes are kept for hosts that have not received them yet.
const KEPT: usize = 256;

/// The endpoints of one network at one time. Hosts that have received the same changes share it.
#[derive(Debug, Default)]
pub(super) struct Network {
    rows: Endpoints,
    /// The number of endpoints that serve.
    pub(super) serving: usize,
    encoded: OnceLock<Bytes>,
}

impl PartialEq for Network {
    fn eq(&self, other: &Self) -> bool {
        self.serving == other.serving && self.rows == other.rows
    }
}

impl Network {
    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    /// Encoded as in a full assignment.
    pub(super) fn encoded(&self, id: NetworkId) -> Bytes {
        let whole =
            || network_endpoints(id, &Endpoints::new(), MapDelta::between_shared(&Endpoints::new(), &self.rows));
        self.encoded.get_or_init(whole).clone()
    }
}

/// The networks of a host.
pub(super) type Networks = BTreeMap<NetworkId, Arc<Network>>;

/// The latest changes.
#[derive(Debug, Default)]
pub(super) struct Changes {
    endpoints: Mutex<VecDeque<Change>>,
    pub(super) ingress: Patches,
    pub(super) whole_ingress: Wholes,
}

#[derive(Debug)]
struct Change {
    old: Option<Arc<Network>>,
    bytes: Bytes,
    new: Arc<Network>,
}

impl Changes {
    /// Applies an encoded `NetworkEndpoints` to each of the networks that it names. A network without endpoints is
    /// dropped.
    pub(super) fn apply(&self, networks: &mut Networks, encoded: Vec<Bytes>) -> anyhow::Result<()> {
        for bytes in encoded {
            let id = NetworkId(Named::decode(bytes.clone())?.network);
            let new = self.after(id, networks.get(&id), bytes)?;
            if new.rows.is_empty() {
                networks.remove(&id);
            } else {
                networks.insert(id, new);
            }
        }
        Ok(())
    }

    /// Returns the network after this change. The first host computes it while the others wait.
    fn after(&self, id: NetworkId, old: Option<&Arc<Network>>, bytes: Bytes) -> anyhow::Result<Arc<Network>> {
        let mut changes = self.endpoints.lock();
        let is_same = |c: &&Change| c.old.as_ref().map(Arc::as_ptr) == old.map(Arc::as_ptr) && c.bytes == bytes;
        if let Some(same) = changes.iter().rev().find(is_same) {
            return Ok(Arc::clone(&same.new));
        }
        let message = pb::AssignmentDelta { endpoints: vec![bytes.clone()], ..Default::default() };
        let mut rows = old.map(|old| old.rows.clone()).unwrap_or_default();
        let held = Assignment { endpoints: [(id, rows.clone())].into(), ..Assignment::default() };
        let delta = delta_after(&held, message)?.endpoints;
        delta.into_values().for_each(|delta| rows.fold(&delta));
        let serving = rows.values().filter(|row| row.serving).count();
        let new = Network { rows, serving, encoded: OnceLock::new() };
        // Another host may have reached the same endpoints through other changes. Share its network, so that the next
        // change is computed only once for both.
        let equal = changes.iter().rev().find(|change| *change.new == new);
        let new = equal.map_or_else(|| Arc::new(new), |change| Arc::clone(&change.new));
        if changes.len() == KEPT {
            changes.pop_front();
        }
        changes.push_back(Change { old: old.cloned(), bytes, new: Arc::clone(&new) });
        Ok(new)
    }
}

/// The first field of `NetworkEndpoints`. The others are not decoded.
#[derive(Clone, PartialEq, prost::Message)]
struct Named {
    #[prost(uint64, tag = "1")]
    network: u64,
}
