//! Judges the head of a request, and rewrites heads for their next hop. The proxy and the task must agree on a request's
//! name, path and length, so whatever they could read differently is refused.

use hyper::{
    HeaderMap, Method, StatusCode,
    header::{
        CONNECTION, CONTENT_LENGTH, COOKIE, EXPECT, Entry, HOST, HeaderName, HeaderValue, TE, TRANSFER_ENCODING,
        UPGRADE,
    },
    http::request::Parts,
};
use shoal_common::route::{CHALLENGE_PATH, TRACE_HEADER};
use std::borrow::Cow;

use crate::refusal::Refusal;

pub(crate) static FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
static PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
static FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
pub(crate) static TRACE: HeaderName = HeaderName::from_static(TRACE_HEADER);
const TOKEN_MAX_BYTES: usize = 256;

const fn bad(why: &'static str) -> Refusal {
    Refusal(StatusCode::BAD_REQUEST, why)
}

/// Checks a request, and returns its authority: the name, perhaps with a port.
pub(crate) fn authority(head: &Parts) -> Result<HeaderValue, Refusal> {
    const UNCLEAR: Refusal = bad("The request needs exactly one host name.\n");
    if head.method == Method::CONNECT {
        return Err(Refusal(StatusCode::METHOD_NOT_ALLOWED, "This proxy opens no tunnels.\n"));
    }
    if !head.uri.path().starts_with('/') || has_dot_segment(head.uri.path()) {
        return Err(bad("The path must begin with a slash, and have no segment . or ..\n"));
    }
    let mut codings = head.headers.get_all(TRANSFER_ENCODING).iter();
    if codings
        .next()
        .is_some_and(|first| !first.as_bytes().eq_ignore_ascii_case(b"chunked") || codings.next().is_some())
    {
        return Err(Refusal(StatusCode::NOT_IMPLEMENTED, "The only transfer coding is chunked.\n"));
    }
    let mut hosts = head.headers.get_all(HOST).iter();
    let authority = match (head.uri.authority(), hosts.next(), hosts.next()) {
        (None, Some(host), None) => host.clone(),
        (Some(own), host, None)
            if host.is_none_or(|host| host.as_bytes().eq_ignore_ascii_case(own.as_str().as_bytes())) =>
        {
            HeaderValue::from_str(own.as_str()).map_err(|_| UNCLEAR)?
        }
        _ => return Err(UNCLEAR),
    };
    name(&authority).is_some().then_some(authority).ok_or(UNCLEAR)
}

/// The name of an authority as routes spell it. An IPv6 address stays as it is, and so matches no route.
pub(crate) fn name(authority: &HeaderValue) -> Option<Cow<'_, str>> {
    let text = authority.to_str().ok()?;
    if text.starts_with('[') {
        return Some(text.into());
    }
    let (name, port) = text.split_once(':').unwrap_or((text, ""));
    let is_plain = name.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'.' | b'_'));
    let name = name.strip_suffix('.').unwrap_or(name);
    let name =
        if name.bytes().any(|b| b.is_ascii_uppercase()) { name.to_ascii_lowercase().into() } else { Cow::from(name) };
    (is_plain && !name.is_empty() && port.len() <= 5 && port.bytes().all(|b| b.is_ascii_digit())).then_some(name)
}

/// Undoes the percent-encoding of the bytes that are `wanted`.
pub(crate) fn decoded(path: &[u8], wanted: impl Fn(u8) -> bool) -> Cow<'_, [u8]> {
    if !path.contains(&b'%') {
        return path.into();
    }
    let (mut rest, mut plain) = (path, Vec::with_capacity(path.len()));
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    while let Some((first, after)) = rest.split_first() {
        let escaped = match rest {
            [b'%', high, low, ..] => {
                digit(high).zip(digit(low)).and_then(|(high, low)| u8::try_from(high * 16 + low).ok())
            }
            _ => None,
        };
        let (byte, after) = escaped.filter(|byte| wanted(*byte)).map_or((*first, after), |byte| (byte, &after[2..]));
        plain.push(byte);
        rest = after;
    }
    plain.into()
}

