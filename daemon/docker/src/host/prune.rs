//! Decides which containers, images and volumes a prune removes.

use shoal_common::Invalid;
use std::time::Duration;

use crate::{
    Labels,
    filters::{
        Filters,
        network::{has_label, truth},
    },
};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Choice {
    pub created_before_ms: Option<u64>,
    /// `KEY` or `KEY=VALUE`. An object is pruned only if it has all of `labels`, and none of `without_labels`.
    pub labels: Vec<String>,
    pub without_labels: Vec<String>,
}

impl Choice {
    /// Reads the filters `until`, `label` and `label!`.
    pub fn of(filters: &Filters, now_ms: u64) -> Result<Self, Invalid> {
        let times = values(filters, "until").iter().map(|text| time_ms(text, now_ms)).collect::<Result<Vec<_>, _>>()?;
        Ok(Self {
            created_before_ms: times.into_iter().min(),
            labels: values(filters, "label"),
            without_labels: values(filters, "label!"),
        })
    }

    /// Whether the filters select an object. `created_ms` is 0 if its creation time is unknown.
    pub fn fits(&self, created_ms: u64, labels: &Labels) -> bool {
        self.created_before_ms.is_none_or(|before| created_ms != 0 && created_ms < before)
            && self.labels.iter().all(|label| has_label(labels, label))
            && !self.without_labels.iter().any(|label| has_label(labels, label))
    }
}

/// The value of a filter that is true or false.
pub fn flag(filters: &Filters, key: &str) -> Result<Option<bool>, Invalid> {
    match &values(filters, key)[..] {
        [] => Ok(None),
        [one] if truth(one).is_some() => Ok(truth(one)),
        other => Err(Invalid::new(format!("filters.{key}"), other.join(","), "true or false")),
    }
}

fn values(filters: &Filters, key: &str) -> Vec<String> {
    let mut all = Vec::new();
    filters.any(key, |value| {
        all.push(value.to_owned());
        false
    });
    all
}

fn time_ms(text: &str, now_ms: u64) -> Result<u64, Invalid> {
    let millis = |span: Duration| u64::try_from(span.as_millis()).ok();
    let seconds = || millis(Duration::try_from_secs_f64(text.parse().ok()?).ok()?);
    let ago = || Some(now_ms.saturating_sub(millis(shoal_common::parse::duration(text).ok()?)?));
    let read = seconds().or_else(ago).or_else(|| millis(shoal_common::time::since_1970(text)?));
    read.ok_or_else(|| {
        Invalid::new("filters.until", text, "a duration such as 24h, a time in UTC, or seconds since 1970")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_choose_by_age_and_label() {
        let labels = [("tier".to_owned(), "db".to_owned())].into();
        for (filters, fits) in [
            ("{}", Some(true)),
            (r#"{"until":["10s"]}"#, Some(true)),
            (r#"{"until":["1m"]}"#, Some(false)),
            (r#"{"until":["49.5"]}"#, Some(false)),
            (r#"{"until":["1970-01-02"]}"#, Some(true)),
            (r#"{"until":["soon"]}"#, None),
            (r#"{"label":["tier=db"],"label!":["keep"]}"#, Some(true)),
            (r#"{"label!":["tier"]}"#, Some(false)),
            (r#"{"label":["tier","zone"]}"#, Some(false)),
        ] {
            let choice = Choice::of(&Filters::parse(filters).unwrap(), 100_000);
            assert_eq!(choice.ok().map(|choice| choice.fits(50_000, &labels)), fits, "{filters}");
        }
    }
}
