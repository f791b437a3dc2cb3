//! The cluster's managers as a source of images. The agent says how they are reached.

use futures::{future::BoxFuture, stream::BoxStream};
use shoal_common::{
    Reference, Timestamp,
    upload::{Digest, Variant},
};
use std::{fmt, sync::Arc};

/// An upload, and the managers that have it.
#[derive(Debug)]
pub struct Upload {
    /// The repository and the digest.
    pub reference: Reference,
    pub variants: Vec<Variant>,
    pub created: Timestamp,
    /// In the order in which they are asked.
    pub sources: Vec<Arc<dyn Source>>,
}

/// One manager.
pub trait Source: fmt::Debug + Send + Sync {
    fn name(&self) -> &str;

    fn read(self: Arc<Self>, blob: Digest) -> BoxStream<'static, Result<Vec<u8>, String>>;
}

/// What the managers say about an image.
#[derive(Debug)]
pub enum Lookup {
    Upload(Upload),
    NoUpload,
    Unanswered,
}

/// Asks the managers whether an image is an upload.
#[derive(Clone)]
pub struct Uploads(Arc<dyn Fn(Reference) -> BoxFuture<'static, Lookup> + Send + Sync>);

impl Uploads {
    pub fn new(find: impl Fn(Reference) -> BoxFuture<'static, Lookup> + Send + Sync + 'static) -> Self {
        Self(Arc::new(find))
    }

    pub(crate) async fn find(&self, image: &Reference) -> Lookup {
        (self.0)(image.clone()).await
    }
}

impl Default for Uploads {
    /// A host outside a cluster has none.
    fn default() -> Self {
        Self::new(|_| Box::pin(async { Lookup::NoUpload }))
    }
}

impl fmt::Debug for Uploads {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Uploads")
    }
}
