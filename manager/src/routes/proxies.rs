//! Sends requests to the hosts' proxies, as a client would.

use futures::future::join_all;
use reqwest::{Client, ClientBuilder, Response, redirect::Policy, tls::TlsInfo};
use shoal_common::{
    node::Liveness,
    route::{CHALLENGE_PATH, HostName, TRACE_HEADER},
};
use shoal_diagnosis::trace::url::{Answer, Unanswered, Url};
use shoal_rt::connect::root_cause;
use shoal_state::{Node, State};
use std::{net::IpAddr, time::Duration};
use tokio::time::{sleep, timeout};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// A proxy holds a request for 10 s if no task takes it.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(13);
/// How long an order waits for the proxies. It goes ahead after that, because DNS may not lead to the missing ones.
const READY_TIMEOUT: Duration = Duration::from_secs(30);
const READY_POLL: Duration = Duration::from_millis(200);
/// How many proxies are asked.
const MAX_ASKED: usize = 16;

/// The first of the hosts that are up and should run a proxy.
pub(crate) fn asked(state: &State) -> impl Iterator<Item = &Node> {
    state.proxy_hosts().filter(|node| node.liveness == Liveness::Ready).take(MAX_ASKED)
}

/// A client for which the name has this address, and which takes any certificate.
pub(super) fn client_at(host: &HostName, address: IpAddr) -> ClientBuilder {
    // This fails only if it has been done before.
    let _ = rustls::crypto::ring::default_provider().install_default();
    Client::builder()
        .no_proxy()
        .connect_timeout(CONNECT_TIMEOUT)
        .resolve(host.as_str(), (address, 0).into())
        .tls_certs_only([])
        .tls_danger_accept_invalid_certs(true)
        .user_agent(concat!("shoal/", env!("CARGO_PKG_VERSION")))
}

async fn get(state: &State, node: &Node, url: &Url) -> Result<Response, Unanswered> {
    let client = client_at(&url.host, node.description.control_addr.ip());
    // The certificate is compared with the state afterwards.
    let client = client.redirect(Policy::none()).timeout(ANSWER_TIMEOUT).tls_info(true);
    let cluster = state.cluster.as_ref().map_or("", |cluster| &cluster.settings.id);
    let unanswered = |error: reqwest::Error| {
        if error.is_timeout() && !error.is_connect() {
            Unanswered::Hangs(ANSWER_TIMEOUT)
        } else {
            Unanswered::Failed(root_cause(&error))
        }
    };
    client
        .build()
        .map_err(unanswered)?
        .get(url.to_string())
        .header(TRACE_HEADER, cluster)
        .send()
        .await
        .map_err(unanswered)
}

pub(crate) async fn ask(state: &State, node: &Node, url: &Url) -> Result<Answer, Unanswered> {
    let response = get(state, node, url).await?;
    let stored = state
        .domains
        .get(state.serving_name(&url.host))
        .and_then(|it| super::pem::chain(it.certificate()?.chain.as_bytes()).ok());
    let shown = response.extensions().get::<TlsInfo>().and_then(TlsInfo::peer_certificate);
    Ok(Answer {
        status: response.status().as_u16(),
        task: response.headers().get(TRACE_HEADER).and_then(|task| task.to_str().ok()).map(str::to_owned),
        has_other_certificate: shown.is_some_and(|shown| stored.is_none_or(|chain| *chain[0] != *shown)),
    })
}

async fn first_bytes(state: &State, node: &Node, url: &Url) -> Option<prost::bytes::Bytes> {
    get(state, node, url).await.ok()?.chunk().await.ok()?
}

/// Waits until the proxies answer challenges for the name with this thumbprint.
pub(crate) async fn answer_challenges(state: &State, host: &HostName, thumbprint: &str) {
    let url = &Url { is_tls: false, host: host.clone(), path: format!("{CHALLENGE_PATH}ready") };
    let mut all = Vec::new();
    for node in asked(state) {
        all.push(async move {
            while first_bytes(state, node, url).await.is_none_or(|it| !it.ends_with(thumbprint.as_bytes())) {
                sleep(READY_POLL).await;
            }
        });
    }
    if timeout(READY_TIMEOUT, join_all(all)).await.is_err() {
        tracing::warn!(%host, "some proxies do not answer the challenges for this name; ordering its certificate anyway");
    }
}
