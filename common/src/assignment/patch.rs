//! A change of the backends of a service's ports and routes. Every host of the cluster gets it, so it must not grow with the
//! service.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use super::{IngressAssignment, IngressHost, RouteBackend};
use crate::NodeId;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct IngressPatch {
    /// The hosts that are new or have changed.
    pub hosts: BTreeMap<NodeId, IngressHost>,
    pub hosts_gone: BTreeSet<NodeId>,
    pub own: BTreeSet<IpAddr>,
    pub own_gone: BTreeSet<IpAddr>,
    /// One for each route, in their order.
    pub routes: Vec<BackendsPatch>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BackendsPatch {
    /// Places in the old list.
    pub gone: BTreeSet<usize>,
    /// By their places in the new list.
    pub added: BTreeMap<usize, RouteBackend>,
}

fn lists(row: &IngressAssignment) -> impl Iterator<Item = &Vec<RouteBackend>> {
    row.routes.iter().flat_map(|routes| &routes.routes).map(|(_, backends)| backends)
}

impl IngressPatch {
    /// `None` if more than the backends has changed.
    pub fn between(old: &IngressAssignment, new: &IngressAssignment) -> Option<Self> {
        let changed = new.hosts.iter().filter(|(node, host)| old.hosts.get(node) != Some(host));
        let patch = Self {
            hosts: changed.map(|(node, host)| (*node, *host)).collect(),
            hosts_gone: old.hosts.keys().filter(|node| !new.hosts.contains_key(node)).copied().collect(),
            own: &new.own - &old.own,
            own_gone: &old.own - &new.own,
            routes: lists(old).zip(lists(new)).map(|(old, new)| BackendsPatch::between(old, new)).collect(),
        };
        // The comparison also covers each field that a later version adds to the row.
        (patch.applied_to(old).as_ref() == Some(new)).then_some(patch)
    }

    /// `None` if the patch does not fit the row.
    pub fn applied_to(&self, old: &IngressAssignment) -> Option<IngressAssignment> {
        let mut new = (lists(old).count() == self.routes.len()).then(|| old.clone())?;
        self.hosts_gone.iter().try_for_each(|node| new.hosts.remove(node).map(drop))?;
        new.hosts.extend(&self.hosts);
        new.own.retain(|ip| !self.own_gone.contains(ip));
        new.own.extend(&self.own);
        for ((_, backends), patch) in new.routes.iter_mut().flat_map(|routes| &mut routes.routes).zip(&self.routes) {
            *backends = patch.applied_to(backends)?;
        }
        Some(new)
    }
}

impl BackendsPatch {
    fn between(old: &[RouteBackend], new: &[RouteBackend]) -> Self {
        let [had, has] = [old, new].map(BTreeSet::from_iter);
        Self {
            gone: old.iter().enumerate().filter(|(_, it)| !has.contains(it)).map(|(at, _)| at).collect(),
            added: new.iter().copied().enumerate().filter(|(_, it)| !had.contains(it)).collect(),
        }
    }

    fn applied_to(&self, old: &[RouteBackend]) -> Option<Vec<RouteBackend>> {
        let length = old.len().checked_sub(self.gone.len())? + self.added.len();
        let mut kept = old.iter().enumerate().filter(|(at, _)| !self.gone.contains(at)).map(|(_, it)| it);
        let new = (0..length).map(|at| self.added.get(&at).or_else(|| kept.next()).copied()).collect::<Option<_>>()?;
        kept.next().is_none().then_some(new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{assignment::RoutesAssignment, task::Slot};

    /// One task on each host whose bit is set.
    fn row(bits: u8) -> IngressAssignment {
        let nodes = (0..4).filter(|n| bits >> n & 1 == 1);
        let backend = |n: u8| RouteBackend {
            slot: Slot::Replica(1),
            node: NodeId(n.into()),
            port: 1,
            is_h2c: false,
            serves: true,
        };
        let routes = vec![("a.test:80".parse().expect("a route"), nodes.clone().map(backend).collect())];
        let host = IngressHost { v4: None, v6: None, tasks: 1, is_silent: false, mesh: None };
        IngressAssignment {
            hosts: nodes.clone().map(|n| (NodeId(n.into()), host)).collect(),
            own: nodes.map(|n| [192, 0, 2, n].into()).collect(),
            routes: Some(RoutesAssignment { service: "web".parse().expect("a name"), routes }),
            ..IngressAssignment::default()
        }
    }

    #[test]
    fn a_patch_names_only_the_backends_that_differ() {
        for (old, new) in (0..16u8).flat_map(|old| (0..16).map(move |new| (old, new))) {
            let patch = IngressPatch::between(&row(old), &row(new)).expect("only backends differ");
            let named = patch.routes[0].gone.len() + patch.routes[0].added.len();
            assert_eq!([named, patch.hosts.len() + patch.hosts_gone.len()], [(old ^ new).count_ones() as usize; 2]);
        }
        assert_eq!(IngressPatch::between(&row(1), &IngressAssignment { encrypted: true, ..row(3) }), None);
        assert_eq!(IngressPatch::between(&row(7), &row(3)).expect("one is gone").applied_to(&row(1)), None);
    }
}
