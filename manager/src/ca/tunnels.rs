//! Decides whether a host fits the cluster's transport, and whether it is behind NAT.

use shoal_common::{
    Invalid,
    node::{Liveness, NodeDescription, Role, Transport},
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

/// The description that the managers record for a session from this address. Only a session shows NAT, because a join may
/// have passed a load balancer.
pub(crate) fn of_session(
    state: &State,
    node: &Node,
    from: IpAddr,
    description: NodeDescription,
) -> Result<NodeDescription, Invalid> {
    let is_translated = node.role == Role::Worker && is_foreign(from.to_canonical(), &description);
    let is_first = node.liveness == Liveness::Unknown && node.liveness_since == node.joined;
    if is_translated && is_first && state.transport() == Some(Transport::Vxlan) {
        let why = format!(
            "a router translates it to {0}, and plain VXLAN does not pass there: run 'shoal cluster update --encrypted' on a \
             manager; or, if the router forwards all of {0} to this host, join with --advertise-addr {0}",
            from.to_canonical()
        );
        return Err(Invalid::because("advertise-addr", description.vtep, why));
    }
    // Another manager may see the host without a router between them.
    let old = &node.description;
    let was_translated = old.is_behind_nat() && (old.vtep, old.boot_id) == (description.vtep, description.boot_id);
    let mut description = description.at_level(state.level);
    if let Some(tunnel) = &mut description.tunnel {
        tunnel.peer.is_behind_nat = is_translated || was_translated;
    }
    Ok(description)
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
    fn a_worker_behind_nat_is_marked_until_it_boots_and_is_refused_only_as_a_new_host_of_a_plain_cluster() {
        let mut state = crate::fixture::cluster();
        let mut node = state.nodes[&NodeId(2)].clone();
        (node.role, node.liveness, node.liveness_since) = (Role::Worker, Liveness::Unknown, node.joined);
        let (own, router) = (node.description.vtep, IpAddr::from([203, 0, 113, 9]));
        (node.description.own, node.description.tunnel) = (vec![own], Some(HostTunnel::with(PublicKey([2; 32]))));
        let said = node.description.clone();
        let seen =
            |state: &State, node: &Node, from| of_session(state, node, from, said.clone()).map(|it| it.is_behind_nat());
        Arc::make_mut(state.cluster.as_mut().unwrap()).transport = Some(Transport::Vxlan);
        assert!(seen(&state, &node, router).unwrap_err().to_string().contains("cluster update --encrypted"));
        assert_eq!(seen(&state, &node, own), Ok(false));
        node.liveness = Liveness::Down;
        node.description = of_session(&state, &node, router, said.clone()).unwrap();
        assert_eq!(seen(&state, &node, own), Ok(true));
        node.description.boot_id = Some(7);
        assert_eq!(seen(&state, &node, own), Ok(false));
    }

    #[test]
    fn a_host_without_a_tunnel_fits_only_a_plain_cluster() {
        let host = NodeDescription { tunnel: None, ..crate::fixture::cluster().nodes[&NodeId(2)].description.clone() };
        assert_eq!(check_new(false, &host), Ok(()));
        let why = check_new(true, &host).unwrap_err().to_string();
        assert!(why.contains("modprobe wireguard") && why.contains("--encrypted=false"), "{why}");
    }
}
