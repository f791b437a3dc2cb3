//! Pins the layers of images that are being added. No name refers to them yet, but they must not be deleted.
//!
//! A lookup of a layer does not say which image needs it. So the layer stays pinned until every addition that ran at that moment
//! has finished or failed. Other layers can be deleted meanwhile, which matters on a busy host, where some pull is always under
//! way.

use std::collections::{BTreeMap, BTreeSet};

/// The serial number of one addition of an image.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Addition(u64);

#[derive(Debug, Default)]
pub(crate) struct Pins {
    newest: Addition,
    under_way: BTreeSet<Addition>,
    /// For each layer, the newest addition that may need it.
    layers: BTreeMap<String, Addition>,
}

impl Pins {
    pub(crate) fn begin(&mut self) -> Addition {
        self.newest.0 += 1;
        self.under_way.insert(self.newest);
        self.newest
    }

    pub(crate) fn pin(&mut self, layer: &str) {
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
    fn a_layer_is_pinned_until_all_additions_that_may_need_it_have_ended() {
        let mut pins = Pins::default();
        pins.pin("idle");
        assert!(!pins.has("idle"));
        let first = pins.begin();
        pins.pin("a");
        let second = pins.begin();
        pins.pin("b");
        let third = pins.begin();
        pins.end(first);
        assert_eq!((pins.has("a"), pins.has("b")), (false, true));
        pins.end(second);
        assert!(!pins.has("b"), "the third has begun later");
        pins.end(third);
    }
}
