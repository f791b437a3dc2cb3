//! Chooses the images to remove. These functions have no effects.

use shoal_common::name::Labels;
use shoal_image::{Space, StoredImage};
use shoal_proto::pb;
use std::collections::{BTreeMap, BTreeSet};

/// How full the disk may be, in percent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Marks {
    /// Collection starts above this mark. 100 turns it off.
    pub high_percent: u8,
    /// Collection stops at this mark.
    pub low_percent: u8,
}

impl Default for Marks {
    /// The defaults are below the 80 % at which a manager warns about the disk of its log.
    fn default() -> Self {
        Self { high_percent: 75, low_percent: 65 }
    }
}

impl Marks {
    /// How many bytes to free. `incoming_bytes` is what pulls are about to write.
    pub(super) fn excess_bytes(self, space: Space, incoming_bytes: u64) -> u64 {
        if self.high_percent >= 100 {
            return 0;
        }
        let used = space.total_bytes.saturating_sub(space.free_bytes);
        let above = |percent: u8| used.saturating_sub(space.total_bytes / 100 * u64::from(percent));
        let by_marks = if above(self.high_percent) > 0 { above(self.low_percent) } else { 0 };
        // Images do not record their number of files. So each round frees a twentieth, until inodes are free again.
        let by_marks = if space.lacks_inodes() { by_marks.max(used / 20) } else { by_marks };
        by_marks.max(incoming_bytes.saturating_add(space.reserve_bytes()).saturating_sub(space.free_bytes))
    }
}

/// The IDs of the images that a service or this host's assignment refers to.
pub(super) type Needed = BTreeSet<String>;

/// Why neither the collector nor a prune removes an image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kept {
    Used,
    Loaded,
    Needed,
}

impl Kept {
    pub(super) fn of(image: &StoredImage, needed: &Needed) -> Option<Self> {
        if image.containers > 0 {
            Some(Self::Used)
        } else if image.references.is_empty() {
            // The image's names were given to other images, so nothing can refer to it any more.
            None
        } else if image.is_loaded {
            Some(Self::Loaded)
        } else {
            needed.contains(&image.id).then_some(Self::Needed)
        }
    }

    pub(super) fn word(self) -> &'static str {
        match self {
            Self::Used => "used",
            Self::Loaded => "loaded",
            Self::Needed => "needed",
        }
    }
}

/// The images to remove so that `bytes` become free, as far as that is possible: those without a name, then the least
/// recently used.
pub(super) fn collect<'a>(images: &'a [StoredImage], needed: &Needed, bytes: u64) -> Vec<&'a StoredImage> {
    let may_go = |image: &&StoredImage| Kept::of(image, needed).is_none() && !image.is_fresh;
    let mut unused: Vec<&StoredImage> = images.iter().filter(may_go).collect();
    unused.sort_by_key(|image| (!image.references.is_empty(), image.used_at_ms));
    let (mut layers, mut freed) = (Layers::of(images), 0);
    let is_wanted = |image: &&StoredImage| {
        let is_short = freed < bytes;
        freed += layers.release(image);
        is_short
    };
    unused.into_iter().take_while(is_wanted).collect()
}

/// Whether the filters of a prune match this image. `created_ms` is 0 if the image has no creation time.
pub(super) fn is_asked_for(asked: &pb::PruneImagesRequest, image: &StoredImage, created_ms: u64) -> bool {
    let has_tag = image.references.iter().any(|name| !name.contains('@'));
    (asked.all || !has_tag)
        && asked.created_before_ms.is_none_or(|before| created_ms != 0 && created_ms < before)
        && asked.labels.iter().all(|label| has_label(&image.labels, label))
        && !asked.without_labels.iter().any(|label| has_label(&image.labels, label))
}

fn has_label(labels: &Labels, wanted: &str) -> bool {
    match wanted.split_once('=') {
        Some((key, value)) => labels.get(key).is_some_and(|own| own == value),
        None => labels.contains_key(wanted),
    }
}

/// The space that becomes free if the `removed` images are deleted from `all`.
pub(super) fn freed_bytes<'a>(all: &[StoredImage], removed: impl IntoIterator<Item = &'a StoredImage>) -> u64 {
    let mut layers = Layers::of(all);
    removed.into_iter().map(|image| layers.release(image)).sum()
}

/// How many images have each layer.
pub(super) struct Layers<'a>(BTreeMap<&'a str, usize>);

impl<'a> Layers<'a> {
    pub(super) fn of(images: &'a [StoredImage]) -> Self {
        let mut users = BTreeMap::new();
        for layer in images.iter().flat_map(|image| image.layer_bytes.keys()) {
            *users.entry(layer.as_str()).or_default() += 1;
        }
        Self(users)
    }

    /// The size of those layers of the image that other images have too.
    pub(super) fn shared_bytes(&self, image: &StoredImage) -> u64 {
        let is_shared = |layer: &str| self.0.get(layer).is_some_and(|users| *users > 1);
        image.layer_bytes.iter().filter(|(layer, _)| is_shared(layer)).map(|(_, bytes)| bytes).sum()
    }

