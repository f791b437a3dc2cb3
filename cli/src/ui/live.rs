//! The one WebSocket of a page. It carries the overview, the events, and the log that the page has asked for. A browser
//! allows only six HTTP connections to a server for all of its tabs, and WebSockets do not count among them.

use futures::{SinkExt as _, StreamExt as _};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use serde::Serialize;
use serde_json::json;
use shoal_client::{Client, events, findings};
use shoal_proto::pb;
use shoal_rt::clock::now;
use std::{pin::pin, time::Duration};
use tokio::{
    sync::{Notify, mpsc, watch},
    time::{Instant, sleep, timeout},
};
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{
        Message,
        protocol::{Role, WebSocketConfig},
    },
};

use super::{
    browser::Browser,
    link::{Link, no_answer},
    logs::{self, Wish},
};
use crate::{
    failure::{Exit, Failure},
    table::route,
};

/// How many messages may wait for the browser. While the queue is full, nothing more is read from the cluster.
const WAITING: usize = 64;
/// A page sends only the name of a log.
const WISH_MAX_BYTES: usize = 4096;
/// How often the overview is refreshed without an event, because probes and findings cause none.
const REFRESH: Duration = Duration::from_secs(2);
/// The shortest pause between two overviews. In a large cluster, the pause is as long as the last overview took.
const PAUSE: Duration = Duration::from_millis(100);
/// A manager gets this long for an overview, and twice as long after each time that this was not enough.
const ANSWER_TIMEOUTS: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(20));
/// How often to look for another manager while this one has no quorum.
const SEARCH_EVERY: Duration = Duration::from_secs(10);
const RETRY: Duration = Duration::from_millis(500);
const EVENTS_SINCE: Duration = Duration::from_secs(3600);
/// How many events one message holds.
const EVENTS_MAX: usize = 200;

/// The overview, with its routes in the words of `route ls`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Overview<'a> {
    #[serde(flatten)]
    cluster: &'a pb::Overview,
    route_rows: Vec<route::Cells>,
}

/// Returns when the page is closed.
pub(super) async fn serve(connection: Upgraded, link: &Link, may_write: bool) {
    let config = WebSocketConfig::default().max_message_size(Some(WISH_MAX_BYTES)).max_frame_size(Some(WISH_MAX_BYTES));
    let socket = WebSocketStream::from_raw_socket(TokioIo::new(connection), Role::Server, Some(config)).await;
    let ((mut to_page, mut from_page), (sender, mut messages)) = (socket.split(), mpsc::channel(WAITING));
    let (browser, changed, (wish, wishes)) = (Browser(sender), Notify::new(), watch::channel(None));
    browser.send("settings", &json!({ "MayWrite": may_write })).await;
    let write = async {
        while let Some(text) = messages.recv().await
            && to_page.send(Message::text(text)).await.is_ok()
        {}
    };
    let read = async {
        while let Some(Ok(message)) = from_page.next().await {
            if let Message::Text(text) = message {
                wish.send_replace(serde_json::from_str::<Wish>(&text).ok());
            }
        }
    };
    tokio::select! {
        () = write => {}
        () = read => {}
        () = overviews(link, &browser, &changed) => {}
        () = follow_events(link, &browser, &changed) => {}
        () = logs::follow_wishes(link, &browser, wishes) => {}
    }
}

async fn overview(client: Client, limit: Duration) -> Result<pb::Overview, Failure> {
    let answer = timeout(limit, client.diagnosis().get_overview(pb::GetOverviewRequest::default())).await;
    let mut overview = answer.map_err(|_| no_answer())??.into_inner();
    findings::add_output(&client, &mut overview.findings).await;
    Ok(overview)
}

async fn overviews(link: &Link, browser: &Browser, changed: &Notify) {
    let (mut limit, mut had_quorum, mut has_failed) = (ANSWER_TIMEOUTS.0, Instant::now(), false);
    loop {
        let begun = Instant::now();
        let answer = link.with(|client| overview(client, limit)).await;
        let took = begun.elapsed();
        limit = (took * 2).clamp(ANSWER_TIMEOUTS.0, ANSWER_TIMEOUTS.1);
        match answer {
            Ok(cluster) => {
                has_failed = false;
                let route_rows = cluster.routes.iter().map(route::Cells::from).collect();
                browser.send("overview", &Overview { cluster: &cluster, route_rows }).await;
                if cluster.has_quorum {
                    had_quorum = Instant::now();
                } else if had_quorum.elapsed() >= SEARCH_EVERY {
                    // The overview says that there is no quorum, so a failure adds nothing.
                    let _ = link.renew().await;
                    had_quorum = Instant::now();
                }
            }
            Err(failure) if failure.exit == Exit::NoManager => {
                // A new connection that fails too, as to a daemon that hangs, must not keep the page from saying so.
                let why =
                    link.renew().await.err().or(std::mem::replace(&mut has_failed, true).then_some(failure.message));
                if let Some(why) = why {
                    browser.send("trouble", &why).await;
                }
                sleep(RETRY).await;
                continue;
            }
            Err(failure) => browser.send("trouble", &failure.message).await,
        }
        let pause = took.clamp(PAUSE, REFRESH);
        sleep(pause).await;
        let _ = timeout(REFRESH - pause, changed.notified()).await;
    }
}

async fn follow_events(link: &Link, browser: &Browser, changed: &Notify) {
    let since_ms = now().0.saturating_sub(EVENTS_SINCE.as_secs() * 1000);
    let mut asked = pb::WatchEventsRequest { since_ms, ..Default::default() };
    loop {
        let asked = &mut asked;
        let follow = |client| async move {
            let mut replies = pin!(events::follow(&client, *asked).await?);
            while let Some(pb::WatchEventsReply { index, events, .. }) = replies.next().await.transpose()? {
                asked.after = index;
                changed.notify_one();
                let shown = |it: &pb::Event| json!({ "TimeMs": it.time_ms, "Kind": it.kind, "Name": it.name, "Action": it.action, "Attributes": it.attributes });
                let omitted = events.len().saturating_sub(EVENTS_MAX);
                let newest = Vec::from_iter(events[omitted..].iter().map(shown));
                browser.send("events", &json!({ "Events": newest, "Omitted": omitted })).await;
            }
            Ok(())
        };
        // A failure is not reported here, because the overview fails for the same reason and reports it.
        let _ = link.with(follow).await;
        sleep(RETRY).await;
    }
}
