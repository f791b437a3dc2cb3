//! Tables that keep connections going while a firewall is reloaded.
//!
//! `flush ruleset` deletes the host's table. Without any NAT chain the kernel stops translating, also for the connections
//! that it tracks, and without marks the answers of the routing mesh take the default route. But the flush skips a table that
//! a netlink socket owns (`NFT_TABLE_F_OWNER`, Linux 5.12).
//!
//! The host's table cannot be owned, because it must outlive all of Shoal's processes. So it is complete by itself, and anchors
//! repeat the little that established connections need. An anchor never changes, so a daemon that finds one leaves it alone.

use serde::{Deserialize, Serialize};
use shoal_common::LinkName;
use std::collections::BTreeSet;

use super::{Action, Chain, Hook, HostRules, Interface, Match, at, host::uplinks, mesh, rule};
use crate::{names, shared::Shared};

/// An `inet` table of the host that exists for as long as a process holds its socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Anchor {
    /// Keeps connection tracking and NAT on, and holds back new connections from overlays.
    Nat,
    /// Holds back new connections from bridges.
    Bridges,
    /// Routes the answers of the routing mesh.
    Mesh,
}

impl Anchor {
    pub const ALL: [Self; 3] = [Self::Nat, Self::Bridges, Self::Mesh];

    pub(crate) fn needed_by(host: &HostRules) -> BTreeSet<Self> {
        let is_needed = |anchor: &Self| match anchor {
            Self::Nat => true,
            // The connections of a bridge without masquerading are meant to leave untranslated.
            Self::Bridges => !host.bridges.is_empty() && host.bridges.values().all(|it| it.masquerade || it.internal),
            Self::Mesh => host.mesh.as_ref().is_some_and(|mesh| mesh.serves),
        };
        Self::ALL.into_iter().filter(is_needed).collect()
    }

    pub fn table(self) -> &'static str {
        match self {
            Self::Nat => "shoal_anchor_nat",
            Self::Bridges => "shoal_anchor_bridges",
            Self::Mesh => "shoal_anchor_mesh",
        }
    }

    pub fn chains(self) -> Vec<Shared<Chain>> {
        let chains = match self {
            Self::Nat => vec![hold_back(&[uplinks()])],
            Self::Bridges => {
                let default = Interface::Named(names::default_bridge().to_string());
                vec![hold_back(&[default, Interface::Prefixed(LinkName::OWN_BRIDGE.to_owned())])]
            }
            Self::Mesh => mesh::returns().into(),
        };
        chains.into_iter().map(Into::into).collect()
    }
}

/// Drops the first packet of a connection from these links that the host's table has not masqueraded. The kernel decides only
/// once, so the connection would stay untranslated after the reload. Its retransmission is decided again.
fn hold_back(links: &[Interface]) -> Chain {
    let inwards = links.iter().cloned().map(Match::Out);
    let passing = [Match::Translated, Match::In(mesh::link())].into_iter().chain(inwards);
    let held = links.iter().map(|link| rule([Match::In(link.clone())], Action::Drop));
    at(Hook::LateNatPostrouting, "post", passing.map(|it| rule([it], Action::Accept)).chain(held).collect())
}
