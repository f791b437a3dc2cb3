//! Converts the keys of tunnels.

use crate::pb;
use shoal_common::{
    Invalid, NodeId,
    assignment::TunnelAssignment,
    tunnel::{PublicKey, TunnelDuty, TunnelPeer, Turn},
};
use std::{collections::BTreeMap, sync::Arc};

use super::{
    endpoints::{vtep, vtep_bytes},
    field::id,
};

fn public_key(field: &str, bytes: &[u8]) -> Result<PublicKey, Invalid> {
    bytes.try_into().map(PublicKey).map_err(|_| Invalid::new(field, format!("{} bytes", bytes.len()), "32 bytes"))
}

impl TryFrom<pb::TunnelPeer> for TunnelPeer {
    type Error = Invalid;

    fn try_from(peer: pb::TunnelPeer) -> Result<Self, Invalid> {
        Ok(Self { key: public_key("tunnel.key", &peer.key)?, is_behind_nat: peer.is_behind_nat })
    }
}

impl From<TunnelPeer> for pb::TunnelPeer {
    fn from(peer: TunnelPeer) -> Self {
        Self { key: peer.key.0.to_vec(), is_behind_nat: peer.is_behind_nat }
    }
}

pub(super) fn duty(on_wire: Option<pb::TunnelDuty>) -> Result<TunnelDuty, Invalid> {
    Ok(match on_wire {
        None => TunnelDuty::None,
        Some(it) if it.is_withdrawn => TunnelDuty::Withdrawn,
        Some(it) if it.vtep.is_empty() => {
            TunnelDuty::Trial(it.trial.iter().map(|it| vtep(it)).collect::<Result<_, _>>()?)
        }
        Some(it) => TunnelDuty::Carry { vtep: vtep(&it.vtep)?, is_behind_nat: it.is_behind_nat },
    })
}

pub(super) fn duty_message(duty: TunnelDuty) -> Option<pb::TunnelDuty> {
    let empty = pb::TunnelDuty::default();
    Some(match duty {
        TunnelDuty::None => return None,
        TunnelDuty::Trial(hosts) => pb::TunnelDuty { trial: hosts.into_iter().map(vtep_bytes).collect(), ..empty },
        TunnelDuty::Carry { vtep, is_behind_nat } => pb::TunnelDuty { vtep: vtep_bytes(vtep), is_behind_nat, ..empty },
        TunnelDuty::Withdrawn => pb::TunnelDuty { is_withdrawn: true, ..empty },
    })
}

/// The most keys that a host has at a time: those of two consecutive key rotations (turns).
const TURNS: usize = 2;

pub(super) fn keys(on_wire: BTreeMap<u64, Vec<u8>>) -> Result<BTreeMap<Turn, PublicKey>, Invalid> {
    if on_wire.len() > TURNS {
        return Err(Invalid::new("keys", format!("{} of them", on_wire.len()), format!("at most {TURNS}")));
    }
    let key = |(turn, key): (u64, Vec<u8>)| {
        let field = format!("keys.{turn}");
        let key = public_key(&field, &key)?;
        Ok((id(field, turn, Turn)?, key))
    };
    on_wire.into_iter().map(key).collect()
}

pub(super) fn keys_bytes(keys: &BTreeMap<Turn, PublicKey>) -> BTreeMap<u64, Vec<u8>> {
    keys.iter().map(|(turn, key)| (turn.0, key.0.to_vec())).collect()
}

pub(super) fn tunnel(t: pb::TunnelAssignment) -> Result<(NodeId, Arc<TunnelAssignment>), Invalid> {
    Ok((id("node", t.node, NodeId)?, Arc::new(TunnelAssignment { vtep: vtep(&t.vtep)?, keys: keys(t.keys)? })))
}

pub(super) fn tunnel_entry((node, t): (NodeId, Arc<TunnelAssignment>)) -> pb::TunnelAssignment {
    pb::TunnelAssignment { node: node.0, vtep: vtep_bytes(t.vtep), keys: keys_bytes(&t.keys) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_duty_arrives_unchanged() {
        let (v4, v6) = ([192, 0, 2, 1].into(), "2001:db8::1".parse().unwrap());
        for sent in [
            TunnelDuty::None,
            TunnelDuty::Trial([].into()),
            TunnelDuty::Trial([v4, v6].into()),
            TunnelDuty::Carry { vtep: v6, is_behind_nat: true },
            TunnelDuty::Withdrawn,
        ] {
            assert_eq!(duty(duty_message(sent.clone())), Ok(sent));
        }
    }
}
