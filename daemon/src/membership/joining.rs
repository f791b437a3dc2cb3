//! Keeps the key of an unanswered join on disk. If the answer was lost, a second attempt with the same key gets the
//! node that the first one created. A new key would leave behind a node without a host.

use anyhow::Context;
use serde::{Deserialize, Serialize};
use shoal_manager::ca;
use shoal_proto::pb;
use shoal_rt::{JoinToken, durable, token::CaDigest};
use std::{net::SocketAddr, path::Path};

#[derive(Serialize, Deserialize)]
struct Joining {
    /// A digest of the token's cluster and role. A new token for both continues the join.
    token: String,
    /// A copy of the disk has this file too, but another address. `None` in the files of earlier releases.
    #[serde(default)]
    address: Option<SocketAddr>,
    /// The private key, as PKCS #8 in DER.
    key: Vec<u8>,
}

/// Returns the key and its signing request (DER). Both are on disk when this returns. `role` is the token's, as a manager has named it.
pub(crate) fn key(
    path: &Path,
    token: &JoinToken,
    role: pb::Role,
    address: SocketAddr,
) -> anyhow::Result<(Vec<u8>, Vec<u8>)> {
    let purpose = format!("{} {}", token.ca, role.as_str_name());
    let token = CaDigest::of(purpose.as_bytes()).to_string();
    // A file that cannot be parsed is replaced.
    let kept = durable::read(path)?.and_then(|bytes| serde_json::from_slice::<Joining>(&bytes).ok());
    if let Some(kept) = kept.filter(|kept| kept.token == token && kept.address == Some(address))
        && let Ok(request) = ca::signing_request_of(&kept.key)
    {
        return Ok((kept.key, request));
    }
    let (key, request) = ca::signing_request()?;
    let joining = Joining { token, address: Some(address), key: key.clone() };
    durable::replace(path, &serde_json::to_vec(&joining)?).context("cannot store the key of this host")?;
    Ok((key, request))
}

/// Deletes the key once the join has been answered.
pub(crate) fn forget(path: &Path) {
    if let Err(error) = durable::remove(path) {
        tracing::warn!(%error, "cannot remove the temporary key of a completed join");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_join_that_is_tried_again_has_the_same_key() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("joining.json");
        let token = |secret: &str| JoinToken { ca: CaDigest::of(b"ca"), secret: secret.to_owned() };
        let (key, request) = key_of(&path, &token("worker"));
        let (again, request_again) = key_of(&path, &token("worker"));
        assert_eq!(again, key);
        let public = |request: &[u8]| ca::public_key_sha256(request).unwrap();
        assert_eq!(public(&request_again), public(&request));
        let of_a_copy =
            super::key(&path, &token("worker"), pb::Role::Unspecified, "192.0.2.2:2377".parse().unwrap()).unwrap();
        assert_ne!(of_a_copy.0, key);
        // Another token asks for another role.
        assert_ne!(key_of(&path, &token("manager")).0, key);
        let (key, _) = key_of(&path, &token("worker"));
        std::fs::write(&path, "{").unwrap();
        assert_ne!(key_of(&path, &token("worker")).0, key);
        forget(&path);
        assert!(!path.exists());
    }

    #[test]
    fn a_new_token_continues_the_join_for_the_same_cluster_and_role() {
        let dir = tempfile::tempdir().unwrap();
        let key = |ca: &[u8], secret: &str, role| {
            let token = JoinToken { ca: CaDigest::of(ca), secret: secret.to_owned() };
            super::key(&dir.path().join("joining.json"), &token, role, "192.0.2.1:2377".parse().unwrap()).unwrap().0
        };
        let first = key(b"ca", "at noon", pb::Role::Worker);
        assert_eq!(key(b"ca", "an hour later", pb::Role::Worker), first);
        let of_manager = key(b"ca", "of managers", pb::Role::Manager);
        assert_ne!(of_manager, first);
        assert_ne!(key(b"other", "of managers", pb::Role::Manager), of_manager);
    }

    fn key_of(path: &Path, token: &JoinToken) -> (Vec<u8>, Vec<u8>) {
        super::key(path, token, pb::Role::Unspecified, "192.0.2.1:2377".parse().unwrap()).unwrap()
    }
}