/// Whether a server could take a part of the path for `.` or `..`. Some decode slashes, take a backslash for one, or cut a
/// segment at `;`.
fn has_dot_segment(path: &str) -> bool {
    let is_dots = |segment: &[u8]| matches!(segment.split(|b| *b == b';').next(), Some(b"." | b".."));
    decoded(path.as_bytes(), |_| true).split(|b| matches!(b, b'/' | b'\\')).any(is_dots)
}

/// The path as routes are compared with it. Escapes of unreserved characters mean those characters (RFC 3986 §2.3).
pub(crate) fn comparable(path: &str) -> Cow<'_, [u8]> {
    decoded(path.as_bytes(), |byte| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte))
}

/// A path and query without the segments of its route's path, however those are spelled.
pub(crate) fn without_prefix(target: &str, prefix: &str) -> String {
    let (path, query) = target.split_at(target.find('?').unwrap_or(target.len()));
    let rest = path.match_indices('/').nth(prefix.matches('/').count()).map_or("/", |(at, _)| &path[at..]);
    format!("{rest}{query}")
}

pub(crate) fn size(head: &Parts) -> usize {
    let target = head.uri.path_and_query().map_or(0, |it| it.as_str().len());
    target + head.headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum::<usize>()
}

/// The token of a CA's challenge. It is echoed, so it may only be base64url.
pub(crate) fn challenge(path: &str) -> Option<&str> {
    let is_token = |token: &&str| token.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_'));
    path.strip_prefix(CHALLENGE_PATH).filter(|token| (1..=TOKEN_MAX_BYTES).contains(&token.len())).filter(is_token)
}

pub(crate) fn tokens(headers: &HeaderMap, name: HeaderName) -> impl DoubleEndedIterator<Item = &[u8]> {
    headers.get_all(name).into_iter().flat_map(|value| value.as_bytes().split(|b| *b == b',')).map(<[u8]>::trim_ascii)
}

pub(crate) fn has_token(headers: &HeaderMap, name: HeaderName, token: &str) -> bool {
    tokens(headers, name).any(|given| given.eq_ignore_ascii_case(token.as_bytes()))
}

/// Whether a request asks for a WebSocket, or an answer grants one. No other upgrade passes: after `h2c`, for example, the
/// client could send the task requests that the proxy does not see.
pub(crate) fn is_websocket(headers: &HeaderMap) -> bool {
    has_token(headers, UPGRADE, "websocket") && has_token(headers, CONNECTION, "upgrade")
}

/// Whether the body of an answer is still encoded after hyper has read it. No client would learn of that.
pub(crate) fn has_unknown_coding(headers: &HeaderMap) -> bool {
    let is_known = |coding: &[u8]| coding.eq_ignore_ascii_case(b"chunked") || coding.eq_ignore_ascii_case(b"identity");
    !tokens(headers, TRANSFER_ENCODING).all(is_known)
}

pub(crate) fn ask_for_websocket(headers: &mut HeaderMap) {
    headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
}

/// Whether the last proxy before this one says that its client has used HTTPS.
pub(crate) fn claims_https(headers: &HeaderMap) -> bool {
    tokens(headers, PROTO.clone()).next_back().is_some_and(|scheme| scheme.eq_ignore_ascii_case(b"https"))
}

