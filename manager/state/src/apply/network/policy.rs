//! The policies of networks.

use shoal_common::{
    Invalid, NetworkId,
    network::Driver,
    policy::{ObservedFlow, PolicyMode},
};
use std::sync::Arc;

use crate::{
    apply::Entry,
    reply::{Outcome, Reply},
    state::{Policy, State},
};

impl State {
    /// Sets a network's policy mode. Learned flows are kept until the network learns again, or becomes open.
    pub(in crate::apply) fn set_policy(&mut self, entry: Entry, id: NetworkId, mode: PolicyMode) -> Outcome {
        let network = self.network(id)?;
        if network.spec.driver != Driver::Overlay {
            let expected = format!("an overlay, because a {} network has no policy", network.spec.driver);
            return Err(Invalid::new("network", network.name(), expected).into());
        }
        let before = self.policies.get(&id).map(|policy| Policy::clone(policy)).unwrap_or_default();
        let policy = match mode {
            _ if mode == before.mode => return Ok(Reply::Done),
            PolicyMode::Open => None,
            PolicyMode::Learn => Some(Policy { mode, learned_since: Some(entry.at), ..Policy::default() }),
            PolicyMode::Enforce => Some(Policy { mode, learned_until: Some(entry.at), ..before }),
        };
        match policy {
            Some(policy) => drop(self.policies.insert(id, policy.into())),
            None => drop(self.policies.remove(&id)),
        }
        Ok(Reply::Done)
    }

    pub(in crate::apply) fn learn_flows(&mut self, id: NetworkId, flows: &[ObservedFlow]) -> Outcome {
        if let Some(policy) = self.policies.get_mut(&id).map(Arc::make_mut) {
            for flow in flows {
                match (policy.lacks(flow), policy.has_space_for(flow)) {
                    (true, true) => drop(policy.flows.insert(flow.clone())),
                    (true, false) => policy.is_incomplete = true,
                    (false, _) => {}
                }
            }
        }
        Ok(Reply::Done)
    }
}
