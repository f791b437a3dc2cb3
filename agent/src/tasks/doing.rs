//! The progress of a running step, as text for users.

use std::sync::{Arc, Mutex, PoisonError};

/// What a step is doing at the moment. Clones share the text: the step writes it, and the loop reads it.
#[derive(Debug, Clone, Default)]
pub(super) struct Doing(Arc<Mutex<String>>);

impl Doing {
    pub(super) fn new(what: impl Into<String>) -> Self {
        let doing = Self::default();
        doing.now(what);
        doing
    }

    pub(super) fn now(&self, what: impl Into<String>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = what.into();
    }

    pub(super) fn what(&self) -> String {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}
