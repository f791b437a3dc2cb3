//! Decides which `auth` and `allow` a request has to pass, and checks them.
//!
//! A task may read a path more loosely than routes do, and so take `//Admin;x` for `/admin`. So a request also has to pass
//! the guard of each route that its loosest reading leads to.

use hyper::{
    HeaderMap, StatusCode,
    header::{AUTHORIZATION, HeaderName},
};
use shoal_common::route::{Guard, is_below};
use std::{net::IpAddr, sync::Arc};

use crate::{
    budget::Holder,
    head::{decoded, without_prefix},
    passwords::credentials,
    refusal::Refusal,
    shared::Shared,
    table::{Route, Site},
};

/// How many layers of percent-encoding are undone.
const DECODINGS: usize = 4;
/// Headers from which gunicorn, Symfony and others take the path, or a part to cut from it.
const PATH_HEADERS: [&str; 6] =
    ["script-name", "path-info", "x-script-name", "x-original-url", "x-original-uri", "x-rewrite-url"];

const UNCLEAR: Refusal = Refusal(StatusCode::BAD_REQUEST, "The path can be read in several ways.\n");
const NOT_ALLOWED: Refusal = Refusal(StatusCode::FORBIDDEN, "This route is not open to your address.\n");
const NO_FILE: Refusal =
    Refusal(StatusCode::SERVICE_UNAVAILABLE, "This host does not have the route's passwords yet.\n");

/// The path without all that some server ignores: case, escapes, repeated slashes, parameters, and dots and spaces at the end
/// of a segment. `None` if a segment could then mean `.` or `..`.
pub(crate) fn loosest(path: &str) -> Option<Vec<u8>> {
    let mut plain = path.as_bytes().to_vec();
    for _ in 0..DECODINGS {
        plain = decoded(&plain, |_| true).into_owned();
    }
    let mut loose = Vec::with_capacity(plain.len());
    for segment in plain.split(|b| matches!(b, b'/' | b'\\')) {
        let segment = segment.split(|b| matches!(b, b';' | b'?' | b'#' | 0)).next().unwrap_or_default().trim_ascii();
        match segment.iter().rposition(|b| !matches!(b, b'.' | b' ')) {
            Some(last) => loose.extend(b"/".iter().chain(&segment[..=last]).map(u8::to_ascii_lowercase)),
            None if matches!(segment, b"." | b"..") => return None,
            None => {}
        }
    }
    Some(loose)
}

/// The guards of a request whose route is `own`. A route below a guarded one is an exception to it, but only in its own
/// spelling.
pub(crate) fn of(site: &Site, own: &Route, path: &str) -> Result<Vec<Arc<Guard>>, Refusal> {
    // A parser of URLs takes what follows two slashes for a host.
    let has_host = |path: &str| matches!(path.as_bytes(), [_, b'/' | b'\\', ..]);
    let has_host = has_host(path) || (own.strips() && has_host(&without_prefix(path, &own.path)));
    let loose = loosest(path).filter(|_| !has_host).ok_or(UNCLEAR)?;
    let is_meant = |other: &&Route| {
        let prefix = loosest(&other.path).and_then(|prefix| String::from_utf8(prefix).ok()).unwrap_or_default();
        // Rails takes `/admin.json` for `/admin`.
        let is_at = loose.strip_prefix(prefix.as_bytes()).is_some_and(|rest| matches!(rest, [] | [b'/' | b'.', ..]));
        is_at && !is_below(own.path.as_bytes(), &other.path)
    };
    let others = site.routes.iter().filter(|other| !other.guards.is_empty()).filter(is_meant);
    Ok(others.chain([own]).flat_map(|route| &route.guards).cloned().collect())
}

/// Removes the password of another route of the site. A browser repeats it below that route, and after a login at `/admin`
/// without a slash even at `/` (RFC 7617 §2.2). Any other login may be the task's own, and passes.
pub(crate) fn hide_password_from(shared: &Shared, site: &Site, own: &Route, headers: &mut HeaderMap) {
    let Some((user, password)) = credentials(headers) else { return };
    let is_of = |other: &Route| {
        let is_above = is_below(own.path.as_bytes(), &other.path);
        other.guards.iter().flat_map(|guard| &guard.auth).any(|secret| match shared.files.users(secret) {
            Some(users) if is_above => users.has(&user),
            Some(users) => users.remembers(&user, &password),
            None => is_above,
        })
    };
    if site.routes.iter().any(is_of) {
        headers.remove(AUTHORIZATION);
    }
}

/// Checks all addresses before any password. Removes the password, which is not meant for the task.
pub(crate) async fn check(
    shared: &Shared,
    guards: &[Arc<Guard>],
    visitor: Option<IpAddr>,
    headers: &mut HeaderMap,
) -> Result<(), Refusal> {
    let allows = |guard: &Arc<Guard>| {
        guard.allowed.is_empty() || visitor.is_some_and(|ip| guard.allowed.iter().any(|net| net.contains(&ip)))
    };
    if !guards.iter().all(allows) {
        return Err(NOT_ALLOWED);
    }
    for secret in guards.iter().flat_map(|guard| &guard.auth) {
        let users = shared.files.users(secret).ok_or(NO_FILE)?;
        shared.passwords.check(&users, headers, Holder::of(visitor)).await?;
    }
    if guards.iter().any(|guard| guard.auth.is_some()) {
        headers.remove(AUTHORIZATION);
    }
    let names_path = |name: &&HeaderName| PATH_HEADERS.contains(&name.as_str().replace('_', "-").as_str());
    for name in Vec::from_iter(headers.keys().filter(names_path).cloned()) {
        headers.remove(name);
    }
    Ok(())
}
