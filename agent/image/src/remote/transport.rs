//! HTTP for one registry: TLS, proxies, redirects, and the limits of an answer.
//!
//! Every body is read with a limit, even that of an error. So a registry that never stops sending fills neither the
//! daemon's memory nor the disk.

use bytes::Bytes;
use hyper_util::client::proxy::matcher::Matcher;
use reqwest::{
    Client, Method, Response, Url,
    header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, LOCATION},
    redirect::Policy,
};
use rustls::{ClientConfig, ClientConnection};
use shoal_common::chain;
use std::{io, net::IpAddr, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};

use super::{failure::Failure, overlays};

/// When to give up on a registry that does not answer. The task should then show this error soon.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest pause between two pieces of an answer.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the probe for TLS waits for a first byte. A server that is silent for longer may be an HTTP server that
/// waits for the end of a request.
const HELLO_TIMEOUT: Duration = Duration::from_millis(100);
/// The limit of an error's body. A reason needs only a sentence.
const REASON_MAX_BYTES: u64 = 16 << 10;
const REDIRECTS_MAX: usize = 10;

pub(super) struct Transport {
    /// `HOST[:PORT]`, as in `shoal registry set`.
    registry: String,
    tls: Arc<ClientConfig>,
    direct: Client,
    /// This client obeys `HTTPS_PROXY` and the related variables, as `proxies` does.
    proxied: Client,
    proxies: Matcher,
}

impl Transport {
    pub(super) fn new(registry: &str, tls: ClientConfig) -> Result<Self, Failure> {
        let builder = || {
            Client::builder()
                .tls_backend_preconfigured(tls.clone())
                .redirect(Policy::none())
                .connect_timeout(CONNECT_TIMEOUT)
                .read_timeout(READ_TIMEOUT)
                .user_agent(concat!("shoal/", env!("CARGO_PKG_VERSION")))
        };
        let failed = |e| Failure::permanent(chain(&e));
        let direct = builder().no_proxy().dns_resolver(overlays::Resolver).build().map_err(failed)?;
        let proxied = builder().build().map_err(failed)?;
        Ok(Self { registry: registry.to_owned(), tls: Arc::new(tls), direct, proxied, proxies: Matcher::from_env() })
    }

    /// Sends a request and follows its redirects, each with its own choice of a proxy. `Authorization` goes only to the
    /// origin of `url`.
    pub(super) async fn send(&self, method: Method, mut url: Url, mut headers: HeaderMap) -> Result<Response, Failure> {
        let first = url.clone();
        for _ in 0..=REDIRECTS_MAX {
            if url.origin() != first.origin() {
                headers.remove(AUTHORIZATION);
            }
            let proxy = self.proxy(&url);
            let client = self.client(&url, proxy.is_some())?;
            let sent = client.request(method.clone(), url.clone()).headers(headers.clone()).send().await;
            let answer = sent.map_err(|e| Failure::unanswered(&server(&url), &self.registry, proxy.as_deref(), e))?;
            let location = answer.headers().get(LOCATION).filter(|_| answer.status().is_redirection());
            let Some(location) = location else { return Ok(answer) };
            let next = location.to_str().ok().and_then(|location| url.join(location).ok());
            url = next.filter(|next| matches!(next.scheme(), "http" | "https")).ok_or_else(|| {
                Failure::permanent(format!("{} redirects to an address that is not an HTTP URL", server(&url)))
            })?;
        }
        Err(Failure::permanent(format!("{} redirects more than {REDIRECTS_MAX} times", server(&first))))
    }

    /// Sends the query of `url` as the body of a POST. It follows no redirect, because the form holds a secret.
    pub(super) async fn post_form(&self, mut url: Url) -> Result<Response, Failure> {
        let form = url.query().unwrap_or_default().to_owned();
        url.set_query(None);
        let proxy = self.proxy(&url);
        let client = self.client(&url, proxy.is_some())?;
        let sent = client.post(url.clone()).header(CONTENT_TYPE, "application/x-www-form-urlencoded").body(form).send();
        sent.await.map_err(|e| Failure::unanswered(&server(&url), &self.registry, proxy.as_deref(), e))
    }

    fn client(&self, url: &Url, is_proxied: bool) -> Result<&Client, Failure> {
        if is_proxied {
            return Ok(&self.proxied);
        }
        // No resolver sees a literal address.
        let literal = host(url).parse().ok();
        literal.map_or(Ok(()), overlays::check).map_err(|error| Failure::permanent(error.to_string()))?;
        Ok(&self.direct)
    }

