//! How new tasks replace old ones, and what happens if they fail.

use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr, time::Duration};

use super::ServiceSpec;
use crate::{Invalid, port::PublishMode};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct UpdatePolicy {
    /// How many slots are updated at a time; 0 means all at once.
    pub parallelism: u32,
    /// The pause between one batch running and the start of the next.
    pub delay: Duration,
    #[serde(skip_serializing_if = "is_default")]
    pub order: UpdateOrder,
    /// How long a new task has to run before the next batch begins.
    #[serde(skip_serializing_if = "is_usual_monitor")]
    pub monitor: Duration,
    #[serde(skip_serializing_if = "is_default")]
    pub failure_action: FailureAction,
    /// The update continues while the share of failed slots is at most this.
    #[serde(skip_serializing_if = "is_default")]
    pub max_failure_ratio: FailureRatio,
    /// A slot whose new task does not run after this time has failed. 0 means no limit.
    #[serde(skip_serializing_if = "is_usual_timeout")]
    pub timeout: Duration,
    /// With start-first, each slot that has proven the new version adds `parallelism`, so the batches double.
    #[serde(skip_serializing_if = "is_default")]
    pub doubles: bool,
    /// Health counts as under Compose. A new task gets `timeout` to become healthy, whatever its check's retries are. A task that
    /// becomes unhealthy runs on. While no task is healthy, names, VIPs and published ports lead to the others.
    #[serde(skip_serializing_if = "is_default")]
    pub waits_for_health: bool,
    /// A slot keeps a version that has started on its data, even if it fails. It may have converted the files.
    #[serde(skip_serializing_if = "is_default")]
    pub stays_on_data: bool,
}

impl UpdatePolicy {
    const MONITOR: Duration = Duration::from_secs(5);
    const TIMEOUT: Duration = Duration::from_secs(10 * 60);

    /// See [`crate::health::StartChecks::grace`].
    pub fn grace(&self) -> Duration {
        if self.waits_for_health { self.long_grace() } else { Duration::ZERO }
    }

    /// The grace of a task that is waited for, and of every database.
    pub fn long_grace(&self) -> Duration {
        if self.timeout.is_zero() { Self::TIMEOUT } else { self.timeout }
    }
}

impl Default for UpdatePolicy {
    fn default() -> Self {
        Self {
            parallelism: 1,
            delay: Duration::ZERO,
            order: UpdateOrder::default(),
            monitor: Self::MONITOR,
            failure_action: FailureAction::default(),
            max_failure_ratio: FailureRatio::default(),
            timeout: Self::TIMEOUT,
            doubles: false,
            waits_for_health: false,
            stays_on_data: false,
        }
    }
}

pub(super) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

fn is_usual_monitor(monitor: &Duration) -> bool {
    *monitor == UpdatePolicy::MONITOR
}

fn is_usual_timeout(timeout: &Duration) -> bool {
    *timeout == UpdatePolicy::TIMEOUT
}

impl<N> ServiceSpec<N> {
    /// How long a new task is watched unless a fresh health check passes: until failing checks would mark it unhealthy.
    /// The managers do not know the image's check, so only the service's own settings count.
    pub fn watched_for(&self, policy: &UpdatePolicy) -> Duration {
        policy.monitor.max(self.container.health.shows_within().unwrap_or_default())
    }

    /// Refuses policies that could never be carried out.
    pub fn check_updates(&self) -> Result<(), Invalid> {
        if self.rollback.failure_action == FailureAction::Rollback {
            let expected = "pause or continue, because a rollback is never rolled back";
            return Err(Invalid::new("rollback-failure-action", self.rollback.failure_action, expected));
        }
        let Some(port) = self.published(PublishMode::Host).find_map(|publish| publish.published) else { return Ok(()) };
        for (field, policy) in [("update-order", &self.update), ("rollback-order", &self.rollback)] {
            if policy.order == UpdateOrder::StartFirst {
                let expected = format!("stop-first, because the old task holds port {port} of its host until it ends");
                return Err(Invalid::new(field, policy.order, expected));
            }
        }
        Ok(())
    }
}

/// Whether an update stops the old task of a slot first, or starts the new one first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, strum_macros::Display)]
#[strum(serialize_all = "kebab-case")]
pub enum UpdateOrder {
    /// The old task stops before the new one starts.
    #[default]
    StopFirst,
    /// The old task stops after the new one has run for the monitor time.
    StartFirst,
}

impl FromStr for UpdateOrder {
    type Err = Invalid;
    fn from_str(s: &str) -> Result<Self, Invalid> {
        match s {
            "stop-first" => Ok(Self::StopFirst),
            "start-first" => Ok(Self::StartFirst),
            _ => Err(Invalid::new("order", s, "stop-first or start-first")),
        }
    }
}

/// What happens to an update when too many of its tasks fail.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, strum_macros::Display)]
#[strum(serialize_all = "lowercase")]
pub enum FailureAction {
    /// The update stops until the user's next update. The remaining old tasks keep serving.
    #[default]
    Pause,
    Continue,
    /// The service goes back to the version from before the update.
    Rollback,
}

