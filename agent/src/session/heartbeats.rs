//! The heartbeats of a session.

use shoal_common::Generation;
use shoal_proto::{Heartbeats, pb};
use shoal_rt::Tempo;
use std::time::Duration;
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

use super::{End, Session, arrivals::Arrivals, deadline, health_report::LastHealthReport};

impl Session {
    /// Sends a heartbeat in each period, and an extra one as soon as the host has applied a generation that it `owes`.
    pub(super) async fn heartbeats(
        &self,
        mut client: Heartbeats,
        mut owes: watch::Receiver<Generation>,
        arrivals: &watch::Sender<Arrivals>,
        tempo: &mut Tempo,
    ) -> End {
        let (mut sent, mut was_stalled) = (LastHealthReport::default(), false);
        loop {
            let begun = Instant::now();
            let health_report = sent.next(&self.host, self.credentials.current().expires);
            let empty_snapshots = health_report.as_ref().map(|it| it.empty_snapshots.clone());
            let request = {
                // After a restart, the host would go back to what it has stored.
                let (stored, converged) = (self.assignment.borrow().generation, self.converged.borrow());
                pb::HeartbeatRequest {
                    applied_generation: self.proxy.borrow().limit(converged.seen).min(stored).0,
                    failed_operations: converged.failed_operations,
                    checkup: health_report,
                }
            };
            let acknowledged = Generation(request.applied_generation);
            // A busy manager may take a while, but the agent must leave a dead one well within the node timeout (5
            // periods).
            match deadline(tempo.period() * 2, client.send(request)).await {
                Ok(reply) => {
                    // A leader that cannot log replaces no task, so it counts as no manager. The session still brings
                    // removals, and renews leases.
                    if !reply.is_stalled {
                        self.heard.notify_one();
                    } else if !was_stalled {
                        tracing::warn!(
                            "the leader cannot log its decisions; if that lasts, this host restarts its own tasks"
                        );
                    }
                    was_stalled = reply.is_stalled;
                    if let Some(empty) = empty_snapshots {
                        self.host.snapshot_contents().acknowledge(empty);
                    }
                    self.host.standing().set_copies(reply.copies);
                    tempo.follow(Duration::from_millis(reply.period_ms));
                    let is_missing =
                        reply.has_no_stream || Generation(reply.sent_generation) > self.newest().generation;
                    if arrivals.send_if_modified(|it| it.is_overdue(is_missing, tempo.period(), Instant::now())) {
                        return End::Lost("the assignments that it sends do not arrive".to_owned());
                    }
                }
                Err(status) => return End::of(self.own(), "it did not accept a heartbeat", &status),
            }
            let applied = async {
                let owed = owes.wait_for(|owed| *owed > acknowledged).await.map(|owed| *owed);
                match owed {
                    Ok(owed) => {
                        drop(self.converged.clone().wait_for(|converged| converged.seen >= owed).await);
                        drop(self.assignment.subscribe().wait_for(|stored| stored.generation >= owed).await);
                        drop(self.proxy.clone().wait_for(|proxy| proxy.limit(owed) == owed).await);
                    }
                    // The stream of assignments has ended, and so does the session.
                    Err(_) => std::future::pending().await,
                }
            };
            let _ = timeout_at(begun + tempo.period(), applied).await;
        }
    }
}
