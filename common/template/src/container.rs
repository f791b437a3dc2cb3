//! The templates in the settings of a container.

use serde_json::Value;
use shoal_common::{
    Invalid,
    service::{ContainerSpec, MountSource},
    text::cut,
};

use crate::{Budget, TaskFacts, Template};

/// An error quotes at most this much of a template.
const SHOWN_BYTES: usize = 200;

/// Replaces all templates in a container's settings with their values. An error names the template.
pub fn fill_templates(container: &mut ContainerSpec, facts: &Value) -> Result<(), Invalid> {
    names(container).try_for_each(|name| value(name, facts, &mut Budget::of_name()).map(drop))?;
    fill(container, facts, |_| true)
}

/// Replaces the templates that `is_wanted` selects.
///
/// Swarm expands no templates in commands and labels, so programs such as Traefik put their own there. Such a template
/// stays as it is if it fails here and mentions none of `.Node`, `.Service` and `.Task`.
fn fill(container: &mut ContainerSpec, facts: &Value, is_wanted: impl Fn(&str) -> bool) -> Result<(), Invalid> {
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

/// The hostname and the volume names. The leader expands these templates too, so a task must not run with one that
/// exceeds the leader's budget.
fn names(container: &ContainerSpec) -> impl Iterator<Item = &String> {
    let volumes = container.mounts.iter().filter_map(|mount| match &mount.source {
        MountSource::Template(name) => Some(name),
        MountSource::Volume(_) | MountSource::Anonymous(_) | MountSource::Bind(_) | MountSource::Tmpfs => None,
    });
    volumes.chain(&container.hostname).filter(|name| ContainerSpec::is_template(name))
}

/// Finds mistakes in the templates of a service before it has a task. Labels are not known yet.
pub fn check_templates(container: &ContainerSpec) -> Result<(), Invalid> {
    let facts = TaskFacts::default().into();
    let is_known = |text: &str| !text.contains(".Labels");
    names(container)
        .filter(|name| is_known(name))
        .try_for_each(|name| value(name, &facts, &mut Budget::of_name()).map(drop))?;
    fill(&mut container.clone(), &facts, is_known)
}

fn value(text: &str, facts: &Value, budget: &mut Budget) -> Result<String, Invalid> {
    let value = Template::parse(text).and_then(|template| template.render_within(facts, budget));
    let literal = r#"if the braces are meant for the program, write {{"{{"}} for {{"#;
    value.map_err(|why| {
        Invalid::because(
            "template",
            cut(text.to_owned(), SHOWN_BYTES),
            format!("it cannot be evaluated: {why}; {literal}"),
        )
    })
}
