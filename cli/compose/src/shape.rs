//! The forms in which a key's value can be written. They determine its canonical form, and how files are merged.

use std::collections::BTreeMap;

use shoal_common::Invalid;

use crate::{
    diagnostic::Report,
    tree::{Map, Node},
};

#[derive(Debug, Clone, Copy)]
pub struct Key {
    pub path: &'static str,
    pub verdict: Verdict,
    pub(crate) shape: Shape,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The key works as the specification says.
    Done,
    /// The key has another effect than in Docker. A note explains it.
    Differs(&'static str),
    /// The key has no effect. A note says why that does no harm.
    Ignored(&'static str),
    /// The key has no effect anywhere, so it gets no note.
    Silent(&'static str),
    /// The file cannot be deployed. The error says what to do instead.
    Refused(&'static str),
}

/// Turns a short form into its long one. One entry can stand for several: `8000-8002:80`.
pub(crate) type Long = fn(Node, &mut Report) -> Result<Vec<Node>, Invalid>;
/// Returns the identities of an item. An item of a later file replaces each earlier item that shares one of them.
pub(crate) type Topics = fn(&Map) -> Vec<String>;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Shape {
    Text,
    /// A path, relative to the directory of the first file.
    Path,
    /// One path or a list.
    Paths,
    /// A string, or a list of strings.
    List,
    /// A `List` whose items may also be maps, which stand for `KEY=VALUE,KEY=VALUE`.
    Fields,
    /// A list, or text that is split as a shell would.
    Command,
    /// A list, or text for a shell in the container.
    Test,
    /// A map of text, or a list of `KEY=VALUE`.
    Pairs,
    /// A list of `NAME:ADDRESS`, or a map of such.
    Hosts,
    /// A map with the keys that the table lists.
    Map,
    /// Like `Map`, but also accepts `external: {name: NAME}`, an old form of `external` and `name`.
    Object,
    /// Like `Map`, but a later file that names another `driver` replaces the whole map.
    Driver,
    /// A map whose keys are names that the user chooses.
    Named,
    /// As `Named`, or a list of names.
    Names,
    /// A map with the keys that the table lists, or a short form of it.
    Item(Long),
    /// A list of `Item`s. A single string stands for a list of one.
    Items(Long, Topics),
    /// Any value. It is not read.
    Any,
}

/// One row of the table of Compose keys, with the rows of its nested keys.
#[derive(Debug)]
pub(crate) struct Rule {
    /// The last part of the path other than `*`.
    pub(crate) name: &'static str,
    pub(crate) shape: Shape,
    pub(crate) verdict: Verdict,
    /// Whether the key is a name that the user has chosen, and not a key of the format.
    pub(crate) is_named: bool,
    below: BTreeMap<&'static str, Rule>,
}

impl Rule {
    pub(crate) fn tree(keys: &[Key]) -> Rule {
        let new = |name, is_named, shape, verdict| Rule { name, shape, verdict, is_named, below: BTreeMap::new() };
        let mut root = new("the file", false, Shape::Map, Verdict::Done);
        for key in keys {
            let mut rule = &mut root;
            for part in key.path.split('.') {
                let name = if part == "*" { rule.name } else { part };
                rule = rule.below.entry(part).or_insert_with(|| new(name, part == "*", key.shape, key.verdict));
            }
        }
        root
    }

    pub(crate) fn below(&self, key: &str) -> Option<&Rule> {
        self.below.get(key).or_else(|| self.below.get("*"))
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &'static str> {
        self.below.keys().copied()
    }
}
