//! Reads Docker's JSON by Go's rules, and remembers which fields were read.
//!
//! Keys are compared without case, and `null` is the same as a missing field. When the caller has read what it knows, it
//! refuses or reports the rest. So no setting is dropped silently, not even one that Docker adds later. A field with Go's
//! zero value (`false`, `0`, `""`, or a list or an object of only those) sets nothing, and need not be read.
//!
//! This crate is pure.

#![cfg_attr(test, allow(clippy::unwrap_used))]

use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use shoal_common::Invalid;
use std::{cell::RefCell, convert::Infallible, rc::Rc, str::FromStr};

/// An error repeats at most this many characters of a value.
const MAX_SHOWN_CHARS: usize = 80;

/// A JSON object that is being read. A missing object has no fields. Clones share the record of what was read.
#[derive(Debug, Clone, Default)]
pub struct Object {
    /// The path from the root, such as `HostConfig.Mounts[0].`
    path: String,
    fields: Vec<Rc<Field>>,
    exists: bool,
}

#[derive(Debug)]
struct Field {
    key: String,
    value: Value,
    /// The key as the caller spells it, and how the caller has read the field.
    read: RefCell<Option<(String, Read)>>,
}

#[derive(Debug, Clone)]
enum Read {
    Whole,
    /// The field is read, and [`Object::recorded`] leaves it out.
    Unrecorded,
    Object(Object),
    List(Vec<Object>),
}

/// Parses the body of a request, which must be an object.
pub fn parse(body: &[u8]) -> Result<Value, Invalid> {
    let refused = |expected: String| Invalid::new("body", format!("{} bytes", body.len()), expected);
    match serde_json::from_slice(body) {
        Ok(object @ Value::Object(_)) => Ok(object),
        Ok(_) => Err(refused("a JSON object".to_owned())),
        Err(error) => Err(refused(format!("a JSON object ({error})"))),
    }
}

/// Whether the value differs from Go's zero value. A list or an object does if it has any member.
pub fn is_set(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(is_true) => *is_true,
        Value::Number(number) => number.as_f64() != Some(0.0),
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        Value::Object(fields) => !fields.is_empty(),
    }
}

impl Object {
    /// Wraps a JSON value. A value that is not an object counts as a missing object.
    pub fn new(root: &Value) -> Self {
        Self::at_path(String::new(), root)
    }

    pub fn parse(body: &[u8]) -> Result<Self, Invalid> {
        parse(body).map(|root| Self::new(&root))
    }

    /// As [`Self::parse`], for a request whose body may be empty or `null`.
    pub fn parse_optional(body: &[u8]) -> Result<Self, Invalid> {
        if matches!(body.trim_ascii(), b"" | b"null") { Ok(Self::default()) } else { Self::parse(body) }
    }

    fn at_path(path: String, value: &Value) -> Self {
        let field = |(key, value): (&String, &Value)| {
            Rc::new(Field { key: key.clone(), value: value.clone(), read: RefCell::default() })
        };
        Self { path, fields: value.as_object().into_iter().flatten().map(field).collect(), exists: value.is_object() }
    }

    pub fn exists(&self) -> bool {
        self.exists
    }

    /// Enters the object under this key. Its fields are still unread.
    pub fn object(&self, key: &str) -> Result<Self, Invalid> {
        let path = self.path_of(key) + ".";
        let Some(field) = self.find(key) else { return Ok(Self { path, ..Self::default() }) };
        if let Some((_, Read::Object(entered))) = &*field.read.borrow() {
            return Ok(entered.clone());
        }
        if !field.value.is_object() {
            return Err(self.invalid(key, "an object"));
        }
        let object = Self::at_path(path, &field.value);
        field.mark(key, Read::Object(object.clone()));
        Ok(object)
    }

