//! Converts trees to typed values. After a mistake it goes on, so that one run reports all of them.

use shoal_common::{
    Invalid, parse,
    port::{Protocol, PublishMode},
    service::{EndpointMode, FailureAction, FailureRatio, HostAddress, RestartCondition, UpdateOrder},
};
use std::{collections::BTreeMap, net::IpAddr, time::Duration};

use crate::{
    Position, Spanned,
    diagnostic::Report,
    tree::{Map, Node, Value},
};

pub(crate) trait Read: Sized {
    /// `key` names the value in errors. On failure, it adds the reason to the report and returns `None`.
    fn read(node: Node, key: &str, report: &mut Report) -> Option<Self>;

    /// The value for a key that the map at this position lacks. `None` means that the key is required.
    fn absent(_: &Position) -> Option<Self> {
        None
    }
}

pub(crate) fn root<T: Read>(node: Node, report: &mut Report) -> Option<T> {
    T::read(node, "the file", report)
}

pub(crate) fn field<T: Read>(keys: &mut Map, key: &str, owner: &Position, report: &mut Report) -> Option<T> {
    match keys.remove(key).filter(|node| !node.is_nothing()) {
        Some(node) => T::read(node, key, report),
        None => T::absent(owner).or_else(|| {
            report.error(owner, format!("`{key}` is missing"), "it has no default; add it");
            None
        }),
    }
}

