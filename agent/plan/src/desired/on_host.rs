//! The host's own namespace while it is computed: each network adds its part.

use shoal_common::{LinkName, NetworkId, Vni, Vtep, WorkloadId};
use std::collections::{BTreeMap, BTreeSet};

use super::{members::Members, ports::Ports};
use crate::{
    nft,
    shared::{Set, Shared},
    world::{Link, Namespace},
};

/// What a container adds to a world.
#[derive(Debug, Clone)]
pub(super) struct ContainerParts {
    pub(super) namespace: Shared<Namespace>,
    /// The container's ports on bridges of the host, by the number of its link.
    pub(super) host_ports: Shared<BTreeMap<u8, (LinkName, Shared<Link>)>>,
}

pub(super) struct HostBuilder<'a> {
    pub(super) ports: &'a Ports,
    pub(super) containers: &'a BTreeMap<WorkloadId, ContainerParts>,
    /// The endpoints of each overlay.
    pub(super) members: &'a BTreeMap<NetworkId, Members>,
    pub(super) table: nft::HostRules,
    /// Backends whose established connections to published ports may go on. That includes containers that are ending,
    /// and hosts with such containers.
    pub(super) alive: Set<nft::Backend>,
    /// The bridge ports that get anti-spoofing rules.
    pub(super) guarded: Vec<nft::Port>,
    /// The other hosts of each overlay.
    pub(super) peers: BTreeSet<(Vtep, Vni)>,
    pub(super) has_overlays: bool,
    pub(super) namespace: Namespace,
}

impl HostBuilder<'_> {
    pub(super) fn set(&mut self, path: String, value: &str) {
        self.namespace.sysctls.insert(path, value.to_owned());
    }

    pub(super) fn add(&mut self, name: LinkName, link: impl Into<Shared<Link>>) {
        self.namespace.links.insert(name, link.into());
    }

    pub(super) fn link(&self, name: &LinkName) -> Option<&Link> {
        self.namespace.links.get(name).map(|link| &**link)
    }
}
