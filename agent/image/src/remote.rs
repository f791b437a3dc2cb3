//! One repository of a registry, over HTTP (the OCI distribution specification).
//!
//! Each request goes to the registry's mirrors in their order and then to the registry, until one of them serves it. If
//! none does, it is retried at those whose failure is transient. Content is returned only after its digest was checked.
//!
//! The crate `oci-client` (0.17) is not used because it repeats no request, takes no client certificate, and reads
//! manifests, tokens and errors into memory without a limit.

mod attempts;
mod challenge;
mod endpoint;
mod failure;
pub(crate) mod login;
pub(crate) mod managers;
mod overlays;
mod retry;
mod spool;
mod tls;
mod transport;

use reqwest::{
    Method, Response, StatusCode,
    header::{ACCEPT, CONTENT_RANGE, HeaderMap, HeaderValue, RANGE},
};
use shoal_common::{Reference, registry::RegistrySettings};
use std::sync::Arc;

use crate::{
    Error, layer,
    oci::{JSON_MAX_BYTES, manifest::is_sha256},
};
use attempts::{Attempts, Server};
use endpoint::{Address, Endpoint};
pub(super) use failure::Failure;
use failure::Kind;
use login::{Access, Login, Registries};
pub(super) use retry::Backoffs;
pub(super) use spool::Spool;
use transport::{Body, whole};

const MANIFEST_TYPES: &str = "application/vnd.oci.image.index.v1+json, application/vnd.oci.image.manifest.v1+json, \
                              application/vnd.docker.distribution.manifest.list.v2+json, \
                              application/vnd.docker.distribution.manifest.v2+json";

/// Fails if these settings are invalid. It contacts no server.
pub fn check_settings(settings: &RegistrySettings) -> Result<(), Error> {
    tls::Certificates::of(settings).map_err(Error::RegistrySettings)?;
    let mut mirrors = settings.mirrors.iter();
    mirrors.try_for_each(|mirror| Address::of_mirror(mirror).map(drop)).map_err(Error::RegistrySettings)
}

pub(super) struct Remote {
    /// The mirrors, then the registry.
    servers: Vec<Server>,
}

impl Remote {
    pub(super) async fn open(
        image: &Reference,
        registries: &Registries,
        backoffs: &Arc<Backoffs>,
    ) -> Result<Self, Failure> {
        let (host, repository) = (image.host(), Some(image.repository()));
        let access = registries.find(host).await.map_err(Failure::transient)?;
        let mut endpoints = Vec::new();
        for mirror in &access.settings.mirrors {
            let address = Address::of_mirror(mirror).map_err(Failure::permanent)?;
            let own = registries.find(&address.name).await.map_err(Failure::transient)?;
            endpoints.push(Endpoint::open(address, Some(host), repository, own, Arc::clone(backoffs)).await?);
        }
        let address = Address::of_registry(host, access.settings.http).map_err(Failure::permanent)?;
        endpoints.push(Endpoint::open(address, None, repository, access, Arc::clone(backoffs)).await?);
        Ok(Self::of(endpoints))
    }

    fn of(endpoints: Vec<Endpoint>) -> Self {
        Self { servers: endpoints.into_iter().map(Server::new).collect() }
    }

    /// Fails if the registry itself does not accept the login.
    pub(super) async fn check(registry: &str, login: Login, registries: &Registries) -> Result<(), Failure> {
        let settings = registries.find(registry).await.map_err(Failure::transient)?.settings;
        let address = Address::of_registry(registry, settings.http).map_err(Failure::permanent)?;
        let access = Access { login: Some(login), settings };
        let remote = Self::of(vec![Endpoint::open(address, None, None, access, Arc::default()).await?]);
        let mut attempts = remote.attempts();
        while let Err(failure) = attempts.endpoint().request(Method::GET, "", HeaderMap::new()).await {
            attempts.failed(failure).await?;
        }
        Ok(())
    }

    /// Returns the digest that a tag stands for, and the manifest if that had to be fetched.
    ///
    /// It asks with HEAD, which Docker Hub does not count as a pull. It falls back to GET if the answer has no digest,
    /// or to learn the reason of a refusal, because an answer to HEAD has no body.
    pub(super) async fn resolve(&self, tag: &str) -> Result<(String, Option<Vec<u8>>), Failure> {
        let (path, mut attempts) = (format!("manifests/{tag}"), self.attempts());
        let head = loop {
            match attempts.endpoint().request(Method::HEAD, &path, manifest_types()).await {
                Ok(answer) => break Ok(header(&answer, "docker-content-digest").map(str::to_owned)),
                Err(failure) => match attempts.failed(failure).await {
                    Ok(()) => {}
                    Err(failure) => break Err(failure),
                },
            }
        };
        let attempts = match head {
            Ok(Some(digest)) if is_sha256(&digest) => return Ok((digest, None)),
            Err(failure) if failure.status.is_none() => return Err(failure),
            Err(failure) if failure.is_transient() => self.attempts().once(),
            Ok(_) | Err(_) => self.attempts(),
        };
        let bytes = fetch(attempts, &path, JSON_MAX_BYTES, None).await?;
        Ok((layer::digest(&bytes), Some(bytes)))
    }

