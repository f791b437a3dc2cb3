//! The `Users` service: users, their keys, and the audit.

use shoal_common::{
    Invalid, Timestamp,
    user::{Grant, KeyDigest, KeyKind, Principal},
};
use shoal_proto::{
    Call, MAX_MESSAGE_BYTES,
    pb::{self, users_server},
};
use shoal_rt::{Boxed, Peer, clock};
use shoal_state::{Command, Record, Rejection, State, User, UserChange};
use std::{
    collections::{BTreeSet, VecDeque},
    path::PathBuf,
    time::Duration,
};
use tonic::{Request, Response, Status};

use super::{
    caller::Caller,
    cluster::{pinned_ca, trusted_pem},
    find,
    write::{request, write},
};
use crate::{Manager, ManagerHandle, audit::Files, refusal::Refusal, refused};

/// How many digits of a key's digest identify it.
const KEY_DIGITS: usize = 12;
/// The most records in one answer.
const RECORDS: usize = 10_000;

/// `audit` is the directory of the audit log.
pub fn service(handle: ManagerHandle, audit: PathBuf) -> Boxed<users_server::UsersServer<Users>> {
    Boxed::new(users_server::UsersServer::new(Users { handle, audit }).max_encoding_message_size(MAX_MESSAGE_BYTES))
}

#[derive(Debug)]
pub struct Users {
    handle: ManagerHandle,
    audit: PathBuf,
}

type Answer<T> = Result<Response<T>, Status>;

impl Users {
    /// Writes the change that `make` derives from the request.
    async fn change<T: prost::Message>(
        &self,
        call: Call,
        asked: &Request<T>,
        request_id: &str,
        make: impl FnOnce(&T) -> Result<UserChange, Invalid>,
    ) -> Answer<pb::UserReply> {
        let manager = self.handle.manager_once_known().await?;
        let caller = Caller::user(&manager, asked);
        let request = request(request_id, caller, call, asked.get_ref()).map_err(refused)?;
        let change = make(asked.get_ref()).map_err(refused)?;
        write(&manager, caller, request, Command::ChangeUser { change }).await?;
        Ok(Response::new(pb::UserReply {}))
    }

    async fn newest(&self) -> Result<(Manager, std::sync::Arc<State>), Status> {
        let manager = self.handle.manager_once_known().await?;
        let state = manager.consensus.read().await.map_err(refused)?;
        Ok((manager, state))
    }
}

#[tonic::async_trait]
impl users_server::Users for Users {
    async fn create_user(&self, r: Request<pb::CreateUserRequest>) -> Answer<pb::UserReply> {
        self.change(Call::UsersCreateUser, &r, &r.get_ref().request_id, |asked| {
            Ok(UserChange::Create { name: asked.name.parse()?, grants: grants(&asked.grants)? })
        })
        .await
    }

    async fn update_user(&self, r: Request<pb::UpdateUserRequest>) -> Answer<pb::UserReply> {
        self.change(Call::UsersUpdateUser, &r, &r.get_ref().request_id, |asked| {
            let (add, remove) = (grants(&asked.grants_add)?, grants(&asked.grants_remove)?);
            Ok(UserChange::Update { name: asked.name.parse()?, add, remove })
        })
        .await
    }

    async fn remove_user(&self, r: Request<pb::RemoveUserRequest>) -> Answer<pb::UserReply> {
        let make = |asked: &pb::RemoveUserRequest| Ok(UserChange::Remove { name: asked.name.parse()? });
        self.change(Call::UsersRemoveUser, &r, &r.get_ref().request_id, make).await
    }

    async fn list_users(&self, r: Request<pb::ListUsersRequest>) -> Answer<pb::ListUsersReply> {
        let (_, state) = self.newest().await?;
        let named = |name: &str| state.find_user(name).ok_or_else(|| find::unknown("user", name));
        let users = find::each_or_all(&r.get_ref().users, state.users.values().map(AsRef::as_ref), named);
        let users = users.map_err(refused)?.into_iter().map(|user| shown(&state, user, clock::now()));
        Ok(Response::new(pb::ListUsersReply { users: users.collect() }))
    }

    async fn add_key(&self, r: Request<pb::AddKeyRequest>) -> Answer<pb::AddKeyReply> {
        self.change(Call::UsersAddKey, &r, &r.get_ref().request_id, |asked| {
            let (name, key, life) = (asked.user.parse()?, asked.digest.parse()?, Duration::from_millis(asked.life_ms));
            KeyKind::check_life(life)?;
            match asked.invitation {
                true => Ok(UserChange::Invite { name, key, life }),
                false => Ok(UserChange::AddToken { name, key, life }),
            }
        })
        .await?;
        let (_, state) = self.newest().await?;
        let managers = state.managers().map(|manager| manager.description.control_addr.to_string()).collect();
        Ok(Response::new(pb::AddKeyReply {
            ca_sha256: pinned_ca(&state)?.0.to_vec(),
            managers,
            ca_pem: trusted_pem(&state)?,
        }))
    }

    async fn remove_key(&self, r: Request<pb::RemoveKeyRequest>) -> Answer<pb::UserReply> {
        let key = key(&self.newest().await?.1, &r.get_ref().digest)?;
        self.change(Call::UsersRemoveKey, &r, &r.get_ref().request_id, |_| Ok(UserChange::RemoveKey { key })).await
    }

