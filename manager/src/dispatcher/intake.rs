//! Limits the status reports of a node. It may report only on its own workloads, with a limited number of rows, and one
//! message at a time.

use parking_lot::Mutex;
use shoal_common::{NodeId, directory::HostPaths, inventory::Inventory, lan::LanReport, task::TaskStatus};
use shoal_proto::{
    convert::{self, RunReport},
    pb,
};
use shoal_rt::{Buckets, Rate};
use shoal_state::{ContainerReport, PathsReport, PreparationReport, State, TaskReport, VolumesReport};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tonic::Status;

/// How many rows one message may have for tasks, containers and preparations together. An agent sends at most 256.
const ROWS: usize = 512;
/// A node may send a burst of messages, as when it starts, and then ten a second. A row contains only the latest status
/// of a task, so reports do not pile up on a host that has to wait.
const PACE: Rate = Rate { at_once: 50, period: Duration::from_millis(100) };

#[derive(Debug, Default)]
pub(super) struct Intake {
    busy: Arc<Mutex<BTreeSet<NodeId>>>,
    pace: Pace,
}

#[derive(Debug)]
struct Pace(Mutex<Buckets<NodeId>>);

impl Default for Pace {
    fn default() -> Self {
        Self(Mutex::new(Buckets::new(PACE)))
    }
}

/// A guard that exists while a report of the node is being processed.
#[derive(Debug)]
pub(super) struct Turn {
    node: NodeId,
    busy: Arc<Mutex<BTreeSet<NodeId>>>,
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.busy.lock().remove(&self.node);
    }
}

/// The valid rows of a message.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Rows {
    pub(super) tasks: Vec<TaskReport>,
    pub(super) containers: Vec<ContainerReport>,
    pub(super) volumes: Vec<VolumesReport>,
    pub(super) preparations: Vec<PreparationReport>,
    pub(super) paths: Vec<PathsReport>,
    pub(super) lans: Vec<(NodeId, LanReport)>,
}

impl Rows {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Drops the rows that a leader with a full disk refuses, so that the others are logged. Returns whether there were any.
    pub(super) fn keep_for_full_log(&mut self, state: &State) -> bool {
        let Self { tasks, containers: _, volumes: _, preparations, paths, lans } = self;
        let before = tasks.len() + preparations.len() + paths.len() + lans.len();
        tasks.retain(|report| !report.needs_decision(state));
        (*preparations, *paths, *lans) = Default::default();
        tasks.len() < before
    }
}

impl Intake {
    /// Waits until the node may report again. Only one message is accepted at a time, because a single one can hold all
    /// that a host has to report.
    pub(super) async fn begin(&self, node: NodeId) -> Result<Turn, Status> {
        if !self.busy.lock().insert(node) {
            let told = "a report of this node is being written already: send the next one after its answer";
            return Err(Status::resource_exhausted(told));
        }
        let turn = Turn { node, busy: Arc::clone(&self.busy) };
        let wait = self.pace.0.lock().take(node);
        tokio::time::sleep(wait).await;
        Ok(turn)
    }
}

/// Skips rows that are invalid or concern another node. After a host has switched to a manager that lags, one such row
/// must not make the whole message fail.
pub(super) fn rows(state: &State, node: NodeId, asked: pb::ReportStatusRequest) -> Result<Rows, Status> {
    let count = asked.reports.len() + asked.containers.len() + asked.pulls.len();
    if count > ROWS {
        return Err(Status::invalid_argument(format!(
            "reports: {count} rows in one message: at most {ROWS} are taken"
        )));
    }
    let left_out = |kind: &str, nth: usize, why: &dyn std::fmt::Display| {
        tracing::warn!(%node, row = nth, "an invalid row of a report on {kind} was skipped: {why}");
    };
    let mut rows = Rows::default();
    match asked.volumes.map(Inventory::try_from) {
        Some(Ok(inventory)) => rows.volumes.extend(state.volumes_report(node, inventory)),
        Some(Err(invalid)) => left_out("volumes", 0, &invalid),
        None => {}
    }
    match asked.paths.map(convert::host_paths) {
        Some(Ok(paths)) => rows.paths.extend(new_paths(state, node, paths)),
        Some(Err(invalid)) => left_out("paths", 0, &invalid),
        None => {}
    }
    match asked.lan.map(|it| LanReport::try_from(it).map(|report| state.lan_news(node, report, shoal_rt::clock::now())))
    {
        Some(Ok(news)) => rows.lans.extend((!news.is_empty()).then_some((node, news))),
        Some(Err(invalid)) => left_out("addresses", 0, &invalid),
        None => {}
    }
    for (n, on_wire) in asked.containers.into_iter().enumerate() {
        let report = match RunReport::try_from(on_wire) {
            Ok(report) => report,
            Err(invalid) => {
                left_out("containers", n, &invalid);
                continue;
            }
        };
        let report = ContainerReport {
            node,
            container: report.container,
            start: report.start,
            phase: report.phase,
            message: report.message,
            exit_code: report.exit_code,
            restarts: report.restarts,
            health: report.health,
            unstarted: report.unstarted,
        };
        match state.containers.get(&report.container).map(|c| c.node) {
            Some(owner) if owner == node => rows.containers.push(report),
            // A host repeats its reports of sidecars, because its assignment does not show them.
            None if state.sidecar_news(&report).is_some() => rows.containers.push(report),
            Some(_) => left_out("containers", n, &format_args!("{} is on another node", report.container)),
            // The container was removed. If this manager is only behind, the agent notices the missing report and
            // repeats it.
            None => {}
        }
    }
    for (n, on_wire) in asked.reports.into_iter().enumerate() {
        let report = match convert::TaskReport::try_from(on_wire) {
            Ok(report) => report,
            Err(invalid) => {
                left_out("tasks", n, &invalid);
                continue;
            }
        };
        let task = state.tasks.get(&report.task);
        match task.map(|t| t.node) {
            _ if task.is_some_and(|task| report.start == task.start.number && repeats(&report, &task.status)) => {}
            Some(Some(owner)) if owner == node => rows.tasks.push(TaskReport {
                node,
                task: report.task,
                state: report.state,
                message: report.message,
                exit_code: report.exit_code,
                start: report.start,
            }),
            Some(_) => left_out("tasks", n, &format_args!("{} is not a task of this node", report.task)),
            None => {}
        }
    }
    for (n, on_wire) in asked.pulls.into_iter().enumerate() {
        match convert::PreparationReport::try_from(on_wire) {
            Ok(convert::PreparationReport { pull, status }) => {
                let is_news = state.preparation_of_node(node, pull).is_some_and(|known| known.status != status);
                rows.preparations.extend(is_news.then_some(PreparationReport { node, pull, status }));
            }
            Err(invalid) => left_out("preparations", n, &invalid),
        }
    }
    Ok(rows)
}

