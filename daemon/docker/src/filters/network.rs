//! Filters of networks.

use shoal_proto::pb;

use crate::network::row;

pub fn fits(n: &pb::Network, key: &str, value: &str) -> bool {
    let row = row(n);
    match key {
        "driver" => row.driver == value,
        "name" => row.name.contains(value),
        "id" => crate::id::begins(&row.id, value),
        "scope" => row.scope == value || n.scope == value,
        "label" => n.spec.as_ref().is_some_and(|s| has_label(&s.labels, value)),
        "dangling" => truth(value) == Some(!is_predefined(n) && n.users.is_empty()),
        "type" => (value == "builtin") == is_predefined(n),
        _ => false,
    }
}

pub fn truth(text: &str) -> Option<bool> {
    match text {
        "true" | "1" => Some(true),
        "false" | "0" => Some(false),
        _ => None,
    }
}

pub fn is_predefined(n: &pb::Network) -> bool {
    let is_default = |spec: &pb::NetworkSpec| spec.bridge.as_ref().is_some_and(|b| b.is_default);
    n.id == 0 || n.spec.as_ref().is_some_and(is_default)
}

/// Tests a filter of the form `KEY` or `KEY=VALUE`.
pub fn has_label(labels: &std::collections::BTreeMap<String, String>, wanted: &str) -> bool {
    match wanted.split_once('=') {
        Some((key, value)) => labels.get(key).is_some_and(|v| v == value),
        None => labels.contains_key(wanted),
    }
}
