//! How a key's value can be written. Its canonical form and the merging of files follow from that.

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
    /// Works as the specification says.
    Done,
    /// Has an effect, but another one. A note says which.
    Differs(&'static str),
    /// Has no effect. A note says why that does no harm.
    Ignored(&'static str),
    /// Has no effect anywhere, so nothing is said at run time.
    Silent(&'static str),
    /// The file cannot be deployed. The error says what to do instead.
    Refused(&'static str),
}

/// Turns a short form into its long one. One entry can stand for several: `8000-8002:80`.
pub(crate) type Long = fn(Node, &mut Report) -> Result<Vec<Node>, Invalid>;
/// What an item is about. An item of a later file replaces those that share one of these.
pub(crate) type Topics = fn(&Map) -> Vec<String>;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Shape {
    Text,
    /// Relative to the directory of the first file.
    Path,
    /// One path or a list.
    Paths,
    /// One text or a list.
    List,
    /// A list, or text that is split as a shell would.
    Command,
    /// A list, or text for a shell in the container.
    Test,
    /// A map of text, or a list of `KEY=VALUE`.
    Pairs,
    /// A list of `NAME:ADDRESS`, or a map of such.
    Hosts,
    /// The keys of the table.
    Map,
    /// The same, where `external: {name: NAME}` is an old form of `external` and `name`.
    Object,
    /// The same, where the other keys belong to the `driver`.
    Driver,
    /// Names that the user chooses.
    Named,
    /// The same, or a list of names.
    Names,
    /// The keys of the table, or a short form.
    Item(Long),
    /// A list of those. One text stands for a list of one.
    Items(Long, Topics),
    /// Not read.
    Any,
}

/// A row of the table, with the rows below it.
#[derive(Debug)]
pub(crate) struct Rule {
    /// The last part of the path that is no `*`.
    pub(crate) name: &'static str,
    pub(crate) shape: Shape,
    pub(crate) verdict: Verdict,
    /// Whether it describes what the user named, not a key of the format.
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
