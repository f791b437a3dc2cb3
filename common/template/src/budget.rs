//! Limits what one template may take. Daemons evaluate the templates of users, and a short one can double a text without end.

use serde_json::Value;

/// The output, and each value on the way. A config has 500 KiB at most, and the JSON of a large network some MiB.
pub(super) const VALUE_MAX_BYTES: usize = 16 << 20;
/// All values that are computed or copied. It bounds the time too, because each step counts as a small value.
const WORK_MAX_BYTES: usize = 256 << 20;
/// What a value takes besides its text.
pub(super) const NODE_BYTES: usize = 32;
const STEP_BYTES: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Budget {
    spent: usize,
}

impl Budget {
    pub(super) fn step(&mut self) -> Result<(), String> {
        self.spend(STEP_BYTES)
    }

    /// Counts a value that was computed or copied.
    pub(super) fn count(&mut self, value: Value) -> Result<Value, String> {
        self.spend(STEP_BYTES + weight(&value)).map(|()| value)
    }

    fn spend(&mut self, bytes: usize) -> Result<(), String> {
        self.spent = self.spent.saturating_add(bytes);
        if self.spent <= WORK_MAX_BYTES {
            return Ok(());
        }
        let (steps, mib) = (WORK_MAX_BYTES / STEP_BYTES, WORK_MAX_BYTES >> 20);
        Err(format!("it takes too long: the limit is {steps} steps, or {mib} MiB of values in all"))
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
