//! Follows the log that a page shows. After any end of the stream it asks again, and leaves out the lines that the page has.

use futures::{StreamExt as _, TryStreamExt as _, stream::BoxStream};
use serde::Deserialize;
use serde_json::json;
use shoal_client::{Client, findings::visible, services};
use shoal_proto::pb;
use std::{collections::BTreeMap, time::Duration};
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until},
};
use tonic::{Code, Status};

use super::{browser::Browser, link::Link};
use crate::failure::{Exit, Failure};

/// How many earlier lines of each slot are shown at first, and at most after a break. The page keeps no more.
const TAILS: (u32, u32) = (200, 2000);
/// After a break, lines are asked for from this long before the newest one, because the clocks of hosts differ.
const OVERLAP_MS: u64 = 60_000;
/// A stream is complete if no host has been reported as missing for this long.
const SETTLE: Duration = Duration::from_secs(1);
const GAP_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_secs(2);

/// The log that a page wants: that of a service or a task, or else that of a container on a node.
#[derive(Debug, Clone, Deserialize)]
pub(super) struct Wish {
    /// The page drops the messages that an earlier wish has caused.
    number: u64,
    #[serde(default)]
    service: String,
    #[serde(default)]
    container: String,
    #[serde(default)]
    node: String,
}

/// What the page has of one log.
#[derive(Debug, Default)]
struct Shown {
    /// The id of the service or the container. Another of the same name has another log.
    subject: Option<u64>,
    /// For each task, the time of its newest line, and how many lines have that time.
    newest: BTreeMap<u64, (u64, usize)>,
    /// The same for the present stream, which repeats lines.
    read: BTreeMap<u64, (u64, usize)>,
}

impl Shown {
    /// Counts a line of the present stream. Returns whether the page lacks it.
    fn is_new(&mut self, task: u64, time_ms: u64) -> bool {
        let before = self.read.get(&task).copied().unwrap_or_default();
        // Lines may be out of order, as after a change of the clock. They count with the newest.
        let position = if time_ms > before.0 { (time_ms, 1) } else { (before.0, before.1 + 1) };
        self.read.insert(task, position);
        let newest = self.newest.entry(task).or_default();
        position > std::mem::replace(newest, position.max(*newest))
    }

    fn since_ms(&self) -> Option<u64> {
        self.newest.values().map(|(time_ms, _)| time_ms.saturating_sub(OVERLAP_MS)).max()
    }
}

/// Never returns.
pub(super) async fn follow_wishes(link: &Link, browser: &Browser, mut wishes: watch::Receiver<Option<Wish>>) {
    loop {
        let wish = wishes.borrow_and_update().clone();
        tokio::select! {
            () = follow(link, browser, wish) => {}
            Ok(()) = wishes.changed() => {}
        }
    }
}

async fn follow(link: &Link, browser: &Browser, wish: Option<Wish>) {
    let Some(wish) = &wish else { return std::future::pending().await };
    let mut shown = Shown::default();
    loop {
        let (has_ended, trouble) = match link.with(|client| once(client, browser, wish, &mut shown)).await {
            Ok(gaps) => (gaps.is_empty(), gaps.join("; ")),
            Err(failure) => (failure.exit == Exit::NotFound, failure.message),
        };
        send_status(browser, wish, has_ended, &trouble).await;
        sleep(RETRY).await;
    }
}

