//! Registries.

use data_encoding::{BASE64, BASE64URL_NOPAD};
use serde_json::Value;
use shoal_common::Platform;
use shoal_proto::pb;

use super::objects::{self, Descriptor, Distribution};

/// `None` for an image without a digest.
pub fn distribution(pinned: &pb::PinImageReply) -> Option<Distribution> {
    let (_, digest) = pinned.reference.split_once('@')?;
    let platforms = pinned.platforms.iter().filter_map(|platform| platform.parse::<Platform>().ok());
    let shown = |it: Platform| objects::Platform { os: it.os().to_owned(), architecture: it.architecture().to_owned() };
    Some(Distribution {
        descriptor: Descriptor { digest: digest.to_owned() },
        platforms: platforms.map(shown).collect(),
    })
}

/// The login in the header `X-Registry-Auth`. Clients also send the header without one.
pub fn login_of_header(header: &[u8]) -> Option<pb::ClientLogin> {
    // Some clients use the standard alphabet.
    let url_safe = |letter: &u8| match letter {
        b'=' => None,
        b'+' => Some(b'-'),
        b'/' => Some(b'_'),
        other => Some(*other),
    };
    let json = BASE64URL_NOPAD.decode(&Vec::from_iter(header.iter().filter_map(url_safe))).ok()?;
    login(&json).map(|(login, _)| login)
}

/// The login in Docker's `AuthConfig`, and the address of its registry, which may be empty.
pub fn login(json: &[u8]) -> Option<(pb::ClientLogin, String)> {
    let Ok(Value::Object(fields)) = serde_json::from_slice(json) else { return None };
    let text = |name: &str| {
        let found = fields.iter().find(|(key, _)| key.eq_ignore_ascii_case(name));
        found.and_then(|(_, value)| value.as_str()).filter(|text| !text.is_empty())
    };
    let joined = text("auth").and_then(|auth| String::from_utf8(BASE64.decode(auth.as_bytes()).ok()?).ok());
    let token = text("identitytoken").map(|token| ("<token>", token));
    let pair = token.or(text("username").zip(text("password"))).or(joined.as_deref().and_then(|it| it.split_once(':')));
    let (username, password) = pair?;
    let login = pb::ClientLogin { username: username.to_owned(), password: password.to_owned() };
    Some((login, text("serveraddress").unwrap_or_default().to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_has_a_password_a_token_or_no_login() {
        let of = |json: &str| {
            login_of_header(BASE64.encode(json.as_bytes()).as_bytes()).map(|it| [it.username, it.password])
        };
        assert_eq!(of(r#"{"Username": "me", "password": "p???>"}"#).unwrap(), ["me", "p???>"]);
        assert_eq!(of(r#"{"auth": "bWU6cDp3"}"#).unwrap(), ["me", "p:w"]);
        assert_eq!(of(r#"{"username": "0", "identitytoken": "t"}"#).unwrap(), ["<token>", "t"]);
        for none in ["{}", "null", r#"{"username": "me", "password": ""}"#] {
            assert_eq!(of(none), None);
        }
    }
}
