//! The password files and pages of routes.

use bytes::Bytes;
use parking_lot::Mutex;
use shoal_common::{
    assignment::RouteFile,
    file::{Content, FileKind, FileName},
};
use std::{collections::BTreeMap, sync::Arc};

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
                self.users.lock().get(name).filter(|(old, _)| old == content).map(|(_, users)| Arc::clone(users));
            match same.map_or_else(|| Users::read(&content.0).map(Arc::new), Ok) {
                Ok(read) => drop(users.insert(name.clone(), (content.clone(), read))),
                Err(why) => tracing::warn!(%name, why, "cannot use a password file"),
            }
        }
        *self.users.lock() = users;
        *self.pages.lock() = pages;
    }

    pub(crate) fn users(&self, secret: &FileName) -> Option<Arc<Users>> {
        self.users.lock().get(secret).map(|(_, users)| Arc::clone(users))
    }

    pub(crate) fn page(&self, config: &FileName) -> Option<Bytes> {
        self.pages.lock().get(config).cloned()
    }
}
