//! Errors of the image store. Each says what we were doing, and to what.

use std::{io, path::PathBuf};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot {doing} {path}")]
    File {
        doing: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error(transparent)]
    Durable(shoal_rt::durable::Error),
    #[error(transparent)]
    Json(#[from] shoal_rt::json::Error),
    #[error("cannot log in at {registry}: {reason}")]
    Login { registry: String, reason: String },
    #[error("docker-credential-{helper} gave no login: {reason}")]
    Helper { helper: String, reason: String },
    #[error(transparent)]
    Reference(#[from] shoal_common::Invalid),
    #[error("image {image} could not be pulled: {reason}")]
    Pull { image: String, reason: String, is_transient: bool, http_status: Option<u16> },
    #[error("{0}")]
    RegistrySettings(String),
    #[error("image {0} is not on this host")]
    NoSuchImage(String),
    #[error("image {image} is in use by container {container}; remove the container first")]
    ImageInUse { image: String, container: String },
    #[error("this archive is not an image: {0}")]
    NotAnImage(String),
    #[error("layer {layer} does not match its digest: expected {expected}, got {got}")]
    Digest { layer: String, expected: String, got: String },
    #[error("cannot unpack {entry} of layer {layer}")]
    Unpack {
        layer: String,
        entry: String,
        #[source]
        source: io::Error,
    },
    #[error(
        "--change {0:?} is invalid: expected CMD, ENTRYPOINT, ENV, WORKDIR, USER, EXPOSE, VOLUME, LABEL or \
         STOPSIGNAL"
    )]
    Change(String),
    #[error("a worker thread of the image store failed to {0}")]
    Worker(&'static str),
}

impl Error {
    /// Whether this is a failed pull that may succeed later by itself: the registry was overloaded or out of reach.
    pub fn is_transient(&self) -> bool {
        matches!(self, Error::Pull { is_transient: true, .. })
    }

    pub(crate) fn file(doing: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Error {
        let path = path.into();
        move |source| Error::File { doing, path, source }
    }
}

/// Runs `work` on a thread that may block.
pub(crate) async fn blocking<T: Send + 'static>(
    what: &'static str,
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    let work: Box<dyn FnOnce() -> Result<T, Error> + Send> = Box::new(work);
    tokio::task::spawn_blocking(work).await.map_err(|_| Error::Worker(what))?
}
