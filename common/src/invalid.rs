//! The error for input that is refused where it enters Shoal.

/// An invalid value from outside: its field, the value, and why it is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields)]
#[error("{field}: {value:?} is invalid: {reason}")]
pub struct Invalid {
    pub field: String,
    pub value: String,
    /// Why the value is refused, as a whole clause: `expected a number from 1 to 65535`. The serialized name must not
    /// change, because snapshots and managers of other releases use it.
    #[serde(rename = "expected")]
    pub reason: String,
}

impl Invalid {
    /// Says what would be valid. `expected` follows the word "expected": `a number from 1 to 65535`.
    pub fn new(field: impl Into<String>, value: impl ToString, expected: impl Into<String>) -> Self {
        Self::because(field, value, format!("expected {}", expected.into()))
    }

    /// Says what is wrong. `reason` is a whole clause: `a service cannot be renamed`.
    pub fn because(field: impl Into<String>, value: impl ToString, reason: impl Into<String>) -> Self {
        Self { field: field.into(), value: value.to_string(), reason: reason.into() }
    }

    /// Returns the same error under the caller's name for the field.
    pub fn at(mut self, field: impl Into<String>) -> Self {
        self.field = field.into();
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_message_tells_an_expectation_from_a_reason() {
        assert_eq!(Invalid::new("port", 0, "1 to 65535").to_string(), r#"port: "0" is invalid: expected 1 to 65535"#);
        assert_eq!(Invalid::because("port", 80, "it is in use").to_string(), r#"port: "80" is invalid: it is in use"#);
    }

    #[test]
    fn the_stored_form_is_that_of_earlier_releases() {
        let stored = serde_json::json!({"field": "port", "value": "0", "expected": "expected a port"});
        let invalid = Invalid::new("port", 0, "a port");
        assert_eq!(serde_json::to_value(&invalid).unwrap(), stored);
        assert_eq!(serde_json::from_value::<Invalid>(stored).unwrap(), invalid);
    }
}
