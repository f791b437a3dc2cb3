//! Answers one request. It meets these steps in order: the budget, a CA's challenge, the redirect to HTTPS, `allow`, `auth`,
//! `redirect`, `max-body`, and then a task.

use hyper::{
    HeaderMap, Method, Request, Response, StatusCode, Version,
    body::{Body as _, Incoming},
    header::{CONNECTION, CONTENT_LENGTH, HeaderValue, SET_COOKIE, STRICT_TRANSPORT_SECURITY, TRAILER},
    http::request::Parts,
    upgrade::OnUpgrade,
};
use shoal_common::route::TRACE_HEADER;
use std::{
    convert::Infallible,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use crate::{
    activity::now_ms,
    download::{
        Content, Download, compress,
        read_ahead::{self, ReadAhead},
    },
    exchange::{Client, Exchange},
    flow::{Flow, Source},
    forward::{NO_ANSWER, NO_TASK},
    guard,
    head::{self, Sender},
    own,
    refusal::{NO_ROUTE, OVERLOADED, Refusal},
    sticky::Affinity,
    table::{Route, Table},
    tunnel,
    upload::Upload,
    visitor,
};

/// The path at which a load balancer asks whether this proxy is ready. Under the name of a route it belongs to the route.
const HEALTH_PATH: &str = "/healthz";

const NOT_READY: Refusal = Refusal(StatusCode::SERVICE_UNAVAILABLE, "This proxy has no certificates yet.\n");

pub(crate) async fn answer(client: Arc<Client>, request: Request<Incoming>) -> Result<Response<Download>, Infallible> {
    let (now, table, version) = (now_ms(), client.shared.table(), request.version());
    let is_traced = request.headers().get(&head::TRACE).is_some_and(|id| *id == *table.cluster);
    let mut exchange = Exchange::begin(client, request.method().clone(), request.uri().clone(), now);
    let answered = exchange.respond(table, request, is_traced, now).await;
    let mut response = answered.unwrap_or_else(|refusal| exchange.refuse(refusal));
    if exchange.method == Method::HEAD
        && let Content::Own(text) = response.body_mut()
    {
        let length = std::mem::take(text).len();
        response.headers_mut().entry(CONTENT_LENGTH).or_insert(length.into());
    }
    let is_last = exchange.client.shared.is_retiring.load(Relaxed) && version != Version::HTTP_2;
    if is_last && response.status() != StatusCode::SWITCHING_PROTOCOLS {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    if let Some(time) = exchange.options.as_ref().and_then(|options| options.hsts).filter(|_| exchange.is_https)
        && let Ok(value) = format!("max-age={}", time.as_secs()).try_into()
    {
        response.headers_mut().entry(STRICT_TRANSPORT_SECURITY).or_insert(value);
    }
    if is_traced {
        let task = exchange.task().and_then(|task| task.name.parse().ok());
        response.headers_mut().insert(&head::TRACE, task.unwrap_or(HeaderValue::from_static("")));
    }
    exchange.status = Some(response.status());
    exchange.client.account.activity.progress();
    Ok(response.map(|content| Download { content, exchange }))
}

impl Exchange {
    async fn respond(
        &mut self,
        table: Arc<Table>,
        request: Request<Incoming>,
        is_traced: bool,
        now: u64,
    ) -> Result<Response<Content>, Refusal> {
        let (mut head, body) = request.into_parts();
        let is_trusted = !self.client.is_anonymous && table.trusts(self.client.peer);
        if is_trusted {
            self.visitor = visitor::behind(self.client.peer, &head.headers, |ip| table.trusts(ip));
            self.is_https |= head::claims_https(&head.headers);
        } else if self.client.is_anonymous {
            self.visitor = None;
        }
        let authority = head::authority(&head);
        let name = authority.as_ref().ok().and_then(head::name);
        let site = name.as_ref().and_then(|name| table.site(name));
        let route = site.and_then(|site| site.route(&head::comparable(head.uri.path())));
        self.meter = route.map(|route| Arc::clone(route.meter()));
        self.options = route.and_then(|route| route.options.clone());

        let is_h2c = route.is_some_and(Route::has_h2c);
        self.charge = Some(self.client.account.admit_request(head::size(&head), is_h2c).ok_or(OVERLOADED)?);
        let mut body = Upload::new(body, head.version == Version::HTTP_2, &self.client.account);
        if site.is_none() && head.uri.path() == HEALTH_PATH {
            return self
                .client
                .shared
                .certificates
                .has_any()
                .then(|| own::text(StatusCode::OK, "ok\n"))
                .ok_or(NOT_READY);
        }
        let authority = authority.as_ref().map_err(|refusal| *refusal)?;
        let (name, site) = name.zip(site).ok_or(NO_ROUTE)?;
        if site.is_ordered
            && let Some((token, thumbprint)) = head::challenge(head.uri.path()).zip(table.thumbprint.as_ref())
        {
            self.meter = None;
            return Ok(own::text(StatusCode::OK, format!("{token}.{thumbprint}")));
        }
        let route = route.ok_or(NO_ROUTE)?;
        // A browser would answer the request for a password in clear.
        let needs_password = || {
            site.has_guards
                && guard::of(site, route, head.uri.path()).is_ok_and(|all| all.iter().any(|it| it.auth.is_some()))
        };
        if !self.is_https && (site.redirects || needs_password()) {
            if head::claims_https(&head.headers) {
                route.meter().count_loop(self.client.peer, now);
            }
            return own::redirect(true, &name, &head.uri);
        }
        let mut shows_only_status = false;
        if site.has_guards {
            self.guards = guard::of(site, route, head.uri.path())?;
            match Box::pin(guard::check(&self.client.shared, &self.guards, self.visitor, &mut head.headers)).await {
                Ok(()) => {}
                // The managers have to see whether a guarded route works, and have no password.
                Err(_) if is_traced && head.method == Method::GET && route.is_checked_at(&head.uri) => {
                    (head.headers, body, shows_only_status) = (HeaderMap::new(), Upload::default(), true);
                }
                Err(refusal) => return Err(refusal),
            }
            guard::hide_password_from(&self.client.shared, site, route, &mut head.headers);
        }
        if let Some(target) = self.options.as_ref().and_then(|options| options.redirect.as_ref()) {
            // A wildcard may cover its own target.
            return if target.as_str() == name {
                Err(NO_ROUTE)
            } else {
                own::redirect(self.is_https, target.as_str(), &head.uri)
            };
        }
        let has_trailers = || {
            head.headers.contains_key(TRAILER)
                && (head.version == Version::HTTP_2 || !head.headers.contains_key(CONTENT_LENGTH))
        };
        let collects = !body.is_end_stream() && route.collects() && !has_trailers();
        let path = self.options.as_ref().filter(|options| options.is_sticky).map(|_| route.path.clone());
        // A request that takes long must not keep an old table, with all its tasks.
        let table = (!collects).then_some(table);
        let sender = (authority, is_trusted);
        let response = self.ask_task(table, head, body, sender, path, now).await?;
        Ok(if shows_only_status { own::text(response.status(), "") } else { response })
    }

    /// Without a table, the body is collected first. `sticky_path` is the path of the route, if that is sticky.
    async fn ask_task(
        &mut self,
        table: Option<Arc<Table>>,
        mut head: Parts,
        mut body: Upload,
        (authority, is_trusted): (&HeaderValue, bool),
        sticky_path: Option<String>,
        now: u64,
    ) -> Result<Response<Content>, Refusal> {
        let is_websocket = head.method == Method::GET && head::is_websocket(&head.headers);
        let upgrade = head.extensions.remove::<OnUpgrade>().filter(|_| is_websocket);
        let Client { address, is_tls, peer, .. } = &*self.client;
        head::for_task(&mut head.headers, authority, Sender { address, is_tls: *is_tls, is_trusted });
        if upgrade.is_some() {
            head::ask_for_websocket(&mut head.headers);
        }
        let options = self.options.as_deref();
        // HTTP/1.0 has no chunks, so only its length shows that an answer has broken off.
        let takes_gzip = options
            .is_some_and(|it| it.compresses)
            .then(|| head.version != Version::HTTP_10 && compress::is_accepted(&head.headers));
        let affinity = sticky_path.as_ref().map(|_| Affinity::of(self.visitor.unwrap_or(*peer), &head.headers));
        options.and_then(|it| it.max_body_bytes).map_or(Ok(()), |bytes| body.limit(bytes))?;
        let (table, now) = match table {
            Some(table) => (table, now),
            None => {
                if let Some(length) = Box::pin(body.collect()).await? {
                    head.headers.insert(CONTENT_LENGTH, length.into());
                }
                (self.client.shared.table(), now_ms())
            }
        };

        let mut response =
            self.pass_on(table, authority, Request::from_parts(head, body), affinity.as_ref(), now).await?;
        if let Some(meter) = self.meter.as_ref().filter(|_| response.status().as_u16() < 500) {
            meter.count_good();
        }
        let is_switched = response.status() == StatusCode::SWITCHING_PROTOCOLS;
        let upgrade = upgrade.filter(|_| is_switched && head::is_websocket(response.headers()));
        let source = Source::Task { is_h2: response.version() == Version::HTTP_2 };
        if head::has_unknown_coding(response.headers()) {
            self.error = Some("It has another transfer coding than chunked.".into());
            return Err(NO_ANSWER);
        }
        // Clients of HTTP/2 refuse a 204 that announces a body.
        let has_no_length = response.status() == StatusCode::NO_CONTENT;
        head::strip(response.headers_mut(), |name| name == TRACE_HEADER || (has_no_length && name == "content-length"));
        *response.version_mut() = Version::HTTP_11;
        if let Some(((affinity, path), lease)) = affinity.zip(sticky_path).zip(self.lease.as_ref())
            && let Some(cookie) = affinity.cookie(lease.task.id, &path, self.is_https)
        {
            response.headers_mut().append(SET_COOKIE, cookie);
        }
        if is_switched {
            let ends = (upgrade.ok_or(NO_ANSWER)?, hyper::upgrade::on(&mut response));
            head::ask_for_websocket(response.headers_mut());
            tokio::spawn(tunnel::run(ends, Arc::clone(&self.client.account)));
        }
        let response = response.map(|body| Flow::new(body, source, &self.client.account));
        let response = match takes_gzip {
            Some(is_accepted) => compress::apply(response, is_accepted),
            None => response.map(Content::OfTask),
        };
        let is_buffered =
            source == Source::Task { is_h2: false } && !self.options.as_ref().is_some_and(|it| it.is_unbuffered);
        Ok(
            match self.client.shared.spool.as_ref().filter(|_| is_buffered && read_ahead::is_useful(&response)).cloned()
            {
                Some(spool) => response.map(|body| Content::ReadAhead(ReadAhead::new(body, spool, self).into())),
                None => response,
            },
        )
    }

    fn refuse(&mut self, refusal: Refusal) -> Response<Content> {
        let cause = self.error.take();
        self.error = Some(cause.map_or(refusal.1.into(), |cause| format!("{} {cause}", refusal.1.trim_end()).into()));
        let config = self.options.as_ref().and_then(|options| options.page.as_ref()).filter(|_| refusal == NO_TASK);
        config.and_then(|config| self.client.shared.files.page(config)).map_or_else(|| refusal.response(), own::page)
    }
}
