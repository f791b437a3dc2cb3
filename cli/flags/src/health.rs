//! `--health-…` of containers and services.

use clap::Args;
use shoal_common::health::{HealthCheck, HealthTest};
use std::time::Duration;

use crate::{Usage, set, units::duration};

/// Docker's minimum; each check starts a process.
const MIN_DURATION: Duration = Duration::from_millis(1);

#[derive(Debug, Clone, Default, Args)]
pub struct Health {
    /// Command that checks the container's health; the container's /bin/sh runs it
    #[arg(long, conflicts_with = "no_healthcheck", allow_hyphen_values = true)]
    pub health_cmd: Option<String>,
    /// Time between two checks (default: the image's, else 30s)
    #[arg(long, value_parser = duration, conflicts_with = "no_healthcheck")]
    pub health_interval: Option<Duration>,
    /// A check fails if it takes longer than this (default: the image's, else 30s)
    #[arg(long, value_parser = duration, conflicts_with = "no_healthcheck")]
    pub health_timeout: Option<Duration>,
    /// Failures during this time after the start do not count (default: the image's, else 0s)
    #[arg(long, value_parser = duration, conflicts_with = "no_healthcheck")]
    pub health_start_period: Option<Duration>,
    /// Time between two checks during the start period (default: the image's, else 5s)
    #[arg(long, value_parser = duration, conflicts_with = "no_healthcheck")]
    pub health_start_interval: Option<Duration>,
    /// Consecutive failures that make the container unhealthy (default: the image's, else 3)
    #[arg(long, conflicts_with = "no_healthcheck")]
    pub health_retries: Option<u32>,
    /// Disable health checks, also the image's own
    #[arg(long)]
    pub no_healthcheck: bool,
}

impl Health {
    /// Applies the given flags. 0 and an empty command restore the image's own value.
    pub(crate) fn apply(&self, check: &mut HealthCheck) -> Result<(), Usage> {
        if self.no_healthcheck {
            *check = HealthCheck { test: Some(HealthTest::Off), ..Default::default() };
            return Ok(());
        }
        if let Some(command) = &self.health_cmd {
            check.test = (!command.is_empty()).then(|| HealthTest::Shell(command.clone()));
        }
        for (flag, given, field) in [
            ("health-interval", self.health_interval, &mut check.interval),
            ("health-timeout", self.health_timeout, &mut check.timeout),
            ("health-start-period", self.health_start_period, &mut check.start_period),
            ("health-start-interval", self.health_start_interval, &mut check.start_interval),
        ] {
            let Some(time) = given else { continue };
            if !time.is_zero() && time < MIN_DURATION {
                let time = shoal_common::text::duration(time);
                return Err(Usage::new(format!("{flag}: \"{time}\" is invalid: expected at least 1ms")));
            }
            *field = (!time.is_zero()).then_some(time);
        }
        set(&mut check.retries, self.health_retries.map(|retries| (retries > 0).then_some(retries)));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_given_flags_change_the_health_check() {
        let ms = |n| Some(Duration::from_millis(n));
        let mut check = HealthCheck { interval: ms(500), retries: Some(2), ..Default::default() };
        let health_cmd = Some("curl -f localhost".to_owned());
        let test = health_cmd.clone().map(HealthTest::Shell);
        let given = Health { health_cmd, health_retries: Some(5), health_timeout: ms(2000), ..Health::default() };
        given.apply(&mut check).unwrap();
        assert_eq!(
            check,
            HealthCheck { test, interval: ms(500), timeout: ms(2000), retries: Some(5), ..Default::default() }
        );

        Health { health_cmd: Some(String::new()), ..Health::default() }.apply(&mut check).unwrap();
        assert_eq!((&check.test, check.retries), (&None, Some(5)));
        Health { no_healthcheck: true, ..Health::default() }.apply(&mut check).unwrap();
        assert_eq!((&check.test, check.retries), (&Some(HealthTest::Off), None));

        let short = Health { health_interval: Some(Duration::from_micros(5)), ..Health::default() };
        assert!(short.apply(&mut check).is_err());
    }
}
