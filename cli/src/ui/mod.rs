//! The command `ui`. It serves a page on loopback, and answers the page's requests through the user's own connection to
//! the cluster.
//!
//! Other users of the machine, and any website, can send requests to that port. So each path begins with a random
//! token. And the header `Host` must name the loopback address, which prevents DNS rebinding. A change also needs
//! `--write`, and must come from the page itself.

mod actions;
mod browser;
mod link;
mod live;
mod logs;
mod networks;
mod service;

use axum::{
    body::Body,
    http::{HeaderValue, Method, Request, StatusCode, header},
    response::{IntoResponse as _, Response},
};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use serde::Serialize;
use sha2::{Digest as _, Sha256};
use shoal_client::{Client, networks::ipam};
use shoal_flags::args::diagnosis::Ui;
use shoal_proto::pb;
use std::{convert::Infallible, net::Ipv4Addr, sync::Arc, time::Duration};
use tokio::{net::TcpListener, sync::Semaphore, time::timeout};
use tokio_tungstenite::tungstenite::handshake::server::create_response_with_body;

use self::{
    actions::Action,
    link::{Link, no_answer},
};
use crate::{
    connection::Connection,
    failure::{Exit, Failure},
    out,
};

/// The names and contents of the files in `page`.
const FILES: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/page.rs"));
const TYPES: [(&str, &str); 4] = [
    (".html", "text/html; charset=utf-8"),
    (".css", "text/css"),
    (".js", "text/javascript"),
    (".svg", "image/svg+xml"),
];
const HEADERS: [(header::HeaderName, &str); 4] = [
    (
        header::CONTENT_SECURITY_POLICY,
        "default-src 'self'; img-src 'self' data:; base-uri 'none'; frame-ancestors 'none'",
    ),
    // With `no-referrer`, a browser may also hide the origin of the page's own requests.
    (header::REFERRER_POLICY, "same-origin"),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::CACHE_CONTROL, "no-store"),
];
const CHANGE: &str = "api/change";
const LIVE: &str = "api/live";
/// The most HTTP connections, and the most open pages.
const CONNECTIONS: usize = 64;
/// A request that waits longer would keep one of the six connections that all tabs share.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);

struct Server {
    link: Link,
    pages: Arc<Semaphore>,
    token: String,
    may_write: bool,
}

/// Serves the page until the user presses Ctrl-C.
pub(crate) async fn serve(daemon: &Connection, a: &Ui) -> Result<(), Failure> {
    let client = daemon.client_for_diagnosis().await??;
    // On a worker, or for a user without rights, fail now instead of serving an empty page.
    client.diagnosis().list_findings(pb::ListFindingsRequest {}).await?;
    let port = a.port.unwrap_or(0);
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await;
    let listener =
        listener.map_err(|e| Failure::new(Exit::Conflict, format!("cannot listen at 127.0.0.1:{port}: {e}")))?;
    let server = Arc::new(Server {
        link: Link::new(daemon, client),
        pages: Arc::new(Semaphore::new(CONNECTIONS)),
        token: format!("{:032x}", rand::random::<u128>()),
        may_write: a.write,
    });
    out::line(format!("http://{}/{}/", listener.local_addr()?, server.token))?;
    let changes = if a.write { " and can change services and hosts in your name," } else { "" };
    out::note(format!("Open this link. Whoever has it sees what you see,{changes} until you press ctrl-C."));
    tokio::select! {
        failed = accept(listener, server) => Ok(failed?),
        signal = crate::interrupt::ctrl_c() => Ok(signal?),
    }
}

async fn accept(listener: TcpListener, server: Arc<Server>) -> std::io::Result<()> {
    let connections = Arc::new(Semaphore::new(CONNECTIONS));
    while let Ok(permit) = Arc::clone(&connections).acquire_owned().await {
        let (stream, server) = (listener.accept().await?.0, Arc::clone(&server));
        stream.set_nodelay(true)?;
        tokio::spawn(async move {
            let (_permit, server) = (permit, &server);
            let service = service_fn(|request| async move { Ok::<_, Infallible>(server.answer(request).await) });
            // A browser may close a connection at any time.
            let _ = http1::Builder::new()
                .timer(TokioTimer::new())
                .serve_connection(TokioIo::new(stream), service)
                .with_upgrades()
                .await;
        });
    }
    Ok(())
}