    /// The address of the proxy for a URL, without its password. Loopback is never proxied: the proxy would connect to itself.
    fn proxy(&self, url: &Url) -> Option<String> {
        let proxy = self.proxies.intercept(&url.as_str().parse().ok()?).filter(|_| !is_loopback(url))?;
        Some(server(&proxy.uri().to_string().parse().ok()?))
    }

    /// Turns an answer with an error status into a failure.
    pub(super) async fn refusal(&self, answer: Response) -> Failure {
        let (url, status) = (answer.url().clone(), answer.status());
        let server = match self.proxy(&url) {
            Some(proxy) => format!("{} through the proxy {proxy}", server(&url)),
            None => server(&url),
        };
        Failure::refused(&server, &url, status, &whole(answer, REASON_MAX_BYTES).await.unwrap_or_default())
    }

    /// Whether the server of this `https` URL answers a TLS ClientHello with a TLS record.
    pub(super) async fn speaks_tls(&self, url: &Url) -> io::Result<bool> {
        let (host, mut hello) = (host(url), Vec::new());
        let name = host.to_owned().try_into().map_err(io::Error::other)?;
        ClientConnection::new(Arc::clone(&self.tls), name).map_err(io::Error::other)?.write_tls(&mut hello)?;
        let first_byte = async {
            let mut stream = TcpStream::connect(&*overlays::lookup(host, url.port().unwrap_or(443)).await?).await?;
            stream.write_all(&hello).await?;
            if let Ok(read) = timeout(HELLO_TIMEOUT, stream.read_u8()).await {
                return io::Result::Ok(read.ok());
            }
            // An HTTP server gives up at the end of the stream. A slow TLS server still answers.
            stream.shutdown().await?;
            Ok(stream.read_u8().await.ok())
        };
        // 21 and 22 are the record types alert and handshake (RFC 8446 §5.1).
        Ok(matches!(timeout(CONNECT_TIMEOUT, first_byte).await??, Some(21 | 22)))
    }
}

/// `HOST[:PORT]`. Messages show no more of a URL, because its path or query may be a signature.
pub(super) fn server(url: &Url) -> String {
    let host = url.host_str().unwrap_or_default();
    url.port().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"))
}

fn host(url: &Url) -> &str {
    url.host_str().unwrap_or_default().trim_matches(['[', ']'])
}

pub(super) fn is_loopback(url: &Url) -> bool {
    host(url) == "localhost" || host(url).parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_loopback())
}

/// A body of at most a given size. All bodies are read through this.
pub(super) struct Body {
    answer: Response,
    max_bytes: u64,
    read_bytes: u64,
}

impl Body {
    pub(super) fn new(answer: Response, max_bytes: u64) -> Self {
        Self { answer, max_bytes, read_bytes: 0 }
    }

    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, Failure> {
        let piece = self.answer.chunk().await.map_err(|e| {
            Failure::transient(format!("the answer of {} broke off: {}", self.server(), chain(&e.without_url())))
        })?;
        self.read_bytes += piece.as_ref().map_or(0, |piece| piece.len() as u64);
        if self.read_bytes > self.max_bytes {
            return Err(Failure::permanent(format!("{} sends more than {} bytes", self.server(), self.max_bytes)));
        }
        Ok(piece)
    }

    pub(super) fn server(&self) -> String {
        server(self.answer.url())
    }
}

/// Reads a small body into memory. Fails if that takes too long.
pub(super) async fn whole(answer: Response, max_bytes: u64) -> Result<Vec<u8>, Failure> {
    let (mut body, mut bytes) = (Body::new(answer, max_bytes), Vec::new());
    let late = format!("the answer of {} is not complete after {} s", body.server(), READ_TIMEOUT.as_secs());
    let read = async {
        while let Some(piece) = body.next().await? {
            bytes.extend_from_slice(&piece);
        }
        Ok(bytes)
    };
    timeout(READ_TIMEOUT, read).await.map_err(|_| Failure::transient(late))?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_is_recognised_in_all_its_spellings() {
        for (host, loopback) in [
            ("localhost:5000", true),
            ("127.0.0.2:5000", true),
            ("[::1]:5000", true),
            ("registry:5000", false),
            ("10.0.0.1:5000", false),
            ("127.example.com", false),
        ] {
            assert_eq!(is_loopback(&format!("https://{host}").parse().unwrap()), loopback, "{host}");
        }
    }
}
