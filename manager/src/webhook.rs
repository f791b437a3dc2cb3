//! Calls the URLs of notifications and heartbeats. No error names a URL, or quotes an answer, which may repeat it.

use reqwest::{Url, header::CONTENT_TYPE};
use rustls::RootCertStore;
use serde_json::{Value, json};
use shoal_common::{Invalid, NodeId, Timestamp, VERSION, text};
use shoal_diagnosis::notify::message::{self, Event};
use shoal_rt::{clock, connect::root_cause};
use shoal_state::{
    State,
    command::{Hook, SecretUrl},
};
use std::time::Duration;

use crate::outbound;

const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_RETRY_AFTER: Duration = Duration::from_secs(3600);
const URL_MAX_BYTES: usize = 2048;
const REASON_MAX_BYTES: usize = 256;
/// Stands for the URL in a refusal.
const HIDDEN: &str = "(the URL)";

#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) why: String,
    pub(crate) retry_after: Option<Duration>,
}

impl From<String> for Failure {
    fn from(why: String) -> Self {
        Self { why, retry_after: None }
    }
}

/// An empty text is no URL.
pub(crate) fn parse(hook: Hook, text: &str) -> Result<Option<SecretUrl>, Invalid> {
    if text.is_empty() {
        return Ok(None);
    }
    let is_word = text.len() <= URL_MAX_BYTES && !text.trim().contains(char::is_whitespace);
    let url = Url::parse(text).ok().filter(|url| is_word && matches!(url.scheme(), "http" | "https"));
    let expected =
        format!("a URL that begins with https:// or http://, without spaces, of at most {URL_MAX_BYTES} bytes");
    url.map(|url| Some(SecretUrl(url.into()))).ok_or_else(|| Invalid::new(hook.flag(), HIDDEN, expected))
}

pub(crate) async fn test(state: &State, here: NodeId, hook: Hook, url: &SecretUrl) -> Result<(), Invalid> {
    let body = (hook == Hook::Notify).then(|| body(state, here, vec![((0, clock::now()), Event::test())]).0);
    call(url, body).await.map_err(|Failure { why, .. }| {
        let why = format!("the test from {} has failed, so nothing was changed: {why}", state.hostname(here));
        Invalid::because(hook.flag(), HIDDEN, why)
    })
}

/// A message with the first of these events, each with its number and time. Also returns the last number that it has.
pub(crate) fn body(state: &State, here: NodeId, events: Vec<((u64, Timestamp), Event)>) -> (Value, u64) {
    let cluster = state.cluster_id();
    let (mut stamps, events): (Vec<_>, Vec<_>) = events.into_iter().unzip();
    let (text, count) = message::text(cluster, &state.hostname(here), &events);
    stamps.truncate(count);
    let events = Vec::from_iter(stamps.iter().zip(events).map(|((number, at), event)| {
        let Event { kind, code, severity, host, object, message } = event;
        json!({
            "number": number, "time_ms": at.0, "kind": kind, "code": code, "severity": severity,
            "host": host, "object": object, "message": message,
        })
    }));
    (json!({"text": text, "cluster": cluster, "events": events}), stamps.last().map_or(0, |(number, _)| *number))
}

/// A POST of the body, or a GET without one.
pub(crate) async fn call(url: &SecretUrl, body: Option<Value>) -> Result<(), Failure> {
    // This reads the system's CAs from disk each time, so a new one needs no restart.
    let client = tokio::task::spawn_blocking(|| outbound::client(RootCertStore::empty()));
    let client = client.await.map_err(|error| error.to_string())??;
    let client = client.timeout(TIMEOUT).user_agent(format!("shoal/{VERSION}")).build().map_err(reason)?;
    let request = match body {
        Some(body) => client.post(&url.0).header(CONTENT_TYPE, "application/json").body(body.to_string()),
        None => client.get(&url.0),
    };
    let answer = request.send().await.map_err(reason)?;
    if answer.status().is_success() {
        return Ok(());
    }
    let retry_after = outbound::retry_after(&answer, MAX_RETRY_AFTER);
    Err(Failure { why: format!("the receiver answers {}", answer.status()), retry_after })
}

fn reason(error: reqwest::Error) -> String {
    if error.is_timeout() {
        return format!("the receiver does not answer within {} s", TIMEOUT.as_secs());
    }
    let host = error.url().and_then(Url::host_str).map(str::to_owned);
    let cause = root_cause(&error.without_url());
    // Errors of TLS name the host, and some services have their secret there.
    let cause = host.iter().fold(cause, |cause, host| cause.replace(host, "(its host)"));
    text::cut(format!("cannot reach the receiver: {cause}"), REASON_MAX_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bad_url_is_refused_and_not_repeated() {
        let long = format!("https://a.test/{}", "hidden".repeat(400));
        for bad in ["hidden", " ", "ftp://a.test/hidden", "https://a.test/hid\nden", "http://[hidden", &long] {
            assert!(!parse(Hook::Notify, bad).unwrap_err().to_string().contains("hid"), "{bad}");
        }
    }
}