    /// Enters each object of the list under this key, and converts it with `read`.
    pub fn each<T>(&self, key: &str, read: impl FnMut(&Self) -> Result<T, Invalid>) -> Result<Vec<T>, Invalid> {
        let Some(field) = self.find(key) else { return Ok(Vec::new()) };
        let items = field.value.as_array().filter(|items| items.iter().all(Value::is_object));
        let items = items.ok_or_else(|| self.invalid(key, "a list of objects"))?.iter().enumerate();
        let path = self.path_of(key);
        let objects: Vec<_> = items.map(|(n, item)| Self::at_path(format!("{path}[{n}]."), item)).collect();
        field.mark(key, Read::List(objects.clone()));
        objects.iter().map(read).collect()
    }

    /// Splits a map whose keys the user has chosen into objects of one field each, because case matters in such keys.
    pub fn entries(&self) -> impl Iterator<Item = (&str, Self)> {
        let alone = |field: &Rc<Field>| Self { path: self.path.clone(), fields: vec![field.clone()], exists: true };
        self.fields.iter().map(move |field| (field.key.as_str(), alone(field)))
    }

    /// Reads a field. Returns `None` if it is missing.
    pub fn optional<T: DeserializeOwned>(&self, key: &str) -> Result<Option<T>, Invalid> {
        self.read(key, Read::Whole)
    }

    /// Reads a field. Returns the zero value if it is missing.
    pub fn get<T: DeserializeOwned + Default>(&self, key: &str) -> Result<T, Invalid> {
        Ok(self.optional(key)?.unwrap_or_default())
    }

    /// As [`Self::get`], but [`Self::recorded`] leaves the field out.
    pub fn get_unrecorded<T: DeserializeOwned + Default>(&self, key: &str) -> Result<T, Invalid> {
        Ok(self.read(key, Read::Unrecorded)?.unwrap_or_default())
    }

    /// Reads a string. Returns `None` if it is missing or empty.
    pub fn text(&self, key: &str) -> Result<Option<String>, Invalid> {
        Ok(self.optional::<String>(key)?.filter(|text| !text.is_empty()))
    }

    pub fn text_or(&self, key: &str, default: &str) -> Result<String, Invalid> {
        Ok(self.text(key)?.unwrap_or_else(|| default.to_owned()))
    }

    /// Reads a string that is empty or one of `known`.
    pub fn one_of(&self, key: &str, known: &[&str]) -> Result<String, Invalid> {
        match self.text(key)? {
            Some(other) if !known.contains(&other.as_str()) => Err(self.invalid(key, &known.join(" or "))),
            text => Ok(text.unwrap_or_default()),
        }
    }

    /// Reads a string and parses it. Returns `None` if it is missing or empty.
    pub fn parsed<T: FromStr<Err = Invalid>>(&self, key: &str) -> Result<Option<T>, Invalid> {
        self.text(key)?.map(|text| self.parse_as(key, &text)).transpose()
    }

    /// Reads a list of strings and parses each.
    pub fn parsed_list<T: FromStr<Err = Invalid>>(&self, key: &str) -> Result<Vec<T>, Invalid> {
        self.get::<Vec<String>>(key)?.iter().map(|text| self.parse_as(key, text)).collect()
    }

    /// Parses a text that comes from this field, so that an error names the field.
    pub fn parse_as<T: FromStr<Err = Invalid>>(&self, key: &str, text: &str) -> Result<T, Invalid> {
        text.parse().map_err(|invalid: Invalid| invalid.at(self.path_of(key)))
    }

    /// Reads Docker's `StrSlice`: a list of strings, or a single string.
    pub fn words(&self, key: &str) -> Result<Option<Vec<String>>, Invalid> {
        if self.peek(key).is_string() { Ok(Some(vec![self.get(key)?])) } else { self.optional(key) }
    }

    /// Reads a set, which Go writes as the keys of an object.
    pub fn set(&self, key: &str) -> Result<Vec<String>, Invalid> {
        Ok(self.get::<Map<_, _>>(key)?.into_iter().map(|(member, _)| member).collect())
    }

    /// Accepts these fields with any value.
    pub fn ignore(&self, keys: &[&str]) {
        let is_named = |field: &&Rc<Field>| keys.iter().any(|key| field.key.eq_ignore_ascii_case(key));
        self.fields.iter().filter(is_named).for_each(|field| field.mark(&field.key, Read::Unrecorded));
    }

