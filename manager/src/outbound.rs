//! What all HTTP requests to servers outside the cluster share.

use reqwest::{Client, ClientBuilder, Response, header::RETRY_AFTER, redirect::Policy};
use rustls::{ClientConfig, RootCertStore};
use std::time::{Duration, SystemTime};

/// Trusts the system's CAs and `roots`. It obeys `HTTPS_PROXY` and `NO_PROXY`, and follows no redirect.
pub(crate) fn client(mut roots: RootCertStore) -> Result<ClientBuilder, String> {
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    let tls = ClientConfig::builder_with_provider(shoal_rt::tls::provider()).with_safe_default_protocol_versions();
    let tls = tls.map_err(|error| error.to_string())?.with_root_certificates(roots).with_no_client_auth();
    Ok(Client::builder().tls_backend_preconfigured(tls).redirect(Policy::none()))
}

/// The pause that the server asks for, up to `longest`.
pub(crate) fn retry_after(answer: &Response, longest: Duration) -> Option<Duration> {
    pause(answer.headers().get(RETRY_AFTER)?.to_str().ok()?, longest)
}

/// Reads seconds, or a date (RFC 9110 §10.2.3).
fn pause(text: &str, longest: Duration) -> Option<Duration> {
    let until_date = || httpdate::parse_http_date(text).ok()?.duration_since(SystemTime::now()).ok();
    Some(text.trim().parse().ok().map(Duration::from_secs).or_else(until_date)?.min(longest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_demanded_pause_has_a_limit() {
        let texts =
            ["120", "18446744073709551615", "Fri, 31 Dec 9999 23:59:59 GMT", "Fri, 31 Dec 1999 23:59:59 GMT", "-1"];
        let seconds = texts.map(|text| pause(text, Duration::from_secs(600)).map(|pause| pause.as_secs()));
        assert_eq!(seconds, [Some(120), Some(600), Some(600), None, None]);
    }
}
