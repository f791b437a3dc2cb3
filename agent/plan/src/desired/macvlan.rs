//! Macvlan networks: each container has its own macvlan link on a link of the host, or on a VLAN of that link.

use shoal_common::{LinkName, assignment::NetworkAssignment, network::MacvlanMode};

use super::{Context, on_host::HostBuilder};
use crate::world::{Link, LinkKind};

/// The container's link.
pub(super) fn end(parent: &LinkName, mode: MacvlanMode) -> LinkKind {
    LinkKind::Macvlan { parent: parent.clone(), mode }
}

/// Adds the parent to the host if it is a VLAN. Returns false: the host does not route for a macvlan network.
pub(super) fn on_host(
    cx: &Context<'_>,
    network: &NetworkAssignment,
    parent: &LinkName,
    host: &mut HostBuilder<'_>,
) -> bool {
    if let Some((on, id)) = parent.vlan().ok().flatten() {
        let mut link = Link::new(LinkKind::Vlan { parent: on, id }, cx.mtu(network));
        link.marked = true;
        // Only the containers are on that VLAN, not the host.
        host.set(format!("net/ipv6/conf/{parent}/accept_ra"), "0");
        // Several networks may share the VLAN, so it gets the largest of their MTUs.
        link.mtu = host.link(parent).map_or(link.mtu, |other| other.mtu.max(link.mtu));
        host.add(parent.clone(), link);
    }
    false
}
