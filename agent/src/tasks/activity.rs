//! The progress of a running step, as text for users.

use std::sync::{Arc, Mutex, PoisonError};

/// What a step is doing at the moment. Clones share the text: the step writes it, and the loop reads it.
#[derive(Debug, Clone, Default)]
pub(super) struct Activity(Arc<Mutex<String>>);

impl Activity {
    pub(super) fn new(what: impl Into<String>) -> Self {
        let activity = Self::default();
        activity.set(what);
        activity
    }

    pub(super) fn set(&self, what: impl Into<String>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = what.into();
    }

    pub(super) fn get(&self) -> String {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}
