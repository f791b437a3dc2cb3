//! Expands short forms to long forms, and makes relative paths absolute. The later passes know only the long forms.

use shoal_common::Invalid;
use std::collections::BTreeSet;

use crate::{
    Position, Surroundings, command,
    diagnostic::Report,
    limits::Budget,
    literal,
    shape::{Long, Rule, Shape},
    tree::{Map, Node, Size, Value},
};

/// Marks a bind mount whose source is a path of the machine that reads the file. No file has such a key by accident.
pub(crate) const LOCAL: &str = "x-shoal local";
/// The value of [`LOCAL`] for a path that starts at the home directory.
pub(crate) const HOME: &str = "~";
/// The value of [`LOCAL`] for a path that starts with this variable.
pub(crate) const PWD: &str = "$PWD";
/// Marks a bind mount of an absolute path in the short form, whose directory Compose creates.
pub(crate) const CREATED: &str = "x-shoal created";

/// Where texts begin with `$PWD`, in a tree whose variables are not replaced yet.
pub(crate) fn places_of_pwd(node: &Node) -> BTreeSet<Position> {
    match &node.value {
        Value::Null => BTreeSet::new(),
        Value::List(items) => items.iter().flat_map(places_of_pwd).collect(),
        Value::Map(map) => map.values().flat_map(places_of_pwd).collect(),
        Value::Text { text, .. } => {
            let rest = text.strip_prefix(PWD).or_else(|| text.strip_prefix("${PWD"));
            let rest = rest.filter(|rest| !rest.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '_'));
            rest.map(|_| node.at.clone()).into_iter().collect()
        }
    }
}

/// The directory against which a file's relative paths are resolved.
#[derive(Debug, Clone)]
pub(crate) struct Directory {
    pub(crate) path: String,
    pub(crate) home: Option<String>,
}

impl Directory {
    pub(crate) fn of(around: &Surroundings) -> Self {
        let home = around.environment.get("HOME").filter(|home| !home.is_empty()).cloned();
        Self { path: around.directory.clone(), home }
    }

    pub(crate) fn resolve(&self, path: &str) -> String {
        if path.is_empty() {
            return String::new();
        }
        let joined = match (path.strip_prefix('~'), &self.home) {
            (Some(rest), Some(home)) if rest.is_empty() || rest.starts_with('/') => format!("{home}{rest}"),
            _ if path.starts_with('/') || self.path.is_empty() => path.to_owned(),
            _ => format!("{}/{path}", self.path),
        };
        let mut parts: Vec<&str> = Vec::new();
        for part in joined.split('/').filter(|part| !part.is_empty() && *part != ".") {
            match parts.last() {
                Some(last) if part == ".." && *last != ".." => drop(parts.pop()),
                None if part == ".." && joined.starts_with('/') => {}
                Some(_) | None => parts.push(part),
            }
        }
        format!("{}{}", if joined.starts_with('/') { "/" } else { "" }, parts.join("/"))
    }
}

pub(crate) struct Canonical<'a> {
    pub(crate) directory: &'a Directory,
    /// Whether variables have been replaced. If not, a text that contains a variable cannot be split, and stays as it is.
    pub(crate) interpolated: bool,
    /// Whether the dialect is that of `shoal up`.
    pub(crate) is_up: bool,
    pub(crate) from_pwd: &'a BTreeSet<Position>,
    pub(crate) budget: &'a mut Budget,
    pub(crate) report: &'a mut Report,
}

