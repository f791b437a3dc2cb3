//! Takes each message of `WatchService` into a [`Watch`].

use shoal_common::{
    Timestamp,
    service::{RestartCondition, UpdateState},
    task::TaskState,
};
use shoal_proto::pb::{self, SlotState};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::{
    Ended, FAILURES, SETTLE, Update, Verdict, Watch,
    reported::{ParsedTask, Slot, monitor, next_check, restart, why_ended},
    summary::{Summary, TaskLine},
};

const REPEATS: &str = "its command ends with 0 and is started again and again; to run it once, make the service a job \
                       (mode replicated-job), or set its restart condition to on-failure";
const SERVER_HAS_ENDED: &str = "it has a port, a route or a health check, and is not restarted after an exit with 0";

impl Watch {
    pub fn observe(&mut self, reply: &pb::WatchServiceReply, now: Timestamp) {
        let Some(service) = &reply.service else {
            self.removed = true;
            return;
        };
        if service.version < self.at_least {
            return;
        }
        // A global service wants no task on a silent host.
        let counts = |t: &ParsedTask<'_>| !t.task.is_unknown || (t.wanted && matches!(t.slot, Slot::Replica(_)));
        let counts = |t: &ParsedTask<'_>| counts(t) && !(service.has_completed_before && t.state.is_terminal());
        let mut tasks: Vec<ParsedTask<'_>> = reply.tasks.iter().filter_map(ParsedTask::of).filter(counts).collect();
        let stranded = self.do_without(service, &mut tasks);
        let wanted = service.wanted.saturating_sub(count(stranded.len()));
        self.note_failures(service, &tasks);

        let only_moves = self.only_moves;
        let current = |t: &&ParsedTask<'_>| only_moves || t.task.spec_version == service.spec_version;
        let mut latest: BTreeMap<Slot, &ParsedTask<'_>> = BTreeMap::new();
        for t in tasks.iter().filter(current).filter(|t| t.wanted || t.state == TaskState::Complete) {
            let newest = latest.entry(t.slot).or_insert(t);
            if t.task.id > newest.task.id {
                *newest = t;
            }
        }
        let ends_well = restart(service) != RestartCondition::Any;
        let is_job = service.spec.as_ref().is_some_and(|spec| spec.job.is_some());
        let has_ended_well =
            |t: &ParsedTask<'_>| t.state == TaskState::Complete && t.task.created_ms >= service.updated_ms;
        let repeats = !ends_well && !is_job && tasks.iter().filter(current).any(has_ended_well);
        let done = latest.values().filter(|t| match t.task.slot_state() {
            SlotState::Serving => !is_job,
            SlotState::Completed => true,
            SlotState::Starting | SlotState::Ended | SlotState::Stranded | SlotState::Past | SlotState::Unspecified => {
                false
            }
        });
        let done = count(done.count());
        let live_current = count(tasks.iter().filter(current).filter(|t| t.wanted && !t.state.is_terminal()).count());
        let stays = |t: &&ParsedTask<'_>| t.wanted && current(t);
        let leaving = count(tasks.iter().filter(|t| !(t.state.is_terminal() || stays(t))).count());
        self.note_update(service);
        let updates = self.update.as_ref().is_some_and(|update| update.state.is_under_way());
        let whole =
            done >= wanted && live_current <= service.wanted && leaving == 0 && !updates && !service.is_rebalancing;
        let running: BTreeSet<u64> =
            latest.values().filter(|t| t.state == TaskState::Running).map(|t| t.task.id).collect();
        let same = running == self.summary.running;
        let begun = match self.is_kept {
            true => latest.values().map(|t| t.since()).max().unwrap_or_default().min(now),
            false => now,
        };
        self.whole_since = whole.then(|| self.whole_since.filter(|_| same).unwrap_or(begun));
        self.settle = self.settle(service, &tasks, &running);

        let pending: Vec<&&ParsedTask<'_>> =
            latest.values().filter(|t| t.state == TaskState::Pending && !t.message().is_empty()).collect();
        self.waiting = pending.iter().map(|t| format!("{}: {}", t.task.name, t.message())).collect();
        let blocked = Vec::from_iter(tasks.iter().filter(|t| t.task.is_blocked && !t.state.is_terminal()));
        let has_pending = !self.waiting.is_empty();
        self.waiting.extend(blocked.iter().map(|t| format!("{}: {}", t.task.name, t.task.reason)));
        self.given_up = tasks.iter().find(|t| t.task.slot_state() == SlotState::Ended).map(|t| Verdict::Ended {
            task: t.task.name.clone(),
            failures: t.task.failures.max(1) as usize,
            why: format!(
                "{}; {}",
                why_ended(t.task),
                if t.task.is_blocked { &t.task.reason } else { SERVER_HAS_ENDED }
            ),
        });
        self.unhealthy = blocked.iter().find(|t| t.state == TaskState::Unhealthy && stays(t)).map(|t| {
            let why = format!("{}; {}", t.message(), t.task.reason);
            (Verdict::Failing { task: t.task.name.clone(), failures: 1, why }, next_check(service))
        });
        self.under_way = tasks.iter().any(|t| !(t.state.is_terminal() || stays(&t) || t.task.is_blocked))
            || !service.waits_for.is_empty()
            || latest.values().filter(|t| !t.task.is_blocked).any(|t| {
                matches!(t.state, TaskState::Assigned | TaskState::Preparing | TaskState::Starting)
                    || (t.state == TaskState::Pending && t.message().is_empty())
            });

        let fingerprint = Some(reply.tasks.iter().map(|t| (t.id, state_number(t), t.desired)).collect());
        if fingerprint != self.fingerprint {
            self.fingerprint = fingerprint;
            self.moved = now;
        }
        self.summary = Summary {
            name: service.spec.as_ref().map(|s| s.name.clone()).unwrap_or_default(),
            spec_version: service.spec_version,
            done: done.min(service.wanted),
            wanted: service.wanted,
            leaving: leaving - count(blocked.iter().filter(|t| !stays(t)).count()),
            tasks: latest.values().map(|t| self.line(t)).collect(),
            running,
            update: match service.waits_for.as_str() {
                _ if service.has_completed_before => {
                    "the job had completed with this version, and is not run again".to_owned()
                }
                _ if repeats => REPEATS.to_owned(),
                why if !why.is_empty() && !has_pending && blocked.is_empty() => why.to_owned(),
                _ => self.update_line(leaving > 0 || done < wanted),
            },
            stranded,
            blocked: blocked.iter().fold(BTreeMap::new(), |mut all, t| {
                all.entry(t.task.reason.clone()).or_default().push(t.task.name.clone());
                all
            }),
        };
    }

