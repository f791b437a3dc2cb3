//! Converts network policies, floating addresses, and the rows of the routing mesh.

use crate::pb::{self, talk};
use shoal_common::{
    Invalid, Mtu, NodeId,
    floating::Duty,
    mesh::{MeshConfig, MeshPeer},
    policy::{Allowed, ObservedFlow, Rule},
};
use std::{collections::BTreeMap, net::IpAddr};

use super::{
    endpoints::{vtep, vtep_bytes},
    field::{address, id, parsed, required},
};

pub(super) fn texts<T: ToString>(all: impl IntoIterator<Item = T>) -> Vec<String> {
    all.into_iter().map(|one| one.to_string()).collect()
}

pub(super) fn addresses<C: FromIterator<IpAddr>>(field: &str, all: &[String]) -> Result<C, Invalid> {
    all.iter().map(|ip| address(field, ip)).collect()
}

pub(super) fn allowed(from: &[String], to: &[String]) -> Result<Allowed, Invalid> {
    for (field, count) in [("allow-from", from.len()), ("allow-to", to.len())] {
        if count > Allowed::MAX {
            return Err(Invalid::new(field, format!("{count} rules"), format!("at most {}", Allowed::MAX)));
        }
    }
    Ok(Allowed {
        from: from.iter().map(|rule| rule.parse()).collect::<Result<_, _>>()?,
        to: to.iter().map(|rule| rule.parse()).collect::<Result<_, _>>()?,
    })
}

impl TryFrom<pb::Talk> for ObservedFlow {
    type Error = Invalid;

    fn try_from(t: pb::Talk) -> Result<Self, Invalid> {
        let rule = match required("rule", t.rule)? {
            talk::Rule::AllowFrom(rule) => Rule::From(rule.parse()?),
            talk::Rule::AllowTo(rule) => Rule::To(rule.parse()?),
        };
        Ok(Self { service: parsed("service", &t.service)?, rule })
    }
}

impl From<ObservedFlow> for pb::Talk {
    fn from(t: ObservedFlow) -> Self {
        let rule = match t.rule {
            Rule::From(rule) => talk::Rule::AllowFrom(rule.to_string()),
            Rule::To(rule) => talk::Rule::AllowTo(rule.to_string()),
        };
        Self { service: t.service.into(), rule: Some(rule) }
    }
}

pub(super) fn duties(n: &pb::NodeAssignment) -> Result<BTreeMap<IpAddr, Duty>, Invalid> {
    let all = [(&n.holds, Duty::Hold), (&n.stands_by, Duty::StandBy), (&n.takes_over, Duty::TakeOver)].into_iter();
    all.flat_map(|(all, duty)| all.iter().map(move |ip| Ok((address("holds", ip)?, duty)))).collect()
}

pub(super) fn with_duty(all: &BTreeMap<IpAddr, Duty>, duty: Duty) -> Vec<String> {
    texts(all.iter().filter(|(_, own)| **own == duty).map(|(ip, _)| ip))
}

pub(super) fn mesh_config(n: &pb::NodeAssignment) -> Result<Option<MeshConfig>, Invalid> {
    let joins_halves = n.joins_halves;
    let own = || Ok(MeshConfig { index: n.seat.try_into()?, underlay: Mtu::try_from(n.relay_underlay)?, joins_halves });
    (n.seat != 0).then(own).transpose()
}

pub(super) fn mesh_peer(s: pb::Seated) -> Result<(NodeId, MeshPeer), Invalid> {
    let tunnel = s.tunnel.map(TryInto::try_into).transpose()?;
    Ok((id("node", s.node, NodeId)?, MeshPeer { index: s.seat.try_into()?, vtep: vtep(&s.vtep)?, tunnel }))
}

pub(super) fn mesh_peer_entry((node, s): (NodeId, MeshPeer)) -> pb::Seated {
    pb::Seated { node: node.0, seat: s.index.into(), vtep: vtep_bytes(s.vtep), tunnel: s.tunnel.map(Into::into) }
}