impl Canonical<'_> {
    /// `key` is the name of the node in errors.
    pub(crate) fn node(&mut self, rule: &Rule, key: &str, mut node: Node) -> Node {
        if !self.interpolated && node.as_text().is_some_and(|text| text.contains('$')) {
            return node;
        }
        let at = node.at.clone();
        let text = |text: &str| Node::text(text, &at);
        literal::note(rule, &node, self.is_up, self.report);
        node.value = match (rule.shape, node.value) {
            (_, Value::Null) => Value::Null,
            (Shape::Any, value) if self.is_up && rule.name == "build" => self.build(rule, Node::new(value, &at)),
            (Shape::Any, value) | (Shape::Text, value @ Value::Text { .. }) => value,
            (Shape::Path, Value::Text { text, plain }) => Value::Text { text: self.directory.resolve(&text), plain },
            // `command::split_texts` splits it after the files are merged.
            (Shape::Command, value @ Value::Text { .. }) if self.is_up => value,
            (Shape::Command, Value::Text { text: line, .. }) => match command::as_shell(rule.name, &line) {
                Ok(words) => command::list(&words, &at),
                Err(invalid) => self.refuse(&at, invalid),
            },
            (Shape::Test, Value::Text { text: line, .. }) => command::list(&["CMD-SHELL".to_owned(), line], &at),
            (Shape::List | Shape::Paths, Value::Text { text: item, .. }) if item.is_empty() => Value::List(Vec::new()),
            (Shape::List, value @ Value::Text { .. }) => Value::List(vec![Node::new(value, &at)]),
            (Shape::Paths, Value::Text { text: path, .. }) => Value::List(vec![text(&self.directory.resolve(&path))]),
            (Shape::List | Shape::Paths | Shape::Command | Shape::Test, Value::List(items)) => {
                Value::List(items.into_iter().filter_map(|item| self.item(rule, item)).collect())
            }
            (Shape::Fields, value) => {
                let items = if let Value::List(items) = value { items } else { vec![Node::new(value, &at)] };
                let joined = Vec::from_iter(items.into_iter().map(|item| self.fields(rule, item)));
                Value::List(joined.into_iter().filter_map(|item| self.item(rule, item)).collect())
            }
            (Shape::Pairs, Value::List(items)) => Value::Map(self.pairs(rule, items)),
            (Shape::Pairs, Value::Map(map)) => {
                Value::Map(map.into_iter().map(|(key, node)| (key, self.text_only(rule, node))).collect())
            }
            (Shape::Hosts, value @ (Value::List(_) | Value::Map(_))) => {
                match self.budget.text(repeated_bytes(&value), &at) {
                    Ok(()) => Value::List(hosts(value, &at)),
                    Err(excess) => {
                        self.report.add(excess);
                        Value::Null
                    }
                }
            }
            (Shape::Names, Value::List(names)) => {
                let name = |node: &Node| Some((node.as_text()?.to_owned(), Node::new(Value::Null, &node.at)));
                Value::Map(names.iter().filter_map(name).collect())
            }
            (
                Shape::Map | Shape::Driver | Shape::Named | Shape::Names | Shape::Object | Shape::Item(_),
                Value::Map(mut map),
            ) => {
                if matches!(rule.shape, Shape::Object) {
                    self.external(rule, &mut map);
                }
                Value::Map(self.keys(rule, map))
            }
            (Shape::Item(long), value @ Value::Text { .. }) => match long(Node::new(value, &at), self.report) {
                Ok(mut nodes) => nodes.pop().map_or(Value::Null, |node| node.value),
                Err(invalid) => self.refuse(&at, invalid),
            },
            (Shape::Items(long, _), value @ Value::Text { .. }) => {
                Value::List(self.expanded(rule, long, Node::new(value, &at)))
            }
            (Shape::Items(long, _), Value::List(items)) => {
                Value::List(items.into_iter().flat_map(|item| self.expanded(rule, long, item)).collect())
            }
            (shape, value) => {
                let problem = format!("{key} is {} here", Node::new(value, &at).kind());
                self.report.error(&at, problem, format!("expected {}", expected(shape)));
                Value::Null
            }
        };
        node
    }

    /// The table does not have the keys of `build`, because `stack deploy` accepts any value there.
    fn build(&mut self, rule: &Rule, mut node: Node) -> Value {
        if let Some(context) = node.as_text() {
            node = Node::map([("context", context.to_owned())], &node.at);
        }
        let Value::Map(keys) = &mut node.value else {
            self.report.error(&node.at, "build is a list here", "expected a directory, or a map");
            return Value::Null;
        };
        let is_url = |context: &str| context.contains("://") || context.starts_with("git@");
        if let Some(Value::Text { text, .. }) = keys
            .get_mut("context")
            .map(|it| &mut it.value)
            .filter(|it| matches!(it, Value::Text { text, .. } if !is_url(text)))
        {
            *text = self.directory.resolve(text);
        }
        for (_, pairs) in keys.iter_mut().filter(|(key, _)| matches!(key.as_str(), "args" | "ssh")) {
            if let Value::List(items) = &mut pairs.value {
                pairs.value = Value::Map(self.pairs(rule, std::mem::take(items)));
            }
        }
        for secret in keys.get_mut("secrets").into_iter().flat_map(Node::items) {
            if let Some(source) = secret.as_text() {
                *secret = Node::map([("source", source.to_owned())], &secret.at);
            }
        }
        node.value
    }

    fn refuse(&mut self, at: &Position, invalid: Invalid) -> Value {
        self.report.invalid(at, invalid);
        Value::Null
    }

    fn keys(&mut self, rule: &Rule, map: Map) -> Map {
        let canonical = |(key, node): (String, Node)| {
            let node = match rule.below(&key) {
                Some(rule) => self.node(rule, &key, node),
                None => node,
            };
            (key, node)
        };
        map.into_iter().map(canonical).collect()
    }

    fn text_only(&mut self, rule: &Rule, node: Node) -> Node {
        if matches!(node.value, Value::Null | Value::Text { .. }) {
            return node;
        }
        self.report.error(&node.at, format!("{} has {} here", rule.name, node.kind()), "expected text");
        Node::new(Value::Null, &node.at)
    }

    /// Checks an item of a list of strings. It drops an empty item, which an unset variable leaves behind.
    fn item(&mut self, rule: &Rule, node: Node) -> Option<Node> {
        let node = self.text_only(rule, node);
        match node.as_text() {
            Some(word) if matches!(rule.shape, Shape::Command | Shape::Test) => Some(command::word(word, &node.at)),
            Some("") => None,
            Some(path) if matches!(rule.shape, Shape::Paths) => {
                Some(Node::text(self.directory.resolve(path), &node.at))
            }
            Some(_) => Some(node),
            None => None,
        }
    }

    /// Writes a map as `KEY=VALUE,KEY=VALUE`. A list repeats its key. A key without a value is an error, because an unset
    /// variable must not remove a restriction.
    fn fields(&mut self, rule: &Rule, node: Node) -> Node {
        let Value::Map(map) = node.value else { return node };
        let mut fields = Vec::new();
        for (key, mut value) in map {
            let at = value.at.clone();
            let values =
                if matches!(value.value, Value::List(_)) { std::mem::take(value.items()) } else { vec![value] };
            let is_plain = |text: &&str| !text.is_empty() && !text.contains(',') && !key.contains([',', '=']);
            let texts: Option<Vec<&str>> = values.iter().map(|value| value.as_text().filter(is_plain)).collect();
            match texts.filter(|texts| !texts.is_empty()) {
                Some(texts) => fields.extend(texts.into_iter().map(|text| format!("{key}={text}"))),
                None => self.report.error(
                    &at,
                    format!("`{key}` of {} has no usable value", rule.name),
                    "expected text without a comma, or a list of such",
                ),
            }
        }
        Node::text(fields.join(","), &node.at)
    }

    fn pairs(&mut self, rule: &Rule, items: Vec<Node>) -> Map {
        let mut map = Map::new();
        for item in items.into_iter().filter_map(|item| self.item(rule, item)) {
            let text = item.as_text().unwrap_or_default();
            let (key, value) = match text.split_once('=') {
                Some((key, value)) => (key, Value::Text { text: value.to_owned(), plain: false }),
                None => (text, Value::Null),
            };
            map.insert(key.to_owned(), Node::new(value, &item.at));
        }
        map
    }

    /// Returns the long form of an item, with absolute paths.
    fn expanded(&mut self, rule: &Rule, long: Long, item: Node) -> Vec<Node> {
        if !self.interpolated && item.as_text().is_some_and(|text| text.contains('$')) {
            return vec![item];
        }
        let at = item.at.clone();
        let is_from_pwd = self.from_pwd.contains(&item.get("source").unwrap_or(&item).at);
        let is_short = item.as_text().is_some();
        let nodes = match long(item, self.report) {
            Ok(nodes) => nodes,
            Err(invalid) => {
                self.report.invalid(&at, invalid);
                return Vec::new();
            }
        };
        if let Err(excess) = self.budget.spend(Size { values: nodes.len(), ..Size::default() }, &at) {
            self.report.add(excess);
            return Vec::new();
        }
        let mut out = Vec::new();
        for mut node in nodes {
            let Value::Map(map) = node.value else {
                self.report.error(&at, format!("{} has {} here", rule.name, node.kind()), "expected a map");
                continue;
            };
            node.value = Value::Map(self.keys(rule, map));
            if node.get("type").and_then(Node::as_text) == Some("bind")
                && let Some(source) = node.get("source").and_then(Node::as_text)
            {
                let start = if source == "~" || source.starts_with("~/") { HOME } else { "." };
                let (is_local, source) = (!source.starts_with('/'), self.directory.resolve(source));
                if self.is_up && is_local {
                    *node.slot(LOCAL) = Node::text(start, &at);
                } else if self.is_up && is_from_pwd {
                    *node.slot(LOCAL) = Node::text(PWD, &at);
                } else if self.is_up && is_short {
                    *node.slot(CREATED) = Node::text("true", &at);
                }
                *node.slot("source") = Node::text(source, &at);
            }
            out.push(node);
        }
        out
    }

    /// Converts `external: {name: NAME}`, the form that was used before version 3.4.
    fn external(&mut self, rule: &Rule, map: &mut Map) {
        let Some(external) = map.get_mut("external").filter(|node| node.as_map().is_some()) else { return };
        let name = external.take("name");
        external.value = Value::Text { text: "true".to_owned(), plain: true };
        if let Some(name) = name
            && let Some(other) = map.insert("name".to_owned(), name)
        {
            let advice = format!("use only `name` of {}", rule.name);
            self.report.error(&other.at, "both `external.name` and `name` are set", advice);
        }
    }
}

