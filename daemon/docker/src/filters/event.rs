//! Filters of events.

use shoal_common::Invalid;
use shoal_proto::pb;

use super::Filters;
use crate::{
    event::{long_id, scope},
    image::repository,
};

/// Docker's filter keys that apply to Shoal's events, and Shoal's own keys `pod` and `task`.
const KEYS: [&str; 13] = [
    "config",
    "container",
    "event",
    "image",
    "label",
    "network",
    "node",
    "pod",
    "scope",
    "secret",
    "service",
    "task",
    "type",
];

pub fn check(filters: &Filters) -> Result<(), Invalid> {
    filters.allow(&KEYS).map(drop)
}

pub fn is_wanted(filters: &Filters, event: &pb::Event) -> bool {
    let image = event.attributes.get("image").map_or("", String::as_str);
    let long = long_id(event);
    // A key such as `service` selects the events of one object of that type. A service includes its tasks.
    let is_object = |kind: &str| {
        let own = [&event.id, &long, &event.name].into_iter().filter(|_| event.kind == kind);
        let service = event.attributes.get("service").filter(|_| kind == "service");
        let texts: Vec<&str> = own.chain(service).map(String::as_str).collect();
        filters.begins(kind, &texts)
    };
    filters.is("type", &[&event.kind])
        && filters.is("scope", &[scope(event)])
        && filters.any("event", |action| event.action == action || event.action.starts_with(&format!("{action}: ")))
        && filters.is("image", &[image, repository(image)])
        && filters.labels("label", &event.attributes)
        && ["config", "container", "network", "node", "pod", "secret", "service", "task"].into_iter().all(is_object)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(kind: &str, id: &str, name: &str, action: &str, attributes: &[(&str, &str)]) -> pb::Event {
        pb::Event {
            kind: kind.to_owned(),
            id: id.to_owned(),
            name: name.to_owned(),
            action: action.to_owned(),
            attributes: attributes.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect(),
            node: u64::from(kind == "container"),
            ..Default::default()
        }
    }

    #[test]
    fn filters_select_events_as_in_docker() {
        let start = event("container", "task-7", "db", "start", &[("image", "pg:16"), ("tier", "data")]);
        let sick = event("container", "task-7", "db", "health_status: unhealthy", &[("image", "pg:16")]);
        let task = event("task", "task-8", "web.1", "update", &[("service", "web")]);
        let node = event("node", "node-1", "m1", "update", &[]);
        for (given, wanted) in [
            ("{}", [true; 4]),
            (r#"{"type":["container"]}"#, [true, true, false, false]),
            (r#"{"type":["task","node"]}"#, [false, false, true, true]),
            (r#"{"event":["start"]}"#, [true, false, false, false]),
            (r#"{"event":["health_status"]}"#, [false, true, false, false]),
            (r#"{"container":["db"]}"#, [true, true, false, false]),
            (r#"{"container":["task-7"],"event":["start"]}"#, [true, false, false, false]),
            (r#"{"service":["web"]}"#, [false, false, true, false]),
            (r#"{"image":["pg"]}"#, [true, true, false, false]),
            (r#"{"label":["tier=data"]}"#, [true, false, false, false]),
            (r#"{"scope":["swarm"]}"#, [false, false, true, true]),
        ] {
            let filters = Filters::parse(given).unwrap();
            check(&filters).unwrap();
            assert_eq!([&start, &sick, &task, &node].map(|event| is_wanted(&filters, event)), wanted, "{given}");
        }
        assert!(check(&Filters::parse(r#"{"colour":["blue"]}"#).unwrap()).is_err());
    }
}
