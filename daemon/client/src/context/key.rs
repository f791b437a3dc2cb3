//! The key with which a command calls `tls://` endpoints.

use shoal_common::{chain, user::KeyKind};
use shoal_proto::pb;
use shoal_rt::{UserKey, durable, token::CaDigest};
use std::path::{Path, PathBuf};

use super::{Error, store};
use crate::{
    endpoint::{Attendance, Endpoint},
    request_id,
};

const FILE: &str = "key";

#[derive(Debug, Clone, Default)]
pub struct Key {
    pub(super) key: Option<UserKey>,
    /// The file that stores the key. A token has none.
    file: Option<PathBuf>,
}

impl Key {
    pub fn token(token: Option<UserKey>) -> Self {
        Self { key: token, file: None }
    }

    /// Reads the key of the context in `directory`, if it has one.
    pub fn stored(directory: &Path) -> Result<Option<Self>, store::Error> {
        let file = directory.join(FILE);
        let key = store::read(&file)?.map(|text| text.parse().map_err(store::failed("read", &file))).transpose()?;
        Ok(key.map(|key| Self { key: Some(key), file: Some(file) }))
    }

    /// Exchanges an invitation for a key in `directory`.
    ///
    /// The key is stored before it is sent to the managers. So if their answer is lost, repeating the command succeeds,
    /// although the invitation has been used.
    pub async fn accept(
        directory: &Path,
        invitation: &UserKey,
        endpoints: &[Endpoint],
        attendance: Attendance,
    ) -> Result<Self, Error> {
        let kept = Self::stored(directory)?.and_then(|kept| kept.key).filter(|kept| kept.ca == invitation.ca);
        let key = kept.unwrap_or_else(|| UserKey::generate(KeyKind::Certificate, invitation.ca));
        let new = Self { key: Some(key.clone()), file: Some(directory.join(FILE)) };
        store::create_private(directory)?;
        new.store(&key)?;
        let mut last = Error::NoTls;
        for endpoint in endpoints.iter().filter(|endpoint| matches!(endpoint, Endpoint::Tls(_))) {
            let accepted = async {
                let client = endpoint.dial(attendance, Some(invitation)).await?;
                let request =
                    pb::AcceptInvitationRequest { digest: key.digest().to_string(), request_id: request_id() };
                client.users().accept_invitation(request).await.map_err(|status| Error::answered(endpoint, &status))
            };
            match accepted.await {
                Ok(_) => return Ok(new),
                Err(refused @ Error::Refused(_)) => {
                    return super::manager(endpoint, None, attendance, &new).await.map(|_| new).map_err(|_| refused);
                }
                Err(why) => last = why,
            }
        }
        Err(last)
    }

    /// Pins the cluster's present CA. After a rotation, the earlier CA is no longer trusted, because its private key
    /// may have leaked.
    pub(super) fn follow(&self, ca: &[u8], attendance: Attendance) {
        let (Some(mut key), Ok(ca)) = (self.key.clone(), ca.try_into().map(CaDigest)) else { return };
        if std::mem::replace(&mut key.ca, ca) != ca
            && let Err(error) = self.store(&key)
        {
            attendance.note(&format!("warning: the cluster has a new CA, but: {}", chain(&error)));
        }
    }

    fn store(&self, key: &UserKey) -> Result<(), store::Error> {
        let Some(file) = &self.file else { return Ok(()) };
        durable::replace(file, format!("{key}\n").as_bytes()).map_err(store::failed("write", file))
    }
}
