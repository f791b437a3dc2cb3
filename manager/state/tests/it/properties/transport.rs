//! The commands that take a cluster between its transports.

use shoal_common::{
    Level, NetworkId, NodeId,
    node::{Liveness, NodeDescription},
    tunnel::{ENCRYPTED_LABEL, HostTunnel, PublicKey, TunnelPeer},
};
use shoal_state::{Command, Node, State, command::NetworkChange};

/// With this number, [`change`] takes one step towards the end of a wait.
pub(super) const STEP: u32 = 2;

pub(super) fn change(state: &State, node: NodeId, network: NetworkId, (b, n, flag): (u64, u32, bool)) -> Command {
    let has_transports = state.level >= Level::V0_5;
    match n {
        0 if has_transports => Command::SetEncrypted { is_on: flag },
        1 if has_transports => Command::SwitchToTunnels,
        STEP..=4 if has_transports => step(state),
        5 if has_transports => {
            let change = NetworkChange { encrypted: Some(flag), ..NetworkChange::default() };
            Command::UpdateNetwork { network, change }
        }
        6 => Command::UpdateNode {
            node,
            availability: None,
            role: None,
            labels_add: [(ENCRYPTED_LABEL.to_owned(), flag.to_string())].into(),
            labels_remove: vec![],
        },
        _ => {
            let peer = TunnelPeer { key: PublicKey([b as u8; 32]), is_behind_nat: b > 8 };
            let tunnel = (b > 1).then_some(HostTunnel { peer, passes_trial: flag, misses_some: b == 7 });
            state.nodes.get(&node).map_or(Command::LeaveCluster { node }, |node| describe(state, node, tunnel))
        }
    }
}

/// Gets the next host ready for the tunnel. After the last one, it does what the leader does.
fn step(state: &State) -> Command {
    let hosts = || state.nodes.values().filter(|node| !node.is_gone());
    if let Some(node) = hosts().find(|node| node.description.tunnel.is_none_or(|it| !it.passes_trial || it.misses_some))
    {
        let tunnel = HostTunnel { passes_trial: true, ..HostTunnel::with(PublicKey([node.id.0 as u8; 32])) };
        return describe(state, node, Some(tunnel));
    }
    let ready = || Command::SetLiveness { nodes: hosts().map(|node| (node.id, Liveness::Ready)).collect() };
    state.next_transport_step().unwrap_or_else(ready)
}

/// The host also gets an address of its own, which the trials of others name, and joins the routing mesh.
fn describe(state: &State, node: &Node, tunnel: Option<HostTunnel>) -> Command {
    let vtep = [192, 168, 8, node.id.0 as u8].into();
    let description = NodeDescription { vtep, tunnel, supports_mesh: true, ..node.description.clone() };
    Command::DescribeNode { node: node.id, description: description.at_level(state.level) }
}
