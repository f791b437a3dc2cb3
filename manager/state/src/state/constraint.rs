//! Compares nodes with constraints.

use shoal_common::service::{Constraint, ConstraintKey};
use std::borrow::Cow;

use super::Node;

impl Node {
    /// A missing label differs from every value. As in Swarm, case is ignored.
    pub fn meets(&self, constraint: &Constraint) -> bool {
        let value = match constraint.key {
            ConstraintKey::PlatformArch => arch(&constraint.value),
            ConstraintKey::NodeId
            | ConstraintKey::Hostname
            | ConstraintKey::Role
            | ConstraintKey::PlatformOs
            | ConstraintKey::Label(_) => &constraint.value,
        };
        let same = self.value_of(&constraint.key).is_some_and(|own| lower(&own).eq(lower(value)));
        same == constraint.equal
    }

    /// The node's value for the key, or `None` if it lacks the label.
    pub fn value_of(&self, key: &ConstraintKey) -> Option<Cow<'_, str>> {
        Some(match key {
            ConstraintKey::NodeId => self.id.to_string().into(),
            ConstraintKey::Hostname => self.description.hostname.as_str().into(),
            ConstraintKey::Role => self.role.to_string().into(),
            ConstraintKey::PlatformOs => self.description.os.as_str().into(),
            ConstraintKey::PlatformArch => arch(&self.description.arch).into(),
            ConstraintKey::Label(label) => self.labels.get(label)?.as_str().into(),
        })
    }
}

fn lower(text: &str) -> impl Iterator<Item = char> {
    text.chars().flat_map(char::to_lowercase)
}

/// Images and Go say `amd64` where the kernel says `x86_64`.
fn arch(name: &str) -> &str {
    match name {
        "amd64" => "x86_64",
        "arm64" => "aarch64",
        other => other,
    }
}
