//! A rotation of the CA has three steps: trust both, issue from the new one, drop the old one. Each begins when all hosts
//! have confirmed the one before, so no host meets a certificate that it does not trust, unless the rotation is forced.

use shoal_common::{
    LogIndex, NodeId,
    node::Liveness,
    trust::{Certificate, Trust},
};

use crate::{
    apply::Entry,
    command::{CaSecrets, CaStep},
    reply::{Outcome, Rejection, Reply},
    state::{Cluster, Node, Rotation, State},
};

impl State {
    pub(in crate::apply) fn rotate_ca(&mut self, entry: Entry, step: &CaStep) -> Outcome {
        let is_due = self.may_advance_rotation();
        let cluster = self.cluster_mut()?;
        match step {
            CaStep::Begin { after, present, next, succession, secrets } => {
                if cluster.rotation.is_some() || cluster.trust.step != *after {
                    return Err(Rejection::Rotating);
                }
                begin(cluster, [present, next, succession], secrets);
            }
            CaStep::Advance { after } if is_due && cluster.trust.step == *after => advance(cluster),
            CaStep::Advance { .. } => return Ok(Reply::Done),
            CaStep::Force => {
                cluster.rotation.iter_mut().for_each(|rotation| rotation.is_forced = true);
                return Ok(Reply::Done);
            }
            CaStep::Confirm { node, step } => {
                if self.awaits_confirmation(*node, *step) {
                    self.confirmed.insert(*node);
                }
                return Ok(Reply::Done);
            }
        }
        cluster.trust.step = entry.index;
        self.confirmed.clear();
        Ok(Reply::Done)
    }

    /// Whether the node has yet to confirm this step.
    pub fn awaits_confirmation(&self, node: NodeId, step: LogIndex) -> bool {
        let is_present = |cluster: &Cluster| !cluster.trust.is_empty() && cluster.trust.step == step;
        self.cluster.as_deref().is_some_and(is_present)
            && self.nodes.contains_key(&node)
            && !self.confirmed.contains(&node)
    }

    /// The hosts that have not confirmed the current step of a rotation.
    pub fn behind_in_trust(&self) -> impl Iterator<Item = &Node> {
        let has_rotated = self.cluster.as_ref().is_some_and(|cluster| !cluster.trust.is_empty());
        self.nodes.values().filter(move |node| has_rotated && !node.left && !self.confirmed.contains(&node.id))
    }

    pub fn may_advance_rotation(&self) -> bool {
        let Some(rotation) = self.cluster.as_ref().and_then(|cluster| cluster.rotation.as_ref()) else { return false };
        self.behind_in_trust().all(|node| rotation.is_forced && node.liveness == Liveness::Down)
    }
}

fn begin(cluster: &mut Cluster, [present, next, succession]: [&Certificate; 3], secrets: &CaSecrets) {
    let trust = &mut cluster.trust;
    trust.roots = vec![present.clone(), next.clone()];
    trust.lineage.extend([present.clone(), succession.clone()]);
    trust.lineage.drain(..trust.lineage.len().saturating_sub(2 * Trust::ROTATIONS));
    cluster.rotation = Some(Rotation { next: Box::new(secrets.clone()), issues: false, is_forced: false });
}

fn advance(cluster: &mut Cluster) {
    let Some(rotation) = cluster.rotation.take() else { return };
    let settings = &mut cluster.settings;
    if rotation.issues {
        cluster.trust.roots.truncate(1);
        settings.worker_join_secret = rotation.next.worker_join_secret;
        settings.manager_join_secret = rotation.next.manager_join_secret;
    } else {
        cluster.trust.roots.reverse();
        settings.ca_certificate_pem.clone_from(&rotation.next.certificate_pem);
        settings.ca_key_pem.clone_from(&rotation.next.key_pem);
        cluster.rotation = Some(Rotation { issues: true, ..rotation });
    }
}
