//! The password files and pages of routes.

use bytes::Bytes;
use shoal_common::{
    assignment::RouteFile,
    file::{Content, FileKind, FileName},
};
use shoal_rt::mutex::lock;
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use crate::passwords::Users;

#[derive(Debug, Default)]
pub(crate) struct Files {
    /// A file that has not changed keeps the logins that it remembers.
    users: Mutex<BTreeMap<FileName, (Content, Arc<Users>)>>,
    pages: Mutex<BTreeMap<FileName, Bytes>>,
}

impl Files {
    pub(crate) fn replace(&self, all: &[(RouteFile, Content)]) {
        let (mut users, mut pages) = (BTreeMap::new(), BTreeMap::new());
        for (RouteFile { kind, name, .. }, content) in all {
            if *kind == FileKind::Config {
                pages.insert(name.clone(), Bytes::copy_from_slice(&content.0));
                continue;
            }
            let same =
                lock(&self.users).get(name).filter(|(old, _)| old == content).map(|(_, users)| Arc::clone(users));
            match same.map_or_else(|| Users::read(&content.0).map(Arc::new), Ok) {
                Ok(read) => drop(users.insert(name.clone(), (content.clone(), read))),
                Err(why) => tracing::warn!(%name, why, "cannot use a password file"),
            }
        }
        *lock(&self.users) = users;
        *lock(&self.pages) = pages;
    }

    pub(crate) fn users(&self, secret: &FileName) -> Option<Arc<Users>> {
        lock(&self.users).get(secret).map(|(_, users)| Arc::clone(users))
    }

    pub(crate) fn page(&self, config: &FileName) -> Option<Bytes> {
        lock(&self.pages).get(config).cloned()
    }
}
