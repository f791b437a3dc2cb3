//! Filters of images.

use regex::Regex;
use shoal_common::Invalid;
use shoal_proto::pb;

use super::Filters;
use crate::image::Named;

impl Filters {
    pub fn images(&self, found: &mut Vec<(Named, pb::InspectImageReply)>) -> Result<(), Invalid> {
        self.allow(&["before", "dangling", "label", "reference", "since"])?;
        let times = |key: &'static str| -> Result<Vec<u64>, Invalid> {
            let time = |name: &String| {
                let is_it = |image: &&Named| {
                    image.has_id(name) || image.references.iter().any(|r| r == name || *r == format!("{name}:latest"))
                };
                let image = found.iter().map(|(image, _)| image).find(is_it);
                image.map(|image| image.created_ms).ok_or_else(|| Invalid::new(key, name, "an image on this host"))
            };
            self.0.get(key).into_iter().flatten().map(time).collect()
        };
        let (before, since) = (times("before")?, times("since")?);
        found.retain(|(image, settings)| {
            before.iter().all(|time| image.created_ms < *time)
                && since.iter().all(|time| image.created_ms > *time)
                && self.labels("label", &settings.labels)
                && self.any("reference", |pattern| image.references.iter().any(|r| fits(pattern, r)))
                // Every image in Shoal has a name, so none is dangling.
                && self.is("dangling", &["false", "0"])
        });
        Ok(())
    }
}

/// Matches Docker's patterns, in which `*` and `?` never match a slash. A pattern without a tag matches every tag.
fn fits(pattern: &str, reference: &str) -> bool {
    let parts = regex::escape(pattern).replace(r"\*", "[^/]*").replace(r"\?", "[^/]");
    Regex::new(&format!("^{parts}(:[^/]*)?$")).is_ok_and(|pattern| pattern.is_match(reference))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn before_and_since_compare_with_the_time_of_another_image() {
        let left = |key: &str, name: &str| {
            let image = |(name, created_ms): (&str, u64)| pb::Image {
                id: name.into(),
                references: vec![name.into()],
                created_ms,
                size_bytes: 0,
            };
            let all = Named::all([("a:1", 1), ("b:latest", 2), ("c:1", 3)].map(image).into());
            let mut found = all.into_iter().map(|image| (image, pb::InspectImageReply::default())).collect();
            Filters::from_iter([(key.into(), name.into())]).images(&mut found).ok()?;
            Some(found.into_iter().map(|(image, _)| image.id).collect::<Vec<_>>())
        };
        assert_eq!(left("before", "b").unwrap(), ["a:1"]);
        assert_eq!(left("since", "a:1").unwrap(), ["b:latest", "c:1"]);
        assert_eq!(left("since", "d"), None);
    }

    #[test]
    fn a_pattern_selects_references() {
        for (pattern, reference, is_it) in [
            ("page", "page:latest", true),
            ("pa*", "page:1", true),
            ("page:1", "page:1", true),
            ("page:2", "page:1", false),
            ("*", "registry:5000/page:1", false),
            ("registry:5000/*", "registry:5000/page:1", true),
        ] {
            assert_eq!(fits(pattern, reference), is_it, "{pattern} {reference}");
        }
    }
}
