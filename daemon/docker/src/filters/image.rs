//! Filters of images.

use regex::Regex;
use shoal_common::Invalid;
use shoal_proto::pb;

use super::Filters;
use crate::image::Named;

impl Filters {
    pub fn images(&self, found: &mut Vec<(Named, pb::InspectImageReply)>) -> Result<(), Invalid> {
        self.allow(&["dangling", "label", "reference"])?;
        found.retain(|(image, settings)| {
            self.labels("label", &settings.labels)
                && self.any("reference", |pattern| image.references.iter().any(|r| fits(pattern, r)))
                // Every image of Shoal has a name.
                && self.is("dangling", &["false", "0"])
        });
        Ok(())
    }
}

/// Docker's patterns: `*` and `?` stand for what is between slashes. Without a tag, all tags fit.
fn fits(pattern: &str, reference: &str) -> bool {
    let parts = regex::escape(pattern).replace(r"\*", "[^/]*").replace(r"\?", "[^/]");
    Regex::new(&format!("^{parts}(:[^/]*)?$")).is_ok_and(|pattern| pattern.is_match(reference))
}

#[cfg(test)]
mod tests {
    use super::*;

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
