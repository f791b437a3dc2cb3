//! `user …` and `token …`. Keys are created here, and the managers get only their digests.

use serde::Serialize;
use shoal_client::{Client, request_id};
use shoal_common::user::{Grant, KeyDigest, KeyKind};
use shoal_docker::text::rfc3339;
use shoal_flags::args::{
    Listing,
    user::{Invite, Token, User},
};
use shoal_proto::pb;
use shoal_rt::{PemKey, UserKey, peer::MANAGER_NAME, token::CaDigest};
use std::{
    fs,
    io::Write as _,
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _},
    path::Path,
    time::Duration,
};

use super::{each, show};
use crate::{
    failure::{Exit, Failure},
    out,
};

/// A key's id is this many digits of its digest.
const ID_DIGITS: usize = 12;

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct UserRow {
    name: String,
    grants: Vec<String>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct KeyRow {
    #[serde(rename = "ID")]
    id: String,
    user: String,
    kind: String,
    created_at: String,
    /// This is empty if the key never expires.
    expires_at: String,
}

pub(super) async fn run(client: &Client, verb: &User) -> Result<(), Failure> {
    let texts = |grants: &[Grant]| grants.iter().map(ToString::to_string).collect();
    match verb {
        User::Create(a) => {
            let name = a.invite.user.clone();
            KeyKind::check_life(a.invite.ttl)?;
            let request =
                pb::CreateUserRequest { name: name.clone(), grants: texts(&a.grant), request_id: request_id() };
            client.users().create_user(request).await?;
            if a.no_invitation { out::line(name) } else { invite(client, &a.invite).await }
        }
        User::Invite(a) => invite(client, a).await,
        User::Update(a) => {
            let (name, grants_add, grants_remove) = (a.user.clone(), texts(&a.grant_add), texts(&a.grant_rm));
            client
                .users()
                .update_user(pb::UpdateUserRequest { name, grants_add, grants_remove, request_id: request_id() })
                .await?;
            out::line(&a.user)
        }
        User::Ls(listing) => {
            let rows = users(client).await?.into_iter().map(|user| UserRow { name: user.name, grants: user.grants });
            let rows: Vec<UserRow> = rows.collect();
            list(listing, &["NAME", "GRANTS"], &rows, |row| vec![row.name.clone(), row.grants.join(" ")])
        }
        User::Rm { users } => {
            each(users, |name| async move {
                client
                    .users()
                    .remove_user(pb::RemoveUserRequest { name: name.clone(), request_id: request_id() })
                    .await?;
                Ok(name)
            })
            .await
        }
        User::Whoami(a) => {
            let caller = client.users().get_caller(pb::GetCallerRequest {}).await?.into_inner();
            let row = UserRow { name: caller.name, grants: caller.grants };
            show::one(a.format.as_ref(), &row, || out::row(format!("{}: {}", row.name, row.grants.join(" "))))
        }
    }
}

pub(super) async fn token(client: &Client, verb: &Token) -> Result<(), Failure> {
    match verb {
        Token::Create { user, ttl, pem: Some(directory) } => write_pem(client, user, *ttl, directory).await,
        Token::Create { user, ttl, pem: None } => {
            let (key, endpoints) = add_key(client, user, KeyKind::Token, *ttl).await?;
            let first = endpoints.first().map_or("", String::as_str);
            out::note(format!("This is shown only once. Put it into SHOAL_TOKEN, and set SHOAL_HOST={first}"));
            out::line(key.to_string())
        }
        Token::Ls(listing) => {
            let rows = users(client).await?.into_iter().flat_map(|pb::User { name, keys, .. }| {
                keys.into_iter().map(move |key| KeyRow {
                    id: key.digest.chars().take(ID_DIGITS).collect(),
                    user: name.clone(),
                    kind: key.kind,
                    created_at: rfc3339(key.created_ms),
                    expires_at: if key.expires_ms == 0 { String::new() } else { rfc3339(key.expires_ms) },
                })
            });
            list(listing, &["ID", "USER", "KIND", "CREATED", "EXPIRES"], &rows.collect::<Vec<_>>(), |row| {
                [&row.id, &row.user, &row.kind, &row.created_at, &row.expires_at].map(String::clone).into()
            })
        }
        Token::Rm { ids } => {
            each(ids, |typed| async move {
                // The token itself is accepted too, because a user who finds a leaked token may not know its id.
                let digest = typed.parse::<UserKey>().map_or(typed, |key| key.digest().to_string());
                client
                    .users()
                    .remove_key(pb::RemoveKeyRequest { digest: digest.clone(), request_id: request_id() })
                    .await?;
                Ok(digest.chars().take(ID_DIGITS).collect())
            })
            .await
        }
    }
}

async fn users(client: &Client) -> Result<Vec<pb::User>, Failure> {
    let mut users = client.users().list_users(pb::ListUsersRequest::default()).await?.into_inner().users;
    users.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(users)
}

/// `--quiet` prints the first column.
fn list<R: Serialize>(
    listing: &Listing,
    header: &[&str],
    rows: &[R],
    cells: impl Fn(&R) -> Vec<String>,
) -> Result<(), Failure> {
    if listing.quiet {
        return rows.iter().try_for_each(|row| out::line(&cells(row)[0]));
    }
    show::rows(listing.format.as_ref(), "ID", rows, || out::table(header, rows.iter().map(&cells).collect()))
}

async fn invite(client: &Client, a: &Invite) -> Result<(), Failure> {
    let (key, endpoints) = add_key(client, &a.user, KeyKind::Invitation, a.ttl).await?;
    let (user, ttl) = (&a.user, shoal_common::text::duration(a.ttl));
    out::note(format!("This invitation works once, within {ttl}. Have {user} run:"));
    out::note(format!("    shoal context create NAME {} --invitation INVITATION", endpoints.join(" ")));
    out::note("    shoal context use NAME");
    out::line(key.to_string())
}

/// Returns the new key, and the endpoints of the managers.
async fn add_key(
    client: &Client,
    user: &str,
    kind: KeyKind,
    life: Duration,
) -> Result<(UserKey, Vec<String>), Failure> {
    // The CA's digest is a placeholder until the managers' answer brings the real one.
    let mut key = UserKey::generate(kind, CaDigest([0; 32]));
    let reply = register(client, user, key.digest(), kind, life).await?;
    key.ca = CaDigest(
        reply
            .ca_sha256
            .try_into()
            .map_err(|_| Failure::new(Exit::General, "the manager's answer lacks the digest of its CA"))?,
    );
    Ok((key, reply.managers.iter().map(|address| format!("tls://{address}")).collect()))
}

async fn register(
    client: &Client,
    user: &str,
    digest: KeyDigest,
    kind: KeyKind,
    life: Duration,
) -> Result<pb::AddKeyReply, Failure> {
    let request = pb::AddKeyRequest {
        user: user.to_owned(),
        digest: digest.to_string(),
        invitation: kind == KeyKind::Invitation,
        life_ms: u64::try_from(life.as_millis()).unwrap_or(u64::MAX),
        request_id: request_id(),
    };
    Ok(client.users().add_key(request).await?.into_inner())
}

/// Creates a token as three files, and prints its id. It replaces no file, because Docker's own keys have the same names.
async fn write_pem(client: &Client, user: &str, life: Duration, directory: &Path) -> Result<(), Failure> {
    let paths = ["ca.pem", "cert.pem", "key.pem"].map(|name| directory.join(name));
    if let Some(taken) = paths.iter().find(|path| path.symlink_metadata().is_ok()) {
        return Err(Failure::usage(format!("pem: {} exists; name another directory", taken.display())));
    }
    let key = PemKey::generate()?;
    let reply = register(client, user, key.digest, KeyKind::Token, life).await?;
    let write = || {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        paths.iter().zip([&reply.ca_pem, &key.certificate, &key.private]).try_for_each(|(path, text)| {
            fs::File::options().write(true).create_new(true).mode(0o600).open(path)?.write_all(text.as_bytes())
        })
    };
    let digest = key.digest.to_string();
    if let Err(error) = write() {
        // Nobody could use the key, so it does no harm if this fails.
        let _ = client.users().remove_key(pb::RemoveKeyRequest { digest, request_id: request_id() }).await;
        return Err(Failure::new(
            Exit::General,
            format!("cannot write the files into {}: {error}", directory.display()),
        ));
    }
    out::note(format!("Connect to {}, with the server name {MANAGER_NAME}", reply.managers.join(" or ")));
    out::line(&digest[..ID_DIGITS])
}
