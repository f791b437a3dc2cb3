//! Converts the restart, placement and update policies of a service.

use crate::pb;
use shoal_common::{
    Invalid,
    service::{Placement, RestartPolicy, UpdatePolicy},
};
use std::time::Duration;

use super::field::{each, millis, parsed, parsed_unless_empty, text};

impl TryFrom<pb::RestartPolicy> for RestartPolicy {
    type Error = Invalid;

    fn try_from(p: pb::RestartPolicy) -> Result<Self, Invalid> {
        let policy = Self {
            condition: parsed("condition", &p.condition)?,
            delay: Duration::from_millis(p.delay_ms.unwrap_or(0)),
            max_attempts: p.max_attempts,
            window: Duration::from_millis(p.window_ms),
        };
        policy.check()?;
        Ok(policy)
    }
}

impl From<RestartPolicy> for pb::RestartPolicy {
    fn from(p: RestartPolicy) -> Self {
        Self {
            condition: p.condition.to_string(),
            delay_ms: Some(millis(p.delay)),
            max_attempts: p.max_attempts,
            window_ms: millis(p.window),
        }
    }
}

impl TryFrom<pb::Placement> for Placement {
    type Error = Invalid;

    fn try_from(p: pb::Placement) -> Result<Self, Invalid> {
        if p.platforms.len() > Self::MAX_PLATFORMS {
            let expected = format!("at most {}", Self::MAX_PLATFORMS);
            return Err(Invalid::new("platforms", format!("{} of them", p.platforms.len()), expected));
        }
        Ok(Self {
            constraints: p
                .constraints
                .iter()
                .enumerate()
                .map(|(i, c)| parsed(format!("constraints[{i}]"), c))
                .collect::<Result<_, _>>()?,
            max_replicas_per_node: p.max_replicas_per_node,
            replace_after: (!p.replace_after.is_empty()).then(|| p.replace_after.parse()).transpose()?,
            preferences: p
                .preferences
                .iter()
                .enumerate()
                .map(|(i, p)| parsed(format!("preferences[{i}]"), p))
                .collect::<Result<_, _>>()?,
            rebalances: p.rebalances,
            platforms: each("platforms", p.platforms, |field, platform| parsed(field, &platform))?,
        })
    }
}

impl From<Placement> for pb::Placement {
    fn from(p: Placement) -> Self {
        Self {
            constraints: p.constraints.iter().map(ToString::to_string).collect(),
            max_replicas_per_node: p.max_replicas_per_node,
            preferences: p.preferences.iter().map(ToString::to_string).collect(),
            rebalances: p.rebalances,
            replace_after: text(p.replace_after),
            platforms: p.platforms.iter().map(ToString::to_string).collect(),
        }
    }
}

impl TryFrom<pb::UpdatePolicy> for UpdatePolicy {
    type Error = Invalid;

    fn try_from(p: pb::UpdatePolicy) -> Result<Self, Invalid> {
        let usual = Self::default();
        Ok(Self {
            parallelism: p.parallelism.unwrap_or(0),
            delay: Duration::from_millis(p.delay_ms),
            order: parsed_unless_empty("order", &p.order)?,
            monitor: p.monitor_ms.map_or(usual.monitor, Duration::from_millis),
            failure_action: parsed_unless_empty("failure_action", &p.failure_action)?,
            max_failure_ratio: parsed_unless_empty("max_failure_ratio", &p.max_failure_ratio)?,
            timeout: p.timeout_ms.map_or(usual.timeout, Duration::from_millis),
            doubles: p.doubles,
            waits_for_health: p.waits_for_health,
            stays_on_data: p.stays_on_data,
        })
    }
}

impl From<UpdatePolicy> for pb::UpdatePolicy {
    fn from(p: UpdatePolicy) -> Self {
        Self {
            parallelism: Some(p.parallelism),
            delay_ms: millis(p.delay),
            order: p.order.to_string(),
            monitor_ms: Some(millis(p.monitor)),
            failure_action: p.failure_action.to_string(),
            max_failure_ratio: p.max_failure_ratio.to_string(),
            timeout_ms: Some(millis(p.timeout)),
            doubles: p.doubles,
            waits_for_health: p.waits_for_health,
            stays_on_data: p.stays_on_data,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_of_restarts_that_could_never_be_reached_is_refused() {
        let refused = |delay_ms, max_attempts, window_ms| {
            let on_wire =
                pb::RestartPolicy { condition: "any".to_owned(), delay_ms: Some(delay_ms), max_attempts, window_ms };
            RestartPolicy::try_from(on_wire).err().map(|e| e.to_string())
        };
        for (delay_ms, max_attempts, window_ms) in
            [(5000, 0, 1), (5000, 3, 0), (5000, 3, 15_001), (0, 3, 1), (5000, 100, 0), (5000, 1, 5001)]
        {
            assert_eq!(refused(delay_ms, max_attempts, window_ms), None, "{delay_ms} {max_attempts} {window_ms}");
        }
        for (delay_ms, max_attempts, window_ms, says) in [
            (5000, 3, 2000, "window: \"2s\""),
            (5000, 3, 15_000, "more than 15s, the time that 3 restarts take with a delay of 5s"),
            (5000, 101, 0, "1 to 100, or 0 for no limit"),
        ] {
            let said = refused(delay_ms, max_attempts, window_ms).unwrap_or_default();
            assert!(said.contains(says), "{said}");
        }
    }
}
