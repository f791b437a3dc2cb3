//! A YAML document as a tree.
//!
//! A scalar stays text until the type of its key is known. So `80:80`, `0440`, `3.10` and `no` are what the user wrote,
//! whatever types YAML 1.1 or 1.2 would give them.

use std::collections::BTreeMap;

use crate::Position;

/// A YAML map. It is sorted, so that two runs print the same output.
pub(crate) type Map = BTreeMap<String, Node>;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Node {
    pub(crate) value: Value,
    /// The position of the node's key, or of the node itself in a list.
    pub(crate) at: Position,
    pub(crate) tag: Option<Tag>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Value {
    Null,
    Text {
        text: String,
        /// Whether the scalar has no quotes.
        plain: bool,
    },
    List(Vec<Node>),
    Map(Map),
}

/// How a node replaces that of an earlier file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tag {
    /// `!reset`: the key is removed.
    Reset,
    /// `!override`: nothing of the earlier value stays.
    Override,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Size {
    pub(crate) values: usize,
    pub(crate) text_bytes: usize,
    pub(crate) depth: usize,
}

impl Node {
    pub(crate) fn new(value: Value, at: &Position) -> Self {
        Self { value, at: at.clone(), tag: None }
    }

    pub(crate) fn text(text: impl Into<String>, at: &Position) -> Self {
        Self::new(Value::Text { text: text.into(), plain: true }, at)
    }

    /// Builds a map of strings. A key with dots, such as `bind.propagation`, creates a nested map.
    pub(crate) fn map<'a>(fields: impl IntoIterator<Item = (&'a str, String)>, at: &Position) -> Self {
        let mut node = Self::new(Value::Map(Map::new()), at);
        for (path, text) in fields {
            *node.slot(path) = Self::text(text, at);
        }
        node
    }

    pub(crate) fn as_text(&self) -> Option<&str> {
        match &self.value {
            Value::Text { text, .. } => Some(text),
            Value::Null | Value::List(_) | Value::Map(_) => None,
        }
    }

    /// Finds the position of `wanted` below this node. It tries an equal text or key, then an equal size in another
    /// unit, then a text that contains it.
    pub(crate) fn place_of(&self, wanted: &str) -> Option<&Position> {
        let is_size = |text: &str| shoal_common::parse::bytes(text).is_ok_and(|bytes| bytes.to_string() == wanted);
        let found = self.find(&|text| text.eq_ignore_ascii_case(wanted)).or_else(|| self.find(&is_size));
        found.or_else(|| self.find(&|text| text.contains(wanted))).filter(|_| !wanted.is_empty())
    }

    fn find(&self, fits: &dyn Fn(&str) -> bool) -> Option<&Position> {
        match &self.value {
            Value::Null => None,
            Value::Text { text, .. } => fits(text).then_some(&self.at),
            Value::List(items) => items.iter().find_map(|item| item.find(fits)),
            Value::Map(map) => {
                map.iter().find_map(|(key, node)| if fits(key) { Some(&node.at) } else { node.find(fits) })
            }
        }
    }

    pub(crate) fn as_map(&self) -> Option<&Map> {
        match &self.value {
            Value::Map(map) => Some(map),
            Value::Null | Value::Text { .. } | Value::List(_) => None,
        }
    }

    /// An empty text counts as nothing, because an unset variable expands to it.
    pub(crate) fn is_nothing(&self) -> bool {
        matches!(self.value, Value::Null) || self.as_text() == Some("")
    }

    /// The value below a path such as `deploy.replicas`.
    pub(crate) fn get(&self, path: &str) -> Option<&Node> {
        path.split('.').try_fold(self, |node, key| node.as_map()?.get(key)).filter(|node| !node.is_nothing())
    }

    /// Returns the keys of this node. A node that is not a map becomes one.
    pub(crate) fn keys(&mut self) -> &mut Map {
        if !matches!(self.value, Value::Map(_)) {
            self.value = Value::Map(Map::new());
        }
        match &mut self.value {
            Value::Map(map) => map,
            Value::Null | Value::Text { .. } | Value::List(_) => unreachable!("it has just become a map"),
        }
    }

    /// Returns the items of this node. A node that is not a list becomes one.
    pub(crate) fn items(&mut self) -> &mut Vec<Node> {
        if !matches!(self.value, Value::List(_)) {
            self.value = Value::List(Vec::new());
        }
        match &mut self.value {
            Value::List(items) => items,
            Value::Null | Value::Text { .. } | Value::Map(_) => unreachable!("it has just become a list"),
        }
    }

    /// Returns the node at a path, and creates it if it is missing.
    pub(crate) fn slot(&mut self, path: &str) -> &mut Node {
        let at = self.at.clone();
        path.split('.')
            .fold(self, |node, key| node.keys().entry(key.to_owned()).or_insert_with(|| Node::new(Value::Null, &at)))
    }

    pub(crate) fn take(&mut self, key: &str) -> Option<Node> {
        match &mut self.value {
            Value::Map(map) => map.remove(key).filter(|node| !node.is_nothing()),
            Value::Null | Value::Text { .. } | Value::List(_) => None,
        }
    }

    pub(crate) fn size(&self) -> Size {
        let below = |sum: Size, node: &Node| {
            let size = node.size();
            Size {
                values: sum.values + size.values,
                text_bytes: sum.text_bytes + size.text_bytes,
                depth: sum.depth.max(size.depth),
            }
        };
        let sum = match &self.value {
            Value::Null => Size::default(),
            Value::Text { text, .. } => Size { text_bytes: text.len(), ..Size::default() },
            Value::List(items) => items.iter().fold(Size::default(), below),
            Value::Map(map) => {
                let keys = Size { text_bytes: map.keys().map(String::len).sum(), ..Size::default() };
                map.values().fold(keys, below)
            }
        };
        Size { values: sum.values + 1, depth: sum.depth + 1, ..sum }
    }

    /// Names the node's type for an error message.
    pub(crate) fn kind(&self) -> &'static str {
        match self.value {
            Value::Null => "nothing",
            Value::Text { .. } => "text",
            Value::List(_) => "a list",
            Value::Map(_) => "a map",
        }
    }
}
