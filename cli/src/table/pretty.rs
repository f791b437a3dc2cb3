//! `inspect --pretty`: an object as indented lines, without earlier versions and without what is empty.

use data_encoding::BASE64;
use serde_json::Value;
use std::time::Duration;

/// The fields that Docker's JSON gives in nanoseconds.
const DURATIONS: [&str; 8] =
    ["Delay", "Interval", "Monitor", "StartInterval", "StartPeriod", "StopGracePeriod", "Timeout", "Window"];

pub(crate) fn lines(object: &Value) -> Vec<String> {
    let Value::Object(fields) = object else { return field("", object) };
    let mut fields: Vec<_> = fields.iter().filter(|(key, _)| !matches!(&***key, "Earlier" | "PreviousSpec")).collect();
    fields.sort_by_key(|(key, _)| !matches!(&***key, "ID" | "Id" | "Name"));
    fields.into_iter().flat_map(|(key, value)| field(key, value)).collect()
}

fn field(key: &str, value: &Value) -> Vec<String> {
    let mut lines = match value {
        Value::Null | Value::Bool(false) => Vec::new(),
        Value::Number(n) if matches!(key, "MemoryBytes" | "NanoCPUs") && n.as_u64() == Some(0) => Vec::new(),
        // A global mode has no settings, so only its name is shown.
        Value::Object(settings) if key.starts_with("Global") && settings.is_empty() => return vec![key.to_owned()],
        Value::String(text) if key == "Data" => {
            let content = BASE64.decode(text.as_bytes()).unwrap_or_default();
            return titled(key, String::from_utf8_lossy(&content).lines().map(str::to_owned).collect());
        }
        Value::String(text) => text.lines().map(str::to_owned).collect(),
        Value::Bool(true) | Value::Number(_) => vec![match value.as_u64() {
            Some(nanos) if DURATIONS.contains(&key) => shoal_common::text::duration(Duration::from_nanos(nanos)),
            Some(bytes) if key == "MemoryBytes" => shoal_docker::text::size(bytes),
            Some(_) | None => value.to_string(),
        }],
        Value::Object(_) => return titled(key, lines(value)),
        Value::Array(items) => {
            let marked = |(n, line): (usize, String)| format!("{} {line}", if n == 0 { '-' } else { ' ' });
            return titled(
                key,
                items.iter().flat_map(|item| lines(item).into_iter().enumerate().map(marked)).collect(),
            );
        }
    };
    match lines.as_mut_slice() {
        [line] if !key.is_empty() => vec![format!("{key}: {line}")],
        _ => titled(key, lines),
    }
}

fn titled(key: &str, lines: Vec<String>) -> Vec<String> {
    if key.is_empty() || lines.is_empty() {
        return lines;
    }
    [format!("{key}:")].into_iter().chain(lines.iter().map(|line| format!("  {line}"))).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn values_have_units_and_empty_ones_are_left_out() {
        let config = serde_json::json!({
            "ID": "c-1",
            "Args": ["a", "b"],
        "Mode": {"Global": {}},
            "Spec": {"Data": "YT0xCmI9Mgo=", "Delay": 5_000_000_000_u64, "Labels": {}, "TTY": false},
        });
        let lines = [
            "ID: c-1",
            "Args:",
            "  - a",
            "  - b",
            "Mode:",
            "  Global",
            "Spec:",
            "  Data:",
            "    a=1",
            "    b=2",
            "  Delay: 5s",
        ];
        assert_eq!(super::lines(&config), lines);
    }
}
