//! How many slots of a service may be replaced at a time, for all causes together.
//!
//! The budget is the parallelism of the service's policy. A slot uses it while it does not serve, while it has two
//! tasks, and until its new task has proven itself. So a serving task ends only if at least `replicas - parallelism`
//! others go on serving. The slots whose data a user moves end together, so they do not hold up each other.
//!
//! A *stranded* slot is one that no decision can bring back, because its host is silent or none fits. It holds up only a
//! step that would end the last serving task, or that ends a task while the stranded slot has data or an identity: that
//! may be the second of three members of a quorum.

use shoal_common::{
    Timestamp,
    port::PublishMode,
    service::{UpdateOrder, UpdateState},
    task::Slot,
};
use shoal_state::{Service, State};

use super::goal::Goal;
use crate::{
    draft::{Draft, due},
    history::SlotHistory,
    release::time_to_prove,
    restart::has_completed,
    slot_data::is_tied,
};

/// How many slots of an update prepare before their turn, so that their hosts pull at the same time.
const PREPARED_AHEAD: usize = 4;

#[derive(Debug)]
pub(super) struct Budget {
    limit: usize,
    /// How many slots may prepare beyond the limit.
    ahead: usize,
    used: usize,
    /// How many serving slots are preparing. They use the budget only against others that want to begin.
    preparing: usize,
    /// How many of the slots in `used` have data that is being moved.
    moved: usize,
    /// When the first slot that is proving itself gives its part back.
    pub(super) frees_at: Option<Timestamp>,
    /// The slots that do not serve, and are not on their way to that.
    failing: Vec<Slot>,
    /// Those of them that are stranded, and are counted in `used`.
    stranded: Vec<Slot>,
    /// How many slots serve.
    serving: usize,
    is_stateless: bool,
}

impl Budget {
    /// `fresh` is the number of slots that have no task on record yet.
    pub(super) fn new(service: &Service, fresh: usize, state: &State) -> Self {
        let (policy, spec) = (service.policy(), &service.spec);
        let is_updating = service.update.as_ref().is_some_and(|update| update.state == UpdateState::Updating);
        // The task of a slot with data ends first, whatever the order is.
        let doubles =
            is_updating && policy.doubles && policy.order == UpdateOrder::StartFirst && !is_tied(service, state);
        let limit = match policy.parallelism as usize {
            0 => usize::MAX,
            n if doubles => n.saturating_mul(state.proven_slots(service) + 1),
            n => n,
        };
        // A preparation also reserves its host, and an early one must not take what an earlier slot needs.
        let reserves = spec.resources.reservations != Default::default()
            || !spec.generic.is_empty()
            || spec.placement.max_replicas_per_node > 0
            || spec.published(PublishMode::Host).next().is_some();
        let ahead = if is_updating && !reserves { PREPARED_AHEAD } else { 0 };
        let is_stateless = !is_tied(service, state) && !spec.has_single_writers();
        let (preparing, moved, frees_at, failing, stranded, serving) = Default::default();
        Self { limit, ahead, used: fresh, preparing, moved, frees_at, failing, stranded, serving, is_stateless }
    }

    /// Counts what a slot uses at the beginning of a decision.
    pub(super) fn count<'a>(
        &mut self,
        service: &'a Service,
        history: &SlotHistory<'_, 'a>,
        goal: &Goal<'a>,
        now: Timestamp,
    ) {
        self.serving += usize::from(history.live().any(|view| view.serves()));
        let Some(task) = history.current().filter(|view| view.serves() && history.successor().is_none()) else {
            if !is_spare(history) && !has_completed(service, history) {
                self.take(goal);
            }
            return;
        };
        let policy = service.policy();
        let update = service.update_under_way().filter(|it| task.task.id > it.after);
        let time = match update {
            Some(_) => time_to_prove(service, task.task, goal.state).max(policy.delay),
            None if history.tasks().len() > 1 => policy.monitor,
            None => return,
        };
        if let Some(end) = due(task.started(), time, now).filter(|_| goal.missed_by(service, &task).is_none()) {
            self.take(goal);
            self.frees_at = Some(self.frees_at.map_or(end, |earlier| earlier.min(end)));
        }
    }

    pub(super) fn note_failing(&mut self, slot: Slot) {
        self.failing.push(slot);
    }

    pub(super) fn note_stranded(&mut self, history: &SlotHistory<'_, '_>) {
        self.stranded.extend((!is_spare(history)).then(|| history.slot()));
    }

    /// The stranded slots that do not hold up a switch, in which the old task may be the one that `ends_first`.
    fn excused(&self, ends_first: bool) -> &[Slot] {
        if !ends_first || (self.is_stateless && self.has_several_serving()) { &self.stranded } else { &[] }
    }

    /// One of the failing slots and their number, if they alone use the budget up.
    pub(super) fn blocker(&self, ends_first: bool) -> Option<(Slot, usize)> {
        let excused = self.excused(ends_first);
        let count = self.failing.len() - excused.len();
        let first = (count >= self.limit).then(|| self.failing.iter().find(|slot| !excused.contains(slot)));
        first.flatten().map(|slot| (*slot, count))
    }

    /// Whether more than one slot serves, after the switches that this decision has made so far.
    fn has_several_serving(&self) -> bool {
        self.serving > 1
    }

    pub(super) fn is_unused(&self) -> bool {
        self.used == 0
    }

    /// Whether one more serving slot may begin to prepare.
    pub(super) fn may_prepare(&self, goal: &Goal<'_>, ends_first: bool, draft: &mut Draft) -> bool {
        let is_early = goal.moved.is_none() && self.failing.is_empty() && self.preparing < self.ahead;
        is_early || self.has_room(self.preparing, goal, ends_first, draft)
    }

    pub(super) fn prepare(&mut self, goal: &Goal<'_>) {
        self.preparing += usize::from(goal.moved.is_none());
    }

    /// Lets a serving slot switch to its next task, if there is room.
    pub(super) fn switch(&mut self, goal: &Goal<'_>, ends_first: bool, draft: &mut Draft) -> bool {
        let has_room = self.has_room(0, goal, ends_first, draft);
        if has_room {
            self.serving -= usize::from(ends_first);
            self.take(goal);
        }
        has_room
    }

    fn take(&mut self, goal: &Goal<'_>) {
        self.used += 1;
        self.moved += usize::from(goal.moved.is_some());
    }

    fn has_room(&self, besides: usize, goal: &Goal<'_>, ends_first: bool, draft: &mut Draft) -> bool {
        let excused = self.excused(ends_first).len() + goal.moved.map_or(0, |_| self.moved);
        let has_room = (self.used + besides).saturating_sub(excused) < self.limit;
        self.frees_at.into_iter().filter(|_| !has_room).for_each(|at| draft.wake(at));
        has_room
    }
}

/// A global service is not short of a task on a host that has never had room for one.
pub(super) fn is_spare(history: &SlotHistory<'_, '_>) -> bool {
    matches!(history.slot(), Slot::Node(_)) && history.tasks().iter().all(|it| it.node.is_none())
}
