//! Answers one request: by itself, or with the answer of a task.
//!
//! A request goes to another task if no byte of it was written. After that, it does so only if it is idempotent and has no
//! body, so no task ever acts twice on a request that must not be repeated.

use bytes::Bytes;
use hyper::{
    Method, Request, Response, StatusCode, Uri, Version,
    body::{Body, Frame, Incoming, SizeHint},
    header::{CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, HOST, HeaderValue, LOCATION, TRANSFER_ENCODING},
    http::request::Parts,
    upgrade::{OnUpgrade, Parts as Upgraded},
};
use hyper_util::rt::TokioIo;
use shoal_common::route::TRACE_HEADER;
use std::{
    convert::Infallible,
    net::IpAddr,
    pin::Pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    task::{Context, Poll, ready},
    time::{Duration, Instant},
};
use tokio::{
    io::AsyncWriteExt as _,
    time::{sleep, timeout},
};

use crate::{
    access::Line,
    activity::{Activity, CHECK_EVERY, millis, now_ms},
    body::Upload,
    head::{self, Refusal, Sender},
    meter::Meter,
    shared::Shared,
    table::Table,
    task::Lease,
    upstream::Upstream,
};

/// How long a request waits for a task that takes it.
const HOLD: Duration = Duration::from_secs(10);
/// The pause before a request is offered again to tasks that have just refused a connection.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How often a request is written again. It may be the cause of the failures.
const MAX_REPEATS: u32 = 2;
/// The status in the log for a client that has left before the answer, as in nginx.
const CLIENT_LEFT: u16 = 499;

const NO_ROUTE: Refusal = Refusal(StatusCode::NOT_FOUND, "No route has this name and path.\n");
const NO_TASK: Refusal = Refusal(StatusCode::SERVICE_UNAVAILABLE, "No task of this route takes the request.\n");
const NO_ANSWER: Refusal = Refusal(StatusCode::BAD_GATEWAY, "The task has given no valid answer.\n");
const BROKEN_BODY: Refusal = Refusal(StatusCode::BAD_REQUEST, "The body of the request is incomplete.\n");
const BAD_TARGET: Refusal = Refusal(StatusCode::BAD_REQUEST, "The name and the path make no URL.\n");

/// What the requests of one connection share.
#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) shared: Arc<Shared>,
    pub(crate) activity: Arc<Activity>,
    pub(crate) peer: IpAddr,
    /// `peer`, as text.
    pub(crate) address: HeaderValue,
    pub(crate) worker: usize,
    pub(crate) is_tls: bool,
}

/// One request, from its head to the end of its answer. It is counted and logged when it is dropped.
#[derive(Debug)]
struct Exchange {
    client: Arc<Client>,
    begun: Instant,
    method: Method,
    uri: Uri,
    status: Option<StatusCode>,
    bytes: u64,
    /// `None` until the request has a route.
    meter: Option<Arc<Meter>>,
    lease: Option<Lease>,
}

#[derive(Debug)]
enum Content {
    Own(Option<Bytes>),
    OfTask(Incoming),
}

/// The body of an answer. It is small, because hyper copies it many times.
#[derive(Debug)]
pub(crate) struct Download {
    content: Content,
    exchange: Box<Exchange>,
}