/// Removes the headers that concern one connection (RFC 9110 §7.6.1), and those that are `unwanted`.
pub(crate) fn strip(headers: &mut HeaderMap, unwanted: impl Fn(&str) -> bool) {
    if headers.contains_key(TRANSFER_ENCODING) {
        headers.remove(CONTENT_LENGTH);
    } else if let Entry::Occupied(mut lengths) = headers.entry(CONTENT_LENGTH)
        && lengths.iter().nth(1).is_some()
    {
        // hyper has refused lengths that differ, and clients of HTTP/2 refuse even equal ones.
        lengths.insert(lengths.get().clone());
    }
    let is_usual = |token: &&[u8]| token.eq_ignore_ascii_case(b"keep-alive") || token.eq_ignore_ascii_case(b"close");
    let listed = tokens(headers, CONNECTION).filter(|token| !is_usual(token)).flat_map(HeaderName::from_bytes);
    // A balancer may pass on its visitor's `Connection`, which must not remove what the balancer says about that visitor.
    let listed = listed.filter(|name| !speaks_for_a_proxy(name.as_str()));
    let is_of_hop = |name: &str| {
        matches!(name, "connection" | "keep-alive" | "proxy-connection" | "te" | "transfer-encoding" | "upgrade")
    };
    let named = headers.keys().filter(|name| is_of_hop(name.as_str()) || unwanted(name.as_str())).cloned();
    for name in listed.chain(named).collect::<Vec<_>>() {
        headers.remove(name);
    }
}

/// Whether a task could take this header for the word of a proxy. CGI and its heirs read `_` as `-`, and some also `.`.
fn speaks_for_a_proxy(name: &str) -> bool {
    let is = |wanted: &str| {
        name.bytes().zip(wanted.bytes()).all(|(b, wanted)| b == wanted || matches!((b, wanted), (b'_' | b'.', b'-')))
    };
    name == "forwarded" || (name.len() == 9 && is("x-real-ip")) || (name.len() >= 12 && is("x-forwarded-"))
}

/// The client of a request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sender<'a> {
    pub(crate) address: &'a HeaderValue,
    pub(crate) is_tls: bool,
    pub(crate) is_trusted: bool,
}

/// Turns a client's headers into those for the task, apart from `Host` and the length of the body.
pub(crate) fn for_task(headers: &mut HeaderMap, authority: &HeaderValue, sender: Sender<'_>) {
    let wants_trailers = has_token(headers, TE, "trailers");
    strip(headers, |name| {
        // A CGI program would take `Proxy` for its own setting. This proxy answers `Expect` itself.
        ["proxy", "proxy-authorization", EXPECT.as_str(), HOST.as_str(), TRACE_HEADER].contains(&name)
            || (speaks_for_a_proxy(name) && (!sender.is_trusted || name.contains(['_', '.'])))
    });
    if wants_trailers {
        headers.insert(TE, HeaderValue::from_static("trailers"));
    }
    // HTTP/2 may split the cookies, and HTTP/1.1 may not (RFC 9113 §8.2.3).
    join(headers, COOKIE, b"; ");
    headers.append(&FOR, sender.address.clone());
    if sender.is_trusted {
        join(headers, FOR.clone(), b", ");
    }
    headers.entry(&PROTO).or_insert(HeaderValue::from_static(if sender.is_tls { "https" } else { "http" }));
    headers.entry(&FORWARDED_HOST).or_insert_with(|| authority.clone());
}

