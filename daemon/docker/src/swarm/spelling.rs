//! Keeps how a client has spelled a spec: `10m` instead of `10485760`, or no `UpdateConfig` instead of the default one.
//!
//! Shoal stores one spelling of each value. Ansible and Terraform compare texts, and would report a change at every
//! run. So the difference between what they sent and what Shoal shows is kept in a label, which this API hides. It is a
//! JSON merge patch (RFC 7396) that also patches list items, by index. Anybody may write a label, so callers must check
//! that the patch does not change the meaning of the spec.

use serde_json::{Map, Value};

pub(super) const LABEL: &str = "shoal.docker.spelling";

/// The keys that Docker leaves out of an answer if the request left them out. Docker fills in all other defaults.
const OPTIONAL: &str = "
    Aliases Constraints Delay Interval Limits MaxReplicas MemoryBytes Monitor NanoCPUs OnChange Pids Placement Preferences
    Reservations Resources RestartPolicy Retries RollbackConfig StartInterval StartPeriod StopGracePeriod Timeout
    UpdateConfig Version Window";

/// The patch that leads from `shown` to `sent`.
pub(super) fn difference(shown: &Value, sent: &Value) -> Option<Value> {
    let patch: Map<String, Value> = match (shown, sent) {
        (Value::Object(all), Value::Object(sent)) => {
            let is_optional = |key: &&String| OPTIONAL.split_ascii_whitespace().any(|optional| optional == *key);
            let left_out = all.keys().filter(|key| !sent.contains_key(*key)).filter(is_optional);
            let other = sent.iter().filter_map(|(key, sent)| Some((key.clone(), difference(&shown[key], sent)?)));
            left_out.map(|key| (key.clone(), Value::Null)).chain(other).collect()
        }
        (Value::Array(shown), Value::Array(sent)) if shown.len() == sent.len() => {
            let pairs = shown.iter().zip(sent).enumerate();
            pairs.filter_map(|(n, (shown, sent))| Some((n.to_string(), difference(shown, sent)?))).collect()
        }
        (Value::Number(shown), Value::Number(sent)) if shown.is_f64() && shown.as_f64() == sent.as_f64() => {
            return None;
        }
        (_, Value::Array(none)) if none.is_empty() => return None,
        _ => return (sent != shown && *sent != "").then(|| sent.clone()),
    };
    (!patch.is_empty()).then_some(Value::Object(patch))
}

/// Applies a patch. With `keeps_defaults`, it removes no key.
pub(super) fn apply(shown: &mut Value, patch: &Value, keeps_defaults: bool) {
    match (shown, patch) {
        (Value::Object(shown), Value::Object(patch)) => {
            for (key, patch) in patch {
                if !patch.is_null() {
                    apply(shown.entry(key).or_insert(Value::Null), patch, keeps_defaults);
                } else if !keeps_defaults {
                    shown.remove(key);
                }
            }
        }
        (Value::Array(shown), Value::Object(patch)) => {
            for (n, patch) in patch {
                if let Some(item) = n.parse().ok().and_then(|n: usize| shown.get_mut(n)) {
                    apply(item, patch, keeps_defaults);
                }
            }
        }
        (shown, _) => shown.clone_from(patch),
    }
}
