//! Converts the keys of tunnels.

use crate::pb;
use shoal_common::{
    Invalid, NodeId,
    assignment::TunnelAssignment,
    tunnel::{PublicKey, Turn},
};
use std::{collections::BTreeMap, sync::Arc};

use super::{
    endpoints::{vtep, vtep_bytes},
    field::id,
};

/// The most keys that a host has at a time: those of two consecutive key rotations (turns).
const TURNS: usize = 2;

pub fn keys(on_wire: BTreeMap<u64, Vec<u8>>) -> Result<BTreeMap<Turn, PublicKey>, Invalid> {
    if on_wire.len() > TURNS {
        return Err(Invalid::new("keys", format!("{} of them", on_wire.len()), format!("at most {TURNS}")));
    }
    let key = |(turn, key): (u64, Vec<u8>)| {
        let field = format!("keys.{turn}");
        let bytes = <[u8; 32]>::try_from(&*key);
        let key = bytes.map_err(|_| Invalid::new(&*field, format!("{} bytes", key.len()), "32 bytes"))?;
        Ok((id(field, turn, Turn)?, PublicKey(key)))
    };
    on_wire.into_iter().map(key).collect()
}

pub fn keys_bytes(keys: &BTreeMap<Turn, PublicKey>) -> BTreeMap<u64, Vec<u8>> {
    keys.iter().map(|(turn, key)| (turn.0, key.0.to_vec())).collect()
}

pub(super) fn tunnel(t: pb::TunnelAssignment) -> Result<(NodeId, Arc<TunnelAssignment>), Invalid> {
    Ok((id("node", t.node, NodeId)?, Arc::new(TunnelAssignment { vtep: vtep(&t.vtep)?, keys: keys(t.keys)? })))
}

pub(super) fn tunnel_entry((node, t): (NodeId, Arc<TunnelAssignment>)) -> pb::TunnelAssignment {
    pb::TunnelAssignment { node: node.0, vtep: vtep_bytes(t.vtep), keys: keys_bytes(&t.keys) }
}
