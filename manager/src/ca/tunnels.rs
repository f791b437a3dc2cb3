//! Decides whether a host fits the cluster's transport, and whether it is behind NAT.

use shoal_common::{
    Invalid,
    node::{NodeDescription, Role, Transport},
};
use shoal_state::{Node, State};
use std::net::IpAddr;

/// Refuses a new host that would have to send in clear.
pub(crate) fn check_new(is_encrypted: bool, description: &NodeDescription) -> Result<(), Invalid> {
    if !is_encrypted || description.tunnel.is_some() {
        return Ok(());
    }
    let why = "it has neither the kernel's WireGuard nor /dev/net/tun, and an encrypted cluster needs one of them: provide \
               one (modprobe wireguard), or make the cluster plain with --encrypted=false of 'shoal init' or 'shoal cluster \
               update'";
    Err(Invalid::because("host", &description.hostname, why))
}

/// Refuses a host that the cluster's transport cannot carry. `from` is its source, unless the join may have passed a load balancer.
pub(crate) fn check_joining(state: &State, from: Option<IpAddr>, description: &NodeDescription) -> Result<(), Invalid> {
    check_new(state.is_encrypted(), description)?;
    let mut hosts = state.nodes.values().filter(|node| !node.is_gone()).map(|node| &node.description);
    // `init` has accepted the first host, which needed no mesh while it was alone.
    let first = hosts.next().filter(|_| hosts.next().is_none());
    if let Some(host) = first.into_iter().chain([description]).find(|host| state.is_encrypted() && !host.supports_mesh)
    {
        let why = "its kernel does not allow the routing mesh in a user namespace, so published ports would pass between hosts in \
                   clear; to accept that, run 'shoal cluster update --encrypted=false' on a manager; --encrypted after the join then \
                   ends those paths instead";
        return Err(Invalid::because("host", &host.hostname, why));
    }
    let router = from.map(|from| from.to_canonical()).filter(|from| is_foreign(*from, description));
    let Some(router) = router.filter(|_| state.transport() == Some(Transport::Vxlan)) else { return Ok(()) };
    let why = format!(
        "a router translates it to {router}, and plain VXLAN does not pass there: run 'shoal cluster update --encrypted' on a \
         manager; or, if the router forwards all of {router} to this host, join with --advertise-addr {router}"
    );
    Err(Invalid::because("advertise-addr", description.vtep, why))
}

/// The description that the managers record for a session from this address.
pub(crate) fn of_session(node: &Node, from: IpAddr, mut description: NodeDescription) -> NodeDescription {
    let is_translated = node.role == Role::Worker && is_foreign(from.to_canonical(), &description);
    // Another manager may see the host without a router between them.
    let old = &node.description;
    let was_translated = old.is_behind_nat() && (old.vtep, old.boot_id) == (description.vtep, description.boot_id);
    if let Some(tunnel) = &mut description.tunnel {
        tunnel.peer.is_behind_nat = is_translated || was_translated;
    }
    description
}

/// Whether the host neither has nor advertises this address.
fn is_foreign(from: IpAddr, description: &NodeDescription) -> bool {
    let NodeDescription { vtep, own, floating, underlay, .. } = description;
    // A connection may come from a temporary IPv6 address, which the description does not list.
    let is_temporary = from.is_ipv6() && underlay.iter().any(|net| net.contains(&from));
    let is_listed = from == *vtep || own.contains(&from) || floating.contains(&from);
    !from.is_loopback() && !is_listed && !is_temporary && !own.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_common::{
        NodeId,
        tunnel::{HostTunnel, PublicKey},
    };
    use std::sync::Arc;

    #[test]
    fn a_worker_behind_nat_is_marked_until_it_boots_and_joins_only_an_encrypted_cluster() {
        let mut state = crate::fixture::cluster();
        let mut node = state.nodes[&NodeId(2)].clone();
        let (own, router) = (node.description.vtep, IpAddr::from([203, 0, 113, 9]));
        (node.description.own, node.description.tunnel) = (vec![own], Some(HostTunnel::with(PublicKey([2; 32]))));
        let said = node.description.clone();
        Arc::make_mut(state.cluster.as_mut().unwrap()).transport = Some(Transport::Vxlan);
        let why = check_joining(&state, Some(router), &said).unwrap_err().to_string();
        assert!(why.contains("cluster update --encrypted"), "{why}");
        assert_eq!([Some(own), None].map(|from| check_joining(&state, from, &said)), [Ok(()), Ok(())]);
        let is_marked = |node: &Node| of_session(node, own, said.clone()).is_behind_nat();
        assert!(!is_marked(&node));
        node.description = of_session(&node, router, said.clone());
        assert!(is_marked(&node));
        node.description.boot_id = Some(7);
        assert!(!is_marked(&node));
    }

    #[test]
    fn a_host_outside_the_mesh_gets_no_peer_in_an_encrypted_cluster() {
        let mut state = crate::fixture::cluster();
        Arc::make_mut(state.cluster.as_mut().unwrap()).transport = Some(Transport::WireGuard);
        let tunnel = Some(HostTunnel::with(PublicKey([3; 32])));
        let host = NodeDescription { tunnel, supports_mesh: false, ..state.nodes[&NodeId(2)].description.clone() };
        assert!(check_joining(&state, None, &host).unwrap_err().to_string().contains("--encrypted=false"));
    }

    #[test]
    fn a_host_without_a_tunnel_fits_only_a_plain_cluster() {
        let host = NodeDescription { tunnel: None, ..crate::fixture::cluster().nodes[&NodeId(2)].description.clone() };
        assert_eq!(check_new(false, &host), Ok(()));
        let why = check_new(true, &host).unwrap_err().to_string();
        assert!(why.contains("modprobe wireguard") && why.contains("--encrypted=false"), "{why}");
    }
}
