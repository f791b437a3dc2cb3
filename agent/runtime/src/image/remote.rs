//! One repository of a registry, over HTTP (the OCI distribution specification).
//!
//! Every body is read with a limit, even that of an error. So a registry that never stops sending fills neither the
//! daemon's memory nor the disk.

use reqwest::{
    Client, Response, StatusCode, Url,
    header::{ACCEPT, HeaderMap, WWW_AUTHENTICATE},
};
use serde::Deserialize;
use shoal_common::{Reference, chain};
use std::{collections::BTreeMap, time::Duration};
use tokio::io::{AsyncWrite, AsyncWriteExt as _};

use super::{
    bounds::JSON_MAX_BYTES,
    layer,
    login::Login,
    manifest::{Descriptor, Index, Manifest},
    platform,
};

/// When to give up on a registry that does not answer. The task should then show this error soon.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest pause between two pieces of an answer.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// The most that is read of an error's body. The reason is a sentence.
const REASON_MAX_BYTES: u64 = 16 << 10;

const MANIFEST_TYPES: &str = "application/vnd.oci.image.index.v1+json, application/vnd.oci.image.manifest.v1+json, \
                              application/vnd.docker.distribution.manifest.list.v2+json, \
                              application/vnd.docker.distribution.manifest.v2+json";

pub(crate) struct Remote {
    client: Client,
    repository: String,
    /// The start of all URLs in the repository.
    base: String,
    login: Option<Login>,
    proof: Proof,
}

/// What requests carry to be accepted.
enum Proof {
    None,
    Token(String),
    /// The login itself.
    Login,
}

/// What a registry returns for an image's name.
#[derive(Deserialize)]
#[serde(untagged)]
enum Document {
    Index(Index),
    Manifest(Manifest),
}

/// Registries use one of the two names. Some send both.
#[derive(Deserialize)]
struct Token {
    token: Option<String>,
    access_token: Option<String>,
}

#[derive(Deserialize)]
struct Refusal {
    errors: Vec<Reason>,
}

#[derive(Deserialize)]
struct Reason {
    code: String,
    #[serde(default)]
    message: String,
}

impl Remote {
    pub(crate) fn new(reference: &Reference, login: Option<Login>) -> Result<Self, String> {
        shoal_rt::tls::install_provider();
        let client = Client::builder()
            .connect_timeout(CONNECT_TIMEOUT)
            .read_timeout(READ_TIMEOUT)
            .user_agent(concat!("shoal/", env!("CARGO_PKG_VERSION")))
            .build()
            .map_err(|e| chain(&e))?;
        let scheme = if reference.is_loopback() { "http" } else { "https" };
        let host = if reference.host() == "docker.io" { "index.docker.io" } else { reference.host() };
        let repository = reference.repository().to_owned();
        Ok(Self { client, base: format!("{scheme}://{host}/v2/{repository}"), repository, login, proof: Proof::None })
    }

    /// Fails if the registry does not accept the login.
    pub(crate) async fn check(reference: &Reference, login: Login) -> Result<(), String> {
        let mut remote = Self::new(reference, Some(login))?;
        if let Some((registry, _)) = remote.base.split_once("/v2/") {
            remote.base = format!("{registry}/v2");
        }
        remote.repository.clear();
        remote.get("", "*/*").await.map(drop)
    }

    /// The digest of what the registry has under this name, for all platforms.
    pub(crate) async fn digest(&mut self, name: &str) -> Result<String, String> {
        let answer = self.get(&format!("manifests/{name}"), MANIFEST_TYPES).await?;
        Ok(layer::digest(&whole(answer, JSON_MAX_BYTES).await?))
    }

    /// The manifest for this host, of the image with this tag or digest.
    pub(crate) async fn manifest(&mut self, name: &str) -> Result<Manifest, String> {
        let index = match self.document(name).await? {
            Document::Manifest(manifest) => return Ok(manifest),
            Document::Index(index) => index,
        };
        let ours = index.manifests.iter().find(|d| d.is_ours());
        let ours = ours.ok_or_else(|| format!("there is no image for linux/{}", platform::architecture()))?;
        match self.document(ours.sha256()?).await? {
            Document::Manifest(manifest) => Ok(manifest),
            Document::Index(_) => Err("its indexes are nested".to_owned()),
        }
    }

    async fn document(&mut self, name: &str) -> Result<Document, String> {
        let answer = self.get(&format!("manifests/{name}"), MANIFEST_TYPES).await?;
        let bytes = whole(answer, JSON_MAX_BYTES).await?;
        let got = layer::digest(&bytes);
        if name.starts_with("sha256:") && got != name {
            return Err(format!("its manifest {name} has the digest {got}"));
        }
        serde_json::from_slice(&bytes).map_err(|e| format!("cannot parse its manifest: {e}"))
    }

    /// Downloads a blob of at most `size` bytes. The caller must check its digest.
    pub(crate) async fn blob(
        &mut self,
        blob: &Descriptor,
        size: u64,
        out: &mut (impl AsyncWrite + Unpin),
    ) -> Result<(), String> {
        take(self.get(&format!("blobs/{}", blob.sha256()?), "*/*").await?, size, out).await
    }

