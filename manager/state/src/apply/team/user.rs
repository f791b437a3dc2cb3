//! Users and their keys.

use shoal_common::{
    Invalid, LogIndex, Name, UserId,
    user::{Grant, KeyDigest, KeyKind},
};
use std::{collections::BTreeSet, sync::Arc, time::Duration};

use crate::{
    apply::{Entry, not_found},
    command::UserChange,
    reply::{Outcome, Rejection, Reply},
    state::{Key, State, User},
};

/// The audit log uses these names for callers that are not users.
const RESERVED: [&str; 3] = ["root", "docker-api", "unknown"];

impl State {
    pub(in crate::apply) fn change_user(&mut self, entry: Entry, change: &UserChange) -> Outcome {
        match change {
            UserChange::Create { name, grants } => self.create_user(entry, name, grants)?,
            UserChange::Update { name, add, remove } => self.update_user(entry, name, add, remove)?,
            UserChange::Remove { name } => {
                let user = self.user(name)?.id;
                self.users.remove(&user);
                self.remove_keys(user, |_| true);
            }
            UserChange::Invite { name, key, life } => {
                self.add_key(entry, self.user(name)?.id, *key, KeyKind::Invitation, Some(*life))?;
            }
            UserChange::AddToken { name, key, life } => {
                self.add_key(entry, self.user(name)?.id, *key, KeyKind::Token, Some(*life))?;
            }
            UserChange::Accept { invitation, certificate } => {
                let is_open = |key: &Key| key.kind == KeyKind::Invitation && !key.has_expired(entry.at);
                let open = self.keys.remove(invitation).filter(is_open);
                let user = open.ok_or_else(|| not_found("open invitation", "with this key"))?.user;
                self.add_key(entry, user, *certificate, KeyKind::Certificate, None)?;
            }
            UserChange::RemoveKey { key } => drop(self.keys.remove(key).ok_or_else(|| not_found("key", key))?),
        }
        Ok(Reply::Done)
    }

    fn user(&self, name: &Name) -> Result<&User, Rejection> {
        self.find_user(name.as_str()).ok_or_else(|| not_found("user", name))
    }

    fn create_user(&mut self, entry: Entry, name: &Name, grants: &BTreeSet<Grant>) -> Result<(), Rejection> {
        if RESERVED.contains(&name.as_str()) {
            return Err(Invalid::new("name", name, format!("a name other than {}", RESERVED.join(", "))).into());
        }
        if self.find_user(name.as_str()).is_some() {
            let holder = "another user".to_owned();
            return Err(Rejection::NameTaken { kind: "user".to_owned(), name: name.clone(), holder });
        }
        check_count("users", self.users.len() + 1, User::MAX)?;
        check_count("grants", grants.len(), User::MAX_GRANTS)?;
        let id = UserId(self.next_id());
        let user = User { id, name: name.clone(), grants: grants.clone(), created: entry.at, narrowed: LogIndex(0) };
        self.users.insert(id, Arc::new(user));
        Ok(())
    }

    fn update_user(
        &mut self,
        entry: Entry,
        name: &Name,
        add: &BTreeSet<Grant>,
        remove: &BTreeSet<Grant>,
    ) -> Result<(), Rejection> {
        let mut user = self.user(name)?.clone();
        for grant in remove {
            // Removing `deploy:shop` from a user who has `deploy:*` must fail, or the admin would believe that it
            // worked.
            if !user.grants.remove(grant) {
                return Err(not_found("grant", format!("{grant} of user {name}")));
            }
            user.narrowed = entry.index;
        }
        user.grants.extend(add.iter().cloned());
        check_count("grants", user.grants.len(), User::MAX_GRANTS)?;
        self.users.insert(user.id, Arc::new(user));
        Ok(())
    }

    fn add_key(
        &mut self,
        entry: Entry,
        user: UserId,
        digest: KeyDigest,
        kind: KeyKind,
        life: Option<Duration>,
    ) -> Result<(), Rejection> {
        self.remove_keys(user, |key| key.has_expired(entry.at));
        check_count("tokens, invitations and certificates of a user", self.keys_of(user).count() + 1, User::MAX_KEYS)?;
        let key = Key { user, kind, created: entry.at, expires: life.map(|life| entry.at + life) };
        match self.keys.insert(digest, key) {
            Some(_) => Err(Invalid::new("key", digest, "a key that is not in use").into()),
            None => Ok(()),
        }
    }

    fn remove_keys(&mut self, user: UserId, goes: impl Fn(&Key) -> bool) {
        let gone: Vec<KeyDigest> = self.keys_of(user).filter(|(_, key)| goes(key)).map(|(digest, _)| *digest).collect();
        for digest in gone {
            self.keys.remove(&digest);
        }
    }
}

fn check_count(what: &str, count: usize, most: usize) -> Result<(), Invalid> {
    if count > most { Err(Invalid::new(what, count, format!("at most {most}"))) } else { Ok(()) }
}
