//! Filters of listings and events, as Docker's clients send them and as `--filter` names them. Several values of one key
//! are alternatives, except labels: an object needs all of them.

pub mod event;
mod image;
pub mod network;
mod swarm;

use regex::Regex;
use serde::Deserialize;
use shoal_common::Invalid;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Filters(BTreeMap<String, BTreeSet<String>>);

/// A client sends `{"name":{"web":true}}`, or the older form `{"name":["web"]}`.
#[derive(Deserialize)]
#[serde(untagged)]
enum Values {
    Set(BTreeMap<String, bool>),
    List(Vec<String>),
}

impl Filters {
    /// Reads the parameter `filters` of Docker's API.
    pub fn parse(text: &str) -> Result<Self, Invalid> {
        if text.is_empty() {
            return Ok(Self::default());
        }
        let read: BTreeMap<String, Values> = serde_json::from_str(text)
            .map_err(|_| Invalid::new("filters", text, r#"JSON such as {"name":{"web":true}} or {"name":["web"]}"#))?;
        let values = |values| match values {
            Values::Set(set) => set.into_keys().collect(),
            Values::List(list) => list.into_iter().collect(),
        };
        Ok(Self(read.into_iter().map(|(key, given)| (key, values(given))).collect()))
    }

    /// Refuses the keys that are not `known`. If a listing ignored them, it would show more than the user asked for.
    pub fn allow(&self, known: &[&str]) -> Result<&Self, Invalid> {
        match self.0.keys().find(|key| !known.contains(&key.as_str())) {
            Some(other) => Err(Invalid::new("filters", other, format!("one of {}", known.join(", ")))),
            None => Ok(self),
        }
    }

    pub fn has(&self, key: &str) -> bool {
        self.0.contains_key(key)
    }

    /// Whether `fits` accepts one of the key's values. A key without values accepts everything.
    pub fn any(&self, key: &str, mut fits: impl FnMut(&str) -> bool) -> bool {
        self.0.get(key).is_none_or(|values| values.is_empty() || values.iter().any(|value| fits(value)))
    }

    /// Whether an object passes the filters of all keys. `fits` tests one key with one value.
    pub fn pass(&self, fits: impl Fn(&str, &str) -> bool) -> bool {
        self.0.iter().all(|(key, values)| match key.as_str() {
            "label" => values.iter().all(|value| fits(key, value)),
            _ => self.any(key, |value| fits(key, value)),
        })
    }

    /// Whether the object has all wanted labels: `KEY` or `KEY=VALUE`.
    pub fn labels(&self, key: &str, labels: &BTreeMap<String, String>) -> bool {
        let has = |wanted: &String| match wanted.split_once('=') {
            Some((key, value)) => labels.get(key).is_some_and(|is| is == value),
            None => labels.contains_key(wanted),
        };
        self.0.get(key).is_none_or(|wanted| wanted.iter().all(has))
    }

    /// Whether the name contains a match of a regular expression, as in Docker's listings of containers and networks.
    pub fn matches(&self, key: &str, name: &str) -> bool {
        self.any(key, |pattern| is_match(pattern, name))
    }

    /// Whether one of the texts begins with one of the key's values.
    pub fn begins(&self, key: &str, texts: &[&str]) -> bool {
        self.any(key, |start| texts.iter().any(|text| text.starts_with(start)))
    }

    /// Whether one of the key's values is a prefix of this id, in its short or long form.
    pub fn begins_id(&self, key: &str, id: &str) -> bool {
        self.any(key, |start| crate::id::begins(id, start))
    }

    /// Whether one of the key's values is this name, or this id in its short or long form.
    pub fn names(&self, key: &str, name: &str, id: &str) -> bool {
        self.any(key, |value| value == name || crate::id::own(value) == id)
    }

    pub fn values(&self, key: &str) -> impl Iterator<Item = &str> {
        self.0.get(key).into_iter().flatten().map(String::as_str)
    }

    /// Whether one of the texts is among the key's values.
    pub fn is(&self, key: &str, texts: &[&str]) -> bool {
        self.any(key, |value| texts.contains(&value))
    }
}

/// See [`Filters::matches`].
pub fn is_match(pattern: &str, name: &str) -> bool {
    pattern == name || Regex::new(pattern).is_ok_and(|pattern| pattern.is_match(name))
}

impl FromIterator<(String, String)> for Filters {
    fn from_iter<I: IntoIterator<Item = (String, String)>>(given: I) -> Self {
        let mut all = BTreeMap::<String, BTreeSet<String>>::new();
        for (key, value) in given {
            all.entry(key).or_default().insert(value);
        }
        Self(all)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_of_dockers_clients_mean_the_same() {
        let new = Filters::parse(r#"{"label":{"a=1":true,"b":true},"service":{"web":true}}"#).unwrap();
        assert_eq!(new, Filters::parse(r#"{"label":["b","a=1"],"service":["web"]}"#).unwrap());
        assert_eq!(Filters::parse(""), Ok(Filters::default()));
        for bad in ["web", "[]", r#"{"name":"web"}"#, r#"{"name":[1]}"#] {
            assert!(Filters::parse(bad).unwrap_err().to_string().starts_with("filters: "), "{bad}");
        }
    }

    #[test]
    fn an_unknown_filter_is_refused_with_those_that_there_are() {
        let given = Filters::parse(r#"{"colour":["blue"]}"#).unwrap();
        let said = given.allow(&["id", "name"]).unwrap_err().to_string();
        assert!(said.contains("colour") && said.contains("id, name"), "{said}");
        assert!(given.allow(&["colour"]).is_ok());
    }

    #[test]
    fn values_are_alternatives_and_labels_are_not() {
        let filters = Filters::parse(r#"{"name":["^/?web$","db"],"label":["a=1","b"],"id":["svc-1"]}"#).unwrap();
        for (name, is_wanted) in [("web", true), ("/web", true), ("web2", false), ("mydb", true), ("x", false)] {
            assert_eq!(filters.matches("name", name), is_wanted, "{name}");
        }
        for (has, is_wanted) in [(&["a=1", "b=2"][..], true), (&["a=1"], false), (&["a=2", "b=2"], false)] {
            let labels = has.iter().filter_map(|l| l.split_once('=')).map(|(k, v)| (k.to_owned(), v.to_owned()));
            assert_eq!(filters.labels("label", &labels.collect()), is_wanted, "{has:?}");
        }
        assert!(filters.begins("id", &["svc-12", "web"]) && !filters.is("id", &["svc-12"]));
        assert!(filters.is("other", &[]), "there is no such filter");
    }
}
