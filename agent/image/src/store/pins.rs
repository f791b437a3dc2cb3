//! Layers of images that are being added. No name refers to them yet, and they must not be deleted.
//!
//! Whoever looks a layer up does not say for which image. So the layer is held until all images that were being added at
//! that moment have their names, or have failed. Other layers can be deleted meanwhile: on a busy host, some pull is
//! always under way.

use std::collections::{BTreeMap, BTreeSet};

/// Counts the additions of images, in the order in which they began.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Addition(u64);

#[derive(Debug, Default)]
pub(crate) struct Holds {
    newest: Addition,
    under_way: BTreeSet<Addition>,
    /// For each layer, the newest addition that may need it.
    layers: BTreeMap<String, Addition>,
}

impl Holds {
    pub(crate) fn begin(&mut self) -> Addition {
        self.newest.0 += 1;
        self.under_way.insert(self.newest);
        self.newest
    }

    pub(crate) fn hold(&mut self, layer: &str) {
        if let Some(newest) = self.under_way.last() {
            self.layers.insert(layer.to_owned(), *newest);
        }
    }

    pub(crate) fn end(&mut self, addition: Addition) {
        self.under_way.remove(&addition);
        let oldest = self.under_way.first();
        self.layers.retain(|_, newest| oldest.is_some_and(|oldest| *oldest <= *newest));
    }

    pub(crate) fn has(&self, layer: &str) -> bool {
        self.layers.contains_key(layer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_layer_is_held_until_all_that_may_have_looked_it_up_have_ended() {
        let mut holds = Holds::default();
        holds.hold("idle");
        assert!(!holds.has("idle"));
        let first = holds.begin();
        holds.hold("a");
        let second = holds.begin();
        holds.hold("b");
        let third = holds.begin();
        holds.end(first);
        assert_eq!((holds.has("a"), holds.has("b")), (false, true));
        holds.end(second);
        assert!(!holds.has("b"), "the third has begun later");
        holds.end(third);
    }
}