/// Reads one stream until it ends. Returns why hosts are missing from it. No message says that such a host is back, so the stream
/// is then given up after a while.
async fn once(client: Client, browser: &Browser, wish: &Wish, shown: &mut Shown) -> Result<Vec<String>, Failure> {
    let (subject, container) = find(&client, wish).await?;
    if subject.is_some() && std::mem::replace(&mut shown.subject, subject) != subject {
        shown.newest.clear();
        browser.send("log", &json!({ "Number": wish.number, "StartsOver": true })).await;
    }
    shown.read.clear();
    let mut lines = open(&client, wish, container, shown.since_ms()).await?;
    let (mut gaps, began, mut is_announced) = (Vec::new(), Instant::now(), false);
    let mut gives_up_at = None;
    loop {
        let next = tokio::select! {
            next = lines.try_next() => next?,
            () = sleep_until(began + SETTLE), if !is_announced => {
                is_announced = true;
                send_status(browser, wish, false, &gaps.join("; ")).await;
                continue;
            }
            () = sleep_until(gives_up_at.unwrap_or(began)), if gives_up_at.is_some() => None,
        };
        let Some(it) = next else { return Ok(gaps) };
        if !it.gap.is_empty() {
            gaps.push(format!("{} on {}: {}", it.task, it.node, it.gap));
            (gives_up_at, is_announced) = (gives_up_at.or(Some(Instant::now() + GAP_TIMEOUT)), false);
        } else if shown.is_new(it.task_id, it.time_ms) {
            let text = if it.notice { format!("shoal: {}", visible(&it.line)) } else { visible(&it.line) };
            let line = json!({ "Task": it.task, "Host": it.node, "TimeMs": it.time_ms, "Stderr": it.stderr || it.notice, "Text": text });
            browser.send("log", &json!({ "Number": wish.number, "Line": line })).await;
        }
    }
}

async fn send_status(browser: &Browser, wish: &Wish, has_ended: bool, trouble: &str) {
    browser.send("log", &json!({ "Number": wish.number, "HasEnded": has_ended, "Trouble": trouble })).await;
}

/// The id of the service or of the container. A task has none, because its name is never used again.
async fn find(client: &Client, wish: &Wish) -> Result<(Option<u64>, Option<pb::Container>), Status> {
    if wish.container.is_empty() {
        return match services::one(client, &wish.service).await {
            Err(status) if status.code() == Code::NotFound => Ok((None, None)),
            found => Ok((Some(found?.id), None)),
        };
    }
    let (containers, node) = (vec![wish.container.clone()], wish.node.clone());
    let listed = client.hosts().list_containers(pb::ListContainersRequest { containers, node, all_nodes: false }).await;
    let found = listed?.into_inner().containers.pop().ok_or_else(|| Status::not_found("there is no such container"))?;
    Ok((Some(found.id), Some(found)))
}

async fn open(
    client: &Client,
    wish: &Wish,
    container: Option<pb::Container>,
    since_ms: Option<u64>,
) -> Result<BoxStream<'static, Result<pb::ServiceLogsReply, Status>>, Status> {
    let (tail, since_ms) = (Some(since_ms.map_or(TAILS.0, |_| TAILS.1)), since_ms.unwrap_or(0));
    let Some(found) = container else {
        let (service, with_history) = (wish.service.clone(), true);
        let request =
            pb::ServiceLogsRequest { service, follow: true, tail, since_ms, with_history, ..Default::default() };
        return Ok(client.control().service_logs(request).await?.into_inner().boxed());
    };
    let request = pb::TaskLogsRequest { task: found.id, follow: true, tail, since_ms, ..Default::default() };
    let lines = client.containers(Some(found.node)).container_logs(request).await?.into_inner();
    let name = found.spec.map(|spec| spec.name).unwrap_or_default();
    let line = move |it: pb::TaskLogsReply| pb::ServiceLogsReply {
        task: name.clone(),
        node: found.node_name.clone(),
        time_ms: it.time_ms,
        stderr: it.stderr,
        line: it.line,
        ..Default::default()
    };
    Ok(lines.map_ok(line).boxed())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_stream_adds_only_the_lines_that_the_first_has_not_had() {
        let mut shown = Shown::default();
        assert_eq!([(1, 5), (1, 7), (1, 7), (2, 3), (1, 6)].map(|(task, at)| shown.is_new(task, at)), [true; 5]);
        shown.read.clear();
        let again = [(1, 7), (1, 7), (1, 6), (1, 7), (2, 3), (2, 4)].map(|(task, at)| shown.is_new(task, at));
        assert_eq!(again, [false, false, false, true, false, true]);
    }
}
