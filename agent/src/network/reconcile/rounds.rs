//! The rounds of one pass. Each observes the kernel, plans, applies the plan, and records what has failed.

use shoal_common::chain;
use shoal_kernel::{OpError, apply::Cause};
use shoal_plan::{Ns, Op, World, lost_leads, plan, recognise};
use std::collections::{BTreeSet, btree_map::Entry};
use tokio::time::Instant;

use super::{Due, Reconciler};
use crate::network::{default_routes, greetings, progress::Failure, scope, tunnels};

/// The most rounds in one pass. Each further round retries what failed in the one before.
const ROUNDS: usize = 3;

impl Reconciler {
    /// Plans and applies until nothing fails, for a few rounds. `expected` has the assumed state of some namespaces,
    /// which the first round does not observe.
    pub(super) async fn work(&mut self, mut due: Due, repair: bool, mut expected: World) -> bool {
        for _ in 0..ROUNDS {
            let (scope, all) = match self.scope(&due) {
                Ok(scope) => (scope, due == Due::Everything),
                Err(error) => return self.broken(&error),
            };
            let mut expected = if all { World::default() } else { std::mem::take(&mut expected) };
            let guessed = !expected.namespaces.is_empty();
            let unseen = scope.iter().filter(|ns| !expected.namespaces.contains_key(ns)).copied().collect();
            self.dirty.retain(|ns| !BTreeSet::contains(&unseen, ns));
            let begun = Instant::now();
            let actual = match self.observe(&unseen, &mut expected).await {
                Ok(mut actual) => {
                    if unseen.contains(&Ns::Tunnel) {
                        let tunnel = actual.namespaces.get(&Ns::Tunnel).map(|tunnel| &**tunnel);
                        self.answering = tunnels::answering(tunnel);
                        let keys = tunnels::keys(tunnel);
                        self.found.send_if_modified(|found| std::mem::replace(&mut found.keys, keys) != found.keys);
                    }
                    default_routes::note(&mut self.routed_elsewhere, &self.desired, &actual);
                    recognise(&mut actual, &self.before);
                    actual.namespaces.append(&mut expected.namespaces);
                    actual
                }
                // The read was inconsistent. Discard it: report no failure, and keep what is known about each namespace.
                Err(error) if error.is_torn() => {
                    tracing::debug!(error = chain(&error), "the kernel's networking changed while it was read");
                    return false;
                }
                Err(error) => return self.broken(&error),
            };
            if !guessed {
                self.settle.observation_time(begun.elapsed());
            }
            let ops = plan(&self.desired, &actual, &scope);
            if !all && scope::is_too_narrow(&ops, &scope, &self.done) {
                due = Due::Everything;
                continue;
            }
            // Traffic creates conntrack entries all the time, so a stray one is no sign that another program has
            // interfered.
            let of_others = |op: &&Op| !matches!(op, Op::ForgetFlows { .. }) && !self.failed.contains(op);
            let new = ops.iter().filter(of_others);
            if let (true, Some(first)) = (repair, new.clone().next()) {
                let operations = new.count();
                self.host.repairs().fetch_add(operations as u64, std::sync::atomic::Ordering::Relaxed);
                tracing::info!(operations, %first, "something else changed the kernel's networking; repairing it");
            }
            ops.iter().for_each(|op| tracing::debug!(ns = %op.ns(), "{op}"));
            let failed = self.kernel.apply_all(&ops).await;
            if !ops.is_empty() {
                self.settle.acted(Instant::now());
            }
            self.ungreeted.extend(greetings::new_peers(&ops));
            if scope.contains(&Ns::Tunnel) && failed.iter().all(|(_, error)| error.op.ns() != Ns::Tunnel) {
                self.greetings.add(std::mem::take(&mut self.ungreeted), &self.planned);
            }
            if guessed && !failed.is_empty() {
                // The assumed state of a namespace was wrong. The next round observes all namespaces in scope.
                continue;
            }
            self.done.extend(&scope);
            self.failed_operations = failed.len();
            self.note(&failed, &scope);
            if failed.is_empty() {
                return true;
            }
            if failed.iter().all(|(_, error)| self.has_permanent_cause(error)) {
                return false;
            }
            due = Due::Everything;
        }
        false
    }

    /// Observes the `unseen` namespaces. Of the `expected` ones, it reads only the conntrack entries that may be stale.
    async fn observe(&self, unseen: &BTreeSet<Ns>, expected: &mut World) -> Result<World, shoal_kernel::Error> {
        for (ns, old) in &mut expected.namespaces {
            let lost = self.desired.namespaces.get(ns).map(|new| lost_leads(old, new)).unwrap_or_default();
            if !lost.is_empty() {
                old.flows = self.kernel.flows(*ns, lost).await?;
            }
        }
        self.kernel.observe(unseen).await
    }

    /// Whether an immediate retry is useless: the failure is permanent, or follows from a permanent one.
    fn has_permanent_cause(&self, error: &OpError) -> bool {
        let concerned = error.op.concerns(&self.desired);
        error.is_permanent()
            || concerned.iter().all(|ns| self.failures.get(ns).is_some_and(|failure| failure.is_permanent))
    }

    /// Records what failed, and logs new failures.
    fn note(&mut self, failed: &[(usize, OpError)], scope: &BTreeSet<Ns>) {
        let before = self.failures.clone();
        self.failures.retain(|ns, _| !scope.contains(ns));
        for (_, error) in failed {
            let (concerned, failure) = (error.op.concerns(&self.desired), Failure::of(error));
            if concerned.is_empty() && !self.failed.contains(&error.op) {
                tracing::warn!(why = failure.why, "a change of the kernel's networking failed");
            }
            for ns in concerned {
                self.done.remove(&ns);
                // Keep only the first failure in a namespace, because the others follow from it.
                if let Entry::Vacant(entry) = self.failures.entry(ns) {
                    if before.get(&ns) != Some(&failure) {
                        tracing::warn!(%ns, why = failure.why, "a change of the kernel's networking failed");
                    }
                    entry.insert(failure.clone());
                }
            }
        }
        self.answered.retain(|(id, _)| !scope.contains(&Ns::Task(*id)) && !scope.contains(&Ns::Guest(*id)));
        self.answered.extend(failed.iter().filter_map(|(_, error)| match (error.op.ns(), &error.cause) {
            (Ns::Task(id) | Ns::Guest(id), Cause::Answered { ip, .. }) => Some((id, *ip)),
            _ => None,
        }));
        self.failed.retain(|op| !scope.contains(&op.ns()));
        self.failed.extend(failed.iter().map(|(_, error)| error.op.clone()));
    }

    fn scope(&self, due: &Due) -> Result<BTreeSet<Ns>, shoal_kernel::Error> {
        let mut scope = match due {
            Due::Everything => {
                let mut all = self.kernel.namespaces()?;
                all.extend(self.desired.namespaces.keys());
                all
            }
            Due::These(some) => some.clone(),
        };
        for held in &self.namespaces.held {
            scope.remove(&Ns::Task(*held));
        }
        Ok(scope)
    }

    /// Records that the kernel cannot be observed, so that no namespace counts as correct. Returns false.
    fn broken(&mut self, error: &shoal_kernel::Error) -> bool {
        tracing::warn!(error = chain(error), "cannot read the kernel's networking");
        self.done.clear();
        self.failures.insert(Ns::Host, Failure { why: chain(error), is_permanent: false });
        self.failed_operations = 1;
        false
    }
}
