//! Registries.

use data_encoding::BASE64URL_NOPAD;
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

/// Whether the header `X-Registry-Auth` has a password or a token. Clients also send it without one.
pub fn is_login(header: &[u8]) -> bool {
    let unpadded: Vec<u8> = header.iter().copied().filter(|letter| *letter != b'=').collect();
    let fields = BASE64URL_NOPAD.decode(&unpadded).ok().and_then(|json| serde_json::from_slice(&json).ok());
    let Some(Value::Object(fields)) = fields else { return false };
    let secrets = ["password", "auth", "identitytoken", "registrytoken"];
    fields
        .iter()
        .any(|(key, value)| secrets.contains(&&*key.to_lowercase()) && value.as_str().is_some_and(|it| !it.is_empty()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_without_a_secret_is_no_login() {
        for (json, is_it) in [(r#"{"username":"a","Password":"b"}"#, true), (r#"{"password":""}"#, false), ("", false)]
        {
            assert_eq!(is_login(data_encoding::BASE64URL.encode(json.as_bytes()).as_bytes()), is_it, "{json}");
        }
    }
}