fn join(headers: &mut HeaderMap, name: HeaderName, separator: &[u8]) {
    if headers.get_all(&name).iter().nth(1).is_some() {
        let values = Vec::from_iter(headers.get_all(&name).iter().map(HeaderValue::as_bytes)).join(separator);
        headers.extend(HeaderValue::from_bytes(&values).map(|joined| (Some(name), joined)));
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use hyper::Request;

    /// Reads a method, a target and headers, one to a line.
    pub(crate) fn head(text: &str) -> Option<Parts> {
        let mut lines = text.lines();
        let (method, target) = lines.next()?.split_once(' ')?;
        let headers = lines.filter_map(|line| line.split_once(": "));
        let request =
            headers.fold(Request::builder().method(method).uri(target), |all, (name, value)| all.header(name, value));
        Some(request.body(()).ok()?.into_parts().0)
    }

    pub(crate) const JUDGED: [(&str, Result<&str, u16>); 17] = [
        ("GET /a/.b/c../%2e%2e%2e?x=/../\nhost: Shop.Test.:443", Ok("shop.test")),
        ("GET https://shop.test/", Ok("shop.test")),
        ("POST /\nhost: a\ntransfer-encoding: Chunked", Ok("a")),
        ("GET /", Err(400)),
        ("GET /\nhost: a\nhost: a", Err(400)),
        ("GET http://a/\nhost: b", Err(400)),
        ("GET http://b@a/", Err(400)),
        ("GET /\nhost: a:1@b", Err(400)),
        ("GET /\nhost: a/b", Err(400)),
        ("GET /a/../b\nhost: a", Err(400)),
        ("GET /a/%2E%2e/b\nhost: a", Err(400)),
        ("GET /a%2f..%5cb\nhost: a", Err(400)),
        ("GET /a/..;x/b\nhost: a", Err(400)),
        ("GET /a/.\nhost: a", Err(400)),
        ("OPTIONS *\nhost: a", Err(400)),
        ("CONNECT a:443\nhost: a:443", Err(405)),
        ("POST /\nhost: a\ntransfer-encoding: gzip, chunked", Err(501)),
    ];

    #[test]
    fn what_could_be_read_in_two_ways_is_refused() {
        for (text, expected) in JUDGED {
            let judged = authority(&head(text).unwrap()).map(|it| name(&it).unwrap().into_owned());
            assert_eq!(judged.as_deref().map_err(|refusal| refusal.0.as_u16()), expected, "{text}");
        }
    }

    pub(crate) const FORGED: &str = "GET /\nhost: a\nconnection: x-forwarded-proto, x-hop\nx-hop: 1\nte: gzip, trailers\n\
        x-forwarded-for: 10.0.0.1\nx_forwarded_for: 10.0.0.2\nx.real_ip: 10.0.0.3\nforwarded: for=b\nx-forwarded-host: b\n\
        proxy: c\nupgrade: h2c\ncookie: a=1\ncookie: b=2\ncontent-length: 3\ntransfer-encoding: chunked";

    #[test]
    fn only_a_trusted_sender_speaks_for_others() {
        let passed = |is_trusted| {
            let (mut head, address) = (head(FORGED).unwrap(), HeaderValue::from_static("192.0.2.1"));
            let authority = authority(&head).unwrap();
            for_task(&mut head.headers, &authority, Sender { address: &address, is_tls: true, is_trusted });
            let mut lines =
                Vec::from_iter(head.headers.iter().map(|(name, value)| format!("{name}: {}", value.to_str().unwrap())));
            lines.sort();
            lines.join("|")
        };
        assert_eq!(
            passed(false),
            "cookie: a=1; b=2|te: trailers|x-forwarded-for: 192.0.2.1|x-forwarded-host: a|x-forwarded-proto: https"
        );
        assert_eq!(
            passed(true),
            "cookie: a=1; b=2|forwarded: for=b|te: trailers|x-forwarded-for: 10.0.0.1, 192.0.2.1|x-forwarded-host: b|\
             x-forwarded-proto: https"
        );
    }

    #[test]
    fn a_prefix_is_stripped_in_any_spelling() {
        let stripped = ["/a/b", "/a/b/", "/a/b?x=/y", "/%61/b/c%2F?x"].map(|target| without_prefix(target, "/a/b"));
        assert_eq!(stripped, ["/", "/", "/?x=/y", "/c%2F?x"]);
    }

    #[test]
    fn only_base64url_is_a_token() {
        let tokens =
            ["aZ0-_", "", "a/b", "a.b", "%3cb"].map(|token| challenge(&format!("{CHALLENGE_PATH}{token}")).is_some());
        assert_eq!(tokens, [true, false, false, false, false]);
    }
}
