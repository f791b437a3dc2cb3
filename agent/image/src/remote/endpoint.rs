//! One server that has a repository: the registry itself, or a mirror. Each has its own login and certificates.

use reqwest::{
    Method, Response, StatusCode, Url,
    header::{AUTHORIZATION, HeaderMap, HeaderValue, RETRY_AFTER},
};
use serde::Deserialize;
use shoal_common::text::cut;
use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, SystemTime},
};
use tokio::sync::{Mutex, OnceCell};

use super::{
    challenge::Bearer,
    failure::{Failure, Kind},
    login::{Access, Login},
    retry::{Account, Backoffs, WAIT_MAX, retry_after},
    tls::{CERTS_D, Certificates},
    transport::{Transport, is_loopback, server, whole},
};
use crate::error::blocking;

/// The limit of an answer with a token. Real tokens are far smaller, because they must fit into a header.
const TOKEN_MAX_BYTES: u64 = 1 << 20;

/// Where a server's API is.
#[derive(Debug)]
pub(super) struct Address {
    /// `HOST[:PORT]`, under which its login and settings are kept.
    pub(super) name: String,
    /// The base URL of the API. It ends with `/`.
    api: Url,
    /// Plain HTTP is used if the server turns out not to speak TLS.
    may_be_plain: bool,
}

impl Address {
    pub(super) fn of_registry(name: &str, http: bool) -> Result<Self, String> {
        let host = if name == "docker.io" { "index.docker.io" } else { name };
        let api = Url::parse(&format!("{}://{host}/v2/", if http { "http" } else { "https" }))
            .map_err(|e| format!("{name} is not the address of a registry: {e}"))?;
        Ok(Self { name: name.to_owned(), may_be_plain: !http && is_loopback(&api), api })
    }

    /// `/v2` is added to the URL's path unless it has that part, as in `https://harbor.example.com/v2/hub`.
    pub(super) fn of_mirror(text: &str) -> Result<Self, String> {
        let expected = "expected a URL such as https://mirror.example.com:5000";
        let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        if text.contains(['@', '?', '#']) {
            return Err(format!(
                "the URL of a mirror must have no login and no query: {expected}; log in to the mirror with shoal login"
            ));
        }
        let mut api = url.ok_or_else(|| format!("mirror {:?}: {expected}", cut(text.to_owned(), 100)))?;
        let path = format!("{}/", api.path().trim_end_matches('/'));
        api.set_path(&if path.contains("/v2/") { path } else { format!("{path}v2/") });
        Ok(Self { name: server(&api), api, may_be_plain: false })
    }
}

pub(super) struct Endpoint {
    address: Address,
    /// `None` if only a login is checked.
    repository: Option<String>,
    login: Option<Login>,
    transport: Transport,
    backoffs: Arc<Backoffs>,
    is_plain: OnceCell<bool>,
    /// The `Authorization` header of requests. It is locked while a token is fetched, so that parallel requests fetch
    /// only one.
    authorization: Mutex<Option<HeaderValue>>,
    has_answered: AtomicBool,
}

/// Registries use one of the two names. Some send both.
#[derive(Deserialize)]
struct Token {
    token: Option<String>,
    access_token: Option<String>,
}

impl Endpoint {
    /// A mirror serves several registries, so each request to it names the registry, as containerd's do.
    pub(super) async fn open(
        mut address: Address,
        mirror_of: Option<&str>,
        repository: Option<&str>,
        access: Access,
        backoffs: Arc<Backoffs>,
    ) -> Result<Self, Failure> {
        let Access { login, settings } = access;
        address.api.set_query(mirror_of.map(|registry| format!("ns={registry}")).as_deref());
        address.may_be_plain &= settings.ca.is_none() && settings.client.is_none();
        let dir = Path::new(CERTS_D).join(&address.name);
        let tls = blocking("read certificates", move || {
            Ok(Certificates::of(&settings).and_then(|mut all| all.add_directory(&dir).map(|()| all.config())))
        });
        let transport = Transport::new(&address.name, tls.await?.map_err(Failure::permanent)?)?;
        Ok(Self {
            address,
            repository: repository.map(str::to_owned),
            login,
            transport,
            backoffs,
            is_plain: OnceCell::new(),
            authorization: Mutex::default(),
            has_answered: AtomicBool::new(false),
        })
    }