    async fn get(&mut self, path: &str, accept: &str) -> Result<Response, String> {
        let url = format!("{}/{path}", self.base);
        let mut answer = self.ask(&url, accept).await?;
        // This also happens later: a token lasts some minutes, and the layers of a large image can take longer.
        if answer.status() == StatusCode::UNAUTHORIZED {
            self.proof = match bearer(answer.headers()) {
                Some(challenge) => Proof::Token(self.fetch_token(&challenge).await?),
                None => Proof::Login,
            };
            answer = self.ask(&url, accept).await?;
        }
        if answer.status() == StatusCode::OK { Ok(answer) } else { Err(refusal(answer).await) }
    }

    async fn ask(&self, url: &str, accept: &str) -> Result<Response, String> {
        let request = self.client.get(url).header(ACCEPT, accept);
        let request = match (&self.proof, &self.login) {
            (Proof::Token(token), _) => request.bearer_auth(token),
            (Proof::Login, Some(login)) => request.basic_auth(&login.username, Some(&login.password)),
            (Proof::Login, None) | (Proof::None, _) => request,
        };
        request.send().await.map_err(|e| chain(&e))
    }

    async fn fetch_token(&self, challenge: &BTreeMap<String, String>) -> Result<String, String> {
        let realm = challenge.get("realm").ok_or("it needs a token but does not say from where")?;
        let scope = format!("repository:{}:pull", self.repository);
        let scope = (!self.repository.is_empty()).then_some(("scope", scope.as_str()));
        let service = challenge.get("service").map(|service| ("service", service.as_str()));
        let url = Url::parse_with_params(realm, service.into_iter().chain(scope))
            .map_err(|e| format!("it needs a token from {realm}, which is not a URL: {e}"))?;
        let mut request = self.client.get(url);
        if let Some(login) = &self.login {
            request = request.basic_auth(&login.username, Some(&login.password));
        }
        let answer = request.send().await.map_err(|e| chain(&e))?;
        if answer.status() != StatusCode::OK {
            return Err(refusal(answer).await);
        }
        let token: Token = serde_json::from_slice(&whole(answer, JSON_MAX_BYTES).await?)
            .map_err(|e| format!("cannot parse the token from {realm}: {e}"))?;
        token.token.or(token.access_token).ok_or_else(|| format!("{realm} answers without a token"))
    }
}

/// Reads the body of an answer. All bodies are read through this function.
async fn take(mut answer: Response, max_bytes: u64, out: &mut (impl AsyncWrite + Unpin)) -> Result<(), String> {
    let mut left = max_bytes;
    while let Some(piece) = answer.chunk().await.map_err(|e| chain(&e))? {
        left = left
            .checked_sub(piece.len() as u64)
            .ok_or_else(|| format!("{} sends more than {max_bytes} bytes", answer.url()))?;
        out.write_all(&piece).await.map_err(|e| chain(&e))?;
    }
    out.flush().await.map_err(|e| chain(&e))
}

/// Reads a small body into memory. Fails if that takes too long.
async fn whole(answer: Response, max_bytes: u64) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    let late = |_| format!("the answer is not complete after {} s", READ_TIMEOUT.as_secs());
    tokio::time::timeout(READ_TIMEOUT, take(answer, max_bytes, &mut bytes)).await.map_err(late)??;
    Ok(bytes)
}

async fn refusal(answer: Response) -> String {
    let said = format!("{} answers {}", answer.url(), answer.status());
    let body = whole(answer, REASON_MAX_BYTES).await.unwrap_or_default();
    match serde_json::from_slice::<Refusal>(&body).ok().and_then(|refusal| refusal.errors.into_iter().next()) {
        Some(Reason { code, message }) => format!("{said}: {code} {message}"),
        None => said,
    }
}

/// The parameters of a `Bearer` challenge, if there is one: `Bearer realm="https://…",service="…"`.
fn bearer(headers: &HeaderMap) -> Option<BTreeMap<String, String>> {
    let challenges = headers.get_all(WWW_AUTHENTICATE).iter().filter_map(|value| value.to_str().ok());
    let (_, mut rest) = challenges
        .filter_map(|challenge| challenge.trim().split_once(' '))
        .find(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"))?;
    let mut parameters = BTreeMap::new();
    while let Some((key, value)) = rest.split_once('=') {
        let (value, after) = match value.strip_prefix('"') {
            Some(quoted) => quoted.split_once('"')?,
            None => value.split_once(',').unwrap_or((value, "")),
        };
        parameters.insert(key.trim_matches([' ', ',']).to_ascii_lowercase(), value.to_owned());
        rest = after;
    }
    Some(parameters)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bearer_challenge_may_have_commas_inside_quotes() {
        let read = |challenge: &str| {
            let mut headers = HeaderMap::new();
            headers.append(WWW_AUTHENTICATE, "Basic realm=\"x\"".parse().unwrap());
            headers.append(WWW_AUTHENTICATE, challenge.parse().unwrap());
            let found = bearer(&headers)?;
            Some(found.into_iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(" "))
        };
        let hub = r#"Bearer realm="https://auth.docker.io/token",service="registry.docker.io",scope="a:b:pull,push""#;
        let found = "realm=https://auth.docker.io/token scope=a:b:pull,push service=registry.docker.io";
        assert_eq!(read(hub).as_deref(), Some(found));
        assert_eq!(
            read("bearer Realm=https://x/?a=b, service=\"y\"").as_deref(),
            Some("realm=https://x/?a=b service=y")
        );
        assert_eq!(read("Bearer realm=\"cut"), None);
        assert_eq!(read("Negotiate"), None);
    }
}
