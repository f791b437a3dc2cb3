//! Templates in the specs of services, such as `{{.Node.Hostname}}`. The host of a task fills them in.

use serde_json::Value;
use shoal_common::{
    Invalid, WorkloadId,
    assignment::{NodeAssignment, TaskAssignment},
    service::{ContainerSpec, MountSource},
};
use shoal_template::{Named, TaskFacts, fill_templates};
use std::sync::Arc;

/// Fills in the templates of a task. An error names the template.
pub(super) fn filled(id: WorkloadId, task: &TaskAssignment, node: &NodeAssignment) -> Result<TaskAssignment, String> {
    let mut filled = task.clone();
    if !task.container.texts().any(|text| ContainerSpec::is_template(text)) {
        return Ok(filled);
    }
    let facts = facts_of(id, task, node);
    let container = Arc::make_mut(&mut filled.container);
    fill_templates(container, &facts).map_err(|wrong| wrong.to_string())?;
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

#[cfg(test)]
mod tests {
    use super::*;

    fn check_templates(container: &ContainerSpec) -> Result<(), String> {
        shoal_template::check_templates(container).map_err(|wrong| wrong.to_string())
    }
    use crate::fixture;

    #[test]
    fn braces_in_a_command_or_a_label_stay_unless_they_are_shoals() {
        let node = fixture::assignment(1, &[3]).node.unwrap();
        let with_word = |word: &str| {
            let mut task = fixture::task(3);
            Arc::make_mut(&mut task.container).args = vec![word.to_owned()];
            filled(WorkloadId(3), &task, &node).map(|task| task.container.args.concat())
        };
        for word in ["{{upstreams 80}}", "--format={{.Names}}", "Host(`{{ normalize .Name }}`)"] {
            assert_eq!(with_word(word).unwrap(), word);
        }
        assert_eq!(with_word("{{.Task.Name}}").unwrap(), "web.3");
        assert!(with_word("{{.Task.Nmae}}").is_err());
    }

    #[test]
    fn the_settings_of_a_container_share_one_budget_and_a_name_has_a_small_one() {
        let large = r#"{{$a := "0123456789abcdef"}}{{range split "123456789012" ""}}{{$a = print $a $a}}{{end}}{{$a}}"#;
        let with = |n| ContainerSpec {
            env: (0..n).map(|n| (format!("A{n}"), large.to_owned())).collect(),
            ..Default::default()
        };
        assert_eq!(check_templates(&with(1)), Ok(()));
        assert!(check_templates(&with(100)).unwrap_err().contains("all settings of a container"));

        let slow = r#"{{$l := split "12345678901234567890123456789012" ""}}{{range $l}}{{range $l}}{{end}}{{end}}a"#;
        let mut task = fixture::task(3);
        Arc::make_mut(&mut task.container).hostname = Some(slow.to_owned());
        assert!(check_templates(&task.container).unwrap_err().contains("for a name"));
        let node = fixture::assignment(1, &[3]).node.unwrap();
        assert!(filled(WorkloadId(3), &task, &node).unwrap_err().contains("for a name"));
    }

    #[test]
    fn a_template_has_the_values_of_its_task_and_its_host() {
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
