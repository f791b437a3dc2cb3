//! Whether a task that has ended is replaced, and when.

use serde::{Deserialize, Serialize};
use std::{str::FromStr, time::Duration};

use crate::Invalid;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RestartPolicy {
    pub condition: RestartCondition,
    pub delay: Duration,
    /// Restarts per slot within `window`. 0 means no limit.
    pub max_attempts: u32,
    /// The period in which restarts count towards `max_attempts`. 0 means that all restarts count.
    pub window: Duration,
}

impl RestartPolicy {
    /// The highest `max_attempts`. Restarts are counted from the ended tasks on record, and each of them uses memory on
    /// every manager.
    pub const MAX_ATTEMPTS: u32 = 100;

    /// Whether a slot can be given up after failures.
    pub fn is_limited(&self) -> bool {
        self.max_attempts > 0 || self.condition == RestartCondition::None
    }

    /// Refuses a `max_attempts` that could never be reached, because a failing service would then restart for ever.
    pub fn check(&self) -> Result<(), Invalid> {
        if self.max_attempts > Self::MAX_ATTEMPTS {
            let expected = format!("1 to {}, or 0 for no limit", Self::MAX_ATTEMPTS);
            return Err(Invalid::new("max_attempts", self.max_attempts, expected));
        }
        // A slot's tasks end at least one delay apart, so the window must be longer than `max_attempts` delays.
        let least = self.delay.saturating_mul(self.max_attempts);
        if self.max_attempts != 0 && !self.window.is_zero() && self.window <= least {
            let expected = format!(
                "more than {least:?}, the time that {} restarts take with a delay of {:?}; or 0 to count all restarts",
                self.max_attempts, self.delay
            );
            return Err(Invalid::new("window", format!("{:?}", self.window), expected));
        }
        Ok(())
    }
}

impl Default for RestartPolicy {
    fn default() -> Self {
        Self {
            condition: RestartCondition::Any,
            delay: Duration::from_secs(5),
            max_attempts: 0,
            window: Duration::ZERO,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, strum_macros::Display)]
#[strum(serialize_all = "kebab-case")]
pub enum RestartCondition {
    None,
    OnFailure,
    Any,
}

impl FromStr for RestartCondition {
    type Err = Invalid;
    fn from_str(s: &str) -> Result<Self, Invalid> {
        match s {
            "none" => Ok(Self::None),
            "on-failure" => Ok(Self::OnFailure),
            "any" => Ok(Self::Any),
            _ => Err(Invalid::new("restart-condition", s, "none, on-failure or any")),
        }
    }
}
