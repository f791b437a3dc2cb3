//! A user's contexts on disk. Only that user can read them.
//!
//! ```text
//! current                       the name of the context in use; absent for `default`
//! contexts/NAME/context.json
//! contexts/NAME/key             if the context was created with an invitation
//! ```

use shoal_common::{Name, chain};
use shoal_rt::durable;
use std::{
    env,
    fs::{self, DirBuilder, File},
    io::{self, Read as _},
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use super::Context;

/// The name that stands for the daemon of this machine. It is never stored.
pub const DEFAULT: &str = "default";

const CONTEXTS: &str = "contexts";
const CONTEXT: &str = "context.json";
const CURRENT: &str = "current";
/// The size limit of a context's file. Real ones have a few thousand bytes at most.
const FILE_MAX_BYTES: u64 = 1 << 20;

#[derive(Debug, Clone)]
pub struct Store {
    /// This is `None` if the process has no home directory. It has no contexts then.
    root: Option<PathBuf>,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("there is no context {0}: see 'shoal context ls'")]
    NotFound(Name),
    #[error("context {0} already exists")]
    Exists(Name),
    #[error("context {DEFAULT} is built in: it is the daemon of this machine")]
    BuiltIn,
    #[error("HOME is not set: set SHOAL_CONFIG to a directory for contexts")]
    NoHome,
    #[error("cannot {doing} {}: {why}", path.display())]
    File { doing: &'static str, path: PathBuf, why: String },
}

impl Store {
    /// The store is in `$SHOAL_CONFIG`, else in `$XDG_CONFIG_HOME/shoal`, else in `~/.config/shoal`.
    pub fn of_user() -> Self {
        let places = [("SHOAL_CONFIG", ""), ("XDG_CONFIG_HOME", "shoal"), ("HOME", ".config/shoal")];
        let place =
            |(variable, below)| Some(Path::new(&env::var_os(variable).filter(|dir| !dir.is_empty())?).join(below));
        Self { root: places.into_iter().find_map(place) }
    }

    /// The directory of a context. It is removed with the context.
    pub fn directory(&self, name: &Name) -> Result<PathBuf, Error> {
        if name.as_str() == DEFAULT {
            return Err(Error::BuiltIn);
        }
        Ok(self.root()?.join(CONTEXTS).join(name.as_str()))
    }

    /// Fails if [`Self::create`] would refuse the name.
    pub fn check_free(&self, name: &Name) -> Result<(), Error> {
        if self.directory(name)?.join(CONTEXT).exists() { Err(Error::Exists(name.clone())) } else { Ok(()) }
    }

    pub fn create(&self, name: &Name, context: &Context) -> Result<(), Error> {
        self.check_free(name)?;
        self.write(name, context)
    }

    /// How long ago the context was written.
    pub fn age(&self, name: &Name) -> Option<Duration> {
        fs::metadata(self.directory(name).ok()?.join(CONTEXT)).ok()?.modified().ok()?.elapsed().ok()
    }

    pub fn write(&self, name: &Name, context: &Context) -> Result<(), Error> {
        let directory = self.directory(name)?;
        create_private(&directory)?;
        let path = directory.join(CONTEXT);
        let text = serde_json::to_string_pretty(context).map_err(failed("write", &path))? + "\n";
        durable::replace(&path, text.as_bytes()).map_err(failed("write", &path))
    }

    pub fn get(&self, name: &Name) -> Result<Context, Error> {
        let path = self.directory(name)?.join(CONTEXT);
        let text = read(&path)?.ok_or_else(|| Error::NotFound(name.clone()))?;
        serde_json::from_str(&text).map_err(failed("read", &path))
    }

    /// Lists the stored contexts in alphabetical order. [`DEFAULT`] is not among them.
    pub fn names(&self) -> Result<Vec<Name>, Error> {
        let Some(directory) = self.root.as_ref().map(|root| root.join(CONTEXTS)).filter(|dir| dir.exists()) else {
            return Ok(Vec::new());
        };
        let entries = fs::read_dir(&directory).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let entries = entries.map_err(failed("list", &directory))?.into_iter();
        let whole = entries.filter(|entry| entry.path().join(CONTEXT).exists());
        let mut names: Vec<Name> = whole.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
        names.sort();
        Ok(names)
    }

    /// Returns the context in use, or `None` if that is [`DEFAULT`].
    pub fn current(&self) -> Result<Option<Name>, Error> {
        let Some(path) = self.root.as_ref().map(|root| root.join(CURRENT)) else { return Ok(None) };
        read(&path)?.map(|name| name.trim().parse().map_err(failed("read", &path))).transpose()
    }

    pub fn set_current(&self, name: &Name) -> Result<(), Error> {
        let path = self.root()?.join(CURRENT);
        if name.as_str() == DEFAULT {
            return durable::remove(&path).map_err(failed("remove", &path));
        }
        self.get(name)?;
        durable::replace(&path, format!("{name}\n").as_bytes()).map_err(failed("write", &path))
    }

    /// Removes a context, even if it cannot be read. If it was in use, [`DEFAULT`] takes its place.
    pub fn remove(&self, name: &Name) -> Result<(), Error> {
        let (directory, current) = (self.directory(name)?, self.root()?.join(CURRENT));
        if !directory.exists() {
            return Err(Error::NotFound(name.clone()));
        }
        fs::remove_dir_all(&directory).map_err(failed("remove", &directory))?;
        if self.current().is_ok_and(|current| current.as_ref() == Some(name)) {
            durable::remove(&current).map_err(failed("remove", &current))?;
        }
        Ok(())
    }

    fn root(&self) -> Result<&Path, Error> {
        self.root.as_deref().ok_or(Error::NoHome)
    }
}

pub(super) fn create_private(directory: &Path) -> Result<(), Error> {
    DirBuilder::new().recursive(true).mode(0o700).create(directory).map_err(failed("create", directory))
}

/// Returns `None` if the file is missing, or if this user may not enter its directory: after `su`, HOME may still be
/// another user's.
pub(super) fn read(path: &Path) -> Result<Option<String>, Error> {
    if !path.exists() {
        return Ok(None);
    }
    File::open(path)
        .and_then(|file| io::read_to_string(file.take(FILE_MAX_BYTES)))
        .map(Some)
        .map_err(failed("read", path))
}

pub(super) fn failed<E: std::error::Error + 'static>(doing: &'static str, path: &Path) -> impl FnOnce(E) -> Error {
    move |error| Error::File { doing, path: path.to_owned(), why: chain(&error) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt as _;

    type Outcome = Result<(), Box<dyn std::error::Error>>;

    fn context() -> Context {
        Context { cluster: "c1".to_owned(), endpoints: vec!["ssh://ops@m1".parse().expect("an endpoint")] }
    }

    #[test]
    fn a_context_is_private_and_is_not_replaced() -> Outcome {
        let home = tempfile::tempdir()?;
        let (store, prod) = (Store { root: Some(home.path().join("shoal")) }, "prod".parse()?);
        store.create(&prod, &context())?;
        store.set_current(&prod)?;
        for (path, mode) in
            [("", 0o700), ("current", 0o600), ("contexts/prod", 0o700), ("contexts/prod/context.json", 0o600)]
        {
            assert_eq!(store.root()?.join(path).metadata()?.permissions().mode() & 0o777, mode, "{path}");
        }
        let other = Context { cluster: "c2".to_owned(), ..context() };
        assert!(matches!(store.create(&prod, &other), Err(Error::Exists(_))));
        assert!(matches!(store.create(&DEFAULT.parse()?, &other), Err(Error::BuiltIn)));
        assert!(matches!(store.set_current(&"test".parse()?), Err(Error::NotFound(_))));
        assert_eq!((store.get(&prod)?, store.current()?), (context(), Some(prod)));
        Ok(())
    }

    #[test]
    fn a_damaged_context_is_reported_and_can_be_removed() -> Outcome {
        let home = tempfile::tempdir()?;
        let (store, prod): (_, Name) = (Store { root: Some(home.path().to_owned()) }, "prod".parse()?);
        store.create(&prod, &context())?;
        store.set_current(&prod)?;
        fs::write(store.directory(&prod)?.join(CONTEXT), r#"{"cluster": "c1", "endpoints": ["ssh://-v"]}"#)?;
        assert!(store.get(&prod).is_err_and(|e| e.to_string().contains("context.json: expected a host name")));
        assert_eq!(store.names()?, std::slice::from_ref(&prod));
        store.remove(&prod)?;
        assert_eq!((store.names()?, store.current()?), (Vec::new(), None));
        Ok(())
    }
}
