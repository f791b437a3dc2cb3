//! Moves fields from Docker's JSON to a Compose file.

use serde_json::{Map, Value, json};

/// How a value is written in a Compose file.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Unit {
    Same,
    /// As [`Unit::Same`], but 0 is a value too.
    Count,
    Nanoseconds,
    NanoCpus,
    /// A map, without the labels that a deploy adds.
    Labels,
}

/// A JSON pointer, the keys in the Compose file with dots between them, and the unit.
pub(crate) type Field = (&'static str, &'static str, Unit);

/// Takes the fields out of `from`, and puts those that are set into `to`.
pub(crate) fn carry(from: &mut Value, to: &mut Value, fields: &[Field]) {
    for (pointer, keys, unit) in fields {
        let value = match (take(from, pointer), unit) {
            (Value::Null, _) => continue,
            (value, Unit::Count) => value,
            (Value::Number(nanos), Unit::Nanoseconds) => duration(nanos.as_u64().unwrap_or_default()).into(),
            (Value::Object(mut labels), Unit::Labels) => {
                labels.retain(|key, _| !key.starts_with("com.docker.stack."));
                if labels.is_empty() { continue } else { labels.into() }
            }
            (value, _) if is_unset(&value) => continue,
            (Value::Number(nanos), Unit::NanoCpus) => (nanos.as_f64().unwrap_or_default() / 1e9).to_string().into(),
            (value, _) => value,
        };
        put(to, &keys.split('.').collect::<Vec<_>>(), value);
    }
}

/// A new object of these fields.
pub(crate) fn carried(from: &mut Value, fields: &[Field]) -> Value {
    let mut to = json!({});
    carry(from, &mut to, fields);
    to
}

pub(crate) fn take(from: &mut Value, pointer: &str) -> Value {
    from.pointer_mut(pointer).map(Value::take).unwrap_or_default()
}

/// The items of a list, which stay where they are, so that what is left of them is reported.
pub(crate) fn items<'v>(from: &'v mut Value, pointer: &str) -> impl Iterator<Item = &'v mut Value> + use<'v> {
    from.pointer_mut(pointer).and_then(Value::as_array_mut).into_iter().flatten()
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

/// The paths of the fields that are still set, without their values: those may be secret.
pub(crate) fn left(value: &Value, path: &str) -> Vec<String> {
    match value {
        Value::Object(fields) => {
            let below = |key: &String| if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
            fields.iter().flat_map(|(key, value)| left(value, &below(key))).collect()
        }
        Value::Array(items) => items.iter().flat_map(|item| left(item, path)).collect(),
        _ if is_unset(value) => Vec::new(),
        _ => vec![path.to_owned()],
    }
}

/// A Compose file would take `$` for a variable.
pub(crate) fn with_doubled_dollars(value: Value) -> Value {
    match value {
        Value::String(text) => text.replace('$', "$$").into(),
        Value::Array(items) => items.into_iter().map(with_doubled_dollars).collect(),
        Value::Object(fields) => {
            fields.into_iter().map(|(key, value)| (key, with_doubled_dollars(value))).collect::<Map<_, _>>().into()
        }
        other => other,
    }
}

/// Go's zero values.
fn is_unset(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(set) => !set,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
    }
}

fn duration(nanos: u64) -> String {
    let units = [(1_000_000_000, "s"), (1_000_000, "ms")];
    let (size, unit) = units.into_iter().find(|(size, _)| nanos.is_multiple_of(*size)).unwrap_or((1, "ns"));
    format!("{}{unit}", nanos / size)
}
