//! The error for a value that is refused at the edge.

/// An invalid value from outside: the field, the value, and what would be accepted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields)]
#[error("{field}: {value:?} is not accepted: {expected}")]
pub struct Invalid {
    pub field: String,
    pub value: String,
    /// What would be right, as a phrase: `a number from 1 to 65535`.
    pub expected: String,
}

impl Invalid {
    pub fn new(field: impl Into<String>, value: impl ToString, expected: impl Into<String>) -> Self {
        Self { field: field.into(), value: value.to_string(), expected: expected.into() }
    }

    /// The same error, with the caller's name for the field.
    pub fn at(mut self, field: impl Into<String>) -> Self {
        self.field = field.into();
        self
    }
}
