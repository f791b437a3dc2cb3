//! Templates in the specs of services, such as `{{.Node.Hostname}}`. The host of a task fills them in.

use serde_json::Value;
use shoal_common::{
    Invalid, WorkloadId,
    assignment::{NodeAssignment, TaskAssignment},
    service::{ContainerSpec, MountSource},
    text::cut,
};
use shoal_template::{Budget, Named, TaskFacts, Template};
use std::sync::Arc;

/// Of a template, in an error.
const SHOWN_BYTES: usize = 200;

/// The task with the values of its templates. An error names the template.
pub(super) fn filled(id: WorkloadId, task: &TaskAssignment, node: &NodeAssignment) -> Result<TaskAssignment, String> {
    let mut filled = task.clone();
    if !task.container.texts().any(|text| ContainerSpec::is_template(text)) {
        return Ok(filled);
    }
    let facts = facts_of(id, task, node);
    names(&task.container).try_for_each(|name| value(name, &facts, &mut Budget::of_name()).map(drop))?;
    let container = Arc::make_mut(&mut filled.container);
    fill(container, &facts, |_| true)?;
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

/// Replaces the templates that are `wanted`.
///
/// Swarm has none in commands and labels, so programs such as Traefik find their own there. These stay as they are: they have no
/// value here, and name nothing that Shoal has.
fn fill(container: &mut ContainerSpec, facts: &Value, is_wanted: impl Fn(&str) -> bool) -> Result<(), String> {
    let mut budget = Budget::of_settings();
    for (text, is_for_program) in
        container.texts_mut().filter(|(text, _)| ContainerSpec::is_template(text) && is_wanted(text))
    {
        match value(text, facts, &mut budget) {
            Ok(value) => *text = value,
            Err(_) if is_for_program && ![".Node.", ".Service.", ".Task."].iter().any(|name| text.contains(name)) => {}
            Err(why) => return Err(why),
        }
    }
    Ok(())
}

/// The templates that the leader fills in too. A task must not run with a name that is too costly for the leader to know.
fn names(container: &ContainerSpec) -> impl Iterator<Item = &String> {
    let volumes = container.mounts.iter().filter_map(|mount| match &mount.source {
        MountSource::Template(name) => Some(name),
        MountSource::Volume(_) | MountSource::Anonymous(_) | MountSource::Bind(_) | MountSource::Tmpfs => None,
    });
    volumes.chain(&container.hostname).filter(|name| ContainerSpec::is_template(name))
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
    let is_known = |text: &str| !text.contains(".Labels");
    names(container)
        .filter(|name| is_known(name))
        .try_for_each(|name| value(name, &facts, &mut Budget::of_name()).map(drop))?;
    fill(&mut container.clone(), &facts, is_known)
}

fn value(text: &str, facts: &Value, budget: &mut Budget) -> Result<String, String> {
    let value = Template::parse(text).and_then(|template| template.render_within(facts, budget));
    let literal = r#"if the braces are meant for the program, write {{"{{"}} for {{"#;
    value.map_err(|why| format!("the template {:?} has no value: {why}; {literal}", cut(text.to_owned(), SHOWN_BYTES)))
}

#[cfg(test)]
mod tests {
    use super::*;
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