    /// Removes the tasks that the wait does without, and describes those whose slots have no other task.
    fn do_without(&self, service: &pb::Service, tasks: &mut Vec<ParsedTask<'_>>) -> Vec<String> {
        let is_live = |t: &ParsedTask<'_>| t.wanted && !t.state.is_terminal() && !t.task.is_unknown;
        let has_left = |t: &ParsedTask<'_>| t.task.slot_state() == SlotState::Ended && t.state == TaskState::Complete;
        let is_excused = count(tasks.iter().filter(|t| has_left(t)).count()) < service.wanted;
        let left = tasks.extract_if(.., |t| is_excused && has_left(t));
        let mut described =
            BTreeMap::from_iter(left.map(|t| (t.slot, format!("{} has ended: {SERVER_HAS_ENDED}", t.task.name))));
        let is_release = is_changed_by_update(service);
        if !(self.is_kept || is_release) || !tasks.iter().any(|t| t.task.slot_state() == SlotState::Serving) {
            return described.into_values().collect();
        }
        let stranded = Vec::from_iter(tasks.extract_if(.., |t| t.task.slot_state() == SlotState::Stranded));
        let filled = BTreeSet::from_iter(tasks.iter().filter(|t| is_live(t)).map(|t| t.slot));
        described.extend(stranded.iter().filter(|t| !filled.contains(&t.slot)).map(|t| {
            let why = if t.task.is_unknown { &t.task.reason } else { t.message() };
            (t.slot, format!("{} does not serve: {why}", t.task.name))
        }));
        for node in service.update.iter().filter(|_| is_release && !self.is_kept).flat_map(|it| &it.excused_nodes) {
            described.extend(tasks.extract_if(.., |t| t.slot == Slot::Node(*node)).map(|t| {
                (t.slot, format!("{} already failed before this update, which did not wait for it", t.task.name))
            }));
        }
        described.into_values().collect()
    }

    fn note_update(&mut self, service: &pb::Service) {
        // A state that this version does not know is ignored.
        let read =
            |update: &pb::UpdateStatus| Some(Update { state: update.state.parse().ok()?, why: update.message.clone() });
        self.update = service.update.as_ref().filter(|_| !self.only_moves).and_then(read);
        if service.version == self.at_least {
            self.rolls_back = self.update.as_ref().is_some_and(|update| update.state.is_rollback());
        }
    }

