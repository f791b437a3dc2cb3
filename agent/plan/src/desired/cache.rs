//! A cache of values that are expensive to compute. Each stays valid for as long as its inputs are the same.

use std::{collections::BTreeMap, mem};

#[derive(Debug)]
pub(super) struct Cache<K, I, V> {
    now: BTreeMap<K, (I, V)>,
    before: BTreeMap<K, (I, V)>,
}

impl<K, I, V> Default for Cache<K, I, V> {
    fn default() -> Self {
        Self { now: BTreeMap::new(), before: BTreeMap::new() }
    }
}

impl<K: Ord, I: PartialEq, V: Clone> Cache<K, I, V> {
    /// Forgets the values that were not used since the last call.
    pub(super) fn evict_unused(&mut self) {
        self.before = mem::take(&mut self.now);
    }

    pub(super) fn get(&mut self, key: K, inputs: I, make: impl FnOnce(&I) -> V) -> V {
        let known = self.now.remove(&key).or_else(|| self.before.remove(&key)).filter(|(of, _)| *of == inputs);
        let value = known.map_or_else(|| make(&inputs), |(_, value)| value);
        self.now.insert(key, (inputs, value.clone()));
        value
    }
}
