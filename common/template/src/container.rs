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
const LITERAL: &str = r#"if the braces are meant for the program, write {{"{{"}} for {{"#;

/// Replaces all templates in a container's settings with their values. An error names the template, or the variable
/// that has it.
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
    let is_due = |text: &str| ContainerSpec::is_template(text) && is_wanted(text);
    // The value of a variable may hold a password, so its errors are worded apart.
    let mut env = std::mem::take(&mut container.env);
    let filled = env.iter_mut().filter(|(_, text)| is_due(text)).try_for_each(|(name, text)| {
        *text = variable(name, text, facts, &mut budget)?;
        Ok(())
    });
    let filled = filled.and_then(|()| fill_others(container, facts, &mut budget, is_due));
    container.env = env;
    filled
}

fn fill_others(
    container: &mut ContainerSpec,
    facts: &Value,
    budget: &mut Budget,
    is_due: impl Fn(&str) -> bool,
) -> Result<(), Invalid> {
    for (text, is_for_program) in container.texts_mut().filter(|(text, _)| is_due(text)) {
        match value(text, facts, budget) {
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
        MountSource::Volume(_)
        | MountSource::Anonymous(_)
        | MountSource::Bind(_)
        | MountSource::Tmpfs
        | MountSource::Sent(_) => None,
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

/// Evaluates the value of an environment variable. The error quotes no part of it, except the name of a missing label.
fn variable(name: &str, text: &str, facts: &Value, budget: &mut Budget) -> Result<String, Invalid> {
    let refused =
        |why: &str| Invalid::because("env", name, format!("its template cannot be evaluated: {why}; {LITERAL}"));
    let template = Template::parse(text).map_err(|_| refused("its syntax is wrong"))?;
    let names_facts = text.split("{{").skip(1).all(|action| {
        let field = action.split("}}").next().unwrap_or_default().trim_matches([' ', '-']);
        [".Node.", ".Service.", ".Task."].iter().any(|facts| field.starts_with(facts)) && !field.contains([' ', '|'])
    });
    template.render_within(facts, budget).map_err(|why| match budget.spend(0) {
        Err(exceeded) => refused(&exceeded),
        Ok(()) if names_facts => refused(&why),
        Ok(()) => refused("it needs a field or a label that is missing, or its result is too large"),
    })
}

fn value(text: &str, facts: &Value, budget: &mut Budget) -> Result<String, Invalid> {
    let value = Template::parse(text).and_then(|template| template.render_within(facts, budget));
    value.map_err(|why| {
        Invalid::because(
            "template",
            cut(text.to_owned(), SHOWN_BYTES),
            format!("it cannot be evaluated: {why}; {LITERAL}"),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_names_a_variable_and_quotes_none_of_its_value() {
        let error = |value: &str| {
            let mut container =
                ContainerSpec { env: [("URL".to_owned(), value.to_owned())].into(), ..Default::default() };
            fill_templates(&mut container, &TaskFacts::default().into()).unwrap_err().to_string()
        };
        for value in ["s3cret@{{.Node.Labels.zone}}", "a{{s3cret}}", "{{.s3cret}}", "{{s3cret", r#"{{len 1 "s3cret"}}"#]
        {
            assert!(error(value).starts_with(r#"env: "URL""#) && !error(value).contains("s3cret"), "{}", error(value));
        }
        assert!(error("{{.Node.Labels.zone}}").contains("zone"));
    }
}
