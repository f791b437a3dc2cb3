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
use std::{net::IpAddr, sync::OnceLock, time::Duration};
use tokio::time::{Instant, sleep, timeout};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// A proxy holds a request for 10 s if no task takes it.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(13);
/// How long an order waits for the proxies. It goes ahead after that, because DNS may not lead to the missing ones.
const READY_TIMEOUT: Duration = Duration::from_secs(30);
/// How long it waits for a proxy that gives no answer at all, once another one is ready.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(5);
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
    let _ = std::sync::Arc::unwrap_or_clone(shoal_rt::tls::provider()).install_default();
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
        .header(TRACE_HEADER, state.cluster_id())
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
    let is_ready = |node| async move { Some(first_bytes(state, node, url).await?.ends_with(thumbprint.as_bytes())) };
    if !become_ready(asked(state).collect(), is_ready).await {
        tracing::warn!(%host, "some proxies do not answer the challenges for this name; ordering its certificate anyway");
    }
}

/// Whether all proxies become ready in time. `is_ready` gives `None` if a proxy does not answer.
async fn become_ready<P: Copy, F: Future<Output = Option<bool>>>(proxies: Vec<P>, is_ready: impl Fn(P) -> F) -> bool {
    let (first_ready, is_ready, mut all) = (&OnceLock::new(), &is_ready, Vec::new());
    for proxy in proxies {
        all.push(async move {
            loop {
                match timeout(CONNECT_TIMEOUT, is_ready(proxy)).await.ok().flatten() {
                    Some(true) => break,
                    None if first_ready.get().is_some_and(|at: &Instant| at.elapsed() >= SILENCE_TIMEOUT) => {
                        return false;
                    }
                    Some(false) | None => sleep(READY_POLL).await,
                }
            }
            first_ready.get_or_init(Instant::now);
            true
        });
    }
    timeout(READY_TIMEOUT, join_all(all)).await.is_ok_and(|all| !all.contains(&false))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_silent_proxy_delays_an_order_only_briefly_if_another_is_ready() {
        for (answers, seconds) in
            [([Some(true); 2], 0), ([Some(true), None], 5), ([Some(true), Some(false)], 30), ([None; 2], 30)]
        {
            let began = Instant::now();
            let are_ready = become_ready(answers.into(), std::future::ready).await;
            assert_eq!((are_ready, began.elapsed().as_secs()), (seconds == 0, seconds));
        }
    }
}
