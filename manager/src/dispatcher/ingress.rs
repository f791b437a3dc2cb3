//! The changes of published ports and routes. Every host gets them, so each is judged and encoded once.

use parking_lot::Mutex;
use prost::bytes::Bytes;
use shoal_common::{
    ServiceId,
    assignment::{IngressAssignment, IngressPatch},
};
use shoal_proto::convert::ingress_patch;
use std::{
    collections::VecDeque,
    sync::{Arc, Weak},
};

/// How many changes are kept for streams that have not sent them yet, and the limit of their total size.
const KEPT: usize = 256;
const KEPT_BYTES: usize = 4 << 20;

#[derive(Debug, Clone)]
pub(super) struct Changed {
    /// `None`: hosts need the whole row.
    pub(super) patch: Option<Bytes>,
    pub(super) departs: bool,
}

/// Each change with its old and its new row. A weak pointer keeps the address of a row, but not its content.
#[derive(Debug, Default)]
pub(super) struct IngressChanges(Mutex<VecDeque<([Weak<IngressAssignment>; 2], Changed)>>);

impl IngressChanges {
    pub(super) fn between(
        &self,
        service: ServiceId,
        old: &Arc<IngressAssignment>,
        new: &Arc<IngressAssignment>,
    ) -> Changed {
        let (rows, mut kept) = ([old, new].map(Arc::downgrade), self.0.lock());
        if let Some((_, changed)) =
            kept.iter().rev().find(|([from, to], _)| from.ptr_eq(&rows[0]) && to.ptr_eq(&rows[1]))
        {
            return changed.clone();
        }
        let patch = IngressPatch::between(old, new).map(|patch| ingress_patch(service, patch));
        let changed = Changed { patch, departs: loses_backends(old, Some(new)) };
        kept.push_back((rows, changed.clone()));
        while kept.len() > KEPT || kept.iter().flat_map(|(_, it)| &it.patch).map(Bytes::len).sum::<usize>() > KEPT_BYTES
        {
            kept.pop_front();
        }
        changed
    }
}

/// Whether a published port leads to fewer tasks of some host than before, or a route has lost a task.
pub(super) fn loses_backends(old: &IngressAssignment, new: Option<&IngressAssignment>) -> bool {
    let (had, has) = (old.index(), new.map(IngressAssignment::index));
    let is_less = |port, node| has.as_ref().map_or(0, |has| has.serving(port, node)) < had.serving(port, node);
    old.all_ports().into_iter().any(|port| old.hosts.keys().any(|node| is_less(port, *node)))
        || old.routes.as_ref().is_some_and(|it| it.loses_backends(new.and_then(|new| new.routes.as_ref())))
}
