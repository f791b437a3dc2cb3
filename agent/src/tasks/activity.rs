//! The progress of a running step, as text for users.

use parking_lot::Mutex;
use std::sync::Arc;

/// What a step is doing at the moment. Clones share the text: the step writes it, and the loop reads it.
#[derive(Debug, Clone, Default)]
pub(super) struct Activity(Arc<Mutex<String>>);

impl Activity {
    pub(super) fn new(what: impl Into<String>) -> Self {
        Self(Arc::new(Mutex::new(what.into())))
    }

    pub(super) fn set(&self, what: impl Into<String>) {
        let what = what.into();
        tracing::debug!("{what}");
        *self.0.lock() = what;
    }

    pub(super) fn get(&self) -> String {
        self.0.lock().clone()
    }
}