    /// Returns a value, which stays unread.
    pub fn peek(&self, key: &str) -> &Value {
        self.find(key).map_or(&Value::Null, |field| &field.value)
    }

    /// The path of a field from the root, such as `HostConfig.Mounts[0].Type`.
    pub fn path_of(&self, key: &str) -> String {
        format!("{}{}", self.path, key.escape_debug())
    }

    /// The error for a field whose value is not what was `expected`.
    pub fn invalid(&self, key: &str, expected: &str) -> Invalid {
        Invalid::new(self.path_of(key), abridged(self.peek(key)), expected)
    }

    /// The error for a field that Shoal does not support.
    pub fn unsupported(&self, key: &str) -> Invalid {
        unsupported(&self.path_of(key), self.peek(key))
    }

    /// Refuses the first field, at any depth, that is set and was not read.
    pub fn refuse_unread(&self) -> Result<(), Invalid> {
        self.refuse_unread_except(&Value::Null)
    }

    /// As [`Self::refuse_unread`], but accepts a field whose value equals that in `shown`, since clients echo our answers.
    pub fn refuse_unread_except(&self, shown: &Value) -> Result<(), Invalid> {
        self.visit_unread(shown, &mut |path, value| Err(unsupported(path, value)))
    }

    /// The paths of all fields that are set and were not read.
    pub fn unread(&self) -> Vec<String> {
        let mut paths = Vec::new();
        let Ok(()) = self.visit_unread(&Value::Null, &mut |path, _| {
            paths.push(path.to_owned());
            Ok::<_, Infallible>(())
        });
        paths
    }

    /// The fields that were read, with their keys as the caller spells them. Each value has the type that the caller read.
    pub fn recorded(&self) -> Value {
        let recorded = |field: &Rc<Field>| match field.read.borrow().clone()? {
            (key, Read::Whole) => Some((key, field.value.clone())),
            (key, Read::Object(object)) => Some((key, object.recorded())),
            (key, Read::List(objects)) => Some((key, objects.iter().map(Self::recorded).collect())),
            (_, Read::Unrecorded) => None,
        };
        Value::Object(self.fields.iter().filter_map(recorded).collect())
    }

    fn find(&self, key: &str) -> Option<&Rc<Field>> {
        self.fields.iter().find(|field| field.key.eq_ignore_ascii_case(key) && !field.value.is_null())
    }

    fn read<T: DeserializeOwned>(&self, key: &str, how: Read) -> Result<Option<T>, Invalid> {
        let Some(field) = self.find(key) else { return Ok(None) };
        // The first part of serde's message repeats the value, which may be a secret.
        let refused = |error: serde_json::Error| {
            self.invalid(key, error.to_string().rsplit(", expected ").next().unwrap_or_default())
        };
        let value = T::deserialize(&field.value).map_err(refused)?;
        field.mark(key, how);
        Ok(Some(value))
    }

    fn visit_unread<E>(&self, shown: &Value, visit: &mut Visitor<'_, E>) -> Result<(), E> {
        self.fields.iter().try_for_each(|field| match &*field.read.borrow() {
            Some((_, Read::Whole | Read::Unrecorded)) => Ok(()),
            Some((key, Read::Object(object))) => object.visit_unread(&shown[key], visit),
            Some((key, Read::List(objects))) => {
                objects.iter().enumerate().try_for_each(|(n, object)| object.visit_unread(&shown[key][n], visit))
            }
            None => visit_leaves(&mut self.path_of(&field.key), &field.value, &shown[&field.key], visit),
        })
    }
}

impl Field {
    fn mark(&self, key: &str, how: Read) {
        self.read.replace(Some((key.to_owned(), how)));
    }
}

/// A callback that receives the path and the value of a field. An error ends the walk.
type Visitor<'a, E> = dyn FnMut(&str, &Value) -> Result<(), E> + 'a;

