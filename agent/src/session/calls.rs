//! What a session tells and asks its manager besides heartbeats: reports, and questions about departures.

use shoal_common::lan::LanReport;
use shoal_proto::{
    convert::paths_report,
    pb::{self, dispatcher_client::DispatcherClient},
};
use shoal_rt::{Backoff, Removed};
use std::time::Duration;
use tokio::time::{MissedTickBehavior, interval, sleep};
use tonic::{Code, transport::Channel};

use super::{End, Session, deadline};
use crate::volumes::InventoryReporter;

/// How long a manager may take to say that no host sends to a task any more.
const DEPARTURE_TIMEOUT: Duration = Duration::from_secs(10);
/// After this many failures in a row, send the reports to another manager.
const REPORT_ATTEMPTS: usize = 4;
/// How long to collect reports before they are sent together.
const REPORT_WINDOW: Duration = Duration::from_millis(10);
/// How often the managers' record is compared with our reports.
const COMPARE_AGAIN: Duration = Duration::from_secs(10);
/// The first and the longest pause before a failed call is repeated.
const RETRY_FIRST: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(3);

impl Session {
    /// Asks whether other hosts still send to tasks that are about to end here. Without an answer, their drain times
    /// out.
    pub(super) async fn confirm_departures(&self, mut client: DispatcherClient<Channel>) -> End {
        loop {
            let generation = self.departures.question().await;
            let request = pb::AwaitDepartureRequest { index: generation.0 };
            match deadline(DEPARTURE_TIMEOUT, client.await_departure(request)).await {
                Ok(_) => self.departures.confirm(generation),
                Err(status) => {
                    tracing::debug!(error = status.message(), "cannot ask a manager whether a task has been drained");
                    sleep(RETRY_FIRST).await;
                }
            }
        }
    }

    pub(super) async fn report(&self, mut client: DispatcherClient<Channel>) -> End {
        let mut compare = interval(COMPARE_AGAIN);
        compare.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // The first tick comes at once, and there is nothing to compare yet.
        compare.tick().await;
        let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX);
        let mut failures = 0;
        let mut volumes = InventoryReporter::new(
            self.volumes.clone(),
            self.removed_instances.clone(),
            self.assignment.subscribe(),
            self.mounts.clone(),
        );
        let mut paths = self.paths.clone();
        let (mut converged, mut sent_lan) = (self.converged.clone(), LanReport::default());
        loop {
            tokio::select! {
                true = async { converged.wait_for(|it| !it.lan.is_empty() && it.lan != sent_lan).await.is_ok() } => {}
                _ = self.reports.batch() => {}
                () = volumes.news() => {}
                Ok(()) = paths.changed() => paths.mark_changed(),
                _ = compare.tick() => {
                    self.reports.compare(&self.assignment.borrow().clone());
                    sent_lan = LanReport::default();
                    // A manager that lags leaves out the paths of services that it does not know yet.
                    if !paths.borrow().is_empty() {
                        paths.mark_changed();
                    }
                    continue;
                }
            }
            sleep(REPORT_WINDOW).await;
            self.host.shutdown().nothing_to_announce().await;
            let batch = self.reports.pending();
            // Read the volumes after the batch, so that they include those of every task in the batch.
            let new_volumes = volumes.unsent();
            let has_paths = paths.has_changed().unwrap_or(false);
            let lan = converged.borrow().lan.clone();
            let request = pb::ReportStatusRequest {
                lan: (lan != sent_lan).then(|| (&lan).into()),
                paths: has_paths.then(|| paths_report(&paths.borrow_and_update())),
                volumes: new_volumes.as_ref().map(Into::into),
                ..batch.iter().cloned().collect()
            };
            // No time limit: the report may queue behind those of thousands of hosts, and a retry would lengthen that queue. The
            // manager limits each write, and the heartbeats detect a lost manager.
            match client.report_status(request).await {
                Ok(_) => {
                    self.reports.acknowledged(&batch);
                    volumes.acknowledged(new_volumes);
                    self.host.answered().send_replace(lan.answered.clone());
                    sent_lan = lan;
                    backoff.reset();
                    failures = 0;
                }
                Err(status) if status.code() == Code::InvalidArgument => {
                    // Drop the report, because the manager would refuse it again. The next comparison finds what the managers
                    // lack.
                    tracing::error!(error = status.message(), "a manager refused a report as invalid");
                    self.reports.acknowledged(&batch);
                    volumes.acknowledged(new_volumes);
                    sent_lan = lan;
                }
                // A manager refuses reports during an election, for example. The stream of assignments may go on meanwhile.
                Err(status)
                    if status.code() == Code::Aborted
                        || (failures + 1 < REPORT_ATTEMPTS && Removed::in_status(&status).is_none()) =>
                {
                    tracing::debug!(error = status.message(), "a manager did not accept a report");
                    if has_paths {
                        paths.mark_changed();
                    }
                    // `Aborted`: the leader cannot log, so another manager would refuse too.
                    failures += usize::from(status.code() != Code::Aborted);
                    sleep(backoff.delay()).await;
                }
                Err(status) => return End::of(self.own(), "it did not accept a report", &status),
            }
        }
    }
}
