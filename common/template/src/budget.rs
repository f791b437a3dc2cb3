//! Limits the memory and time of templates. Daemons evaluate users' templates, and a short one can double a text many
//! times.

use serde_json::Value;

/// The maximum size of the output, and of each intermediate value. A config has at most 500 KiB, and the JSON of a
/// large network a few MiB.
pub(super) const VALUE_MAX_BYTES: usize = 16 << 20;
/// The bytes that a value counts for, besides its text.
pub(super) const NODE_BYTES: usize = 32;
const STEP_BYTES: usize = 256;

/// Limits the bytes of all values that are computed, copied or written. This bounds the time too, because each step
/// counts as a small value. If one request can contain many templates, they share one budget.
#[derive(Debug)]
pub struct Budget {
    limit: usize,
    spent: usize,
    of: &'static str,
}

impl Budget {
    /// The budget for one `--format`.
    pub fn of_output() -> Self {
        Self { limit: 256 << 20, spent: 0, of: "a template" }
    }

    /// The budget for all secrets and configs of a container.
    pub fn of_files() -> Self {
        Self { limit: 64 << 20, spent: 0, of: "all files of a container" }
    }

    /// The budget for all settings of a container.
    pub fn of_settings() -> Self {
        Self { limit: 8 << 20, spent: 0, of: "all settings of a container" }
    }

    /// The budget for a host name or a volume name. It is small, because the leader computes these for each slot of a
    /// service.
    pub fn of_name() -> Self {
        Self { limit: 128 << 10, spent: 0, of: "a name" }
    }

    pub(super) fn step(&mut self) -> Result<(), String> {
        self.spend(STEP_BYTES)
    }

    /// Counts a value that was computed or copied.
    pub(super) fn count(&mut self, value: Value) -> Result<Value, String> {
        self.spend(STEP_BYTES + weight(&value)).map(|()| value)
    }

    pub(super) fn spend(&mut self, bytes: usize) -> Result<(), String> {
        self.spent = self.spent.saturating_add(bytes);
        if self.spent <= self.limit {
            return Ok(());
        }
        let (steps, kib, of) = (self.limit / STEP_BYTES, self.limit >> 10, self.of);
        Err(format!("it takes too long: the limit is {steps} steps, or {kib} KiB of values, for {of}"))
    }
}

pub(super) fn check_size(bytes: usize) -> Result<(), String> {
    match bytes {
        0..=VALUE_MAX_BYTES => Ok(()),
        _ => Err(format!("a value or the output is larger than the limit of {} MiB", VALUE_MAX_BYTES >> 20)),
    }
}

pub(super) fn weight(value: &Value) -> usize {
    let inner = match value {
        Value::Null | Value::Bool(_) | Value::Number(_) => 0,
        Value::String(text) => text.len(),
        Value::Array(items) => items.iter().map(weight).sum(),
        Value::Object(items) => items.iter().map(|(key, item)| key.len() + weight(item)).sum(),
    };
    NODE_BYTES + inner
}
