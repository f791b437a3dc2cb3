//! A host that reaches managers, but gets no assignment from them or cannot use it. Its heartbeats arrive, so it has to say
//! that itself.

use shoal_common::condition::{Condition, Effect};

/// So many streams in a row have to fail. A single one may have met a manager that ended.
const FAILURES: u32 = 3;

#[derive(Debug, Default)]
pub(crate) struct Stall {
    failures: u32,
    condition: Option<Condition>,
}

impl Stall {
    /// A stream of assignments has failed, or has brought one that the host has refused.
    pub(crate) fn failed(&mut self, why: &str) {
        self.failures += 1;
        // Only the first reason: each change is an entry of the log.
        if self.failures == FAILURES {
            let message = format!("this host follows no change, because it gets no assignment from any manager: {why}");
            self.condition = Condition::new(Condition::STALLED, &message, Effect::Avoid).ok();
        }
    }

    /// The host has taken an assignment. Returns whether that ends its condition.
    pub(crate) fn end(&mut self) -> bool {
        std::mem::take(self).condition.is_some()
    }

    pub(crate) fn condition(&self) -> Option<Condition> {
        self.condition.clone()
    }
}
