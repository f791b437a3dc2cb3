//! Reads JSON objects that other programs wrote.
//!
//! Keys are compared without regard to case and underscores: containerd writes `HostPort`, Podman 4 `hostPort` and
//! Podman 5 `host_port`. `null` and empty text count as absent, because programs in Go write them for unset values.

use serde_json::{Map, Value};
use shoal_common::{Invalid, MacAddr, text};
use std::{cell::RefCell, collections::BTreeSet, rc::Rc};

/// How much of an unacceptable value an error repeats, in bytes.
const SHOWN_BYTES: usize = 100;

/// Parses what a runtime wrote to standard input. Nothing at all counts as an object without keys.
pub(crate) fn parse(stdin: &[u8]) -> Result<Map<String, Value>, Invalid> {
    if stdin.trim_ascii().is_empty() {
        return Ok(Map::new());
    }
    serde_json::from_slice(stdin).map_err(|error| {
        let start = &stdin[..stdin.len().min(2 * SHOWN_BYTES)];
        invalid("stdin".to_owned(), String::from_utf8_lossy(start).into_owned(), &format!("a JSON object ({error})"))
    })
}

/// A JSON object, with its path for error messages. An absent object has no keys.
#[derive(Debug, Clone)]
pub(crate) struct Fields<'a> {
    path: String,
    map: Option<&'a Map<String, Value>>,
    /// The keys that were looked up.
    read: Rc<RefCell<BTreeSet<&'a str>>>,
}

impl<'a> Fields<'a> {
    pub(crate) fn root(map: &'a Map<String, Value>) -> Self {
        Self::at(String::new(), Some(map))
    }

    fn at(path: String, map: Option<&'a Map<String, Value>>) -> Self {
        Self { path, map, read: Rc::default() }
    }

    /// The value of a key, also if it is `null`. The exact key takes precedence over similar ones.
    pub(crate) fn raw(&self, key: &str) -> Option<&'a Value> {
        let map = self.map?;
        let (key, value) = map.get_key_value(key).or_else(|| map.iter().find(|(other, _)| is_same(other, key)))?;
        self.read.borrow_mut().insert(key);
        Some(value)
    }

    /// Refuses a key with a value that nothing has looked up, so that no request goes unheard. An `ignored` name that ends
    /// with a dot stands for all keys that begin with it.
    pub(crate) fn refuse_unread(&self, ignored: &[&str]) -> Result<(), Invalid> {
        let is_ignored =
            |key: &str| ignored.iter().any(|it| is_same(it, key) || (it.ends_with('.') && key.starts_with(it)));
        let mut unread = self.map.into_iter().flatten().filter(|(key, _)| !self.read.borrow().contains(key.as_str()));
        match unread.find(|(key, value)| is_set(value) && !is_ignored(key)) {
            Some((key, value)) => {
                let field = text::cut(self.path(key), 2 * SHOWN_BYTES);
                Err(invalid(field, value.to_string(), "no value, because Shoal does not support this field"))
            }
            None => Ok(()),
        }
    }

    pub(crate) fn get(&self, key: &str) -> Option<&'a Value> {
        self.raw(key).filter(|value| !value.is_null() && value.as_str() != Some(""))
    }

    pub(crate) fn text(&self, key: &str) -> Result<Option<&'a str>, Invalid> {
        self.typed(key, "text", Value::as_str)
    }

    /// Text that has to be there. `expected` is a phrase for people.
    pub(crate) fn required(&self, key: &str, expected: &str) -> Result<&'a str, Invalid> {
        self.text(key)?.ok_or_else(|| self.invalid(key, expected))
    }

    pub(crate) fn port(&self, key: &str) -> Result<Option<u16>, Invalid> {
        self.typed(key, "a number from 0 to 65535", |value| value.as_u64()?.try_into().ok())
    }

    pub(crate) fn mac(&self, key: &str) -> Result<Option<MacAddr>, Invalid> {
        self.text(key)?.map(|text| text.parse().map_err(|invalid: Invalid| invalid.at(self.path(key)))).transpose()
    }

    /// The object under this key, without keys if it is absent.
    pub(crate) fn object(&self, key: &str) -> Result<Fields<'a>, Invalid> {
        Ok(Self::at(self.path(key), self.typed(key, "a JSON object", Value::as_object)?))
    }

    pub(crate) fn objects(&self, key: &str) -> Result<Vec<Fields<'a>>, Invalid> {
        self.items(key, "a JSON object", |path, value| Some(Self::at(path, Some(value.as_object()?))))
    }

    pub(crate) fn texts(&self, key: &str) -> Result<Vec<&'a str>, Invalid> {
        self.items(key, "text", |_, value| value.as_str())
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &'a str> {
        self.map.into_iter().flat_map(Map::keys).map(String::as_str)
    }

    pub(crate) fn to_map(&self) -> Map<String, Value> {
        self.map.cloned().unwrap_or_default()
    }

    /// An error about the value of this key.
    pub(crate) fn invalid(&self, key: &str, expected: &str) -> Invalid {
        let value = match self.get(key) {
            Some(Value::String(text)) => text.clone(),
            Some(value) => value.to_string(),
            None => String::new(),
        };
        invalid(self.path(key), value, expected)
    }

    pub(crate) fn path(&self, key: &str) -> String {
        if self.path.is_empty() { key.to_owned() } else { format!("{}.{key}", self.path) }
    }

    fn typed<T>(&self, key: &str, expected: &str, read: impl Fn(&'a Value) -> Option<T>) -> Result<Option<T>, Invalid> {
        self.get(key).map(|value| read(value).ok_or_else(|| self.invalid(key, expected))).transpose()
    }

    fn items<T>(
        &self,
        key: &str,
        expected: &str,
        read: impl Fn(String, &'a Value) -> Option<T>,
    ) -> Result<Vec<T>, Invalid> {
        let list = self.typed(key, "a list", Value::as_array)?.map_or(&[][..], Vec::as_slice);
        let item = |(at, value): (usize, &'a Value)| {
            let path = format!("{}[{at}]", self.path(key));
            read(path.clone(), value).ok_or_else(|| invalid(path, value.to_string(), expected))
        };
        list.iter().enumerate().map(item).collect()
    }
}

fn invalid(field: String, value: String, expected: &str) -> Invalid {
    Invalid::new(field, text::cut(value, SHOWN_BYTES), expected)
}

/// Whether a value is more than what programs in Go write for an unset one.
fn is_set(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(value) => *value,
        Value::Number(number) => number.as_u64() != Some(0),
        Value::String(text) => !text.is_empty(),
        Value::Array(list) => !list.is_empty(),
        Value::Object(map) => !map.is_empty(),
    }
}