    async fn accept_invitation(&self, r: Request<pb::AcceptInvitationRequest>) -> Answer<pb::UserReply> {
        let key = r.extensions().get::<Peer>().and_then(|peer| Some(peer.user.as_ref()?.key));
        let invitation = key.ok_or_else(|| Status::failed_precondition("this connection has no invitation"))?;
        self.change(Call::UsersAcceptInvitation, &r, &r.get_ref().request_id, |asked| {
            Ok(UserChange::Accept { invitation, certificate: asked.digest.parse()? })
        })
        .await
    }

    async fn get_caller(&self, r: Request<pb::GetCallerRequest>) -> Answer<pb::GetCallerReply> {
        let (manager, state) = self.newest().await?;
        let principal = Caller::user(&manager, &r).actor.principal;
        let grants = match principal {
            Principal::User(id) => state.users.get(&id).map(|user| texts(&user.grants)).unwrap_or_default(),
            Principal::Root => vec!["admin".to_owned()],
            Principal::DockerApi(_) | Principal::Container(..) | Principal::Stranger => Vec::new(),
        };
        Ok(Response::new(pb::GetCallerReply {
            name: state.name_of(principal),
            grants,
            ca_sha256: pinned_ca(&state)?.0.to_vec(),
            ca_pem: trusted_pem(&state)?,
            cluster: state.cluster_id().to_owned(),
        }))
    }

    async fn list_audit(&self, r: Request<pb::ListAuditRequest>) -> Answer<pb::ListAuditReply> {
        let (_, state) = self.newest().await?;
        let files = Files::of(&self.audit, &state).ok_or_else(|| refused(Rejection::NotInitialised))?;
        let mut selection = Selection::new(r.into_inner()).map_err(refused)?;
        let read = move || files.read(&state, |record| selection.take(record)).map(|()| selection.reply());
        let reply = tokio::task::spawn_blocking(read).await.map_err(std::io::Error::other).flatten();
        reply
            .map(Response::new)
            .map_err(|e| Status::internal(format!("cannot read the audit log of this manager: {e}")))
    }
}

fn grants(typed: &[String]) -> Result<BTreeSet<Grant>, Invalid> {
    typed.iter().map(|grant| grant.parse()).collect()
}

fn texts(grants: &BTreeSet<Grant>) -> Vec<String> {
    grants.iter().map(ToString::to_string).collect()
}

fn key(state: &State, typed: &str) -> Result<KeyDigest, Refusal> {
    let mut fitting = state.keys.keys().filter(|key| key.to_string().starts_with(typed));
    match (fitting.next(), fitting.next()) {
        _ if typed.len() < KEY_DIGITS => {
            Err(Invalid::new("key", typed, format!("at least {KEY_DIGITS} digits")).into())
        }
        (Some(only), None) => Ok(*only),
        (Some(_), Some(_)) => {
            Err(Invalid::new("key", typed, "more digits, because several keys begin with these").into())
        }
        // Echo only a prefix, because the user may have typed the token itself by mistake.
        (None, _) => Err(find::unknown("key", &typed.chars().take(KEY_DIGITS).collect::<String>()).into()),
    }
}

fn shown(state: &State, user: &User, now: Timestamp) -> pb::User {
    let keys = state.keys_of(user.id).filter(|(_, key)| !key.has_expired(now)).map(|(digest, key)| pb::UserKey {
        digest: digest.to_string(),
        kind: key.kind.to_string(),
        created_ms: key.created.0,
        expires_ms: key.expires.map_or(0, |at| at.0),
    });
    pb::User {
        name: user.name.to_string(),
        grants: texts(&user.grants),
        created_ms: user.created.0,
        keys: keys.collect(),
    }
}

/// The newest records that a request asks for.
struct Selection {
    asked: pb::ListAuditRequest,
    most: usize,
    records: VecDeque<Record>,
    last_number: u64,
    reply: pb::ListAuditReply,
}

impl Selection {
    fn new(asked: pb::ListAuditRequest) -> Result<Self, Invalid> {
        let most = match asked.tail as usize {
            0 => RECORDS,
            tail @ 1..=RECORDS => tail,
            tail => return Err(Invalid::new("tail", tail, format!("at most {RECORDS}"))),
        };
        Ok(Self { asked, most, records: VecDeque::new(), last_number: 0, reply: pb::ListAuditReply::default() })
    }

    fn take(&mut self, record: Record) {
        let gap = record.number.saturating_sub(std::mem::replace(&mut self.last_number, record.number) + 1);
        let pb::ListAuditRequest { since_ms, until_ms, user, refused, tail: _ } = &self.asked;
        if record.at.0 < *since_ms || (*until_ms > 0 && record.at.0 > *until_ms) {
            return;
        }
        self.reply.missing += gap;
        if (user.is_empty() || *user == record.user) && (!refused || record.refusal.is_some()) {
            self.records.push_back(record);
        }
        if self.records.len() > self.most {
            self.records.pop_front();
            self.reply.earlier += 1;
        }
    }

    fn reply(self) -> pb::ListAuditReply {
        let shown = |Record { entry, at, user, from, action, target, refusal, number: _ }| pb::AuditRecord {
            index: entry.0,
            time_ms: at.0,
            user,
            from,
            action,
            target,
            refusal: refusal.unwrap_or_default(),
        };
        pb::ListAuditReply { records: self.records.into_iter().map(shown).collect(), ..self.reply }
    }
}
