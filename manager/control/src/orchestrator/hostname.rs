//! Hostnames that are templates. Other tasks can only resolve their values, so the log has those.

use shoal_common::{Level, service::ContainerSpec, text};
use shoal_state::{Node, State, Task, TaskChange};
use shoal_template::{Budget, Named, TaskFacts, Template};

use crate::{board::TaskView, draft::Draft};

/// The longest domain name. A longer hostname is of no use.
const HOSTNAME_MAX_BYTES: usize = 253;

/// Names the tasks that have got their nodes.
pub(super) fn name(tasks: &[TaskView<'_>], state: &State, draft: &mut Draft) {
    if state.level < Level::PULLS_FIRST {
        return;
    }
    for view in tasks.iter().filter(|view| view.is_live() && view.task.hostname.is_none()) {
        let template = view.task.spec.container.hostname.as_ref().filter(|text| ContainerSpec::is_template(text));
        if let (Some(template), Some(node)) = (template, view.node) {
            // A template without a value fails the task on its host, which says why.
            let value = Template::parse(template)
                .and_then(|template| template.render_within(&facts(view.task, node).into(), &mut Budget::of_name()));
            let hostname = text::cut(value.unwrap_or_default(), HOSTNAME_MAX_BYTES);
            draft.push(TaskChange::NameTask { task: view.task.id, hostname });
        }
    }
}

fn facts(task: &Task, node: &Node) -> TaskFacts {
    let (name, labels) = (task.service_name.to_string(), task.spec.labels.clone());
    TaskFacts {
        service: Named { id: task.service.to_string(), name, labels },
        node: Named { id: node.id.to_string(), name: node.description.hostname.clone(), labels: node.labels.clone() },
        architecture: node.description.arch.clone(),
        id: task.id.to_string(),
        name: task.name(),
        slot: task.slot.to_string(),
    }
}