fn is_same(a: &str, b: &str) -> bool {
    let letters = |key| str::bytes(key).filter(|byte| *byte != b'_').map(|byte| byte.to_ascii_lowercase());
    letters(a).eq(letters(b))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_found_in_the_spelling_of_each_runtime() {
        for key in ["hostPort", "HostPort", "host_port"] {
            let map = parse(format!(r#"{{"{key}": 80}}"#).as_bytes()).unwrap();
            assert_eq!(Fields::root(&map).port("hostPort"), Ok(Some(80)), "{key}");
        }
        let map = parse(br#"{"A_B": "similar", "aB": "exact"}"#).unwrap();
        assert_eq!(Fields::root(&map).text("aB"), Ok(Some("exact")));
        assert_eq!(Fields::root(&map).text("b"), Ok(None));
    }

    #[test]
    fn null_and_empty_text_count_as_absent() {
        let map = parse(br#"{"a": null, "b": ""}"#).unwrap();
        let fields = Fields::root(&map);
        assert_eq!((fields.text("a"), fields.text("b"), fields.texts("a")), (Ok(None), Ok(None), Ok(Vec::new())));
        assert_eq!(fields.object("a").unwrap().object("b").unwrap().text("c"), Ok(None));
        assert_eq!(parse(b" \n"), Ok(Map::new()));
    }

    #[test]
    fn an_error_says_where_the_value_is_and_repeats_only_its_start() {
        let long = "x".repeat(5000);
        let text = format!(r#"{{"a": {{"list": [{{"b": "{long}"}}, 7], "n": 65536}}}}"#);
        let map = parse(text.as_bytes()).unwrap();
        let a = Fields::root(&map).object("a").unwrap();
        let list = &a.items("list", "", |path, value| Some(Fields::at(path, value.as_object()))).unwrap()[0];
        let error = list.port("b").unwrap_err();
        assert_eq!(error.field, "a.list[0].b");
        assert!(error.value.len() <= SHOWN_BYTES, "{error}");
        for (error, field, value) in [
            (a.objects("list").unwrap_err(), "a.list[1]", "7"),
            (a.port("n").unwrap_err(), "a.n", "65536"),
            (a.texts("n").unwrap_err(), "a.n", "65536"),
            (a.required("none", "a name").unwrap_err(), "a.none", ""),
        ] {
            assert_eq!((error.field.as_str(), error.value.as_str()), (field, value));
        }
        for bad in [&b"["[..], b"null", b"[]", b"{\"a\":", b"\xff", &text.as_bytes()[..4000]] {
            let error = parse(bad).unwrap_err();
            assert!(error.field == "stdin" && error.value.len() <= SHOWN_BYTES && error.reason.contains("JSON"));
        }
    }
}