/// The report to log, if the node has something else than the state knows at a path that some service mounts.
fn new_paths(state: &State, node: NodeId, mut paths: HostPaths) -> Option<PathsReport> {
    let known = state.paths.get(&node).map(Arc::as_ref);
    let is_known = |paths: &HostPaths| known.map_or(paths.is_empty(), |known| known == paths);
    if is_known(&paths) {
        return None;
    }
    let mounts = state.services.values().flat_map(|service| service.specs()).flat_map(|spec| spec.mounts());
    let mounted: BTreeSet<&str> = mounts.filter_map(|mount| mount.checked_path()).collect();
    paths.retain(|path, _| mounted.contains(path.as_str()));
    (!is_known(&paths)).then_some(PathsReport { node, paths })
}

/// Whether a report only repeats the known status. A host repeats whatever its assignment does not show yet, and
/// logging that again would add load to managers that are already busy.
fn repeats(report: &convert::TaskReport, known: &TaskStatus) -> bool {
    report.state == known.state && (report.message.is_empty() || report.message == known.message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture;
    use shoal_common::{
        service::Mode,
        task::{Slot, TaskState},
    };
    use shoal_state::Command;
    use tokio::time::Instant;

    #[test]
    fn a_full_log_takes_the_end_of_a_task_only_if_its_service_was_removed() {
        let mut state = fixture::cluster();
        let service = fixture::create(&mut state, fixture::spec(Mode::Global));
        let task = fixture::start(&mut state, service, Slot::Node(NodeId(2)), 2);
        let is_taken = |state: &State, new| {
            let report =
                TaskReport { node: NodeId(2), task, state: new, message: String::new(), exit_code: None, start: 0 };
            let mut rows = Rows { tasks: vec![report.clone()], ..Rows::default() };
            let is_taken = !rows.keep_for_full_log(state);
            assert_eq!(rows.is_empty(), !is_taken);
            assert_eq!(Command::ReportStatus { reports: vec![report] }.helps_to_free_space(state), is_taken);
            is_taken
        };
        assert!(is_taken(&state, TaskState::Unhealthy) && !is_taken(&state, TaskState::Failed));
        fixture::apply(&mut state, Command::RemoveService { service });
        assert!(is_taken(&state, TaskState::Shutdown));
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_reports_one_message_at_a_time_and_not_too_often() {
        let intake = Intake::default();
        let (one, two) = (NodeId(1), NodeId(2));
        let turn = intake.begin(one).await.unwrap();
        assert_eq!(intake.begin(one).await.unwrap_err().code(), tonic::Code::ResourceExhausted);
        assert!(intake.begin(two).await.is_ok());
        drop(turn);
        let begun = Instant::now();
        for _ in 0..PACE.at_once - 1 + 20 {
            intake.begin(one).await.unwrap();
        }
        assert_eq!(begun.elapsed(), PACE.period * 20);
    }

    #[test]
    fn a_message_has_a_limited_number_of_rows() {
        let asked = |rows| pb::ReportStatusRequest { reports: vec![Default::default(); rows], ..Default::default() };
        // None of these rows is valid, but the message is still accepted.
        assert_eq!(rows(&State::default(), NodeId(1), asked(ROWS)).unwrap(), Rows::default());
        let refused = rows(&State::default(), NodeId(1), asked(ROWS + 1)).unwrap_err();
        assert_eq!(refused.message(), "reports: 513 rows in one message: at most 512 are taken");
    }
}