    fn settle(&mut self, service: &pb::Service, tasks: &[ParsedTask<'_>], running: &BTreeSet<u64>) -> Duration {
        let is_watched = is_changed_by_update(service);
        let is_older = |t: &&ParsedTask<'_>| t.state == TaskState::Running && t.task.created_ms < service.updated_ms;
        let unchanged =
            self.unchanged.get_or_insert_with(|| tasks.iter().filter(is_older).map(|t| t.task.id).collect());
        if !self.is_kept && is_watched && self.update.as_ref().is_some_and(|update| !update.state.is_under_way()) {
            return Duration::ZERO;
        }
        if !self.is_kept && (is_watched || running.is_subset(unchanged)) {
            return SETTLE;
        }
        monitor(service).max(SETTLE)
    }

    /// Says what the update waits for. `is_visible` means that the list of tasks shows that already.
    fn update_line(&self, is_visible: bool) -> String {
        match &self.update {
            Some(Update { state: UpdateState::RollbackStarted, why }) if !self.rolls_back => {
                format!("the update has failed and is rolled back: {why}")
            }
            Some(update) if update.state.is_under_way() && !is_visible => {
                "the new tasks run, and are watched for failures".to_owned()
            }
            Some(_) | None => String::new(),
        }
    }

    /// Counts failures here, because the managers forget ended tasks after a while.
    fn note_failures(&mut self, service: &pb::Service, tasks: &[ParsedTask<'_>]) {
        let policy = service.spec.as_ref().and_then(|s| s.restart.as_ref());
        let (condition, attempts) = (restart(service), policy.map_or(0, |policy| policy.max_attempts));
        self.enough_failures = match (condition, attempts) {
            (RestartCondition::None, _) => 1,
            (_, 0) => FAILURES,
            (_, n) => FAILURES.min(usize::try_from(n).unwrap_or(FAILURES).saturating_add(1)),
        };
        let failed = tasks.iter().filter(|t| {
            t.task.spec_version == service.spec_version && matches!(t.state, TaskState::Failed | TaskState::Rejected)
        });
        // Scaling creates no new spec version. Tasks of this version may have failed before the scaling, which is not its fault.
        let is_fresh = service.spec_version == service.version && !self.only_moves;
        let is_well = |t: &&ParsedTask<'_>| t.wanted && t.state == TaskState::Running || t.state == TaskState::Complete;
        let well: BTreeSet<Slot> = tasks.iter().filter(is_well).map(|t| t.slot).collect();
        let is_busy = |t: &&ParsedTask<'_>| t.wanted && !t.state.is_terminal() || t.state == TaskState::Complete;
        let busy: BTreeSet<Slot> = tasks.iter().filter(is_busy).map(|t| t.slot).collect();
        for t in failed {
            if self.is_kept && well.contains(&t.slot) {
                continue;
            }
            // The restart policy may have given up on the slot. Then this failure is the last one, and has to count.
            let may_be_final = (condition == RestartCondition::None || attempts > 0) && !busy.contains(&t.slot);
            if self.fingerprint.is_none() && !is_fresh && !self.is_kept && !may_be_final {
                self.old_failures.insert(t.task.id);
            } else if !self.old_failures.contains(&t.task.id) {
                let exited = t.task.status.as_ref().and_then(|it| it.exit_code).map(|_| t.since());
                let ended = Ended { name: t.task.name.clone(), why: why_ended(t.task), exited };
                self.failures.entry(t.slot).or_default().insert(t.task.id, ended);
            }
        }
    }

    fn line(&self, t: &ParsedTask<'_>) -> TaskLine {
        let mut message = t.message().to_owned();
        if message.is_empty()
            && let Some((_, before)) = self.failures.get(&t.slot).and_then(|f| f.last_key_value())
            && t.state != TaskState::Running
        {
            message = format!("the previous task failed: {}", before.why);
        }
        TaskLine { name: t.task.name.clone(), node: t.task.node_name.clone(), state: t.state, message }
    }
}

/// Whether the last change of the service has started an update.
fn is_changed_by_update(service: &pb::Service) -> bool {
    service.update.as_ref().is_some_and(|update| update.started_ms >= service.updated_ms)
}

fn state_number(t: &pb::Task) -> i32 {
    t.status.as_ref().map_or(0, |s| s.state)
}

fn count(n: usize) -> u32 {
    u32::try_from(n).unwrap_or(u32::MAX)
}