    /// Fetches a manifest or an index.
    pub(super) async fn manifest(&self, digest: &str) -> Result<Vec<u8>, Failure> {
        fetch(self.attempts(), &format!("manifests/{digest}"), JSON_MAX_BYTES, Some(digest)).await
    }

    /// Fetches a blob that fits into memory.
    pub(super) async fn small_blob(&self, digest: &str, size: u64) -> Result<Vec<u8>, Failure> {
        fetch(self.attempts(), &format!("blobs/{digest}"), size, Some(digest)).await
    }

    /// Downloads the part of a blob that the spool lacks.
    pub(super) async fn blob(&self, digest: &str, size: u64, spool: &mut Spool) -> Result<(), Failure> {
        let (mut attempts, mut furthest) = (self.attempts(), spool.len());
        while let Err(failure) = download(attempts.endpoint(), digest, size, spool).await {
            if spool.len() > furthest {
                furthest = spool.len();
                attempts.progressed();
            }
            attempts.failed(failure).await?;
        }
        Ok(())
    }

    fn attempts(&self) -> Attempts<'_> {
        Attempts::new(&self.servers)
    }
}

async fn fetch(mut attempts: Attempts<'_>, path: &str, max: u64, digest: Option<&str>) -> Result<Vec<u8>, Failure> {
    let headers = if path.starts_with("manifests/") { manifest_types() } else { HeaderMap::new() };
    loop {
        let endpoint = attempts.endpoint();
        let attempt = async {
            let answer = endpoint.request(Method::GET, path, headers.clone()).await?;
            // If the answer has no length, the body may have been cut off, so a retry may help.
            let kind = if answer.content_length().is_some() { Kind::Permanent } else { Kind::Transient };
            let bytes = whole(answer, max).await?;
            match (digest, layer::digest(&bytes)) {
                (Some(digest), got) if got != digest => Err(mismatch(kind, endpoint, digest, &got)),
                _ => Ok(bytes),
            }
        };
        match attempt.await {
            Ok(bytes) => return Ok(bytes),
            Err(failure) => attempts.failed(failure).await?,
        }
    }
}

/// Makes one attempt to download a blob. It starts over if the server cannot resume, or if the resumed blob has the
/// wrong digest.
async fn download(endpoint: &Endpoint, digest: &str, size: u64, spool: &mut Spool) -> Result<(), Failure> {
    loop {
        let is_resumed = spool.len() > 0;
        let got = append(endpoint, digest, size, spool).await?;
        if got == digest {
            return Ok(());
        }
        spool.clear()?;
        if !is_resumed {
            return Err(mismatch(Kind::Permanent, endpoint, digest, &got));
        }
    }
}

/// Appends the rest of a blob, unless the server refuses the range. Returns the digest of the spool.
async fn append(endpoint: &Endpoint, digest: &str, size: u64, spool: &mut Spool) -> Result<String, Failure> {
    let had = spool.len();
    if had < size {
        let range = HeaderValue::try_from(format!("bytes={had}-")).expect("digits are valid in a header");
        let headers = (had > 0).then_some((RANGE, range)).into_iter().collect();
        let answer = match endpoint.request(Method::GET, &format!("blobs/{digest}"), headers).await {
            Err(failure) if had > 0 && failure.status == Some(StatusCode::RANGE_NOT_SATISFIABLE) => None,
            answer => Some(answer?),
        };
        let Some((start, answer)) = answer.and_then(|answer| Some((start(&answer).filter(|at| *at <= had)?, answer)))
        else {
            return Ok(spool.digest().await?);
        };
        // A server that ignores `Range` sends the bytes that the spool already has.
        let (mut body, mut known) = (Body::new(answer, size - start), had - start);
        while let Some(piece) = body.next().await? {
            let skipped = usize::try_from(known).unwrap_or(usize::MAX).min(piece.len());
            known -= skipped as u64;
            spool.append(&piece.slice(skipped..)).await?;
        }
    }
    let got = spool.digest().await?;
    if got != digest && spool.len() < size {
        return Err(Failure::transient(format!(
            "{} sent {} of the {size} bytes of {digest}",
            endpoint.name(),
            spool.len()
        )));
    }
    Ok(got)
}

/// The position in the blob at which an answer's body begins.
fn start(answer: &Response) -> Option<u64> {
    match header(answer, CONTENT_RANGE.as_str()) {
        Some(range) => range.strip_prefix("bytes ")?.split_once('-')?.0.parse().ok(),
        None => (answer.status() == StatusCode::OK).then_some(0),
    }
}

fn mismatch(kind: Kind, endpoint: &Endpoint, expected: &str, got: &str) -> Failure {
    Failure::new(
        kind,
        format!("the data from {} does not match its digest: expected {expected}, got {got}", endpoint.name()),
    )
}

fn manifest_types() -> HeaderMap {
    HeaderMap::from_iter([(ACCEPT, HeaderValue::from_static(MANIFEST_TYPES))])
}

fn header<'a>(answer: &'a Response, name: &str) -> Option<&'a str> {
    answer.headers().get(name)?.to_str().ok()
}
