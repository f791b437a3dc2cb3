//! Tells a host which of its images services still need, so that its garbage collection keeps them.

use shoal_common::{Reference, service::ServiceSpec};
use shoal_proto::pb;
use shoal_state::{Service, State};
use std::collections::BTreeSet;

/// The IDs of the needed images. The host learns nothing about services, or about images that it did not name.
pub(super) fn needed(state: &State, asked: Vec<pb::HeldImage>) -> Vec<String> {
    // A host no longer has a preparation in its assignment once it is done.
    let prepared = state.preparations.values().flat_map(|preparation| preparation.assigned.images.iter().cloned());
    among(&state.services.values().flat_map(images).chain(prepared).collect(), asked)
}

/// Selects the images that `written` refers to, by name or by a prefix of their ID.
fn among(written: &BTreeSet<String>, asked: Vec<pb::HeldImage>) -> Vec<String> {
    let names: BTreeSet<String> =
        written.iter().filter_map(|w| Some(w.parse::<Reference>().ok()?.canonical())).collect();
    let digits: BTreeSet<&str> = written.iter().map(|w| w.strip_prefix("sha256:").unwrap_or(w)).collect();
    let is_needed = |image: &pb::HeldImage| {
        let id = image.id.strip_prefix("sha256:").unwrap_or_default();
        let mut beginnings = ID_DIGITS.filter_map(|length| id.get(..length));
        image.references.iter().any(|name| names.contains(name)) || beginnings.any(|start| digits.contains(start))
    };
    asked.into_iter().filter(is_needed).map(|image| image.id).collect()
}

/// How many digits a prefix of an ID must have to identify an image.
const ID_DIGITS: std::ops::RangeInclusive<usize> = 12..=64;

/// Lists the images of the service's current version, and of each version that may run again without a new update.
fn images(service: &Service) -> Vec<String> {
    let back_to = service.update.as_ref().and_then(|update| update.back_to);
    // While the current version waits for other services, failed tasks are still replaced with their own, earlier
    // version.
    let is_waiting = !service.awaits.is_empty();
    let earlier = service.versions();
    let earlier = earlier.iter().enumerate().filter(|(n, old)| *n == 0 || Some(old.version) == back_to || is_waiting);
    service
        .specs()
        .chain(service.rollback_spec())
        .chain(earlier.map(|(_, old)| &old.spec))
        .flat_map(ServiceSpec::images)
        .cloned()
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_is_needed_however_its_name_was_written() {
        let (id, digest) = (format!("sha256:{}", "ab".repeat(32)), format!("sha256:{}", "cd".repeat(32)));
        let references = vec!["docker.io/library/web:latest".to_owned(), format!("registry.example/web@{digest}")];
        let held = pb::HeldImage { id: id.clone(), references };
        for (written, is_needed) in [
            ("web", true),
            ("web:2", false),
            (&format!("registry.example/web:1@{digest}"), true),
            (&format!("registry.example/other@{digest}"), false),
            (&id, true),
            ("abababababab", true),
            ("abab", false),
        ] {
            assert_eq!(among(&[written.to_owned()].into(), vec![held.clone()]).len() == 1, is_needed, "{written}");
        }
    }
}