/// Visits the booleans, numbers and strings in `value` that are set and differ from `shown`.
fn visit_leaves<E>(path: &mut String, value: &Value, shown: &Value, visit: &mut Visitor<'_, E>) -> Result<(), E> {
    let parent_bytes = path.len();
    let mut descend = |step: String, value: &Value, shown: &Value| {
        path.truncate(parent_bytes);
        path.push_str(&step);
        visit_leaves(path, value, shown, visit)
    };
    match value {
        _ if value == shown || !is_set(value) => Ok(()),
        Value::Object(all) => {
            all.iter().try_for_each(|(key, value)| descend(format!(".{}", key.escape_debug()), value, &shown[key]))
        }
        Value::Array(all) => {
            all.iter().enumerate().try_for_each(|(n, item)| descend(format!("[{n}]"), item, &shown[n]))
        }
        _ => visit(path, value),
    }
}

fn unsupported(path: &str, value: &Value) -> Invalid {
    Invalid::because(path, abridged(value), "Shoal does not support this field: leave it out")
}

/// The value for an error message. It shows no member of a list or an object, because they may contain passwords.
fn abridged(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.chars().take(MAX_SHOWN_CHARS).collect(),
        Value::Array(_) => "[…]".to_owned(),
        Value::Object(_) => "{…}".to_owned(),
        Value::Bool(_) | Value::Number(_) => value.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn an_unread_field_is_refused_unless_it_is_zero_or_repeats_what_was_shown() {
        let zeros = json!({ "X": 0, "Y": "", "Z": [] });
        let body = Object::new(&json!({ "a": [{ "b": 1, "Own": [0, 2], "None": zeros }], "C": null, "D": "secret" }));
        assert_eq!(body.each("A", |item| item.get::<u32>("B")), Ok(vec![1]));
        assert_eq!(body.unread(), ["D", "A[0].Own[1]"]);
        assert_eq!(body.get_unrecorded("D"), Ok("secret".to_owned()));
        assert_eq!(body.refuse_unread_except(&json!({ "A": [{ "Own": [0, 2] }] })), Ok(()));
        assert_eq!(body.refuse_unread_except(&json!({ "A": [{ "Own": [0, 3] }] })).unwrap_err().field, "A[0].Own[1]");
        assert_eq!(body.recorded(), json!({ "A": [{ "B": 1 }] }));
    }

    #[test]
    fn an_object_that_is_entered_twice_keeps_what_was_read() {
        let body = Object::new(&json!({ "A": { "B": 1, "C": 2 } }));
        assert_eq!(["B", "C"].map(|key| body.object("A").unwrap().get(key)), [Ok(1), Ok(2)]);
        assert_eq!(body.refuse_unread(), Ok(()));
    }

    #[test]
    fn case_matters_in_keys_that_the_user_has_chosen() {
        let map = Object::new(&json!({ "Blue": 1, "blue": 2 }));
        assert_eq!(Vec::from_iter(map.entries().map(|(key, entry)| entry.get(key))), [Ok(1), Ok(2)]);
    }

    #[test]
    fn a_wrong_type_is_refused_with_its_path_and_without_its_members() {
        let a = Object::new(&json!({ "A": { "B": -1, "C": 0, "D": ["secret"] } })).object("A").unwrap();
        assert_eq!(a.get::<u64>("B"), Err(Invalid::new("A.B", "-1", "u64")));
        assert_eq!(a.get::<Vec<u64>>("D"), Err(Invalid::new("A.D", "[…]", "u64")));
        assert_eq!(a.object("C").unwrap_err().field, "A.C");
        assert_eq!(a.each("D", |_| Ok(())).unwrap_err().field, "A.D");
    }

    #[test]
    fn a_body_is_an_object_unless_it_is_optional() {
        for (body, is_absent) in [("", true), (" null\n", true), ("[]", false), ("{", false)] {
            assert!(Object::parse(body.as_bytes()).is_err(), "{body}");
            assert_eq!(Object::parse_optional(body.as_bytes()).is_ok(), is_absent, "{body}");
        }
    }
}
