//! The values to which the templates in a service's spec may refer. They are those of Swarm, plus `Node.Labels`.

use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The values for one task.
#[derive(Debug, Clone, Default)]
pub struct TaskFacts {
    pub service: Named,
    pub node: Named,
    /// The node's architecture, as `uname -m` prints it.
    pub architecture: String,
    pub id: String,
    pub name: String,
    pub slot: String,
}

/// A service or a node.
#[derive(Debug, Clone, Default)]
pub struct Named {
    pub id: String,
    pub name: String,
    pub labels: BTreeMap<String, String>,
}

impl From<TaskFacts> for Value {
    fn from(TaskFacts { service, node, architecture, id, name, slot }: TaskFacts) -> Self {
        json!({
            "Service": { "ID": service.id, "Name": service.name, "Labels": service.labels },
            "Node": {
                "ID": node.id,
                "Hostname": node.name,
                "Labels": node.labels,
                "Platform": { "OS": "linux", "Architecture": architecture },
            },
            "Task": { "ID": id, "Name": name, "Slot": slot },
        })
    }
}
