//! Lists the images of this host.

use shoal_common::Reference;
use std::collections::BTreeSet;

use super::Images;
use crate::{Error, error::blocking};

/// A row of `shoal image ls`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageSummary {
    /// The name in its short form: `nginx:latest`.
    pub reference: String,
    pub id: String,
    pub created: Option<String>,
    /// The unpacked size on disk. Layers that several images share count for each of them.
    pub size_bytes: u64,
}

impl Images {
    /// All images, sorted by name.
    pub async fn ls(&self) -> Result<Vec<ImageSummary>, Error> {
        let this = self.clone();
        blocking("list images", move || this.list()).await
    }

    fn list(&self) -> Result<Vec<ImageSummary>, Error> {
        let tags = self.tags().clone();
        let mut out = Vec::new();
        for (name, id) in tags.iter() {
            let image = match self.image(id.as_str()) {
                Ok(image) => image,
                // An image that was damaged after the store was opened must not hide the others.
                Err(e @ (Error::Json(shoal_rt::json::Error::Garbled { .. }) | Error::NoSuchImage(_))) => {
                    tracing::error!(image = name, error = %e, "an image cannot be listed");
                    continue;
                }
                Err(e) => return Err(e),
            };
            let size_bytes = image.layers.iter().collect::<BTreeSet<_>>().into_iter().map(|l| self.layer_size(l)).sum();
            let reference = name.parse::<Reference>().map_or_else(|_| name.to_owned(), |r| r.to_string());
            out.push(ImageSummary { reference, id: id.as_str().to_owned(), created: image.config.created, size_bytes });
        }
        Ok(out)
    }
}
