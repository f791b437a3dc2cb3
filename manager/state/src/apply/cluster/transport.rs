//! Switches the cluster between its transports. No address and no task changes.

use shoal_common::{Invalid, NodeId, node::Transport, tunnel::ENCRYPTED_LABEL};

use crate::{
    assign::network_mtu,
    command::Command,
    reply::{Outcome, Reply},
    state::{Network, State},
};

impl State {
    pub(in crate::apply) fn set_encrypted(&mut self, is_on: bool) -> Outcome {
        let transport = match (is_on, self.transport()) {
            (true, present) => present.filter(|it| *it == Transport::WireGuard),
            (false, Some(Transport::Vxlan)) => Some(Transport::Vxlan),
            (false, Some(Transport::WireGuard) | None) => match self.why_not_plain() {
                Some(why) => return Err(Invalid::because("encrypted", false, why).into()),
                None => Some(Transport::Vxlan),
            },
        };
        let labelled = self.nodes.values().filter(|node| node.labels.contains_key(ENCRYPTED_LABEL));
        for id in Vec::<NodeId>::from_iter(labelled.map(|node| node.id)) {
            if let Some(mut node) = self.nodes.get(&id).cloned() {
                node.labels.remove(ENCRYPTED_LABEL);
                self.nodes.insert(id, node);
            }
        }
        self.set_transport(transport)
    }

    /// Skipped if a host has stopped being ready, or a user has chosen otherwise, since the leader decided.
    pub(in crate::apply) fn switch_to_tunnels(&mut self) -> Outcome {
        match self.next_transport_step() {
            Some(Command::SwitchToTunnels) => self.set_transport(Some(Transport::WireGuard)),
            Some(_) | None => Ok(Reply::Done),
        }
    }

    fn set_transport(&mut self, transport: Option<Transport>) -> Outcome {
        let before = self.clone();
        let cluster = self.cluster_mut()?;
        (cluster.transport, cluster.is_switch_asked) = (transport, transport.is_none());
        before.networks.values().for_each(|network| self.keep_mtu_for_guests(&before, network));
        Ok(Reply::Done)
    }

    /// Call this when the encryption of a network may have changed. `old` is its row in `before`.
    pub(in crate::apply) fn keep_mtu_for_guests(&mut self, before: &State, old: &Network) {
        let Some(new) = self.networks.get(&old.id).filter(|it| it.spec.mtu.is_none()) else { return };
        if before.encrypts(old) != self.encrypts(new) && self.guests_of_network(old.id).next().is_some() {
            let kept = Network { kept_mtu: network_mtu(before, old), ..new.clone() };
            self.networks.insert(old.id, kept);
        }
    }
}
