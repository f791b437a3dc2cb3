//! Docker's filters for what managers know: nodes, services, tasks, secrets and configs.

use shoal_common::{Invalid, file::FileKind};
use shoal_proto::pb;
use std::collections::BTreeMap;

use super::Filters;
use crate::{id, node, service, task, text::some_id};

impl Filters {
    pub fn nodes(&self, found: &mut Vec<pb::Node>) -> Result<(), Invalid> {
        self.allow(&["id", "label", "membership", "name", "node.label", "role"])?;
        found.retain(|found| {
            let row = node::row(found);
            self.begins_id("id", &row.id)
                && self.begins("name", &[&row.hostname])
                && self.is("role", &[&row.role])
                && self.is("membership", &["accepted"])
                && self.labels("node.label", &found.labels)
                // For nodes, `label` means the labels of Docker Engine, and a Shoal host has none.
                && self.labels("label", &BTreeMap::new())
        });
        Ok(())
    }

    pub fn services(&self, found: &mut Vec<pb::Service>) -> Result<(), Invalid> {
        self.allow(&["id", "label", "mode", "name", "runtime"])?;
        found.retain(|found| {
            let Some(spec) = &found.spec else { return false };
            self.begins("name", &[&spec.name])
                && self.labels("label", &spec.labels)
                && self.begins_id("id", &some_id("svc", found.id))
                && self.any("mode", |mode| service::row(found).mode == mode)
                && self.is("runtime", &["container"])
        });
        Ok(())
    }

    /// The filters `label` and `_up-to-date` need `services`, because they look at a task's service.
    pub fn tasks(&self, found: &mut Vec<pb::Task>, services: &[pb::Service]) -> Result<(), Invalid> {
        self.allow(&["_up-to-date", "desired-state", "id", "label", "name", "node", "runtime", "service"])?;
        let services: BTreeMap<u64, &pb::Service> = services.iter().map(|service| (service.id, service)).collect();
        found.retain(|found| {
            let service = services.get(&found.service);
            let labels = service.and_then(|service| service.spec.as_ref()).map(|spec| &spec.labels);
            let is_up_to_date = service.is_some_and(|service| service.spec_version == found.spec_version);
            self.begins_id("id", &some_id("task", found.id))
                && self.begins("name", &[&found.name])
                && self.names("node", &found.node_name, &some_id("node", found.node))
                && self.names("service", &found.service_name, &some_id("svc", found.service))
                && self.any("desired-state", |state| task::desired(found) == state)
                && self.is("runtime", &["container"])
                && (!self.has("_up-to-date") || is_up_to_date)
                && self.labels("label", labels.unwrap_or(&BTreeMap::new()))
        });
        Ok(())
    }

    pub fn files(&self, found: &mut Vec<pb::File>) -> Result<(), Invalid> {
        self.allow(&["id", "label", "name", "names"])?;
        found.retain(|found| {
            let ids = [FileKind::Secret, FileKind::Config].map(|kind| id::of_file(kind, &found.name));
            self.begins("id", &[&found.name, &ids[0], &ids[1]])
                && self.begins("name", &[&found.name])
                && self.is("names", &[&found.name])
                && self.labels("label", &found.labels)
        });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_are_found_as_dockers_clients_ask_for_them() {
        let task = pb::Task {
            id: 7,
            name: "web.1".into(),
            service: 3,
            service_name: "web".into(),
            node: 2,
            node_name: "w1".into(),
            desired: pb::DesiredState::Running.into(),
            spec_version: 9,
            ..Default::default()
        };
        let labels = [("com.docker.stack.namespace".to_owned(), "shop".to_owned())].into();
        let spec = pb::ServiceSpec { labels, ..Default::default() };
        let service = pb::Service { id: 3, spec: Some(spec), spec_version: 9, ..Default::default() };
        for (filters, is_it) in [
            (r#"{"service":{"svc-3":true},"desired-state":{"running":true}}"#, true),
            (r#"{"service":{"web":true}}"#, true),
            (r#"{"service":{"svc-30":true}}"#, false),
            (r#"{"desired-state":{"shutdown":true}}"#, false),
            (r#"{"node":["node-2"]}"#, true),
            (r#"{"node":["m1","w1"]}"#, true),
            (r#"{"label":["com.docker.stack.namespace=shop"]}"#, true),
            (r#"{"label":["com.docker.stack.namespace=other"]}"#, false),
            (r#"{"_up-to-date":["true"]}"#, true),
        ] {
            let mut found = vec![task.clone()];
            Filters::parse(filters).unwrap().tasks(&mut found, std::slice::from_ref(&service)).unwrap();
            assert_eq!(found.len() == 1, is_it, "{filters}");
        }
    }
}