    pub(super) fn name(&self) -> &str {
        &self.address.name
    }

    pub(super) fn has_answered(&self) -> bool {
        self.has_answered.load(Ordering::Relaxed)
    }

    pub(super) fn is_backing_off(&self) -> bool {
        self.backoffs.is_backing_off(&self.account())
    }

    /// Makes one attempt at a request for a path in the repository, and answers a challenge. Any status but a success
    /// is an error.
    pub(super) async fn request(&self, method: Method, path: &str, headers: HeaderMap) -> Result<Response, Failure> {
        self.backoffs.wait(&self.account()).await?;
        let url = self.url(path).await;
        let send = |method: Method, authorization: Option<HeaderValue>| {
            let mut headers = headers.clone();
            headers.extend(authorization.map(|value| (AUTHORIZATION, value)));
            self.transport.send(method, url.clone(), headers)
        };
        let sent = self.authorization.lock().await.clone();
        let mut answer = send(method.clone(), sent.clone()).await?;
        self.has_answered.store(true, Ordering::Relaxed);
        // The login must not be sent to a server that a redirect has led to.
        let is_own = |answer: &Response| answer.url().origin() == url.origin();
        // A challenge may also come in the middle of a pull: a token lasts some minutes, and a large image can take
        // longer.
        if answer.status() == StatusCode::UNAUTHORIZED
            && is_own(&answer)
            && let Some(renewed) = self.authorize(Bearer::find(answer.headers()), sent).await?
        {
            answer = send(method.clone(), Some(renewed)).await?;
        }
        // An answer to HEAD has no reason, and after a long pause has begun nobody could ask for it.
        if method == Method::HEAD
            && !answer.status().is_success()
            && asked_pause(&answer).is_some_and(|pause| pause > WAIT_MAX)
        {
            let authorization = self.authorization.lock().await.clone();
            answer = send(Method::GET, authorization).await?;
        }
        match answer.status() {
            StatusCode::OK | StatusCode::PARTIAL_CONTENT => Ok(answer),
            _ if is_own(&answer) => Err(self.refusal(answer).await),
            _ => Err(self.refusal_elsewhere(answer).await),
        }
    }

    async fn url(&self, path: &str) -> Url {
        let mut url = self.address.api.clone();
        if let Some(repository) = &self.repository {
            url.set_path(&format!("{}{repository}/{path}", url.path()));
        }
        if self.address.may_be_plain {
            let probe =
                self.is_plain.get_or_try_init(|| async { self.transport.speaks_tls(&url).await.map(|tls| !tls) });
            // If the probe cannot connect, plain HTTP on port 80 may still work. The next attempt probes again.
            if probe.await.copied().unwrap_or(true) {
                let plain = Address::of_registry(self.name(), true).expect("the name has parsed before").api;
                return plain.join(url.path()).expect("a URL's path is a valid reference");
            }
        }
        url
    }

    /// Returns the `Authorization` header that replaces `refused`, or `None` if the registry wants a login and there is
    /// none.
    async fn authorize(
        &self,
        challenge: Option<Bearer>,
        refused: Option<HeaderValue>,
    ) -> Result<Option<HeaderValue>, Failure> {
        let mut current = self.authorization.lock().await;
        if *current == refused {
            *current = match challenge {
                Some(challenge) => Some(self.fetch_token(&challenge).await?),
                None => self.basic(),
            };
        }
        Ok(current.clone())
    }

    fn basic(&self) -> Option<HeaderValue> {
        let Login { username, password } = self.login.as_ref()?;
        secret(&format!("Basic {}", data_encoding::BASE64.encode(format!("{username}:{password}").as_bytes())))
    }

