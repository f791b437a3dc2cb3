//! The error for flags that are refused.

use shoal_common::Invalid;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Usage {
    pub message: String,
}

impl Usage {
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self { message: message.into() }
    }

    pub(crate) fn missing(flag: &str, what: &str) -> Self {
        Self::new(format!("{flag}: the service has no {what}"))
    }
}

impl From<Invalid> for Usage {
    fn from(invalid: Invalid) -> Self {
        Self::new(of_a_flag(&invalid.to_string()))
    }
}

/// Translates the field in a message into the flag that the user typed: `subnets[0].ip_range: …` becomes `ip-range: …`.
pub fn of_a_flag(message: &str) -> String {
    match message.split_once(": ") {
        Some((path, rest)) if !path.is_empty() && !path.contains(' ') => format!("{}: {rest}", flag(path)),
        Some(_) | None => message.to_owned(),
    }
}

/// The command-line name of a field of the API.
fn flag(path: &str) -> String {
    // Handle network options and environment variables before splitting at dots, because their names may contain dots.
    if let Some(at) = path.find("com.docker.").or_else(|| path.find("parent@")) {
        return format!("opt {}", &path[at..]);
    }
    if let Some((_, name)) = path.split_once("env.") {
        return format!("env {name}");
    }
    let fields: Vec<&str> = path.split('.').map(|field| field.split('[').next().unwrap_or(field)).collect();
    match fields.as_slice() {
        [.., "parent" | "macvlan_mode" | "mtu"] => format!("opt {}", fields[fields.len() - 1]),
        [.., "aux_addresses", name] => format!("aux-address {name}"),
        [.., "mounts", part] => format!("mount {part}"),
        [.., "container", "ports", _] => "service-port".to_owned(),
        ["ports" | "publish", _] => "publish".to_owned(),
        [.., "limits", "memory_bytes"] => "limit-memory".to_owned(),
        [.., group @ ("restart" | "update"), part] => format!("{group}-{}", part.replace('_', "-")),
        [.., "aliases" | "alias"] => "network alias".to_owned(),
        [.., "labels"] => "label".to_owned(),
        [.., "networks"] => "network".to_owned(),
        [.., "constraints"] => "constraint".to_owned(),
        [.., last] => last.replace('_', "-"),
        [] => path.to_owned(),
    }
}