/// Defines structs whose fields are the keys of a map. `kind: Kind as "type"` is a field for the key `type`.
macro_rules! keys {
    ($(
        $(#[$attribute:meta])*
        $visible:vis struct $name:ident {
            $($(#[$field_attribute:meta])* $field_visible:vis $field:ident: $type:ty $(as $key:literal)?,)*
        }
    )*) => {$(
        $(#[$attribute])*
        #[derive(Debug, Clone, PartialEq, Eq)]
        $visible struct $name {
            $($(#[$field_attribute])* $field_visible $field: $type,)*
        }

        impl $crate::read::Read for $name {
            fn read(
                mut node: $crate::tree::Node,
                _: &str,
                report: &mut $crate::diagnostic::Report,
            ) -> Option<Self> {
                let at = node.at.clone();
                let keys = node.keys();
                $(
                    #[allow(unused_mut, unused_assignments, reason = "only some fields have another key")]
                    let $field = {
                        let mut key = stringify!($field);
                        $(key = $key;)?
                        $crate::read::field(keys, key, &at, report)
                    };
                )*
                $crate::read::nothing_left(keys, report);
                Some(Self { $($field: $field?,)* })
            }

            fn absent(at: &$crate::Position) -> Option<Self> {
                Some(Self { $($field: <$type as $crate::read::Read>::absent(at)?,)* })
            }
        }
    )*};
}
pub(crate) use keys;

/// Reports the keys that the table accepts but no field has taken. Otherwise they would be dropped silently.
pub(crate) fn nothing_left(keys: &Map, report: &mut Report) {
    for (key, node) in keys.iter().filter(|(key, _)| !key.starts_with("x-")) {
        report.error(&node.at, format!("`{key}` is not read"), "this is a bug in Shoal; remove the key");
    }
}

pub(crate) fn none_of(text: &str, words: &[&str]) -> Invalid {
    let (last, others) = words.split_last().unwrap_or((&"", &[]));
    Invalid::new(
        "",
        text,
        if others.is_empty() { (*last).to_owned() } else { format!("{} or {last}", others.join(", ")) },
    )
}

/// Defines enums that are read from keywords. The first variant is the default if the key is missing.
macro_rules! words {
    ($(
        $(#[$attribute:meta])*
        pub enum $name:ident { $first:ident = $first_word:literal, $($variant:ident = $word:literal,)* }
    )*) => {$(
        $(#[$attribute])*
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
        pub enum $name { #[default] $first, $($variant,)* }

        impl std::str::FromStr for $name {
            type Err = shoal_common::Invalid;
            fn from_str(s: &str) -> Result<Self, Self::Err> {
                match s {
                    $first_word => Ok(Self::$first),
                    $($word => Ok(Self::$variant),)*
                    _ => Err($crate::read::none_of(s, &[$first_word, $($word,)*])),
                }
            }
        }

        $crate::read::parsed!($name, Some(Self::default()));
    )*};
}
pub(crate) use words;

/// Reads a type through its `FromStr`.
macro_rules! parsed {
    ($type:ty, $absent:expr) => {
        impl $crate::read::Read for $type {
            fn read(node: $crate::tree::Node, key: &str, report: &mut $crate::diagnostic::Report) -> Option<Self> {
                let text = $crate::read::text(&node, key, report)?;
                match text.parse() {
                    Ok(value) => Some(value),
                    Err(invalid) => {
                        let invalid: shoal_common::Invalid = invalid;
                        report.invalid(&node.at, invalid.at(key));
                        None
                    }
                }
            }

            fn absent(_: &$crate::Position) -> Option<Self> {
                $absent
            }
        }
    };
}
pub(crate) use parsed;

parsed!(Protocol, Some(Self::default()));
parsed!(PublishMode, Some(Self::default()));
parsed!(EndpointMode, Some(Self::default()));
parsed!(FailureAction, Some(Self::default()));
parsed!(FailureRatio, Some(Self::default()));
parsed!(UpdateOrder, Some(Self::default()));
parsed!(RestartCondition, None);
parsed!(HostAddress, None);

pub(crate) fn text<'a>(node: &'a Node, key: &str, report: &mut Report) -> Option<&'a str> {
    let text = node.as_text();
    if text.is_none() {
        report.error(&node.at, format!("{key} is {} here", node.kind()), "expected text");
    }
    text
}

/// Implements reading for scalars. Each row has the type, what an error says is expected, the default, and a parser.
macro_rules! scalars {
    ($($type:ty, $expected:literal, $absent:expr, $parse:expr;)*) => {$(
        impl Read for $type {
            fn read(node: Node, key: &str, report: &mut Report) -> Option<Self> {
                let text = text(&node, key, report)?;
                let read: fn(&str) -> Option<Self> = $parse;
 let value = read(text.trim());
                if value.is_none() {
                    report.invalid(&node.at, Invalid::new(key, text, $expected));
                }
                value
            }

            fn absent(_: &Position) -> Option<Self> {
                $absent
            }
        }
    )*};
}

scalars! {
    u16, "a number from 0 to 65535", None, |s| s.parse().ok();
    u32, "a whole number from 0", None, |s| s.parse().ok();
    u64, "a whole number from 0", None, |s| s.parse().ok();
    i32, "a whole number", None, |s| s.parse().ok();
    i64, "a whole number", None, |s| s.parse().ok();
    bool, "true or false", Some(false), boolean;
    IpAddr, "an IP address such as 10.0.1.3 or fd00::3", None, |s| s.parse().ok();
    Duration, "a duration such as 500ms, 10s or 1m30s", None, |s| parse::duration(s).ok();
    Bytes, "a size such as 512m or 1g", None, |s| parse::bytes(s).ok().map(Bytes);
    ByteLimit, "a size such as 512m or 1g, or -1", None, |s| parse::byte_limit(s).ok().map(ByteLimit);
    Pids, "a number of processes such as 200, or -1", None, |s| parse::pids(s).ok().map(Pids);
    Billionths, "a decimal number such as 0.5", None, |s| parse::cpus(s).ok().map(Billionths);
}

/// A size in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Bytes(pub u64);

/// A size in bytes, or `u64::MAX` for no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ByteLimit(pub u64);

/// A number of processes and threads, or `u64::MAX` for no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pids(pub u64);

/// A decimal number in billionths, so that it is exact: half a core is 500,000,000.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Billionths(pub u64);

/// Parses a boolean. Like Docker, it also accepts the words of YAML 1.1, such as `yes`.
fn boolean(s: &str) -> Option<bool> {
    match s.to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "y" => Some(true),
        "false" | "no" | "off" | "n" => Some(false),
        _ => None,
    }
}

impl Read for String {
    fn read(node: Node, key: &str, report: &mut Report) -> Option<Self> {
        match node.value {
            Value::Text { text, .. } => Some(text),
            // A label without a value.
            Value::Null => Some(String::new()),
            Value::List(_) | Value::Map(_) => text(&node, key, report).map(str::to_owned),
        }
    }
}

impl<T: Read> Read for Option<T> {
    fn read(node: Node, key: &str, report: &mut Report) -> Option<Self> {
        T::read(node, key, report).map(Some)
    }

    fn absent(_: &Position) -> Option<Self> {
        Some(None)
    }
}

impl<T: Read> Read for Spanned<T> {
    fn read(node: Node, key: &str, report: &mut Report) -> Option<Self> {
        let at = node.at.clone();
        Some(Self { value: T::read(node, key, report)?, at })
    }

    fn absent(at: &Position) -> Option<Self> {
        Some(Self { value: T::absent(at)?, at: at.clone() })
    }
}

impl<T: Read> Read for Vec<T> {
    fn read(mut node: Node, key: &str, report: &mut Report) -> Option<Self> {
        let items: Vec<_> = std::mem::take(node.items()).into_iter().map(|item| T::read(item, key, report)).collect();
        items.into_iter().collect()
    }

    fn absent(_: &Position) -> Option<Self> {
        Some(Vec::new())
    }
}

impl<T: Read> Read for BTreeMap<String, T> {
    fn read(mut node: Node, _: &str, report: &mut Report) -> Option<Self> {
        let read = |(name, node): (String, Node)| {
            let value = T::read(node, &name, report);
            value.map(|value| (name, value))
        };
        let entries: Vec<_> = std::mem::take(node.keys()).into_iter().map(read).collect();
        entries.into_iter().collect()
    }

    fn absent(_: &Position) -> Option<Self> {
        Some(BTreeMap::new())
    }
}
