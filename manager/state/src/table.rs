//! An ordered map that is cheap to copy: readers hold a snapshot while `apply` goes on.

use imbl::ordmap::DiffItem;

/// A persistent map (`imbl`): a clone copies one pointer, and a change copies one path of the tree.
pub type Table<K, V> = imbl::OrdMap<K, V>;
/// A persistent set, which is used for indexes.
pub type Index<K> = imbl::OrdSet<K>;

/// The old and the new value of a row that differs.
pub fn sides<'a, V>(row: &DiffItem<'a, 'a, impl Ord, V>) -> [Option<&'a V>; 2] {
    match row {
        DiffItem::Add(_, new) => [None, Some(*new)],
        DiffItem::Remove(_, old) => [Some(*old), None],
        DiffItem::Update { old: (_, old), new: (_, new) } => [Some(*old), Some(*new)],
    }
}

pub fn key<K: Copy + Ord, V>(row: &DiffItem<'_, '_, K, V>) -> K {
    *key_of(row)
}

pub fn key_of<'a, K, V>(row: &DiffItem<'a, 'a, K, V>) -> &'a K {
    match row {
        DiffItem::Add(key, _) | DiffItem::Remove(key, _) | DiffItem::Update { new: (key, _), .. } => key,
    }
}