    /// Subtracts an image from the counts. Returns the size of the layers that no other image has.
    fn release(&mut self, image: &StoredImage) -> u64 {
        let freed = image.layer_bytes.values().sum::<u64>() - self.shared_bytes(image);
        for layer in image.layer_bytes.keys() {
            if let Some(users) = self.0.get_mut(layer.as_str()) {
                *users -= 1;
            }
        }
        freed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

    fn image(id: &str, used_at_ms: u64, layers: &[(&str, u64)]) -> StoredImage {
        StoredImage {
            id: id.to_owned(),
            references: vec![format!("registry.example/{id}:1")],
            layer_bytes: layers.iter().map(|(name, bytes)| ((*name).to_owned(), *bytes)).collect(),
            used_at_ms,
            ..StoredImage::default()
        }
    }

    #[test]
    fn above_the_high_mark_the_disk_goes_down_to_the_low_one_and_a_pull_gets_its_room() {
        let off = Marks { high_percent: 100, low_percent: 65 };
        // The reserve is 50.
        for (marks, free_bytes, incoming, excess) in [
            (Marks::default(), 250, 0, 0),
            (Marks::default(), 249, 0, 101),
            (Marks::default(), 300, 250, 0),
            (Marks::default(), 300, 400, 150),
            (Marks::default(), 200, 160, 150),
            (Marks::default(), 0, u64::MAX, u64::MAX),
            (Marks { high_percent: 99, low_percent: 98 }, 30, 0, 20),
            (off, 0, 400, 0),
        ] {
            let space = Space { total_bytes: 1000, free_bytes, ..Space::default() };
            assert_eq!(marks.excess_bytes(space, incoming), excess, "{marks:?} {free_bytes} {incoming}");
        }
    }

    #[test]
    fn the_least_recently_used_go_first_and_a_shared_layer_counts_with_its_last_image() {
        let images = [
            image("new", 3, &[("c", 10)]),
            image("old", 1, &[("base", 100), ("a", 10)]),
            image("middle", 2, &[("base", 100), ("b", 10)]),
            StoredImage { references: vec![], ..image("nameless", 9, &[("d", 1)]) },
        ];
        for (bytes, removed) in [
            (0, &[][..]),
            (1, &["nameless"]),
            (11, &["nameless", "old"]),
            (121, &["nameless", "old", "middle"]),
            (999, &["nameless", "old", "middle", "new"]),
        ] {
            let ids: Vec<&str> = collect(&images, &Needed::new(), bytes).iter().map(|i| i.id.as_str()).collect();
            assert_eq!(ids, removed, "{bytes}");
        }
    }

    #[test]
    fn the_collector_frees_what_it_can_and_takes_nothing_that_has_to_stay() {
        for seed in 0..500 {
            let mut rng = StdRng::seed_from_u64(seed);
            let mut needed = Needed::new();
            let mut random = |n: usize| {
                let layers = (0..3).map(|_| rng.random_range(1..20_u64)).map(|size| (size.to_string(), size)).collect();
                needed.extend(rng.random_bool(0.2).then(|| n.to_string()));
                StoredImage {
                    layer_bytes: layers,
                    is_loaded: rng.random_bool(0.2),
                    is_fresh: rng.random_bool(0.2),
                    containers: rng.random_bool(0.2).into(),
                    ..image(&n.to_string(), rng.random_range(0..9), &[])
                }
            };
            let images: Vec<StoredImage> = (0..12).map(&mut random).collect();
            let bytes = rng.random_range(0..60);
            let removed = collect(&images, &needed, bytes);
            let may_go = |i: &&StoredImage| !i.is_loaded && !i.is_fresh && i.containers == 0 && !needed.contains(&i.id);
            assert!(removed.iter().all(may_go), "seed {seed}");
            let size = |gone: &[&StoredImage]| {
                let left = images.iter().filter(|image| !gone.contains(image));
                left.flat_map(|image| image.layer_bytes.values()).collect::<BTreeSet<_>>().into_iter().sum::<u64>()
            };
            let freed = size(&[]) - size(&removed);
            assert_eq!(freed, freed_bytes(&images, removed.iter().copied()), "seed {seed}");
            assert!(freed >= bytes || removed.len() == images.iter().filter(may_go).count(), "seed {seed}");
            if let Some((_, fewer)) = removed.split_last() {
                assert!(size(&[]) - size(fewer) < bytes, "seed {seed}: the last one could have stayed");
            }
        }
    }

    #[test]
    fn a_prune_is_about_images_without_a_tag_unless_it_asks_for_all() {
        let tagged = StoredImage { labels: [("tier".to_owned(), "db".to_owned())].into(), ..image("a", 0, &[]) };
        let untagged = StoredImage { references: vec!["registry.example/a@sha256:0".to_owned()], ..tagged.clone() };
        let plain = pb::PruneImagesRequest::default();
        assert!(is_asked_for(&plain, &untagged, 5) && !is_asked_for(&plain, &tagged, 5));
        let all = || pb::PruneImagesRequest { all: true, ..plain.clone() };
        for (asked, created_ms, is_it) in [
            (all(), 0, true),
            (pb::PruneImagesRequest { created_before_ms: Some(6), ..all() }, 5, true),
            (pb::PruneImagesRequest { created_before_ms: Some(5), ..all() }, 5, false),
            (pb::PruneImagesRequest { created_before_ms: Some(5), ..all() }, 0, false),
            (pb::PruneImagesRequest { labels: vec!["tier=db".into()], ..all() }, 5, true),
            (pb::PruneImagesRequest { labels: vec!["tier".into(), "zone".into()], ..all() }, 5, false),
            (pb::PruneImagesRequest { without_labels: vec!["tier".into()], ..all() }, 5, false),
            (pb::PruneImagesRequest { without_labels: vec!["tier=web".into()], ..all() }, 5, true),
        ] {
            assert_eq!(is_asked_for(&asked, &tagged, created_ms), is_it, "{asked:?}");
        }
    }
}
