//! HTTPS to an ACME CA. Each answer has a limit of size and of time.

use http_body_util::BodyExt as _;
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient, Problem};
use parking_lot::Mutex;
use prost::bytes::Bytes;
use reqwest::{Client, Method, StatusCode, header::RETRY_AFTER};
use rustls::RootCertStore;
use shoal_common::{Timestamp, chain};
use shoal_rt::clock;
use std::{pin::Pin, sync::Arc, time::Duration};
use tonic::codegen::http::{Request, Response};

use crate::outbound;

const TIMEOUT: Duration = Duration::from_secs(30);
const ANSWER_MAX_BYTES: usize = 256 << 10;
/// The longest pause that a CA can demand. Let's Encrypt counts certificates by the week.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(7 * 24 * 3600);

#[derive(Debug, Clone)]
pub(super) struct Transport {
    client: Client,
    retry_after: Arc<Mutex<Option<Timestamp>>>,
}

impl Transport {
    /// Trusts the system's CAs, and those in `ca`. It obeys `HTTPS_PROXY` and `NO_PROXY`.
    pub(super) fn new(ca: Option<&str>) -> Result<Self, String> {
        let roots = ca.map_or(Ok(RootCertStore::empty()), super::pem::roots)?;
        let client = outbound::client(roots)?.https_only(true).timeout(TIMEOUT);
        Ok(Self { client: client.build().map_err(|error| chain(&error))?, retry_after: Arc::default() })
    }

    /// Until when the CA has last asked to be left alone.
    pub(super) fn retry_after(&self) -> Option<Timestamp> {
        *self.retry_after.lock()
    }

    async fn send(self, request: Request<BodyWrapper<Bytes>>) -> Result<Response<Bytes>, String> {
        let (head, body) = request.into_parts();
        let Ok(body) = body.collect().await;
        let sent =
            self.client.request(head.method, head.uri.to_string()).headers(head.headers).body(body.to_bytes()).send();
        let mut answer = sent.await.map_err(|error| format!("cannot reach the CA: {}", chain(&error)))?;
        let (mut response, mut bytes) = (Response::new(()), Vec::new());
        (*response.status_mut(), *response.headers_mut()) = (answer.status(), answer.headers().clone());
        let pause = outbound::retry_after(&answer, MAX_RETRY_AFTER);
        if matches!(answer.status(), StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE) {
            *self.retry_after.lock() = pause.map(|pause| clock::now() + pause);
        }
        // The library adds this number to the present time, which must not overflow.
        response.headers_mut().remove(RETRY_AFTER);
        response.headers_mut().extend(pause.map(|pause| (RETRY_AFTER, pause.as_secs().into())));
        while let Some(piece) = answer.chunk().await.map_err(|error| chain(&error))? {
            bytes.extend_from_slice(&piece);
            if bytes.len() > ANSWER_MAX_BYTES {
                return Err(format!("the CA sends more than {} KiB", ANSWER_MAX_BYTES >> 10));
            }
        }
        Ok(response.map(|()| bytes.into()))
    }
}

impl HttpClient for Transport {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        let (method, url) = (request.method().clone(), request.uri().to_string());
        let sent = self.clone().send(request);
        Box::pin(async move {
            let (parts, body) = sent.await.map_err(|why| Error::Other(why.into()))?.into_parts();
            refusal(&method, &url, parts.status, &body).map_or(Ok(BytesResponse { parts, body: Box::new(body) }), Err)
        })
    }
}

/// The error for an answer that the library would misread. It expects a problem document after each failed POST, and no
/// failure of other requests.
fn refusal(method: &Method, url: &str, status: StatusCode, body: &[u8]) -> Option<Error> {
    if status.is_success() {
        return None;
    }
    match serde_json::from_slice::<Problem>(body).ok().filter(|problem| problem.r#type.is_some()) {
        Some(_) if method == Method::POST => None,
        Some(problem) => Some(Error::Api(problem)),
        None => Some(Error::Other(format!("the CA answers with {status} at {url}").into())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_request_is_reported_with_its_status_or_the_words_of_the_ca() {
        let said = |method, status, body: &str| {
            let status = StatusCode::from_u16(status).unwrap();
            refusal(&method, "https://ca.test/dir", status, body.as_bytes()).map(|error| error.to_string())
        };
        for (method, body) in [(Method::GET, "{}"), (Method::HEAD, ""), (Method::POST, "<html>")] {
            let expected = "the CA answers with 503 Service Unavailable at https://ca.test/dir";
            assert_eq!(said(method, 503, body).unwrap(), expected);
        }
        let problem = r#"{"type": "urn:ietf:params:acme:error:serverInternal", "detail": "down for maintenance"}"#;
        assert!(said(Method::GET, 503, problem).unwrap().contains("down for maintenance"));
        // The library repeats a POST after `badNonce`, so it has to see that answer.
        assert_eq!([said(Method::POST, 400, problem), said(Method::GET, 200, "{}")], [None, None]);
    }
}
