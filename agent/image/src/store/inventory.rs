//! The facts about images that the garbage collector needs.

use shoal_common::name::Labels;
use std::collections::BTreeMap;

use super::{Image, Images, tags::nameless};
use crate::Error;

/// An image, with all of its names.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoredImage {
    pub id: String,
    /// The canonical names. The list is empty if they were all given to other images.
    pub references: Vec<String>,
    /// The unpacked size of each layer, by a name that is the same in all images that have the layer.
    pub layer_bytes: BTreeMap<String, u64>,
    /// The time of creation, in the format of RFC 3339.
    pub created: Option<String>,
    pub labels: Labels,
    /// Whether the image was loaded or imported. It may have been pulled too.
    pub is_loaded: bool,
    /// Whether the image was just pulled, and waits for its first container.
    pub is_fresh: bool,
    /// When the image was last pulled, or last used by a container.
    pub used_at_ms: u64,
    /// The number of its containers, running or not.
    pub containers: usize,
}

impl Images {
    /// Whether the image was loaded or imported. It may have been pulled too.
    pub fn is_loaded(&self, image: &Image) -> bool {
        self.provenance().is_loaded(&image.id)
    }

    /// Lists the images, sorted by ID. `containers` has the number of containers of each image. This measures each
    /// layer whose size is not known yet.
    pub fn inventory(&self, containers: &BTreeMap<String, usize>) -> Result<Vec<StoredImage>, Error> {
        let tags = self.tags().clone();
        let mut references: BTreeMap<_, _> = nameless(self.dir(), &tags)?.into_iter().map(|id| (id, vec![])).collect();
        for (name, id) in tags.iter() {
            references.entry(id.clone()).or_default().push(name.to_owned());
        }
        let mut all = Vec::new();
        for (id, references) in references {
            let image = match self.image(id.as_str()) {
                Ok(image) => image,
                // The image was just removed, or it is damaged and must be left alone.
                Err(
                    Error::NoSuchImage(_) | Error::Json(shoal_rt::json::Error::Garbled { .. }) | Error::NotAnImage(_),
                ) => continue,
                Err(e) => return Err(e),
            };
            all.push(StoredImage {
                references,
                layer_bytes: image.layers.iter().map(|layer| (layer.clone(), self.layer_size(layer))).collect(),
                created: image.config.created,
                labels: image.config.config.labels.unwrap_or_default().into_iter().collect(),
                is_loaded: self.provenance().is_loaded(&image.id),
                is_fresh: self.provenance().is_fresh(&image.id),
                used_at_ms: self.provenance().used_at_ms(&image.id),
                containers: containers.get(&image.id).copied().unwrap_or(0),
                id: image.id,
            });
        }
        Ok(all)
    }
}
