//! Health checks: a command that runs in a container periodically, and whose exit code shows the container's health.

use serde::{Deserialize, Serialize};
use std::{str::FromStr, time::Duration};

use crate::{Invalid, route::RouteCheck};

/// How the message of an unhealthy task begins. The output of its last check follows.
pub const CHECK_FAILED: &str = "health check failed";
/// What a starting task waits for. The output of its last check follows too.
pub const CHECK_AWAITED: &str = "its first successful health check";

/// The user's settings. Missing ones come from the image, and then from defaults (as in Docker).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HealthCheck {
    pub test: Option<HealthTest>,
    /// The time between the end of one probe and the start of the next.
    pub interval: Option<Duration>,
    /// A probe that takes longer has failed.
    pub timeout: Option<Duration>,
    /// Failures within this time from the start do not count.
    pub start_period: Option<Duration>,
    /// The interval within the start period, until a probe has passed.
    pub start_interval: Option<Duration>,
    /// This many failures in a row make a container unhealthy.
    pub retries: Option<u32>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HealthTest {
    /// The container has no check, even if the image defines one.
    Off,
    Exec(Vec<String>),
    /// The container's `/bin/sh -c` runs this line.
    Shell(String),
}

/// A health check with all settings resolved.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Probe {
    pub args: Vec<String>,
    pub interval: Duration,
    pub timeout: Duration,
    pub start_period: Duration,
    pub start_interval: Duration,
    pub retries: u32,
}

/// What decides whether a new task has started, besides its health check.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StartChecks {
    pub routes: Vec<RouteCheck>,
    /// For this long, a task that has never been healthy does not count as unhealthy.
    pub grace: Duration,
}

impl StartChecks {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl HealthCheck {
    /// The default settings are the same as Docker's.
    const DEFAULT_INTERVAL: Duration = Duration::from_secs(30);
    const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
    pub const DEFAULT_START_INTERVAL: Duration = Duration::from_secs(5);
    const DEFAULT_RETRIES: u32 = 3;

    /// How long it takes until failing checks mark a healthy container unhealthy. `None` if these settings define no
    /// check; the image may still have one.
    pub fn shows_within(&self) -> Option<Duration> {
        if self.test == Some(HealthTest::Off) || *self == Self::default() {
            return None;
        }
        let failures = self.retries.unwrap_or(Self::DEFAULT_RETRIES);
        let interval = self.interval.unwrap_or(Self::DEFAULT_INTERVAL);
        Some(interval.saturating_mul(failures))
    }

    /// The check for a container of `image`; `None` if there is none.
    pub fn probe(&self, image: &HealthCheck) -> Option<Probe> {
        let args = match self.test.as_ref().or(image.test.as_ref())? {
            HealthTest::Off => return None,
            HealthTest::Exec(args) => args.clone(),
            HealthTest::Shell(command) => ["/bin/sh", "-c", command].map(str::to_owned).to_vec(),
        };
        Some(Probe {
            args,
            interval: self.interval.or(image.interval).unwrap_or(Self::DEFAULT_INTERVAL),
            timeout: self.timeout.or(image.timeout).unwrap_or(Self::DEFAULT_TIMEOUT),
            start_period: self.start_period.or(image.start_period).unwrap_or_default(),
            start_interval: self.start_interval.or(image.start_interval).unwrap_or(Self::DEFAULT_START_INTERVAL),
            retries: self.retries.or(image.retries).unwrap_or(Self::DEFAULT_RETRIES),
        })
    }
}

impl HealthTest {
    /// Parses the form in images: nothing, `NONE`, `CMD` and a command, or `CMD-SHELL` and a line.
    pub fn of_words(words: &[String]) -> Result<Option<Self>, Invalid> {
        let [kind, rest @ ..] = words else { return Ok(None) };
        match (kind.as_str(), rest) {
            ("NONE", []) => Ok(Some(Self::Off)),
            ("CMD", [program, ..]) if !program.is_empty() => Ok(Some(Self::Exec(rest.to_vec()))),
            ("CMD-SHELL", [command]) if !command.is_empty() => Ok(Some(Self::Shell(command.clone()))),
            _ => {
                let expected = "NONE, CMD and a command, or CMD-SHELL and one line for a shell";
                Err(Invalid::new("health-cmd", words.join(" "), expected))
            }
        }
    }

    pub fn words(&self) -> Vec<String> {
        match self {
            Self::Off => vec!["NONE".to_owned()],
            Self::Exec(args) => std::iter::once("CMD".to_owned()).chain(args.iter().cloned()).collect(),
            Self::Shell(command) => vec!["CMD-SHELL".to_owned(), command.clone()],
        }
    }
}

/// The health of a container, according to its checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, strum_macros::Display)]
#[strum(serialize_all = "lowercase")]
pub enum Health {
    /// No probe has passed yet, and too few have failed to call the container unhealthy.
    Starting,
    Healthy,
    Unhealthy,
}

impl FromStr for Health {
    type Err = Invalid;
    fn from_str(s: &str) -> Result<Self, Invalid> {
        match s {
            "starting" => Ok(Self::Starting),
            "healthy" => Ok(Self::Healthy),
            "unhealthy" => Ok(Self::Unhealthy),
            _ => Err(Invalid::new("health", s, "starting, healthy or unhealthy")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn health_settings_come_from_the_user_then_the_image_then_docker() {
        let image = HealthCheck {
            test: Some(HealthTest::Exec(words("probe -q"))),
            interval: Some(Duration::from_secs(7)),
            retries: Some(5),
            ..HealthCheck::default()
        };
        let own = HealthCheck { retries: Some(1), ..HealthCheck::default() };
        assert_eq!(
            own.probe(&image),
            Some(Probe {
                args: words("probe -q"),
                interval: Duration::from_secs(7),
                timeout: Duration::from_secs(30),
                start_period: Duration::ZERO,
                start_interval: Duration::from_secs(5),
                retries: 1,
            })
        );
        assert_eq!(own.probe(&HealthCheck::default()), None);
        let off = HealthCheck { test: Some(HealthTest::Off), ..own };
        assert_eq!(off.probe(&image), None);
        let shell = HealthCheck { test: Some(HealthTest::Shell("true || exit 3".into())), ..off };
        assert_eq!(
            shell.probe(&image).map(|p| p.args),
            Some(vec!["/bin/sh".into(), "-c".into(), "true || exit 3".into()])
        );
    }

    #[test]
    fn a_test_reads_back_what_it_writes() {
        for text in ["NONE", "CMD probe -q", "CMD-SHELL true"] {
            let test = HealthTest::of_words(&words(text)).unwrap_or_else(|e| panic!("{text}: {e}"));
            assert_eq!(test.map(|t| t.words()), Some(words(text)));
        }
        assert_eq!(HealthTest::of_words(&[]), Ok(None));
        for text in ["CMD", "CMD-SHELL", "CMD-SHELL a b", "NONE x", "probe"] {
            assert!(HealthTest::of_words(&words(text)).is_err(), "{text}");
        }
    }
}
