//! JSON files. Each is written durably, and completely or not at all.

use serde::{Serialize, de::DeserializeOwned};
use std::path::{Path, PathBuf};

use crate::durable;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Durable(#[from] durable::Error),
    #[error("cannot encode as JSON the content of {path}")]
    Encode { path: PathBuf, source: serde_json::Error },
    #[error("{path} is damaged: it cannot be read as {what}")]
    Garbled { what: &'static str, path: PathBuf, source: serde_json::Error },
}

pub fn write<T: Serialize>(path: &Path, value: &T) -> Result<(), Error> {
    let bytes = serde_json::to_vec(value).map_err(|source| Error::Encode { path: path.to_owned(), source })?;
    Ok(durable::replace(path, &bytes)?)
}

/// `None` when there is no such file.
pub fn read<T: DeserializeOwned>(path: &Path, what: &'static str) -> Result<Option<T>, Error> {
    let Some(bytes) = durable::read(path)? else { return Ok(None) };
    let garbled = |source| Error::Garbled { what, path: path.to_owned(), source };
    serde_json::from_slice(&bytes).map(Some).map_err(garbled)
}
