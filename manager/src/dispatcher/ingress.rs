//! The changes of published ports and routes. Every host gets them, so each is judged and encoded once.

use parking_lot::Mutex;
use prost::bytes::Bytes;
use shoal_common::{
    ServiceId,
    assignment::{IngressAssignment, IngressNodes, IngressPatch},
};
use shoal_proto::convert::{ingress_entry, ingress_node_entry, ingress_patch};
use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Weak},
};

/// How many changes are kept for streams that have not sent them yet, and the limit of their total size.
const KEPT: usize = 256;
const KEPT_BYTES: usize = 32 << 20;

#[derive(Debug, Clone)]
pub(super) struct Changed {
    /// `None`: hosts need the whole row.
    pub(super) patch: Option<Bytes>,
    pub(super) departs: bool,
}

#[derive(Debug, Default)]
pub(super) struct IngressChanges(Mutex<VecDeque<Kept>>);

#[derive(Debug)]
struct Kept {
    /// The old and the new row. A weak pointer keeps the address of a row, but not its content.
    rows: [Weak<IngressAssignment>; 2],
    /// The hosts of the mesh that the receivers know. They know all of them, or none.
    known: IngressNodes,
    changed: Changed,
}

impl IngressChanges {
    pub(super) fn between(
        &self,
        service: ServiceId,
        old: &Arc<IngressAssignment>,
        new: &Arc<IngressAssignment>,
        known: &IngressNodes,
    ) -> Changed {
        let (rows, mut kept) = ([old, new].map(Arc::downgrade), self.0.lock());
        let is_same = |it: &&Kept| {
            it.rows.iter().zip(&rows).all(|(a, b)| a.ptr_eq(b))
                && (it.known.ptr_eq(known) || (it.known.is_empty() && known.is_empty()))
        };
        if let Some(same) = kept.iter().rev().find(is_same) {
            return same.changed.clone();
        }
        let patch = IngressPatch::between(old, new).map(|patch| ingress_patch(service, patch, known));
        let changed = Changed { patch, departs: loses_backends(old, Some(new)) };
        kept.push_back(Kept { rows, known: known.clone(), changed: changed.clone() });
        while kept.len() > KEPT
            || kept.iter().flat_map(|it| &it.changed.patch).map(Bytes::len).sum::<usize>() > KEPT_BYTES
        {
            kept.pop_front();
        }
        changed
    }
}

/// The newest encoding of what a host gets whole: as it connects, or with its first task that has a port.
#[derive(Debug, Default)]
pub(super) struct WholeIngress {
    rows: Mutex<BTreeMap<ServiceId, (Weak<IngressAssignment>, Bytes)>>,
    nodes: Mutex<(IngressNodes, Vec<Bytes>)>,
}

impl WholeIngress {
    /// A row with fewer hosts is encoded for each message.
    const MANY_HOSTS: usize = 16;

    pub(super) fn row(&self, (service, row): (ServiceId, Arc<IngressAssignment>)) -> Bytes {
        if row.hosts.len() < Self::MANY_HOSTS {
            return ingress_entry((service, row));
        }
        let (address, mut rows) = (Arc::downgrade(&row), self.rows.lock());
        if let Some((_, bytes)) = rows.get(&service).filter(|(kept, _)| kept.ptr_eq(&address)) {
            return bytes.clone();
        }
        rows.retain(|_, (kept, _)| kept.strong_count() > 0);
        let bytes = ingress_entry((service, row));
        rows.insert(service, (address, bytes.clone()));
        bytes
    }

    pub(super) fn nodes(&self, nodes: &IngressNodes) -> Vec<Bytes> {
        if nodes.is_empty() {
            return Vec::new();
        }
        let mut kept = self.nodes.lock();
        if !kept.0.ptr_eq(nodes) {
            *kept = (nodes.clone(), nodes.iter().map(|(node, peer)| ingress_node_entry((*node, *peer))).collect());
        }
        kept.1.clone()
    }
}

/// Whether a published port leads to fewer tasks of some host than before, or a route has lost a task.
pub(super) fn loses_backends(old: &IngressAssignment, new: Option<&IngressAssignment>) -> bool {
    let (had, has) = (old.index(), new.map(IngressAssignment::index));
    let is_less = |port, node| has.as_ref().map_or(0, |has| has.serving(port, node)) < had.serving(port, node);
    old.all_ports().into_iter().any(|port| old.hosts.keys().any(|node| is_less(port, *node)))
        || old.routes.as_ref().is_some_and(|it| it.loses_backends(new.and_then(|new| new.routes.as_ref())))
}
