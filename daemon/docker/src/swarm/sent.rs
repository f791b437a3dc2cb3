//! A reader of a client's JSON that remembers what it has read. So whatever no code has asked for is refused by its name,
//! also a field that Docker adds later.
//!
//! As in Go, keys are compared without case, and `null` is the same as nothing.

use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use shoal_common::Invalid;
use std::{cell::RefCell, collections::BTreeMap, ptr};

/// Docker's numbers are signed. This leaves room to round a duration up.
const NUMBER_MAX: u64 = 1 << 62;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Use {
    /// An object or a list, whose members have a use of their own.
    Entered,
    Read,
    /// Read, and no part of [`Body::understood`].
    Consumed,
}

#[derive(Debug)]
pub(super) struct Body {
    root: Value,
    /// By the address of a value in `root`: its key as Docker spells it, and its use.
    uses: RefCell<BTreeMap<*const Value, (&'static str, Use)>>,
}

/// A place in a body. It may be empty.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sent<'a> {
    body: &'a Body,
    value: &'a Value,
}

pub(super) fn parse(bytes: &[u8]) -> Result<Value, Invalid> {
    let refused = |why: String| Invalid::new("body", format!("{} bytes", bytes.len()), why);
    match serde_json::from_slice(bytes) {
        Ok(object @ Value::Object(_)) => Ok(object),
        Ok(_) => Err(refused("a JSON object".to_owned())),
        Err(error) => Err(refused(format!("a JSON object ({error})"))),
    }
}

impl Body {
    pub(super) fn new(root: Value) -> Self {
        Self { root, uses: RefCell::default() }
    }

    pub(super) fn top(&self) -> Sent<'_> {
        Sent { body: self, value: &self.root }
    }

    /// Refuses the first field that is set and was not read, unless it only repeats `shown`.
    pub(super) fn check_rest(&self, shown: &Value) -> Result<(), Invalid> {
        match self.unread(&self.root, shown) {
            Some(value) => Err(self.refuse(value, "nothing, because Shoal does not support this field")),
            None => Ok(()),
        }
    }

    fn unread<'a>(&self, value: &'a Value, shown: &Value) -> Option<&'a Value> {
        let used = self.use_of(value).map(|(_, used)| used);
        let key_of = |member, key| self.use_of(member).map_or(key, |(key, _)| key);
        match value {
            _ if matches!(used, Some(Use::Read | Use::Consumed)) || value == shown => None,
            Value::Object(members) => members.iter().find_map(|(key, it)| self.unread(it, &shown[key_of(it, key)])),
            Value::Array(items) => items.iter().enumerate().find_map(|(n, item)| self.unread(item, &shown[n])),
            Value::Null | Value::Bool(false) => None,
            Value::String(text) if text.is_empty() => None,
            Value::Number(number) if number.as_f64() == Some(0.0) => None,
            Value::Bool(true) | Value::String(_) | Value::Number(_) => Some(value),
        }
    }

    /// What was read, with Docker's keys. Each value has the type that Docker's clients expect there.
    pub(super) fn understood(&self) -> Value {
        self.pruned(&self.root)
    }

    fn pruned(&self, value: &Value) -> Value {
        let member = |member| match self.use_of(member)? {
            (key, Use::Entered) => Some((key.to_owned(), self.pruned(member))),
            (key, Use::Read) => Some((key.to_owned(), member.clone())),
            (_, Use::Consumed) => None,
        };
        match value {
            Value::Object(members) => Value::Object(members.values().filter_map(member).collect()),
            Value::Array(items) => items.iter().map(|item| self.pruned(item)).collect(),
            _ => Value::Object(Map::new()),
        }
    }

    fn use_of(&self, value: &Value) -> Option<(&'static str, Use)> {
        self.uses.borrow().get(&ptr::from_ref(value)).copied()
    }

    fn refuse(&self, value: &Value, expected: &str) -> Invalid {
        let path = path(&self.root, value).unwrap_or_default();
        // A list or an object may hold passwords.
        let text = match value {
            Value::String(text) => text.clone(),
            Value::Array(_) => "[…]".to_owned(),
            Value::Object(_) => "{…}".to_owned(),
            Value::Null | Value::Bool(_) | Value::Number(_) => value.to_string(),
        };
        Invalid::new(path.trim_start_matches('.'), text, expected)
    }
}

/// `.TaskTemplate.Networks[0].Target`
fn path(within: &Value, value: &Value) -> Option<String> {
    match within {
        _ if ptr::eq(within, value) => Some(String::new()),
        Value::Object(all) => {
            all.iter().find_map(|(key, it)| Some(format!(".{}{}", key.escape_debug(), path(it, value)?)))
        }
        Value::Array(all) => all.iter().enumerate().find_map(|(n, it)| Some(format!("[{n}]{}", path(it, value)?))),
        _ => None,
    }
}

impl<'a> Sent<'a> {
    pub(super) fn is_there(self) -> bool {
        !self.value.is_null()
    }

    /// The object under this key.
    pub(super) fn at(self, key: &'static str) -> Result<Self, Invalid> {
        match self.member(key, Use::Entered) {
            Some(value) if !value.is_object() => Err(self.body.refuse(value, "an object")),
            found => Ok(Self { value: found.unwrap_or(&Value::Null), ..self }),
        }
    }

