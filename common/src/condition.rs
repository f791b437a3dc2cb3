//! Conditions: what is wrong with a host that still sends heartbeats, or with one of its workloads.
//!
//! Beyond a condition's effect, the managers act on only three codes: `Stalled`, `ShuttingDown` and `FirewallBlocks`.

use serde::{Deserialize, Serialize};
use std::fmt;

use crate::{Invalid, finding::Code, text};

/// A fault, and what it means for the scheduler. The code is kept as text: managers store codes that they do not know, so a
/// new code needs no feature level.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Condition {
    code: String,
    message: String,
    effect: Effect,
}

/// What a condition means for the scheduler.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Effect {
    /// The condition is shown to users, and the scheduler ignores it.
    Warning,
    /// A new task would probably fail, so the host only gets tasks that fit nowhere else. Its tasks stay.
    Avoid,
}

impl Condition {
    /// How many conditions one host may report.
    pub const MAX: usize = 16;
    /// The code of a host that gets no assignments, or cannot use them.
    pub const STALLED: &str = Code::Stalled.as_str();
    const CODE_MAX_BYTES: usize = 32;
    const MESSAGE_MAX_BYTES: usize = 512;

    /// Checks a condition from another host, whose version may know more codes. The message may quote other programs, so it
    /// is shortened and loses its control characters.
    pub fn new(code: &str, message: &str, effect: Effect) -> Result<Self, Invalid> {
        if !(1..=Self::CODE_MAX_BYTES).contains(&code.len()) || !code.chars().all(|c| c.is_ascii_alphanumeric()) {
            return Err(Invalid::new("code", text::cut(code.to_owned(), 100), "1 to 32 letters and digits"));
        }
        let message = text::cut(message.replace(char::is_control, " "), Self::MESSAGE_MAX_BYTES);
        Ok(Self { code: code.to_owned(), message, effect })
    }

    /// A condition that this host has found. The message should stay the same while the fault lasts, because each change is
    /// an entry of the log.
    pub fn of(code: Code, message: &str, effect: Effect) -> Self {
        Self::new(code.as_str(), message, effect).expect("no condition has one of the E- codes")
    }

    pub fn warning(code: Code, message: &str) -> Self {
        Self::of(code, message, Effect::Warning)
    }

    pub fn is(&self, code: Code) -> bool {
        self.code == code.as_str()
    }

    pub fn code(&self) -> &str {
        &self.code
    }

    pub fn message(&self) -> &str {
        &self.message
    }

    pub fn effect(&self) -> Effect {
        self.effect
    }
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.code, self.message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_condition_is_short_plain_text() {
        let odd = Condition::new("Firewall", &format!("rule \u{1b}[2J\n{}", "x".repeat(999)), Effect::Warning).unwrap();
        assert!(odd.message().starts_with("rule  [2J x") && odd.message().len() <= 512, "{odd}");
        for code in ["", "Disk Low", &"A".repeat(33)] {
            assert_eq!(Condition::new(code, "", Effect::Avoid).unwrap_err().field, "code");
        }
        for code in Code::ALL.iter().take_while(|code| **code != Code::LogMissing) {
            assert!(Condition::warning(*code, "").is(*code));
        }
    }
}
