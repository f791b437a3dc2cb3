//! Stacks.

use serde::Serialize;
use shoal_docker::text::time;
use shoal_proto::pb;

/// A row of `stack ls`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Row {
    pub(crate) name: String,
    /// The number of services.
    pub(crate) services: String,
    networks: String,
    secrets: String,
    configs: String,
    created_at: String,
    pub(crate) updated_at: String,
}

impl From<pb::Stack> for Row {
    fn from(stack: pb::Stack) -> Self {
        Self {
            services: stack.services.len().to_string(),
            networks: stack.networks.join(","),
            secrets: stack.secrets.join(","),
            configs: stack.configs.join(","),
            created_at: time(stack.created_ms),
            updated_at: time(stack.updated_ms),
            name: stack.name,
        }
    }
}