/// The bytes that [`hosts`] will add, because it repeats a name for each of its addresses.
fn repeated_bytes(value: &Value) -> usize {
    let Value::Map(map) = value else { return 0 };
    map.iter().map(|(name, addresses)| name.len() * (addresses.size().values - 1)).sum()
}

/// Returns one `NAME=ADDRESS` for each address.
fn hosts(value: Value, at: &Position) -> Vec<Node> {
    let line = |name: &str, address: &str, at| {
        Node::text(format!("{}={}", name.trim(), address.trim().trim_matches(['[', ']'])), at)
    };
    match value {
        Value::List(items) => items
            .iter()
            .filter_map(|item| {
                let text = item.as_text().filter(|text| !text.is_empty())?;
                let (name, address) = text.split_once('=').or_else(|| text.split_once(':')).unwrap_or((text, ""));
                Some(line(name, address, &item.at))
            })
            .collect(),
        Value::Map(map) => map
            .iter()
            .flat_map(|(name, node)| match &node.value {
                Value::List(addresses) => addresses
                    .iter()
                    .map(|address| line(name, address.as_text().unwrap_or_default(), &address.at))
                    .collect(),
                Value::Null | Value::Text { .. } | Value::Map(_) => {
                    vec![line(name, node.as_text().unwrap_or_default(), &node.at)]
                }
            })
            .collect(),
        value @ (Value::Null | Value::Text { .. }) => vec![Node::new(value, at)],
    }
}

fn expected(shape: Shape) -> &'static str {
    match shape {
        Shape::Text | Shape::Path | Shape::Any => "text",
        Shape::Paths | Shape::List | Shape::Fields | Shape::Command | Shape::Test => "text or a list",
        Shape::Pairs | Shape::Hosts | Shape::Names => "a map or a list",
        Shape::Map | Shape::Object | Shape::Driver | Shape::Named => "a map",
        Shape::Item(_) => "a map or text",
        Shape::Items(..) => "a list",
    }
}
