//! Why a pull failed, in words for the user: what happened, and what to do about it.
//!
//! These messages end up in task states, which many users can read. Much of their text comes from servers. So each is
//! cut to a limit, and has neither control characters nor the query of a URL, which may be a signature.

use hyper_util::client::legacy::connect::{HttpConnector, proxy::Tunnel};
use reqwest::{StatusCode, Url};
use rustls::{AlertDescription, CertificateError};
use serde::Deserialize;
use shoal_common::{chain, text::cut};
use std::{error::Error as StdError, fmt, io};

/// The limits of one reason, and of a server's own text within it.
const REASON_MAX_BYTES: usize = 1000;
const QUOTE_MAX_BYTES: usize = 300;

/// The shortest value in a URL's query that is hidden as a secret. Hiding shorter ones would also hide ordinary words.
const SECRET_MIN_BYTES: usize = 8;

#[derive(Debug, Clone)]
pub(crate) struct Failure {
    pub(super) kind: Kind,
    /// The HTTP status of the answer, if there was one.
    pub(crate) status: Option<StatusCode>,
    reason: String,
    remedy: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// The same request would fail again.
    Permanent,
    /// The server is overloaded, or the connection broke.
    Transient,
    /// The name is unknown, nothing listens, or nothing answers in time.
    Unreachable,
    /// The server wants a pause that is too long to wait for.
    Postponed,
}

impl Failure {
    pub(super) fn new(kind: Kind, reason: impl AsRef<str>) -> Self {
        Self { kind, status: None, reason: cut(safe(reason.as_ref()), REASON_MAX_BYTES), remedy: None }
    }

    pub(crate) fn permanent(reason: impl AsRef<str>) -> Self {
        Self::new(Kind::Permanent, reason)
    }

    pub(crate) fn transient(reason: impl AsRef<str>) -> Self {
        Self::new(Kind::Transient, reason)
    }

    pub(crate) fn advise(self, remedy: impl Into<String>) -> Self {
        Self { remedy: Some(remedy.into()), ..self }
    }

    /// Whether a later pull may succeed without any change by the user.
    pub(crate) fn is_transient(&self) -> bool {
        self.kind != Kind::Permanent
    }

    /// Appends the failure of a mirror that was asked before.
    pub(super) fn after_mirror(self, mirror: &Failure) -> Self {
        Self { reason: cut(format!("{} (mirror: {mirror})", self.reason), 2 * REASON_MAX_BYTES), ..self }
    }

    /// Describes an error status with which `server` answered a request for `url`.
    pub(super) fn refused(server: &str, url: &Url, status: StatusCode, body: &[u8]) -> Self {
        let mut words = explanation(body);
        for (name, value) in url.query().unwrap_or_default().split('&').filter_map(|pair| pair.split_once('=')) {
            if value.len() >= SECRET_MIN_BYTES && !matches!(name, "ns" | "scope" | "service") {
                words = words.replace(value, "…");
            }
        }
        let reason = match cut(safe(&words), QUOTE_MAX_BYTES) {
            words if words.is_empty() => format!("{server} answers {status}"),
            words => format!("{server} answers {status}: {words}"),
        };
        let passes = matches!(status.as_u16(), 408 | 429 | 500 | 502..=504 | 520..=524);
        Self { status: Some(status), ..Self::new(if passes { Kind::Transient } else { Kind::Permanent }, reason) }
    }

    /// Describes a request to `server` that got no answer. `registry` is the name under which its settings are kept.
    pub(super) fn unanswered(server: &str, registry: &str, proxy: Option<&str>, error: reqwest::Error) -> Self {
        let error = error.without_url();
        let way = proxy.map(|proxy| format!(" through the proxy {proxy}")).unwrap_or_default();
        if let Some((what, remedy)) = cause(&error).and_then(|tls| of_tls(tls, registry)) {
            return Self::permanent(format!("{server}{way} {what}")).advise(remedy);
        }
        // The first cause of a failed connect only says "client error (Connect)".
        let cause = error.source().map(|first| first.source().filter(|_| error.is_connect()).unwrap_or(first));
        let (kind, cause) = (kind_of(&error), cause.map_or_else(|| error.to_string(), chain));
        if !error.is_connect() {
            return Self::new(kind, format!("the connection to {server}{way} broke: {cause}"));
        }
        let remedy = match proxy {
            Some(_) => "check the proxy, or add the registry to NO_PROXY in the daemon's environment",
            None => {
                "check the name and the network, set HTTPS_PROXY for the daemon if this host needs a proxy, or bring \
                 the image with shoal image load"
            }
        };
        Self::new(kind, format!("cannot connect to {server}{way}: {cause}")).advise(remedy)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reason)?;
        self.remedy.iter().try_for_each(|remedy| write!(f, "; {remedy}"))
    }
}

impl From<crate::Error> for Failure {
    fn from(error: crate::Error) -> Self {
        Self::permanent(chain(&error))
    }
}

/// Classifies a request that got no answer.
fn kind_of(error: &reqwest::Error) -> Kind {
    use io::ErrorKind::{AddrNotAvailable, ConnectionRefused, HostUnreachable, NetworkDown, NetworkUnreachable};
    // hyper-util does not export this type by name.
    type TunnelError = <Tunnel<HttpConnector> as tower::Service<hyper::Uri>>::Error;
    if matches!(cause::<TunnelError>(error), Some(TunnelError::ProxyAuthRequired)) {
        return Kind::Permanent;
    }
    let os = cause::<io::Error>(error).filter(|_| error.is_connect()).map(io::Error::kind);
    let has_no_path =
        matches!(os, Some(AddrNotAvailable | ConnectionRefused | HostUnreachable | NetworkDown | NetworkUnreachable));
    if has_no_path || error.is_timeout() || error.is_dns() { Kind::Unreachable } else { Kind::Transient }
}

