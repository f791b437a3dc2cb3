//! Copy-on-write values, which are cheap to clone and to compare.

use imbl::ordset::DiffItem;
use std::{
    ops::{Deref, DerefMut},
    sync::Arc,
};

/// A set whose copies share their common parts. A copy is cheap, and a comparison visits only the parts that differ.
pub type Set<T> = imbl::OrdSet<T>;

/// What is only in the first set, and what is only in the second.
pub fn differences<T: Ord + Clone>(a: &Set<T>, b: &Set<T>) -> (Vec<T>, Vec<T>) {
    let (mut only_a, mut only_b) = (Vec::new(), Vec::new());
    for item in a.diff(b) {
        match item {
            DiffItem::Add(new) => only_b.push(new.clone()),
            DiffItem::Remove(old) => only_a.push(old.clone()),
        }
    }
    (only_a, only_b)
}

/// A copy-on-write value. Cloning it, and comparing it with a clone, takes constant time.
#[derive(Debug, Clone, Default, Eq)]
pub struct Shared<T>(Arc<T>);

impl<T> From<T> for Shared<T> {
    fn from(value: T) -> Self {
        Self(value.into())
    }
}

impl<T> Deref for Shared<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T: Clone> DerefMut for Shared<T> {
    fn deref_mut(&mut self) -> &mut T {
        Arc::make_mut(&mut self.0)
    }
}

impl<T: PartialEq> PartialEq for Shared<T> {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.0 == other.0
    }
}