    async fn fetch_token(&self, challenge: &Bearer) -> Result<HeaderValue, Failure> {
        let url = challenge.token_url(self.repository.as_deref());
        let url =
            url.ok_or_else(|| Failure::permanent(format!("{} needs a token but names no URL for it", self.name())))?;
        let answer = match self.login.as_ref().and_then(Login::identity_token) {
            Some(token) => self.transport.post_form(refresh_request(url.clone(), token)).await?,
            None => {
                let headers = self.basic().map(|login| (AUTHORIZATION, login)).into_iter().collect();
                self.transport.send(Method::GET, url.clone(), headers).await?
            }
        };
        if answer.status() != StatusCode::OK {
            return Err(self.refusal(answer).await);
        }
        let token = serde_json::from_slice::<Token>(&whole(answer, TOKEN_MAX_BYTES).await?).ok();
        let token = token.and_then(|token| token.token.filter(|token| !token.is_empty()).or(token.access_token));
        // A body without a length may have been cut off.
        token
            .and_then(|token| secret(&format!("Bearer {token}")))
            .ok_or_else(|| Failure::transient(format!("{} answers without a token", server(&url))))
    }

    /// A refusal of the registry or its token server, with the remedy.
    async fn refusal(&self, answer: Response) -> Failure {
        let (name, pause) = (self.name(), asked_pause(&answer));
        let (status, is_plain) = (answer.status().as_u16(), answer.url().scheme() == "http");
        let failure = self.transport.refusal(answer).await;
        let failure = match (status, &self.login) {
            _ if self.repository.is_none() => failure,
            (401 | 403, None) => failure.advise(format!("check the image's name, or log in with shoal login {name}")),
            (401 | 403, Some(Login { username, .. })) => failure.advise(format!(
                "check the image's name and that {username:?} may pull it, or renew the login with shoal login {name}"
            )),
            (404, _) => failure.advise("check the image's name and tag, or bring the image with shoal image load"),
            (429, None) => failure.advise(format!("the limit may be higher after shoal login {name}")),
            (400, _) if is_plain => {
                failure.advise(format!("if it speaks TLS, use shoal registry set {name} without --http"))
            }
            _ => failure,
        };
        self.back_off(pause, failure)
    }

    /// A refusal of the server that the registry has redirected to.
    async fn refusal_elsewhere(&self, answer: Response) -> Failure {
        let pause = asked_pause(&answer);
        self.back_off(pause, self.transport.refusal(answer).await)
    }

    fn back_off(&self, pause: Option<Duration>, failure: Failure) -> Failure {
        if let Some(pause) = pause.filter(|_| failure.kind == Kind::Transient) {
            self.backoffs.back_off(self.account(), pause, &failure);
        }
        failure
    }

    fn account(&self) -> Account {
        (self.name().to_owned(), self.login.as_ref().map(|login| login.username.clone()))
    }
}

/// Adds the fields with which OAuth 2 exchanges a refresh token (the distribution project's `oauth.md`).
fn refresh_request(mut url: Url, token: &str) -> Url {
    url.query_pairs_mut().extend_pairs([
        ("grant_type", "refresh_token"),
        ("refresh_token", token),
        ("client_id", "shoal"),
    ]);
    url
}

fn asked_pause(answer: &Response) -> Option<Duration> {
    retry_after(answer.headers().get(RETRY_AFTER)?.to_str().ok()?, SystemTime::now())
}

fn secret(text: &str) -> Option<HeaderValue> {
    let mut value = HeaderValue::from_str(text).ok()?;
    value.set_sensitive(true);
    Some(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mirror_is_an_http_url_without_secrets() {
        for (text, name, api) in [
            ("https://m.test", "m.test", "https://m.test/v2/"),
            ("http://m.test:5000/", "m.test:5000", "http://m.test:5000/v2/"),
            ("https://m.test/cache", "m.test", "https://m.test/cache/v2/"),
            ("https://m.test/v2/hub", "m.test", "https://m.test/v2/hub/"),
        ] {
            let address = Address::of_mirror(text).unwrap();
            assert_eq!((address.name.as_str(), address.api.as_str()), (name, api));
        }
        for text in ["", "m.test:5000", "ftp://m.test", "https://me:secret@m.test", "https://m.test/?secret=1"] {
            let refused = Address::of_mirror(text).unwrap_err();
            assert!(refused.contains("expected a URL") && !refused.contains("secret"), "{refused}");
        }
    }
}