impl Server {
    async fn answer(self: &Arc<Self>, request: Request<Incoming>) -> Response {
        let (request, _) = request.into_parts();
        let host = request.headers.get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
        let mut response = match admitted(host, request.uri.path(), &self.token) {
            None => refusal(StatusCode::FORBIDDEN, "open the link that 'shoal ui' has printed"),
            Some(path) if is_foreign(host, path, request.headers.get(header::ORIGIN)) => {
                refusal(StatusCode::FORBIDDEN, "only the page of 'shoal ui' itself may send this request")
            }
            Some(LIVE) => self.open_page(Request::from_parts(request.clone(), ())),
            Some(path) => {
                let answer = self.route(&request.method, path, request.uri.query().unwrap_or_default()).await;
                answer.unwrap_or_else(|failure| refusal(status(failure.exit), &failure.message))
            }
        };
        response.headers_mut().extend(HEADERS.map(|(name, value)| (name, HeaderValue::from_static(value))));
        response
    }

    fn open_page(self: &Arc<Self>, request: Request<()>) -> Response {
        let Ok(permit) = Arc::clone(&self.pages).try_acquire_owned() else {
            return refusal(StatusCode::SERVICE_UNAVAILABLE, "too many pages are open");
        };
        let Ok(response) = create_response_with_body(&request, Body::empty) else {
            return refusal(StatusCode::BAD_REQUEST, "expected a WebSocket");
        };
        let server = Arc::clone(self);
        tokio::spawn(async move {
            if let Ok(connection) = hyper::upgrade::on(request).await {
                live::serve(connection, &server.link, server.may_write).await;
            }
            drop(permit);
        });
        response
    }

    async fn route(&self, method: &Method, path: &str, query: &str) -> Result<Response, Failure> {
        // A user waits for these, and they may take long. A change must not be cut off.
        if method == Method::POST || path == "api/network-hosts" {
            return self.ask(self.link.client(), method, path, query).await;
        }
        let answer = self.link.with(|client| self.ask(client, method, path, query));
        timeout(ANSWER_TIMEOUT, answer).await.unwrap_or_else(|_| Err(no_answer()))
    }

    async fn ask(&self, client: Client, method: &Method, path: &str, query: &str) -> Result<Response, Failure> {
        let value = |key: &str| {
            form_urlencoded::parse(query.as_bytes()).find(|(name, _)| name == key).map(|(_, value)| value.into_owned())
        };
        let text = |key| value(key).unwrap_or_default();
        Ok(match (method.as_str(), path) {
            ("GET", "api/tasks") => {
                let request = pb::GetOverviewRequest { service: text("service"), node: text("node"), is_brief: false };
                json(StatusCode::OK, &client.diagnosis().get_overview(request).await?.into_inner().tasks)
            }
            ("GET", "api/usage") => {
                let request = pb::GetUsageRequest { service: text("service"), node: text("node") };
                json(StatusCode::OK, &client.diagnosis().get_usage(request).await?.into_inner())
            }
            ("GET", "api/service") => {
                json(StatusCode::OK, &service::details(&client, &text("service"), &text("stack")).await?)
            }
            ("GET", "api/pools") => json(StatusCode::OK, &ipam::subnets(&client).await?),
            ("GET", "api/addresses") => json(StatusCode::OK, &networks::addresses(&client, &text("network")).await?),
            ("GET", "api/network-hosts") => {
                json(StatusCode::OK, &networks::hosts(&client, &text("network"), value("node")).await?)
            }
            ("GET", "api/plan") => json(
                StatusCode::OK,
                &Action::parse(&text("action"), &text("replicas"))?.plan(&client, &text("target")).await?,
            ),
            ("POST", CHANGE) if self.may_write => {
                let action = Action::parse(&text("action"), &text("replicas"))?;
                json(StatusCode::OK, &action.run(&client, &text("target"), &text("version")).await?)
            }
            ("POST", "api/trace") => {
                let request = pb::TraceRequest { from: text("from"), to: text("to"), is_brief: false };
                json(StatusCode::OK, &client.diagnosis().trace(request).await?.into_inner())
            }
            ("GET", path) => file(if path.is_empty() { "index.html" } else { path }),
            _ => refusal(
                StatusCode::METHOD_NOT_ALLOWED,
                "this web page is read-only: make changes with the command 'shoal', or start 'shoal ui --write'",
            ),
        })
    }
}