/// Finds the first error of a type in the chain of causes.
fn cause<'a, T: StdError + 'static>(error: &'a (dyn StdError + 'static)) -> Option<&'a T> {
    // `io::Error::source` skips the error that it wraps, so `get_ref` is used for that step.
    let below = |error: &&'a (dyn StdError + 'static)| match error.downcast_ref::<io::Error>() {
        Some(io) => io.get_ref().map(|inner| inner as &(dyn StdError + 'static)),
        None => (*error).source(),
    };
    std::iter::successors(Some(error), below).find_map(|error| error.downcast_ref())
}

/// Describes a TLS error and its remedy. Returns `None` for errors that may be transient.
fn of_tls(error: &rustls::Error, registry: &str) -> Option<(String, String)> {
    use AlertDescription as Alert;
    use CertificateError as Certificate;
    let set = format!("shoal registry set {registry}");
    Some(match error {
        rustls::Error::InvalidMessage(rustls::InvalidMessage::InvalidContentType) => {
            ("does not speak TLS".to_owned(), format!("if it speaks plain HTTP, allow that with {set} --http"))
        }
        rustls::Error::InvalidCertificate(
            why @ (Certificate::NotValidForName | Certificate::NotValidForNameContext { .. }),
        ) => (
            format!("has a certificate for another name: {why}"),
            "use a name that the certificate has, or add this one to its subjectAltName".to_owned(),
        ),
        rustls::Error::InvalidCertificate(
            Certificate::Expired
            | Certificate::ExpiredContext { .. }
            | Certificate::NotValidYet
            | Certificate::NotValidYetContext { .. },
        ) => (
            "has a certificate that has expired or is not valid yet".to_owned(),
            "renew the certificate, or correct this host's clock".to_owned(),
        ),
        rustls::Error::InvalidCertificate(why) => (
            match why {
                Certificate::UnknownIssuer => "has a certificate that this host does not trust".to_owned(),
                why => format!("has a certificate that this host does not trust ({why})"),
            },
            format!("trust it or its CA with {set} --ca FILE; public CAs come with the package ca-certificates"),
        ),
        rustls::Error::AlertReceived(
            alert @ (Alert::CertificateRequired
            | Alert::BadCertificate
            | Alert::CertificateExpired
            | Alert::CertificateRevoked
            | Alert::CertificateUnknown
            | Alert::UnknownCA
            | Alert::HandshakeFailure),
        ) => (
            format!("refuses the TLS handshake ({alert:?})"),
            format!("give a client certificate that it accepts with {set} --cert FILE --key FILE"),
        ),
        _ => return None,
    })
}

/// Extracts the message from the body of an error: a registry's JSON, a web page, an object store's XML, or plain text.
fn explanation(body: &[u8]) -> String {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct ErrorBody {
        errors: Vec<ErrorBody>,
        code: String,
        #[serde(alias = "details")]
        message: String,
    }
    if let Ok(said) = serde_json::from_slice::<ErrorBody>(body) {
        let ErrorBody { code, message, .. } = said.errors.first().unwrap_or(&said);
        return format!("{code} {message}");
    }
    let text = String::from_utf8_lossy(body);
    if !text.trim_start().starts_with('<') {
        return text.into_owned();
    }
    // The other elements of an object store's XML repeat the signed request.
    let inside = |tag| text.split_once(tag).and_then(|(_, rest)| rest.split('<').next());
    inside("<Code>").or_else(|| inside("<title>")).unwrap_or_default().to_owned()
}

/// Reduces a text to one line, without control characters and without the queries of URLs.
fn safe(text: &str) -> String {
    // The characters in these ranges change the direction of text.
    let parts =
        |c: char| c.is_whitespace() || c.is_control() || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let words = text.split(parts).filter(|word| !word.is_empty()).map(|word| match word.split_once('?') {
        Some((before, query)) if query.contains('=') => before,
        Some(_) | None => word,
    });
    words.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_servers_reason_is_kept_as_one_safe_line() {
        let url = "https://cdn.example.com/b?Signature=0123456789abcdef".parse().unwrap();
        for (body, shown) in [
            (r#"{"errors":[{"code":"DENIED","message":"no access","detail":null}]}"#, ": DENIED no access"),
            (r#"{"details":"incorrect username or password"}"#, ": incorrect username or password"),
            ("You have reached\r\nyour \x1b[31mlimit. Why?\n", ": You have reached your [31mlimit. Why?"),
            ("cannot serve /b?Expires=1&Key=2 today", ": cannot serve /b today"),
            ("bad signature 0123456789abcdef", ": bad signature …"),
            ("<Error><Code>AccessDenied</Code><StringToSign>secret</StringToSign></Error>", ": AccessDenied"),
            ("<html><head><title>No required SSL certificate</title></head>", ": No required SSL certificate"),
            ("", ""),
        ] {
            let failure = Failure::refused("cdn", &url, StatusCode::FORBIDDEN, body.as_bytes());
            assert_eq!(failure.to_string(), format!("cdn answers 403 Forbidden{shown}"));
        }
        let long = Failure::refused("cdn", &url, StatusCode::FORBIDDEN, "word ".repeat(3000).as_bytes());
        assert!(long.to_string().len() < 2 * QUOTE_MAX_BYTES);
    }
}
