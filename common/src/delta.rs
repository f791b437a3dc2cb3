//! Maps of rows, and the difference between two of them.

use imbl::{OrdMap, ordmap::DiffItem};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// What is new or changed in a map, and what is gone from it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MapDelta<K: Ord, V> {
    pub upsert: BTreeMap<K, V>,
    pub remove: Vec<K>,
}

impl<K: Ord, V> Default for MapDelta<K, V> {
    fn default() -> Self {
        Self { upsert: BTreeMap::new(), remove: Vec::new() }
    }
}

impl<K: Ord + Clone, V: Clone + PartialEq> MapDelta<K, V> {
    pub fn between(old: &BTreeMap<K, V>, new: &BTreeMap<K, V>) -> Self {
        Self {
            upsert: new.iter().filter(|(k, v)| old.get(k) != Some(v)).map(|(k, v)| (k.clone(), v.clone())).collect(),
            remove: old.keys().filter(|k| !new.contains_key(k)).cloned().collect(),
        }
    }

    /// Computes the difference without visiting the subtrees that the maps share.
    pub fn between_shared(old: &OrdMap<K, V>, new: &OrdMap<K, V>) -> Self {
        let mut delta = Self::default();
        for row in old.diff(new) {
            match row {
                DiffItem::Add(k, v) | DiffItem::Update { new: (k, v), .. } => {
                    delta.upsert.insert(k.clone(), v.clone());
                }
                DiffItem::Remove(k, _) => delta.remove.push(k.clone()),
            }
        }
        delta
    }

    pub fn is_empty(&self) -> bool {
        self.upsert.is_empty() && self.remove.is_empty()
    }

    fn changes(&self) -> impl Iterator<Item = (K, Option<&V>)> {
        let gone = self.remove.iter().map(|key| (key.clone(), None));
        gone.chain(self.upsert.iter().map(|(key, row)| (key.clone(), Some(row))))
    }
}

/// A value that a delta replaces as a whole.
pub trait Row: Clone + PartialEq + 'static {}

/// A map of rows.
pub trait Table {
    type Key;
    type Row: Row;
    type Delta;

    /// The delta that turns this table into `new`.
    fn delta(&self, new: &Self) -> Self::Delta;
    /// The rows that a delta writes, and the rows that it removes. The latter have no value.
    fn changes(delta: &Self::Delta) -> impl Iterator<Item = (Self::Key, Option<&Self::Row>)>;
    /// Writes a row, or removes it.
    fn put(&mut self, key: Self::Key, row: Option<Self::Row>);
    fn rows(&self) -> usize;

    fn fold(&mut self, delta: &Self::Delta) {
        Self::changes(delta).for_each(|(key, row)| self.put(key, row.cloned()));
    }
}

macro_rules! table {
    ($map:ident, $between:ident) => {
        impl<K: Ord + Copy, V: Row> Table for $map<K, V> {
            type Key = K;
            type Row = V;
            type Delta = MapDelta<K, V>;

            fn delta(&self, new: &Self) -> Self::Delta {
                MapDelta::$between(self, new)
            }

            fn changes(delta: &Self::Delta) -> impl Iterator<Item = (K, Option<&V>)> {
                delta.changes()
            }

            fn put(&mut self, key: K, row: Option<V>) {
                match row {
                    Some(row) => self.insert(key, row),
                    None => self.remove(&key),
                };
            }

            fn rows(&self) -> usize {
                self.len()
            }
        }
    };
}

table!(BTreeMap, between);
table!(OrdMap, between_shared);

/// A table whose rows are grouped. Neither the table nor its delta has an empty group.
impl<G: Ord + Copy, K: Ord + Copy, V: Row> Table for BTreeMap<G, OrdMap<K, V>> {
    type Key = (G, K);
    type Row = V;
    type Delta = BTreeMap<G, MapDelta<K, V>>;

    fn delta(&self, new: &Self) -> Self::Delta {
        let none = OrdMap::new();
        let groups: BTreeSet<&G> = self.keys().chain(new.keys()).collect();
        let of = |group: &G| (*group, self.get(group).unwrap_or(&none).delta(new.get(group).unwrap_or(&none)));
        groups.into_iter().map(of).filter(|(_, delta)| !delta.is_empty()).collect()
    }

    fn changes(delta: &Self::Delta) -> impl Iterator<Item = ((G, K), Option<&V>)> {
        delta.iter().flat_map(|(group, delta)| delta.changes().map(|(key, row)| ((*group, key), row)))
    }

    fn put(&mut self, (group, key): (G, K), row: Option<V>) {
        let rows = self.entry(group).or_default();
        rows.put(key, row);
        if rows.is_empty() {
            self.remove(&group);
        }
    }

    fn rows(&self) -> usize {
        self.values().map(OrdMap::len).sum()
    }
}