    /// Reads each object of the list under this key.
    pub(super) fn each<T>(
        self,
        key: &'static str,
        read: impl FnMut(Self) -> Result<T, Invalid>,
    ) -> Result<Vec<T>, Invalid> {
        let Some(value) = self.member(key, Use::Entered) else { return Ok(Vec::new()) };
        let items = value.as_array().filter(|items| items.iter().all(Value::is_object));
        let items = items.ok_or_else(|| self.body.refuse(value, "a list of objects"))?;
        items.iter().map(|value| Self { value, ..self }).map(read).collect()
    }

    pub(super) fn given<T: DeserializeOwned>(self, key: &'static str) -> Result<Option<T>, Invalid> {
        self.member(key, Use::Read).map(|value| self.typed(value)).transpose()
    }

    pub(super) fn get<T: DeserializeOwned + Default>(self, key: &'static str) -> Result<T, Invalid> {
        Ok(self.given(key)?.unwrap_or_default())
    }

    /// For a value whose spelling is not kept.
    pub(super) fn consume<T: DeserializeOwned + Default>(self, key: &'static str) -> Result<T, Invalid> {
        self.member(key, Use::Consumed).map_or_else(|| Ok(T::default()), |value| self.typed(value))
    }

    /// `None` if it is empty.
    pub(super) fn text(self, key: &'static str) -> Result<Option<String>, Invalid> {
        Ok(self.given::<String>(key)?.filter(|text| !text.is_empty()))
    }

    pub(super) fn text_or(self, key: &'static str, usual: &str) -> Result<String, Invalid> {
        Ok(self.text(key)?.unwrap_or_else(|| usual.to_owned()))
    }

    /// Empty, or one of these.
    pub(super) fn word(self, key: &'static str, known: &[&str]) -> Result<String, Invalid> {
        match self.text(key)? {
            Some(other) if !known.contains(&other.as_str()) => Err(self.refuse(key, &known.join(" or "))),
            word => Ok(word.unwrap_or_default()),
        }
    }

    pub(super) fn number(self, key: &'static str) -> Result<Option<u64>, Invalid> {
        match self.given(key)? {
            Some(number) if number > NUMBER_MAX => Err(self.refuse(key, &format!("at most {NUMBER_MAX}"))),
            number => Ok(number),
        }
    }

    /// Docker's durations are nanoseconds. They are rounded up, because 0 often means something else.
    pub(super) fn millis(self, key: &'static str) -> Result<Option<u64>, Invalid> {
        Ok(self.number(key)?.map(|nanos| nanos.div_ceil(1_000_000)))
    }

    pub(super) fn refuse(self, key: &'static str, expected: &str) -> Invalid {
        match self.find(key) {
            Some(value) => self.body.refuse(value, expected),
            None => {
                let path = format!("{}.{key}", path(&self.body.root, self.value).unwrap_or_default());
                Invalid::new(path.trim_start_matches('.'), "", expected)
            }
        }
    }

    fn find(self, key: &str) -> Option<&'a Value> {
        let mut members = self.value.as_object()?.iter();
        members.find(|(name, value)| name.eq_ignore_ascii_case(key) && !value.is_null()).map(|(_, value)| value)
    }

    fn member(self, key: &'static str, used: Use) -> Option<&'a Value> {
        let value = self.find(key)?;
        self.body.uses.borrow_mut().insert(ptr::from_ref(value), (key, used));
        Some(value)
    }

    fn typed<T: DeserializeOwned>(self, value: &Value) -> Result<T, Invalid> {
        T::deserialize(value).map_err(|error| {
            let error = error.to_string();
            self.body.refuse(value, &format!("expected {}", error.rsplit(", expected ").next().unwrap_or_default()))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_field_that_nobody_reads_is_refused_unless_it_is_empty_or_repeats_what_was_shown() {
        let body = Body::new(json!({ "a": [{ "b": 1, "Own": 2, "None": { "X": 0, "Y": "", "Z": [] } }], "C": null }));
        assert_eq!(body.top().each("A", |item| item.get::<u32>("B")), Ok(vec![1]));
        assert_eq!(body.check_rest(&json!({ "A": [{ "Own": 2 }] })), Ok(()));
        assert_eq!(body.check_rest(&json!({ "A": [{ "Own": 3 }] })).unwrap_err().field, "a[0].Own");
        assert_eq!(body.understood(), json!({ "A": [{ "B": 1 }] }));
    }

    #[test]
    fn a_wrong_type_is_refused_with_its_place() {
        let body = Body::new(json!({ "A": { "B": -1, "C": 0, "D": [0] } }));
        let a = body.top().at("A").unwrap();
        assert_eq!(a.number("B").unwrap_err().to_string(), r#"A.B: "-1" is not accepted: expected u64"#);
        assert_eq!(a.at("C").unwrap_err().field, "A.C");
        assert_eq!(a.each("D", |_| Ok(())).unwrap_err().field, "A.D");
        assert!(parse(b"[]").is_err() && parse(b"{").is_err());
    }
}
