//! Errors in the form that runtimes expect (section 5, "Error").

use serde_json::json;
use shoal_common::Invalid;

use super::Version;

/// The error codes of the CNI specification, except those that only its library uses. Runtimes only print them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u32)]
pub enum Code {
    IncompatibleVersion = 1,
    /// The configuration asks for something that Shoal cannot do.
    Unsupported = 2,
    /// CHECK: Shoal has no record of the container.
    UnknownContainer = 3,
    Environment = 4,
    Io = 5,
    /// Standard input is not JSON.
    Decode = 6,
    Configuration = 7,
    /// The host's daemon or the managers do not answer, or no address is free.
    TryAgainLater = 11,
    /// STATUS: ADD would fail now.
    NotAvailable = 50,
    /// STATUS: ADD would fail now, and containers that are connected may have no network.
    NotAvailableAndImpaired = 51,
}

/// A request that failed.
///
/// The user of a runtime sees only the message, so it has to explain everything.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    pub code: Code,
    pub message: String,
}

impl Failure {
    pub fn new(code: Code, message: impl ToString) -> Self {
        Self { code, message: message.to_string() }
    }

    /// What goes to standard output. The exit code is 1.
    pub fn json(&self, version: Version) -> String {
        json!({"cniVersion": version.as_str(), "code": self.code as u32, "msg": self.message}).to_string()
    }
}

/// Most invalid values are in the configuration.
impl From<Invalid> for Failure {
    fn from(invalid: Invalid) -> Self {
        Self::new(Code::Configuration, invalid)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_has_the_keys_of_the_specification() {
        let failure = Failure::new(Code::TryAgainLater, "no manager answers");
        let json: serde_json::Value = serde_json::from_str(&failure.json(Version::V0_4_0)).unwrap();
        assert_eq!(json, json!({"cniVersion": "0.4.0", "code": 11, "msg": "no manager answers"}));
    }
}