/// Checks the host and the token, and returns the rest of the path. The port is not compared, so that `ssh -L` may
/// forward another one.
fn admitted<'a>(host: &str, path: &'a str, token: &str) -> Option<&'a str> {
    let (name, port) = host.split_once(':').unwrap_or((host, "80"));
    let (given, rest) = path.strip_prefix('/')?.split_once('/')?;
    // Digests are compared, so that the time of the comparison reveals nothing about the token.
    let has_token = Sha256::digest(given) == Sha256::digest(token);
    (has_token && ["127.0.0.1", "localhost"].contains(&name) && port.parse::<u16>().is_ok()).then_some(rest)
}

/// Whether another page has sent a request. A browser names the origin of each POST and WebSocket, so a change without one is refused too.
fn is_foreign(host: &str, path: &str, origin: Option<&HeaderValue>) -> bool {
    origin.map_or(path == CHANGE, |origin| *origin != format!("http://{host}"))
}

fn file(name: &str) -> Response {
    let content = FILES.iter().find(|(known, _)| *known == name);
    match content.zip(TYPES.iter().find(|(end, _)| name.ends_with(end))) {
        Some(((_, content), (_, kind))) => ([(header::CONTENT_TYPE, *kind)], Body::from(*content)).into_response(),
        None => refusal(StatusCode::NOT_FOUND, "there is no such file"),
    }
}

fn status(exit: Exit) -> StatusCode {
    match exit {
        Exit::NotFound => StatusCode::NOT_FOUND,
        Exit::NotAllowed => StatusCode::FORBIDDEN,
        Exit::NoManager => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::BAD_REQUEST,
    }
}

fn refusal(status: StatusCode, message: &str) -> Response {
    json(status, &serde_json::json!({ "Message": message }))
}

fn json(status: StatusCode, value: &impl Serialize) -> Response {
    (status, [(header::CONTENT_TYPE, "application/json")], serde_json::to_string(value).unwrap_or_default())
        .into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_must_come_from_the_page_itself() {
        let from = |path, origin: Option<&str>| {
            is_foreign("127.0.0.1:4000", path, origin.map(|it| it.parse().unwrap()).as_ref())
        };
        assert!(!from(CHANGE, Some("http://127.0.0.1:4000")) && !from("api/live", None));
        for origin in [None, Some("null"), Some("http://127.0.0.1:4001"), Some("https://site.example")] {
            assert!(from(CHANGE, origin), "{origin:?}");
        }
    }

    #[test]
    fn a_request_needs_the_token_and_a_name_of_loopback() {
        assert_eq!(admitted("127.0.0.1:4000", "/t0/api/live", "t0"), Some("api/live"));
        assert_eq!(admitted("localhost:9", "/t0/", "t0"), Some(""));
        for (host, path) in [
            ("127.0.0.1:4000", "/"),
            ("127.0.0.1:4000", "/api/live"),
            ("127.0.0.1:4000", "/t/"),
            ("site.example:4000", "/t0/"),
            ("localhost.site.example", "/t0/"),
            ("", "/t0/"),
        ] {
            assert_eq!(admitted(host, path, "t0"), None, "{host}{path}");
        }
    }
}
