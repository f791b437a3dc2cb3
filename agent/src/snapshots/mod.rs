//! Carries out the host's orders to take and to fetch snapshots. They run side by side, and take [`turns`] at the disk.
//!
//! An order stays in the assignment until the managers have its result. So a daemon that restarts begins it again, and an
//! order that is withdrawn ends its work. The keys of a repository stay in memory, and only for the time of the order.

mod fetch;
mod parts;
mod settle;
mod take;
mod turns;

use futures::{StreamExt as _, stream::FuturesUnordered};
use shoal_common::{
    Name,
    assignment::Assignment,
    snapshot::{Access, OrderStatus, Snapshot, SnapshotOrder, Work},
};
use shoal_proto::pb::{self, dispatcher_client::DispatcherClient};
use std::{convert::Infallible, sync::Arc, time::Duration};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tonic::{Response, Status, transport::Channel};

use crate::{
    Host,
    files::{ANSWER_TIMEOUT, ManagerClient},
    pulls::Pulls,
};
use turns::Turns;

pub(crate) use settle::settle;

/// The pause before a call is made again.
const RETRY: Duration = Duration::from_secs(1);
/// The shortest and the longest time between two reports of progress. Each report costs an entry of the Raft log.
const PROGRESS_EVERY: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(60));

#[derive(Debug)]
pub(crate) struct Orders {
    pub(crate) host: Host,
    pub(crate) pulls: Pulls,
    pub(crate) manager: watch::Receiver<ManagerClient>,
}

fn orders(assignment: &Assignment) -> &[SnapshotOrder] {
    assignment.node.as_ref().map_or(&[], |node| &node.snapshots.orders)
}

impl Orders {
    /// Never returns.
    pub(crate) async fn run(self, mut assignment: watch::Receiver<Arc<Assignment>>) {
        let (turns, mut begun, mut running) = (Turns::default(), Vec::new(), FuturesUnordered::new());
        loop {
            let given = Arc::clone(&assignment.borrow_and_update());
            for order in orders(&given).iter().filter(|order| !begun.contains(*order)) {
                running.push(self.until_withdrawn(order.clone(), &turns, assignment.clone()));
            }
            begun = orders(&given).to_vec();
            drop(given);
            tokio::select! {
                Ok(()) = assignment.changed() => {}
                Some(()) = running.next() => {}
                else => return std::future::pending().await,
            }
        }
    }

    async fn until_withdrawn(
        &self,
        order: SnapshotOrder,
        turns: &Turns,
        mut assignment: watch::Receiver<Arc<Assignment>>,
    ) {
        let is_over = |it: &Arc<Assignment>| !orders(it).contains(&order);
        tokio::select! {
            never = self.carry_out(&order, turns) => match never {},
            _ = async { assignment.wait_for(is_over).await.is_ok() } => {}
        }
    }

    async fn carry_out(&self, order: &SnapshotOrder, turns: &Turns) -> Infallible {
        let progress = watch::Sender::default();
        let done = tokio::select! {
            done = self.work(order, turns, |text| drop(progress.send_replace(text))) => done,
            never = self.report_progress(order, progress.subscribe()) => match never {},
        };
        let status = done.map_or_else(OrderStatus::Failed, OrderStatus::Done);
        tracing::info!(slot = %order.slot, is_restore = order.is_fetch(), ?status, "the work on a snapshot has ended");
        loop {
            self.report(order, status.clone()).await;
            sleep(RETRY).await;
        }
    }

    async fn work(
        &self,
        order: &SnapshotOrder,
        turns: &Turns,
        say: impl Fn(String) + Copy + Sync,
    ) -> Result<Snapshot, String> {
        let repository = self.host.restic().repository(self.access(order, &order.slot.service).await?);
        match &order.work {
            Work::Take { before, tags } => {
                take::take(&self.host, turns, &repository, order, (before.as_deref(), tags), say).await
            }
            Work::Fetch { snapshot, images, labels, parts } => {
                fetch::check_switch(&self.host, order).await?;
                if let Some(fetched) = self.host.runtime().fetched(order.number) {
                    return Ok(fetched);
                }
                let mut sources = Vec::new();
                for part in parts {
                    let repository = self.host.restic().repository(self.access(order, &part.service).await?);
                    sources.push(parts::Source { repository, part: part.clone() });
                }
                if sources.is_empty() {
                    sources.push(parts::find(repository, order, snapshot.as_ref()).await?);
                }
                for image in images {
                    self.pulls.ensure(image, say).await.map_err(|error| shoal_common::chain(&error))?;
                }
                let snapshot = fetch::fetch(self.host.runtime(), turns, &sources, order, labels, say).await?;
                // The fetch may have taken hours, and the report of its end stops the tasks.
                fetch::check_switch(&self.host, order).await.map(|()| snapshot)
            }
        }
    }

    /// Waits for a manager. If that no longer has the order, the assignment soon lacks it too.
    async fn access(&self, order: &SnapshotOrder, service: &Name) -> Result<Access, String> {
        loop {
            let request = pb::GetRepositoryRequest { order: order.number.0, service: service.to_string() };
            match self.call(|mut manager| async move { manager.get_repository(request).await }).await {
                Some(access) => return Access::try_from(access).map_err(|error| error.to_string()),
                None => sleep(RETRY).await,
            }
        }
    }

    async fn report_progress(&self, order: &SnapshotOrder, mut progress: watch::Receiver<String>) -> Infallible {
        let begun = Instant::now();
        loop {
            sleep((begun.elapsed() / 4).clamp(PROGRESS_EVERY.0, PROGRESS_EVERY.1)).await;
            let text = progress.borrow_and_update().clone();
            self.report(order, OrderStatus::UnderWay(text)).await;
        }
    }

    async fn report(&self, order: &SnapshotOrder, status: OrderStatus) {
        let request = pb::ReportOrderRequest::new(order, status);
        self.call(|mut manager| async move { manager.report_order(request).await }).await;
    }

    /// `None` if there is no session, or the call fails.
    async fn call<T, F>(&self, call: impl FnOnce(DispatcherClient<Channel>) -> F) -> Option<T>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let manager = self.manager.borrow().clone()?;
        timeout(ANSWER_TIMEOUT, call(manager)).await.ok()?.ok().map(Response::into_inner)
    }
}
