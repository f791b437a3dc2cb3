//! Finds the variants of enums, at any depth of a type, that no sample has.
//!
//! serde's error for an unknown variant lists all variants. So this replaces each part of a sample by an unknown name, and
//! learns from the error whether that part is an enum, and which one.

use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

const UNKNOWN: &str = "\u{1}";

#[derive(Debug)]
pub(super) struct Variants {
    variants_at: fn(Value, &str) -> Option<Vec<String>>,
    /// The variants that samples have. An enum is known by the list of all its variants.
    present: BTreeMap<Vec<String>, BTreeSet<String>>,
    /// Each place without its numbers, and the name that was there.
    tried: BTreeSet<(String, String)>,
}

impl Variants {
    pub(super) fn of<T: DeserializeOwned>() -> Self {
        Self { variants_at: variants_at::<T>, present: BTreeMap::new(), tried: BTreeSet::new() }
    }

    pub(super) fn note(&mut self, samples: impl IntoIterator<Item = Value>) {
        for sample in samples {
            let mut candidates = Vec::new();
            find_candidates(&sample, "", &mut candidates);
            for (at, name) in candidates {
                if self.tried.insert((at.replace(|c: char| c.is_ascii_digit(), ""), name.clone()))
                    && let Some(all) = (self.variants_at)(sample.clone(), &at)
                {
                    self.present.entry(all).or_default().insert(name);
                }
            }
        }
    }

    /// Names each missing variant, with the first variant of its enum.
    pub(super) fn without_sample(&self) -> Vec<String> {
        let missing = self.present.iter().flat_map(|(all, present)| {
            all.iter().filter(|it| !present.contains(*it)).map(|it| format!("{it} (of {}, …)", all[0]))
        });
        missing.collect()
    }
}

/// The JSON pointer and the name of each value that has the form of a variant: a word, or an object with one key.
fn find_candidates(value: &Value, at: &str, found: &mut Vec<(String, String)>) {
    let mut note = |name: &String| {
        if name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_')) {
            found.push((at.to_owned(), name.clone()));
        }
    };
    match value {
        Value::String(name) => note(name),
        Value::Object(fields) => {
            fields.keys().filter(|_| fields.len() == 1).for_each(note);
            for (key, inner) in fields {
                // Some keys are paths (RFC 6901 §3).
                find_candidates(inner, &format!("{at}/{}", key.replace('~', "~0").replace('/', "~1")), found);
            }
        }
        Value::Array(items) => {
            items.iter().enumerate().for_each(|(nth, inner)| find_candidates(inner, &format!("{at}/{nth}"), found));
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

fn variants_at<T: DeserializeOwned>(mut sample: Value, at: &str) -> Option<Vec<String>> {
    *sample.pointer_mut(at).unwrap() = UNKNOWN.into();
    let error = serde_json::from_value::<T>(sample).err()?.to_string();
    let expected = error.strip_prefix(&format!("unknown variant `{UNKNOWN}`"))?;
    Some(expected.split('`').skip(1).step_by(2).map(str::to_owned).collect())
}

#[test]
fn a_missing_variant_is_found_inside_another() {
    use serde_json::json;
    let mut variants = Variants::of::<Result<std::ops::Bound<u8>, String>>();
    variants.note([json!({"Ok": {"Included": 1}}), json!({"Ok": "Unbounded"}), json!({"Err": "Excluded"})]);
    assert_eq!(variants.without_sample(), ["Excluded (of Unbounded, …)"]);
}
