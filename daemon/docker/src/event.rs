//! Events, in Docker's shape.

use serde::Serialize;
use shoal_proto::pb;

use crate::{
    Labels, id,
    text::{nanos, time},
};

fn attributes(event: &pb::Event) -> Labels {
    event.attributes.clone().into_iter().chain([("name".to_owned(), event.name.clone())]).collect()
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Event {
    pub r#type: String,
    pub action: String,
    pub actor: Actor,
    #[serde(rename = "scope")]
    pub scope: &'static str,
    #[serde(rename = "time")]
    pub time: u64,
    #[serde(rename = "timeNano")]
    pub time_nano: u64,
    #[serde(flatten)]
    pub legacy: Option<Legacy>,
    // Shoal's own fields.
    /// The index of the Raft log entry that caused the event.
    pub index: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Actor {
    #[serde(rename = "ID")]
    pub id: String,
    pub attributes: Labels,
}

/// The fields that clients read before Docker added `Actor`. Only container events have them.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct Legacy {
    pub status: String,
    pub id: String,
    pub from: Option<String>,
}

pub fn shown(event: &pb::Event) -> Event {
    let legacy =
        || Legacy { status: event.action.clone(), id: event.id.clone(), from: event.attributes.get("image").cloned() };
    Event {
        r#type: event.kind.clone(),
        action: event.action.clone(),
        actor: Actor { id: event.id.clone(), attributes: attributes(event) },
        scope: scope(event),
        time: event.time_ms / 1000,
        time_nano: nanos(event.time_ms),
        legacy: (event.kind == "container").then(legacy),
        index: event.index,
    }
}

/// The id of the event's object, in the form of Docker's API.
pub fn long_id(event: &pb::Event) -> String {
    event.kind.parse().map_or_else(|_| id::long(&event.id), |kind| id::of_file(kind, &event.name))
}

/// Docker's name for the cluster's scope is `swarm`.
pub fn scope(event: &pb::Event) -> &'static str {
    if event.node != 0 && event.kind != "task" { "local" } else { "swarm" }
}

/// Formats an event as `2026-01-31T13:00:00.000Z container start task-7 (image=page, name=web)`.
pub fn line(event: &pb::Event) -> String {
    let attributes = attributes(event).into_iter().map(|(key, value)| format!("{key}={value}"));
    let attributes = attributes.collect::<Vec<_>>().join(", ");
    format!("{} {} {} {} ({attributes})", time(event.time_ms), event.kind, event.action, event.id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn an_event_has_dockers_fields() {
        let event = pb::Event {
            index: 812,
            time_ms: 1500,
            kind: "container".into(),
            id: "task-7".into(),
            name: "web".into(),
            action: "start".into(),
            attributes: [("image".to_owned(), "page".to_owned())].into(),
            node: 2,
        };
        let want = json!({
            "Type": "container", "Action": "start",
            "Actor": { "ID": "task-7", "Attributes": { "image": "page", "name": "web" } },
            "scope": "local", "time": 1, "timeNano": 1_500_000_000, "Index": 812,
            "status": "start", "id": "task-7", "from": "page",
        });
        assert_eq!(json!(shown(&event)), want);
        assert_eq!(line(&event), "1970-01-01T00:00:01.500Z container start task-7 (image=page, name=web)");
    }
}
