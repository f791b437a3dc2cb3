//! Evaluates hostnames that are templates. The log needs their values, so that other tasks can resolve them.

use shoal_common::{service::ContainerSpec, text};
use shoal_state::{Node, Task, TaskChange};
use shoal_template::{Budget, Named, TaskFacts, Template};

use crate::{board::TaskView, draft::Draft};

/// The longest domain name. A longer hostname is of no use.
const HOSTNAME_MAX_BYTES: usize = 253;

/// Records the hostnames of the tasks that have a node.
pub(super) fn name(tasks: &[TaskView<'_>], draft: &mut Draft) {
    for view in tasks.iter().filter(|view| view.is_live() && view.task.hostname.is_none()) {
        let template = view.task.spec.container.hostname.as_ref().filter(|text| ContainerSpec::is_template(text));
        if let (Some(template), Some(node)) = (template, view.node) {
            // If the template cannot be evaluated, the task fails on its host, which reports why.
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
