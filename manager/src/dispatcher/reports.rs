//! Combines the status reports of many agents into few log entries.

use futures::future::try_join_all;
use shoal_common::{LogIndex, preparation::PreparationStatus};
use shoal_proto::convert::path_bytes;
use shoal_rt::Tasks;
use shoal_state::{Command, State, TaskReport};
use std::time::Duration;
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};
use tonic::Status;

use super::intake::Rows;
use crate::{ManagerHandle, propose::propose};

/// Reports that arrive within this time share a log entry.
const WINDOW: Duration = Duration::from_millis(10);
/// How many reports may wait for the next log entry.
const WAITING: usize = 1024;
/// An entry of this size takes no more reports, because users' writes wait while it is applied. The last message adds
/// at most 700 KiB, so the entry stays below its limit of 1 MiB.
const ENTRY_BYTES: usize = 64 << 10;
/// The size of a row without its message.
const ROW_BYTES: usize = 256;
/// The size of a volume without its name.
const VOLUME_BYTES: usize = 64;
/// Hosts restart their own tasks if one write takes half as long as this.
const TRIAL_COUNTS_FOR: Duration = Duration::from_secs(30);

type Done = oneshot::Sender<Result<(), Status>>;

#[derive(Debug, Clone)]
pub(super) struct Reports(mpsc::Sender<(Rows, Done)>);

impl Reports {
    pub(super) fn new(handle: ManagerHandle, tasks: &Tasks) -> Self {
        let (tx, rx) = mpsc::channel(WAITING);
        let shutdown = tasks.shutdown();
        tasks.forever("folding of reports", async move {
            shutdown.run_until_cancelled(fold(handle, rx)).await;
        });
        Self(tx)
    }

    /// Returns when the reports are applied.
    pub(super) async fn submit(&self, rows: Rows) -> Result<(), Status> {
        let (done, outcome) = oneshot::channel();
        let gone = || Status::unavailable("this manager is shutting down");
        self.0.send((rows, done)).await.map_err(|_| gone())?;
        outcome.await.map_err(|_| gone())?
    }
}

async fn fold(handle: ManagerHandle, mut queue: mpsc::Receiver<(Rows, Done)>) {
    let mut trial = Trial::default();
    while let Some((mut rows, done)) = queue.recv().await {
        let mut waiting = vec![done];
        tokio::time::sleep(WINDOW).await;
        while bytes(&rows) < ENTRY_BYTES
            && let Ok((more, done)) = queue.try_recv()
        {
            rows.tasks.extend(more.tasks);
            rows.containers.extend(more.containers);
            rows.preparations.extend(more.preparations);
            rows.paths.extend(more.paths);
            rows.volumes.extend(more.volumes);
            rows.lans.extend(more.lans);
            waiting.push(done);
        }
        let outcome = write(&handle, rows, &mut trial).await;
        for done in waiting {
            // This fails if the agent has disconnected. It then repeats the report.
            let _ = done.send(outcome.clone());
        }
    }
}

/// The approximate size of the rows in the log.
fn bytes(rows: &Rows) -> usize {
    let tasks = rows.tasks.iter().map(|r| r.message.len() + ROW_BYTES);
    let containers = rows.containers.iter().map(|r| r.message.len() + ROW_BYTES);
    let volumes = rows.volumes.iter().flat_map(|r| r.volumes.keys()).map(|name| name.as_str().len() + VOLUME_BYTES);
    let mounts = rows.volumes.iter().flat_map(|r| r.mounts.values()).flatten().map(|mount| mount.bytes());
    let paths = rows.paths.iter().flat_map(|r| r.paths.keys()).map(|path| path_bytes(path));
    let preparations = rows.preparations.iter().map(|r| match &r.status {
        PreparationStatus::UnderWay(message) | PreparationStatus::Failed(message) => message.len() + ROW_BYTES,
        PreparationStatus::Done => ROW_BYTES,
    });
    let lans = rows.lans.iter().map(|_| ROW_BYTES);
    tasks.chain(lans).chain(containers).chain(volumes).chain(mounts).chain(paths).chain(preparations).sum()
}

/// Whether a task has ended that was meant to run, and that its host may restart.
fn has_crash(state: &State, reports: &[TaskReport]) -> bool {
    let mut ends = reports.iter().filter(|report| report.state.is_terminal());
    ends.any(|report| state.tasks.get(&report.task).is_some_and(|task| task.is_live() && task.resumes))
}

/// A disk that has hung since the last write would keep the report of a crash in its queue, and log it after the host has
/// restarted the task. So an empty report tries the log first. This has the last index before one that has
/// missed its deadline, and its time.
#[derive(Debug, Default)]
struct Trial(Option<(LogIndex, Instant)>);

impl Trial {
    /// A disk that is only slow commits the empty report after its caller has given up, and must then get the real one.
    fn is_due(&mut self, applied: LogIndex, now: Instant) -> bool {
        let has_passed = self.0.is_some_and(|(before, at)| applied > before && now - at < TRIAL_COUNTS_FOR);
        if !has_passed {
            self.0 = Some((applied, now));
        }
        !has_passed
    }
}

async fn write(handle: &ManagerHandle, rows: Rows, trial: &mut Trial) -> Result<(), Status> {
    let manager = handle.manager()?;
    // Paths and volumes are logged before the tasks that created them, so that the replacement of a task finds its data.
    if !rows.paths.is_empty() {
        propose(&manager, Command::ReportPaths { reports: rows.paths }).await?;
    }
    if !(rows.containers.is_empty() && rows.volumes.is_empty()) {
        propose(&manager, Command::ReportContainers { reports: rows.containers, volumes: rows.volumes }).await?;
    }
    let state = manager.consensus.state().borrow().clone();
    if has_crash(&state, &rows.tasks) && trial.is_due(state.applied, Instant::now()) {
        propose(&manager, Command::ReportStatus { reports: Vec::new() }).await?;
        *trial = Trial::default();
    }
    if !rows.tasks.is_empty() {
        propose(&manager, Command::ReportStatus { reports: rows.tasks }).await?;
    }
    // After a reboot of all hosts, each of them confirms the ends of its tasks.
    try_join_all(rows.lans.into_iter().map(|(node, report)| propose(&manager, Command::ReportLan { node, report })))
        .await?;
    if !rows.preparations.is_empty() {
        propose(&manager, Command::ReportPreparations { reports: rows.preparations }).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trial_that_is_committed_late_lets_the_next_report_of_a_crash_pass() {
        let (mut trial, start) = (Trial::default(), Instant::now());
        for (second, applied, is_due) in [(0, 7, true), (5, 7, true), (7, 8, false), (14, 9, false), (60, 9, true)] {
            assert_eq!(trial.is_due(LogIndex(applied), start + Duration::from_secs(second)), is_due, "{second}");
        }
    }
}
