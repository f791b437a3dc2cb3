//! Templates in the specs of services, such as `{{.Node.Hostname}}`. The host of a task fills them in.

use serde_json::Value;
use shoal_common::{
    Invalid, WorkloadId,
    assignment::{NodeAssignment, TaskAssignment},
    service::{ContainerSpec, MountSource},
};
use shoal_template::{Named, TaskFacts, Template};
use std::sync::Arc;

/// The task with the values of its templates. An error names the template.
pub(super) fn filled(id: WorkloadId, task: &TaskAssignment, node: &NodeAssignment) -> Result<TaskAssignment, String> {
    let mut filled = task.clone();
    if !task.container.texts().any(|text| ContainerSpec::is_template(text)) {
        return Ok(filled);
    }
    let facts = facts_of(id, task, node);
    let container = Arc::make_mut(&mut filled.container);
    for text in container.texts_mut().filter(|text| ContainerSpec::is_template(text)) {
        *text = value(text, &facts)?;
    }
    if container.hostname != task.container.hostname {
        check_hostname(container.hostname.as_deref().unwrap_or_default())?;
    }
    for mount in &mut container.mounts {
        if let MountSource::Template(name) = &mount.source {
            mount.source = MountSource::Volume(name.parse().map_err(|wrong: Invalid| wrong.to_string())?);
        }
    }
    Ok(filled)
}

/// The kernel refuses a long name, and a blank would end the name in `/etc/hosts`.
fn check_hostname(value: &str) -> Result<(), String> {
    let limit = ContainerSpec::HOSTNAME_MAX_BYTES;
    if value.len() <= limit && !value.contains(|c: char| c.is_whitespace() || c.is_control()) {
        return Ok(());
    }
    Err(format!("the template of the hostname gives {value:?}; expected at most {limit} bytes, without blanks"))
}

/// What the templates of a task may refer to.
pub(super) fn facts_of(id: WorkloadId, task: &TaskAssignment, node: &NodeAssignment) -> Value {
    let (name, labels) = (task.service_name.to_string(), task.service_labels.clone());
    let facts = TaskFacts {
        service: Named { id: task.service.to_string(), name, labels },
        node: Named { id: node.id.to_string(), name: node.hostname.clone(), labels: node.labels.clone() },
        architecture: std::env::consts::ARCH.to_owned(),
        id: id.to_string(),
        name: task.name.clone(),
        slot: task.slot.to_string(),
    };
    facts.into()
}

/// Finds mistakes in the templates of a service before it has a task. Labels are not known yet.
pub fn check_templates(container: &ContainerSpec) -> Result<(), String> {
    let facts = TaskFacts::default().into();
    let templates = container.texts().filter(|text| ContainerSpec::is_template(text));
    templates.filter(|text| !text.contains(".Labels")).try_for_each(|text| value(text, &facts).map(drop))
}

fn value(text: &str, facts: &Value) -> Result<String, String> {
    let value = Template::parse(text).and_then(|template| template.render(facts));
    value.map_err(|why| format!("the template {text:?} has no value: {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture;

    #[test]
    fn t12_a_template_has_the_values_of_its_task_and_its_host() {
        let mut task = fixture::task(3);
        task.service_labels = [("com.docker.stack.namespace".to_owned(), "shop".to_owned())].into();
        let mut node = fixture::assignment(1, &[3]).node.expect("a node");
        (node.hostname, node.labels) = ("w1".to_owned(), [("zone".to_owned(), "b".to_owned())].into());
        for (template, value) in [
            ("{{.Node.Hostname}}-{{.Task.Slot}}", "w1-3"),
            (r#"{{index .Service.Labels "com.docker.stack.namespace"}}"#, "shop"),
            (r#"{{if eq .Task.Slot "3"}}{{.Node.Labels.zone}}{{else}}a{{end}}"#, "b"),
            ("no template", "no template"),
        ] {
            Arc::make_mut(&mut task.container).env = [("A".to_owned(), template.to_owned())].into();
            assert_eq!(filled(WorkloadId(3), &task, &node).unwrap().container.env["A"], value, "{template}");
        }
        Arc::make_mut(&mut task.container).hostname = Some("{{.Node.Name}}".to_owned());
        let why = filled(WorkloadId(3), &task, &node).unwrap_err();
        assert!(why.contains("{{.Node.Name}}") && why.contains("Hostname"), "{why}");
        assert_eq!(check_templates(&task.container), Err(why));
    }

    #[test]
    fn a_label_cannot_make_a_hostname_that_breaks_the_hosts_file() {
        let mut task = fixture::task(3);
        Arc::make_mut(&mut task.container).hostname = Some("{{.Node.Labels.zone}}".to_owned());
        let mut node = fixture::assignment(1, &[3]).node.expect("a node");
        for (zone, is_ok) in [("eu_west.1", true), ("a\n10.0.0.1 db", false), ("a b", false), (&"a".repeat(65), false)]
        {
            node.labels = [("zone".to_owned(), zone.to_owned())].into();
            assert_eq!(filled(WorkloadId(3), &task, &node).is_ok(), is_ok, "{zone:?}");
        }
    }
}
