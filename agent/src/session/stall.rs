//! Detects that this host reaches managers, but gets no usable assignment. Its heartbeats still arrive, so the managers
//! cannot notice that themselves.

use shoal_common::{
    condition::{Condition, Effect},
    finding::Code,
};

/// This many streams must fail in a row. A single failure may only mean that a manager has ended.
const FAILURES: u32 = 3;

#[derive(Debug, Default)]
pub(crate) struct Stall {
    failures: u32,
    condition: Option<Condition>,
}

impl Stall {
    /// Notes that a stream of assignments has failed, or has brought one that the host refused.
    pub(crate) fn failed(&mut self, why: &str) {
        self.failures += 1;
        // Keep the first reason, because each change of a condition costs an entry of the Raft log.
        if self.failures == FAILURES {
            let message =
                format!("this host applies no changes, because it gets no assignment from any manager: {why}");
            self.condition = Some(Condition::of(Code::Stalled, &message, Effect::Avoid));
        }
    }

    /// Notes that the host has accepted an assignment. Returns whether that clears the condition.
    pub(crate) fn end(&mut self) -> bool {
        std::mem::take(self).condition.is_some()
    }

    pub(crate) fn condition(&self) -> Option<Condition> {
        self.condition.clone()
    }
}
