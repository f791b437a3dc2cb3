//! Rolls a stack back by deploying the spec that it had before.

use shoal_common::{Level, Name};
use std::sync::Arc;

use super::{Entry, not_found};
use crate::{
    reply::{Outcome, Rejection},
    state::{Deploy, Deploys, Service, State},
};

impl State {
    pub(super) fn roll_back_stack(&mut self, entry: Entry, name: &Name) -> Outcome {
        let before = Arc::clone(self.deploy_before(name)?);
        let reply = self.deploy(entry, name, &before.spec, Some(&before.left), true)?;
        let services = before.spec.services.iter().filter_map(|own| self.services.named(own.spec.name.as_str()));
        for id in services.filter(|it| it.spec_version == entry.index).map(|it| it.id).collect::<Vec<_>>() {
            self.keep_completion(id);
        }
        Ok(reply)
    }

    /// The deploy that a rollback of the stack brings back.
    pub fn deploy_before(&self, name: &Name) -> Result<&Arc<Deploy>, Rejection> {
        self.stacks.get(name).ok_or_else(|| not_found("stack", name))?;
        let before = self.deploys.get(name).and_then(|deploys| deploys.before.as_ref());
        before.ok_or_else(|| Rejection::NoEarlierDeploy { stack: name.clone() })
    }

    /// Whether a service of the present deploy has failed, or was rolled back since.
    pub(super) fn deploy_has_failed(&self, name: &Name) -> bool {
        let Some(Deploys { present, .. }) = self.deploys.get(name) else { return false };
        let went_back = |service: &Service| {
            service.update.as_ref().is_some_and(|update| update.state.is_rollback() && update.started >= present.since)
        };
        let mut services = present.spec.services.iter().filter_map(|own| self.services.named(own.spec.name.as_str()));
        services.any(|service| self.has_failed(service) || went_back(service))
    }

    /// Records a deploy. If `replaced_has_failed`, no rollback returns to the deploy that this one replaces.
    pub(super) fn record_deploy(&mut self, name: &Name, present: Deploy, replaced_has_failed: bool) {
        if self.level < Level::KNOWS_FAILURES {
            return;
        }
        let before = self.deploys.remove(name).and_then(|old| {
            let is_kept = !replaced_has_failed && old.present.spec != present.spec;
            if is_kept { Some(old.present) } else { old.before.filter(|before| before.spec != present.spec) }
        });
        self.deploys.insert(name.clone(), Deploys { present: Arc::new(present), before });
    }
}
