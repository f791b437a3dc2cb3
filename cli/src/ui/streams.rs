//! The streams that keep the page up to date, as server-sent events. A stream works only while the browser reads it.

use axum::{
    body::Body,
    http::header::CONTENT_TYPE,
    response::{IntoResponse as _, Response},
};
use futures::{FutureExt as _, StreamExt as _, stream};
use serde::Serialize;
use serde_json::json;
use shoal_client::{Client, events, findings};
use shoal_proto::pb;
use shoal_rt::clock::now;
use std::{convert::Infallible, pin::pin, time::Duration};
use tokio::{
    sync::{Notify, mpsc},
    time::{Instant, sleep, timeout},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::{failure::Failure, table::route};

/// How many messages may wait for the browser. While the queue is full, nothing more is read from the cluster.
const WAITING: usize = 64;
/// How often the overview is refreshed without an event, because probes and findings cause none.
const REFRESH: Duration = Duration::from_secs(2);
/// The shortest pause between two overviews. In a large cluster, the pause is as long as the last overview took.
const PAUSE: Duration = Duration::from_millis(100);
const RETRY: Duration = Duration::from_millis(500);
const EVENTS_SINCE: Duration = Duration::from_secs(3600);
/// How many events one message holds, and how many earlier lines of a log are shown.
const TAIL: u32 = 200;

/// The overview, with its routes in the words of `route ls`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Overview<'a> {
    #[serde(flatten)]
    cluster: &'a pb::Overview,
    route_rows: Vec<route::Cells>,
}

struct Browser(mpsc::Sender<String>);

impl Browser {
    /// Sends one event. JSON contains no raw newline, so the data cannot inject another event.
    async fn send(&self, event: &str, data: &(impl Serialize + Sync)) {
        let data = serde_json::to_string(data).unwrap_or_default();
        // An error is ignored: the receiver is gone, and this future is dropped together with it.
        let _ = self.0.send(format!("event: {event}\ndata: {data}\n\n")).await;
    }

    async fn trouble(&self, status: Status) {
        self.send("trouble", &json!({ "Message": Failure::from(status).message })).await;
    }

    async fn line(&self, task: &str, host: &str, time_ms: u64, stderr: bool, line: &[u8]) {
        let text = String::from_utf8_lossy(line);
        self.send("line", &json!({ "Task": task, "Host": host, "TimeMs": time_ms, "Stderr": stderr, "Text": text }))
            .await;
    }

    async fn end(&self, ended: Result<(), Status>) {
        if let Err(status) = ended {
            self.trouble(status).await;
        }
        self.send("end", &json!({})).await;
    }
}

fn respond<F: Future<Output = ()> + Send + 'static>(work: impl FnOnce(Browser) -> F) -> Response {
    let (browser, messages) = mpsc::channel(WAITING);
    let work = work(Browser(browser)).into_stream().filter_map(async |()| None);
    // A browser considers a stream open only after its first bytes, so begin with an empty comment.
    let messages = stream::iter([":\n\n".to_owned()]).chain(stream::select(ReceiverStream::new(messages), work));
    ([(CONTENT_TYPE, "text/event-stream")], Body::from_stream(messages.map(Ok::<_, Infallible>))).into_response()
}

pub(super) fn live(client: Client, may_write: bool) -> Response {
    respond(|browser| async move {
        browser.send("settings", &json!({ "MayWrite": may_write })).await;
        let changed = Notify::new();
        tokio::join!(overviews(&client, &browser, &changed), follow_events(&client, &browser, &changed));
    })
}

async fn overviews(client: &Client, browser: &Browser, changed: &Notify) {
    loop {
        let begun = Instant::now();
        match client.diagnosis().get_overview(pb::GetOverviewRequest::default()).await {
            Ok(mut overview) => {
                findings::add_output(client, &mut overview.get_mut().findings).await;
                let cluster = overview.get_ref();
                let route_rows = cluster.routes.iter().map(route::Cells::from).collect();
                browser.send("overview", &Overview { cluster, route_rows }).await;
            }
            Err(status) => browser.trouble(status).await,
        }
        sleep(begun.elapsed().clamp(PAUSE, REFRESH)).await;
        let _ = timeout(REFRESH, changed.notified()).await;
    }
}

async fn follow_events(client: &Client, browser: &Browser, changed: &Notify) {
    let mut asked = pb::WatchEventsRequest {
        since_ms: now().0.saturating_sub(EVENTS_SINCE.as_secs() * 1000),
        ..Default::default()
    };
    loop {
        // A failure is not reported here, because the overview fails for the same reason and reports it.
        if let Ok(replies) = events::follow(client, asked).await {
            let mut replies = pin!(replies);
            while let Some(Ok(pb::WatchEventsReply { index, events, .. })) = replies.next().await {
                asked.after = index;
                changed.notify_one();
                let shown = |it: &pb::Event| json!({ "TimeMs": it.time_ms, "Kind": it.kind, "Name": it.name, "Action": it.action, "Attributes": it.attributes });
                let newest: Vec<_> = events[events.len().saturating_sub(TAIL as usize)..].iter().map(shown).collect();
                browser.send("events", &newest).await;
            }
        }
        sleep(RETRY).await;
    }
}

pub(super) fn service_logs(client: Client, service: String) -> Response {
    respond(|browser| async move {
        let followed = async {
            let request = pb::ServiceLogsRequest {
                service,
                follow: true,
                tail: Some(TAIL),
                with_history: true,
                ..Default::default()
            };
            let mut lines = client.control().service_logs(request).await?.into_inner();
            while let Some(it) = lines.message().await? {
                match it.gap.as_str() {
                    "" if it.notice => {
                        let text = [b"shoal: ", &it.line[..]].concat();
                        browser.line(&it.task, &it.node, it.time_ms, true, &text).await;
                    }
                    "" => browser.line(&it.task, &it.node, it.time_ms, it.stderr, &it.line).await,
                    why => browser.trouble(Status::unavailable(format!("{} on {}: {why}", it.task, it.node))).await,
                }
            }
            Ok(())
        };
        browser.end(followed.await).await;
    })
}

pub(super) fn container_logs(client: Client, container: String, node: String) -> Response {
    respond(|browser| async move {
        let followed = async {
            let request = pb::ListContainersRequest { containers: vec![container], node, all_nodes: false };
            let found = client.hosts().list_containers(request).await?.into_inner().containers.pop();
            let found = found.ok_or_else(|| Status::not_found("there is no such container"))?;
            let name = found.spec.map(|spec| spec.name).unwrap_or_default();
            let request = pb::TaskLogsRequest {
                access: Default::default(),
                ended: None,
                task: found.id,
                follow: true,
                tail: Some(TAIL),
                since_ms: 0,
            };
            let mut lines = client.containers(Some(found.node)).container_logs(request).await?.into_inner();
            while let Some(it) = lines.message().await? {
                browser.line(&name, &found.node_name, it.time_ms, it.stderr, &it.line).await;
            }
            Ok(())
        };
        browser.end(followed.await).await;
    })
}
