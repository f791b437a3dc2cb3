//! Reads a JSON object as Go does: names have no case, and `null` is a field that is missing.

use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use shoal_common::Invalid;

/// An error shows this many letters of a value.
const SHOWN_LETTERS: usize = 80;

/// The fields of an object that nobody has taken yet.
#[derive(Debug, Default)]
pub(super) struct Fields {
    /// Where the object is in the body: `HostConfig.`
    path: String,
    left: Map<String, Value>,
}

impl Fields {
    pub(super) fn parse(body: &[u8]) -> Result<Self, Invalid> {
        if body.trim_ascii().is_empty() {
            return Ok(Self::default());
        }
        let left: Option<Map<_, _>> =
            serde_json::from_slice(body).map_err(|e| Invalid::new("body", e, "a JSON object"))?;
        Ok(Self { path: String::new(), left: left.unwrap_or_default() })
    }

    pub(super) fn take<T: DeserializeOwned + Default>(&mut self, name: &str) -> Result<T, Invalid> {
        let key = self.left.keys().find(|key| key.eq_ignore_ascii_case(name)).cloned();
        match key.and_then(|key| self.left.remove(&key)) {
            None | Some(Value::Null) => Ok(T::default()),
            Some(value) => T::deserialize(&value).map_err(|e| self.invalid(name, shown(&value), e.to_string())),
        }
    }

    /// A text that is not empty.
    pub(super) fn text(&mut self, name: &str) -> Result<Option<String>, Invalid> {
        Ok(Some(self.take::<String>(name)?).filter(|text| !text.is_empty()))
    }

    /// A list of texts, or a single one.
    pub(super) fn words(&mut self, name: &str) -> Result<Option<Vec<String>>, Invalid> {
        match self.take(name)? {
            Value::String(word) => Ok(Some(vec![word])),
            other => serde_json::from_value(other).map_err(|e| self.invalid(name, e, "a list of texts")),
        }
    }

    /// A text that is empty, or one of these.
    pub(super) fn one_of(&mut self, name: &str, known: &[&str]) -> Result<String, Invalid> {
        let text: String = self.take(name)?;
        if text.is_empty() || known.contains(&text.as_str()) {
            return Ok(text);
        }
        Err(self.invalid(name, text, format!("Shoal supports only {}", known.join(" or "))))
    }

    /// The keys of an object, which is how Go writes a set.
    pub(super) fn keys(&mut self, name: &str) -> Result<Vec<String>, Invalid> {
        Ok(self.take::<Map<_, _>>(name)?.into_iter().map(|(key, _)| key).collect())
    }

    pub(super) fn object(&mut self, name: &str) -> Result<Self, Invalid> {
        Ok(Self { left: self.take(name)?, path: format!("{}{name}.", self.path) })
    }

    /// The objects of a list.
    pub(super) fn list(&mut self, name: &str) -> Result<Vec<Self>, Invalid> {
        let all: Vec<Map<_, _>> = self.take(name)?;
        Ok(all
            .into_iter()
            .enumerate()
            .map(|(n, left)| Self { left, path: format!("{}{name}[{n}].", self.path) })
            .collect())
    }

    /// The fields of an object whose names the user has chosen, each as an object of its own with that one field.
    pub(super) fn each(self) -> impl Iterator<Item = (String, Self)> {
        self.left.into_iter().map(move |(key, value)| {
            (key.clone(), Self { path: self.path.clone(), left: Map::from_iter([(key, value)]) })
        })
    }

    /// Drops fields that ask nothing of a daemon.
    pub(super) fn ignore(&mut self, names: &[&str]) {
        self.left.retain(|key, _| !names.iter().any(|name| key.eq_ignore_ascii_case(name)));
    }

    /// Refuses what is left, unless it has Go's zero value.
    pub(super) fn finish(self) -> Result<(), Invalid> {
        match self.left.iter().find(|(_, value)| is_set(value)) {
            Some((name, value)) => Err(self.unsupported(name, shown(value))),
            None => Ok(()),
        }
    }

    pub(super) fn unsupported(&self, name: &str, value: impl ToString) -> Invalid {
        self.invalid(name, value, "Shoal does not support this field: leave it out")
    }

    pub(super) fn invalid(&self, name: &str, value: impl ToString, expected: impl Into<String>) -> Invalid {
        Invalid::new(format!("{}{name}", self.path), value, expected)
    }
}

fn is_set(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(is) => *is,
        Value::Number(number) => number.as_f64() != Some(0.0),
        Value::String(text) => !text.is_empty(),
        Value::Array(all) => !all.is_empty(),
        Value::Object(all) => all.values().any(is_set),
    }
}

fn shown(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned).chars().take(SHOWN_LETTERS).collect()
}
