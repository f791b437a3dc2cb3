//! Copies fields from Docker's JSON into a Compose file, by tables.

use serde_json::{Map, Value, json};
use shoal_common::Invalid;
use shoal_json::{Object, is_set};

/// How a value is written in a Compose file.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Unit {
    Same,
    /// Like [`Unit::Same`], but 0 is copied instead of counting as unset.
    Count,
    Nanoseconds,
    NanoCpus,
    /// A map, without the labels that a deploy adds.
    Labels,
    /// The words of a command, or the labels of a container. Swarm expands no templates in them, and Shoal would.
    Literal,
}

/// The path in Docker's JSON, the path in the Compose file, and the unit. Dots separate the keys of a path.
pub(crate) type Field = (&'static str, &'static str, Unit);

/// Reads the fields of `from`, and puts those that are set into `to`.
pub(crate) fn copy_fields(from: &Object, to: &mut Value, fields: &[Field]) -> Result<(), Invalid> {
    for (path, keys, unit) in fields {
        let (parent, key) = parent_of(from, path)?;
        let value = match (parent.get(key)?, unit) {
            (Value::Null, _) => continue,
            (value, Unit::Count) => value,
            (Value::Number(nanos), Unit::Nanoseconds) => duration(nanos.as_u64().unwrap_or_default()).into(),
            (Value::Object(mut labels), Unit::Labels | Unit::Literal) => {
                labels.retain(|key, _| !key.starts_with("com.docker.stack."));
                if labels.is_empty() { continue } else { labels.into() }
            }
            (value, _) if !is_set(&value) => continue,
            (Value::Number(nanos), Unit::NanoCpus) => (nanos.as_f64().unwrap_or_default() / 1e9).to_string().into(),
            (value, _) => value,
        };
        let value = if matches!(unit, Unit::Literal) { with_texts(value, &without_templates) } else { value };
        put(to, &keys.split('.').collect::<Vec<_>>(), value);
    }
    Ok(())
}

/// As [`copy_fields`], into a new object.
pub(crate) fn converted(from: &Object, fields: &[Field]) -> Result<Value, Invalid> {
    let mut to = json!({});
    copy_fields(from, &mut to, fields).map(|()| to)
}

/// Returns the object that has the last key of the path, and that key.
pub(crate) fn parent_of<'p>(from: &Object, path: &'p str) -> Result<(Object, &'p str), Invalid> {
    match path.split_once('.') {
        Some((key, rest)) => parent_of(&from.object(key)?, rest),
        None => Ok((from.clone(), path)),
    }
}

/// The objects of a list, whose fields are still unread.
pub(crate) fn items(from: &Object, path: &str) -> Result<Vec<Object>, Invalid> {
    let (parent, key) = parent_of(from, path)?;
    parent.each(key, |item| Ok(item.clone()))
}

pub(crate) fn text<'v>(of: &'v Value, pointer: &str) -> &'v str {
    of.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

/// The entries of a map of text.
pub(crate) fn pairs(map: &Value) -> impl Iterator<Item = (&str, &str)> {
    map.as_object().into_iter().flatten().map(|(key, value)| (key.as_str(), value.as_str().unwrap_or_default()))
}

pub(crate) fn put(to: &mut Value, keys: &[&str], value: Value) {
    *keys.iter().fold(to, |map, key| &mut map[*key]) = value;
}

/// Appends to a list.
pub(crate) fn push(to: &mut Value, keys: &[&str], value: Value) {
    match keys.iter().fold(to, |map, key| &mut map[*key]) {
        Value::Array(items) => items.push(value),
        other => *other = json!([value]),
    }
}

/// Escapes each `$` as `$$`, because a Compose file would read it as a variable.
pub(crate) fn with_doubled_dollars(value: Value) -> Value {
    with_texts(value, &|text| text.replace('$', "$$"))
}

/// A template whose value is this text.
fn without_templates(text: &str) -> String {
    text.replace("{{", r#"{{"{{"}}"#)
}

fn with_texts(value: Value, change: &dyn Fn(&str) -> String) -> Value {
    match value {
        Value::String(text) => change(&text).into(),
        Value::Array(items) => items.into_iter().map(|item| with_texts(item, change)).collect(),
        Value::Object(fields) => {
            fields.into_iter().map(|(key, value)| (key, with_texts(value, change))).collect::<Map<_, _>>().into()
        }
        other => other,
    }
}

fn duration(nanos: u64) -> String {
    let units = [(1_000_000_000, "s"), (1_000_000, "ms")];
    let (size, unit) = units.into_iter().find(|(size, _)| nanos.is_multiple_of(*size)).unwrap_or((1, "ns"));
    format!("{}{unit}", nanos / size)
}