impl FromStr for FailureAction {
    type Err = Invalid;
    fn from_str(s: &str) -> Result<Self, Invalid> {
        match s {
            "pause" => Ok(Self::Pause),
            "continue" => Ok(Self::Continue),
            "rollback" => Ok(Self::Rollback),
            _ => Err(Invalid::new("failure-action", s, "pause, continue or rollback")),
        }
    }
}

/// A ratio in millionths. It is not a floating-point number, because all managers must compute the same result.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FailureRatio(u32);

impl FailureRatio {
    const WHOLE: u32 = 1_000_000;

    pub fn is_exceeded(self, failed: usize, of: usize) -> bool {
        failed as u128 * u128::from(Self::WHOLE) > of as u128 * u128::from(self.0)
    }
}

impl From<FailureRatio> for f64 {
    fn from(ratio: FailureRatio) -> Self {
        Self::from(ratio.0) / Self::from(FailureRatio::WHOLE)
    }
}

impl FromStr for FailureRatio {
    type Err = Invalid;
    fn from_str(s: &str) -> Result<Self, Invalid> {
        let bad = || Invalid::new("max-failure-ratio", s, "a number from 0 to 1, such as 0.25");
        let (whole, part) = s.split_once('.').unwrap_or((s, ""));
        let digits = part.chars().chain("000000".chars()).take(6);
        let is_number = s.bytes().any(|b| b.is_ascii_digit()) && s.bytes().all(|b| b.is_ascii_digit() || b == b'.');
        let millionths: String = whole.chars().chain(digits).collect();
        let millionths = millionths.parse().ok().filter(|n| is_number && *n <= Self::WHOLE);
        millionths.map(Self).ok_or_else(bad)
    }
}

impl fmt::Display for FailureRatio {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f64::from(*self).fmt(f)
    }
}

/// The progress of a service's last update.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpdateState {
    Updating,
    /// Too many new tasks failed. Only a user can resume the update.
    Paused,
    Completed,
    RollbackStarted,
    RollbackPaused,
    RollbackCompleted,
}

impl UpdateState {
    pub const ALL: [Self; 6] = [
        Self::Updating,
        Self::Paused,
        Self::Completed,
        Self::RollbackStarted,
        Self::RollbackPaused,
        Self::RollbackCompleted,
    ];

    /// Whether the update still replaces tasks.
    pub fn is_under_way(self) -> bool {
        match self {
            Self::Updating | Self::RollbackStarted => true,
            Self::Paused | Self::Completed | Self::RollbackPaused | Self::RollbackCompleted => false,
        }
    }

    pub fn is_paused(self) -> bool {
        match self {
            Self::Paused | Self::RollbackPaused => true,
            Self::Updating | Self::Completed | Self::RollbackStarted | Self::RollbackCompleted => false,
        }
    }

    pub fn is_rollback(self) -> bool {
        match self {
            Self::RollbackStarted | Self::RollbackPaused | Self::RollbackCompleted => true,
            Self::Updating | Self::Paused | Self::Completed => false,
        }
    }

    /// Whether the managers may make this transition by themselves. A rollback never leads to another rollback.
    pub fn may_become(self, next: Self) -> bool {
        match self {
            Self::Updating => matches!(next, Self::Paused | Self::Completed | Self::RollbackStarted),
            Self::RollbackStarted => matches!(next, Self::RollbackPaused | Self::RollbackCompleted),
            Self::Paused | Self::Completed | Self::RollbackPaused | Self::RollbackCompleted => false,
        }
    }
}

impl FromStr for UpdateState {
    type Err = Invalid;
    fn from_str(s: &str) -> Result<Self, Invalid> {
        let named = Self::ALL.into_iter().find(|state| state.to_string() == s);
        named.ok_or_else(|| Invalid::new("update state", s, "a state that this version knows"))
    }
}

impl fmt::Display for UpdateState {
    /// Prints the state as Docker names it.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Updating => "updating",
            Self::Paused => "paused",
            Self::Completed => "completed",
            Self::RollbackStarted => "rollback_started",
            Self::RollbackPaused => "rollback_paused",
            Self::RollbackCompleted => "rollback_completed",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_ratio_is_exact() {
        for (text, shown) in
            [("0", "0"), ("0.25", "0.25"), (".5", "0.5"), ("1", "1"), ("1.0", "1"), ("0.3333333", "0.333333")]
        {
            assert_eq!(text.parse::<FailureRatio>().map(|ratio| ratio.to_string()), Ok(shown.to_owned()));
        }
        for text in ["", ".", "1.1", "2", "-1", "0.x", "+0.5", "0,5", "1e-1", "NaN"] {
            assert!(text.parse::<FailureRatio>().is_err(), "{text}");
        }
        let quarter: FailureRatio = "0.25".parse().unwrap_or_default();
        assert_eq!([0, 1, 2].map(|failed| quarter.is_exceeded(failed, 4)), [false, false, true]);
        assert!(FailureRatio::default().is_exceeded(1, 50_000));
    }

    #[test]
    fn names_of_update_states_read_back() {
        for state in UpdateState::ALL {
            assert_eq!(state.to_string().parse(), Ok(state));
        }
    }
}
