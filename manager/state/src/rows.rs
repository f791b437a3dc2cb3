//! A table of large rows, with an index to find them without a scan.
//!
//! Each row is behind an `Arc`, so a change neither copies nor compares its neighbours in the tree. Snapshots contain
//! only the rows: the index follows from them.

use imbl::ordmap::DiffItem;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::DeserializeOwned};
use std::{
    fmt::Debug,
    iter::successors,
    ops::{Bound, RangeInclusive},
    sync::Arc,
};

use crate::table::{Index, Table};

pub trait Row: Debug + Clone + Eq + Serialize + DeserializeOwned {
    type Id: Debug + Copy + Ord + Serialize + DeserializeOwned;
    type Key: Debug + Clone + Ord;

    /// The keys by which the row can be found. Only [`Rows::insert`] may change them, which `violations` checks.
    fn keys(&self) -> Vec<Self::Key>;
}

#[derive(Debug, Clone, PartialEq)]
pub struct Rows<R: Row> {
    rows: Table<R::Id, Arc<R>>,
    /// Every entry has an id. `None` is only used as the lower bound of a search.
    index: Index<(R::Key, Option<R::Id>)>,
}

impl<R: Row> Rows<R> {
    pub fn get(&self, id: &R::Id) -> Option<&R> {
        self.rows.get(id).map(Arc::as_ref)
    }

    /// Borrows a row for a change that must leave its keys as they are.
    pub fn get_mut(&mut self, id: &R::Id) -> Option<&mut R> {
        self.rows.get_mut(id).map(Arc::make_mut)
    }

    pub fn contains_key(&self, id: &R::Id) -> bool {
        self.rows.contains_key(id)
    }

    pub fn len(&self) -> usize {
        self.rows.len()
    }

    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    pub fn keys(&self) -> impl DoubleEndedIterator<Item = &R::Id> {
        self.rows.keys()
    }

    pub fn values(&self) -> impl DoubleEndedIterator<Item = &R> {
        self.rows.values().map(Arc::as_ref)
    }

    pub(crate) fn range(&self, ids: impl std::ops::RangeBounds<R::Id>) -> impl DoubleEndedIterator<Item = &R> {
        self.rows.range(ids).map(|(_, row)| &**row)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&R::Id, &R)> {
        self.rows.iter().map(|(id, row)| (id, row.as_ref()))
    }

    /// The rows with this key, in the order of their ids.
    pub(crate) fn with(&self, key: R::Key) -> impl Iterator<Item = &R> {
        self.within(key.clone()..=key)
    }

    /// The rows with these keys, in the order of the keys.
    pub(crate) fn within(&self, keys: RangeInclusive<R::Key>) -> impl Iterator<Item = &R> {
        let (first, last) = keys.into_inner();
        let found = self.index.range((first, None)..).take_while(move |(key, _)| *key <= last);
        found.filter_map(|(_, id)| self.get(id.as_ref()?))
    }

    /// The distinct keys from `first` on. Further rows with the same key are skipped at no cost.
    pub(crate) fn keys_from(&self, first: R::Key) -> impl Iterator<Item = &R::Key> {
        let next = |start| self.index.range((start, Bound::Unbounded)).next().map(|(key, _)| key);
        let last_id = self.rows.get_max().map(|(id, _)| *id);
        successors(next(Bound::Included((first, None))), move |key| next(Bound::Excluded(((*key).clone(), last_id))))
    }

    pub fn insert(&mut self, id: R::Id, row: R) {
        if self.get(&id).is_none_or(|old| old.keys() != row.keys()) {
            self.remove(&id);
            self.index.extend(entries(id, &row));
        }
        self.rows.insert(id, Arc::new(row));
    }

    pub fn remove(&mut self, id: &R::Id) -> Option<Arc<R>> {
        let row = self.rows.remove(id)?;
        for entry in entries(*id, &*row) {
            self.index.remove(&entry);
        }
        Some(row)
    }

    /// The rows that differ. The cost depends only on how much has changed.
    pub fn diff<'a>(&'a self, later: &'a Self) -> impl Iterator<Item = DiffItem<'a, 'a, R::Id, R>> {
        self.rows.diff(&later.rows).map(|row| match row {
            DiffItem::Add(id, new) => DiffItem::Add(id, &**new),
            DiffItem::Remove(id, old) => DiffItem::Remove(id, &**old),
            DiffItem::Update { old: (id, old), new: (_, new) } => {
                DiffItem::Update { old: (id, &**old), new: (id, &**new) }
            }
        })
    }

    /// A copy with some of the rows.
    pub(crate) fn filtered(&self, keeps: impl Fn(&R) -> bool) -> Self {
        Self::of(self.rows.iter().filter(|(_, row)| keeps(row)).map(|(id, row)| (*id, Arc::clone(row))).collect())
    }

    /// Whether the index matches the rows.
    pub(crate) fn is_indexed(&self) -> bool {
        self.index == Self::of(self.rows.clone()).index
    }

    fn of(rows: Table<R::Id, Arc<R>>) -> Self {
        let index = rows.iter().flat_map(|(id, row)| entries(*id, &**row)).collect();
        Self { rows, index }
    }
}

fn entries<R: Row>(id: R::Id, row: &R) -> impl Iterator<Item = (R::Key, Option<R::Id>)> {
    row.keys().into_iter().map(move |key| (key, Some(id)))
}

impl<R: Row> Default for Rows<R> {
    fn default() -> Self {
        Self::of(Table::new())
    }
}

impl<R: Row> std::ops::Index<&R::Id> for Rows<R> {
    type Output = R;

    fn index(&self, id: &R::Id) -> &R {
        &self.rows[id]
    }
}

impl<R: Row> Serialize for Rows<R> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        self.rows.serialize(to)
    }
}

impl<'de, R: Row> Deserialize<'de> for Rows<R> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Table::deserialize(from).map(Self::of)
    }
}