pub(crate) async fn answer(client: Arc<Client>, request: Request<Incoming>) -> Result<Response<Download>, Infallible> {
    let (now, table) = (now_ms(), client.shared.table());
    client.activity.begin_request(now);
    let (method, uri, version) = (request.method().clone(), request.uri().clone(), request.version());
    let is_traced = request.headers().get(&head::TRACE).is_some_and(|id| *id == *table.cluster);
    let mut exchange = Box::new(Exchange {
        client,
        begun: Instant::now(),
        method,
        uri,
        status: None,
        bytes: 0,
        meter: None,
        lease: None,
    });
    let answered = exchange.respond(table, request, now).await;
    let mut response = answered.unwrap_or_else(|Refusal(status, text)| own(status, text));
    let is_last = exchange.client.shared.is_retiring.load(Relaxed) && version != Version::HTTP_2;
    if is_last && response.status() != StatusCode::SWITCHING_PROTOCOLS {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    if is_traced {
        let task = exchange.lease.as_ref().and_then(|lease| lease.task.name.parse().ok());
        response.headers_mut().insert(&head::TRACE, task.unwrap_or(HeaderValue::from_static("")));
    }
    exchange.status = Some(response.status());
    exchange.client.activity.progress();
    Ok(response.map(|content| Download { content, exchange }))
}

fn own(status: StatusCode, text: impl Into<Bytes>) -> Response<Content> {
    let mut response = Response::new(Content::Own(Some(text.into())));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    response
}

impl Exchange {
    async fn respond(
        &mut self,
        table: Arc<Table>,
        request: Request<Incoming>,
        now: u64,
    ) -> Result<Response<Content>, Refusal> {
        let (mut head, body) = request.into_parts();
        let (body, is_broken) = Upload::new(body, &self.client.activity);
        let authority = head::authority(&head)?;
        if let Some(response) = self.by_itself(&table, &head, &authority)? {
            return Ok(response);
        }
        let is_websocket = head.method == Method::GET && head::is_websocket(&head.headers);
        let upgrade = head.extensions.remove::<OnUpgrade>().filter(|_| is_websocket);
        let Client { address, is_tls, peer, .. } = &*self.client;
        head::for_task(
            &mut head.headers,
            &authority,
            Sender { address, is_tls: *is_tls, is_trusted: table.trusts(*peer) },
        );
        if upgrade.is_some() {
            head::ask_for_websocket(&mut head.headers);
        }
        let mut response = match self.pass_on(table, &authority, Request::from_parts(head, body), now).await {
            Err(_) if is_broken.is_some_and(|flag| flag.load(Relaxed)) => return Err(BROKEN_BODY),
            response => response?,
        };
        let is_switched = response.status() == StatusCode::SWITCHING_PROTOCOLS;
        let upgrade = upgrade.filter(|_| is_switched && head::is_websocket(response.headers()));
        head::strip(response.headers_mut(), |name| name == TRACE_HEADER);
        *response.version_mut() = Version::HTTP_11;
        if is_switched {
            let ends = (upgrade.ok_or(NO_ANSWER)?, hyper::upgrade::on(&mut response));
            head::ask_for_websocket(response.headers_mut());
            tokio::spawn(tunnel(ends, Arc::clone(&self.client.activity)));
        }
        Ok(response.map(Content::OfTask))
    }

    /// The answer to a CA's challenge, or the redirect to HTTPS. `None` if the request is for a task.
    fn by_itself(
        &mut self,
        table: &Table,
        head: &Parts,
        authority: &HeaderValue,
    ) -> Result<Option<Response<Content>>, Refusal> {
        let name = head::name(authority).ok_or(NO_ROUTE)?;
        let site = table.site(&name).ok_or(NO_ROUTE)?;
        if site.is_ordered
            && let Some((token, thumbprint)) = head::challenge(head.uri.path()).zip(table.thumbprint.as_ref())
        {
            return Ok(Some(own(StatusCode::OK, format!("{token}.{thumbprint}"))));
        }
        if !site.redirects
            || self.client.is_tls
            || (table.trusts(self.client.peer) && head::claims_https(&head.headers))
        {
            return Ok(None);
        }
        self.meter = Some(Arc::clone(site.route(&head::comparable(head.uri.path())).ok_or(NO_ROUTE)?.meter()));
        let location = format!("https://{name}{}", head.uri.path_and_query().map_or("/", |it| it.as_str()));
        let mut response = own(StatusCode::PERMANENT_REDIRECT, "");
        response.headers_mut().insert(LOCATION, location.try_into().map_err(|_| BAD_TARGET)?);
        Ok(Some(response))
    }

    /// Offers the request to one task after another, until one answers.
    async fn pass_on(
        &mut self,
        mut table: Arc<Table>,
        authority: &HeaderValue,
        mut request: Request<Upload>,
        mut now: u64,
    ) -> Result<Response<Incoming>, Refusal> {
        let is_repeatable = request.method().is_idempotent() && request.body().is_end_stream();
        let (mut deadline, mut repeats, mut has_failed) = (now + millis(HOLD), 0, false);
        loop {
            self.lease = self.choose(&table, authority, now, has_failed)?;
            // A request that takes long must not keep an old table, with all its tasks.
            drop(table);
            has_failed = match &mut self.lease {
                Some(lease) => !lease.connect(now).await,
                None => false,
            };
            match self.lease.as_mut().filter(|_| !has_failed) {
                Some(lease) => {
                    address(&mut request, authority, lease.task.is_h2c)?;
                    let again = (is_repeatable && repeats < MAX_REPEATS).then(|| without_body(&request));
                    let task = Arc::clone(&lease.task);
                    let given_up = async {
                        task.gone.cancelled().await;
                        // Only the daemon of the task's host may be gone, so an answer may still come.
                        if again.is_none() {
                            Box::pin(sleep(HOLD)).await;
                        }
                    };
                    let sent = tokio::select! {
                        biased;
                        sent = lease.send(request) => sent,
                        () = given_up => Err(None),
                    };
                    if let (Some(tally), Ok(_) | Err(None)) = (&lease.tally, &sent) {
                        tally.count(!sent.as_ref().is_ok_and(|response| response.status().as_u16() < 500));
                    }
                    request = match sent {
                        Ok(response) => return Ok(response),
                        Err(Some(unsent)) => *unsent,
                        Err(None) => {
                            (repeats, deadline) = (repeats + 1, now_ms() + millis(HOLD));
                            again.ok_or(NO_ANSWER)?
                        }
                    };
                }
                None if has_failed => {
                    self.lease.iter().flat_map(|lease| &lease.tally).for_each(|tally| tally.count(true))
                }
                None => {
                    let mut tables = self.client.shared.table.subscribe();
                    let _ = Box::pin(timeout(RETRY_PAUSE, tables.changed())).await;
                }
            }
            (table, now) = (self.client.shared.table(), now_ms());
            if now >= deadline {
                self.lease = None;
                return Err(NO_TASK);
            }
        }
    }

    /// Avoided tasks are tried only if there is no other, and not right after a failure.
    fn choose(
        &mut self,
        table: &Table,
        authority: &HeaderValue,
        now: u64,
        has_failed: bool,
    ) -> Result<Option<Lease>, Refusal> {
        let site = head::name(authority).and_then(|name| table.site(&name));
        let route = site.and_then(|site| site.route(&head::comparable(self.uri.path()))).ok_or(NO_ROUTE)?;
        let chance = rand::random();
        let chosen =
            route.choose(chance, |task| !task.is_avoided(now)).or_else(|| route.choose(chance, |_| !has_failed));
        self.meter = Some(Arc::clone(chosen.map_or(route.meter(), |(meter, _)| meter)));
        Ok(chosen.map(|(_, task)| {
            let mut lease = Lease::new(Arc::clone(task), self.client.worker);
            lease.tally = route.tally(task);
            lease
        }))
    }
}

/// Writes the name, the path and the length of the body as the task's protocol has them.
fn address(request: &mut Request<Upload>, authority: &HeaderValue, is_h2c: bool) -> Result<(), Refusal> {
    if is_h2c || request.uri().authority().is_some() {
        let uri = Uri::builder().path_and_query(request.uri().path_and_query().map_or("/", |it| it.as_str()));
        let uri = if is_h2c { uri.scheme("http").authority(authority.as_bytes()) } else { uri };
        *request.uri_mut() = uri.build().map_err(|_| BAD_TARGET)?;
    }
    *request.version_mut() = if is_h2c { Version::HTTP_2 } else { Version::HTTP_11 };
    let is_chunked = !request.body().is_end_stream() && !request.headers().contains_key(CONTENT_LENGTH);
    let headers = request.headers_mut();
    if is_h2c {
        headers.remove(HOST);
        return Ok(());
    }
    headers.insert(HOST, authority.clone());
    // Without this, hyper would send a GET without its body.
    if is_chunked {
        headers.insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
    }
    Ok(())
}

fn without_body(request: &Request<Upload>) -> Request<Upload> {
    let mut copy = Request::new(Upload::default());
    (*copy.method_mut(), *copy.uri_mut()) = (request.method().clone(), request.uri().clone());
    *copy.headers_mut() = request.headers().clone();
    copy
}

/// Passes the bytes of a WebSocket, until one end closes it or it is overdue.
async fn tunnel((client, task): (OnUpgrade, OnUpgrade), activity: Arc<Activity>) {
    activity.upgrade();
    let copied = async {
        let (client, task) = tokio::try_join!(client, task).ok()?;
        // From here on, a failed write must end the connection.
        let Upgraded { io, read_buf, .. } = task.downcast::<TokioIo<Upstream>>().ok()?;
        let mut client = TokioIo::new(client);
        client.write_all(&read_buf).await.and(client.flush().await).ok()?;
        tokio::io::copy_bidirectional(&mut client, &mut io.into_inner().0).await.ok()
    };
    let overdue = async {
        while !activity.is_overdue(now_ms()) {
            sleep(CHECK_EVERY).await;
        }
    };
    tokio::select! {
        _ = copied => {}
        () = overdue => {}
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        self.client.activity.end_request();
        let Some(meter) = &self.meter else { return };
        let (status, took) =
            (self.status.or(StatusCode::from_u16(CLIENT_LEFT).ok()).unwrap_or_default(), self.begun.elapsed());
        meter.count(status, took);
        self.client.shared.log.write(&Line {
            time_ms: shoal_rt::clock::now().0,
            client: self.client.address.to_str().unwrap_or_default(),
            method: self.method.as_str(),
            route: &meter.route,
            path: self.uri.path(),
            status: status.as_u16(),
            bytes: self.bytes,
            micros: u64::try_from(took.as_micros()).unwrap_or(u64::MAX),
            service: &meter.service,
            task: self.lease.as_ref().map_or("", |lease| &lease.task.name),
        });
    }
}

impl Body for Download {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let Self { content, exchange } = &mut *self;
        let frame = match content {
            Content::Own(text) => text.take().map(|text| Ok(Frame::data(text))),
            Content::OfTask(body) => ready!(Pin::new(body).poll_frame(cx)),
        };
        exchange.bytes += frame.iter().flatten().filter_map(Frame::data_ref).map(|data| data.len() as u64).sum::<u64>();
        exchange.client.activity.progress();
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        match &self.content {
            Content::Own(text) => text.as_ref().is_none_or(Bytes::is_empty),
            Content::OfTask(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.content {
            Content::Own(text) => SizeHint::with_exact(text.as_ref().map_or(0, |text| text.len() as u64)),
            Content::OfTask(body) => body.size_hint(),
        }
    }
}
