//! Converts the objects of a Docker Swarm to stack files, and reports what cannot be migrated.
//!
//! This crate is pure. It reports each field of a service that it has not translated. So a field
//! that it does not know is never dropped silently.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod convert;
mod objects;
mod report;
mod service;
mod setup;
#[cfg(test)]
mod tests;

use serde_json::{Value, json};
use shoal_common::{Name, file::FileName};
use std::collections::{BTreeMap, BTreeSet};

use convert::{put, text, with_doubled_dollars};
use objects::{LeftOut, Objects, Uses};

const NAMESPACE: &str = "com.docker.stack.namespace";
/// The name of the stack for services that belong to none.
const UNGROUPED: &str = "ungrouped";
/// The heading of the advice that lists the secrets.
pub const SECRETS: &str = "These secrets have to exist before the deploy. Only --secrets copies them";

/// The answers of a manager to `GET /services` and so on.
#[derive(Debug, Clone, Default)]
pub struct Swarm {
    pub services: Vec<Value>,
    pub tasks: Vec<Value>,
    pub nodes: Vec<Value>,
    pub networks: Vec<Value>,
    pub secrets: Vec<Value>,
    pub configs: Vec<Value>,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Export {
    /// Compose files.
    pub stacks: BTreeMap<Name, Value>,
    /// The files of the directory `configs`.
    pub configs: BTreeMap<FileName, Vec<u8>>,
    /// A shell script that creates what belongs to no stack.
    pub setup: String,
    /// One sentence for each thing that cannot be migrated, or only with a change.
    pub problems: Vec<String>,
    /// What the user has to know or do: headings, each with its lines.
    pub advice: Vec<(&'static str, Vec<String>)>,
}

pub fn export(swarm: &Swarm) -> Export {
    let mut export = Export::default();
    let (mut files, mut uses) = (BTreeMap::<Name, Value>::new(), BTreeMap::<Name, Uses>::new());
    let (mut renamed, mut without_network) = (Vec::new(), Vec::new());
    for service in &swarm.services {
        let name = text(service, "/Spec/Name");
        let Some((stack, key)) = stack_and_key(service) else {
            export.problems.push(format!("service {name:?} is left out: Shoal's names have only a-z, 0-9, - and _"));
            continue;
        };
        if files.get(&stack).is_some_and(|file| file["services"].get(key.as_str()).is_some()) {
            export.problems.push(format!("service {name} is left out: another one becomes {stack}_{key} too"));
            continue;
        }
        if format!("{stack}_{key}") != name {
            renamed.push(format!("{name} becomes {stack}_{key}. On its networks, it is still found as {key}"));
        }
        let file = files.entry(stack.clone()).or_insert_with(|| json!({}));
        let mut objects = Objects { swarm, stack: &stack, file, uses: uses.entry(stack.clone()).or_default() };
        match service::translate(service, &key, &mut objects) {
            Ok((translated, left)) => {
                if service["Spec"]["TaskTemplate"]["Networks"].as_array().is_none_or(Vec::is_empty) {
                    without_network.push(format!("{name} joins {stack}_default"));
                }
                put(file, &["services", key.as_str()], translated);
                export.problems.extend(left.iter().map(|field| format!("service {name}: {field} does not move")));
            }
            Err(LeftOut(why)) => export.problems.push(format!("service {name} is left out: {why}")),
        }
    }
    files.retain(|_, file| file.get("services").is_some());
    export.stacks = files.into_iter().map(|(stack, file)| (stack, with_doubled_dollars(file))).collect();
    export.configs = setup::configs(swarm, &mut export.problems);
    export.setup = setup::script(swarm, &uses);
    export.problems.extend(report::problems(swarm));
    let advice = [
        ("These services get other names", renamed),
        ("These services have no network in Swarm, and will reach each other within their stack", without_network),
        ("These stacks share networks, and have to move together", report::groups(&uses)),
        ("Copy these volumes before the deploy", report::volumes(swarm)),
        (SECRETS, report::secrets(swarm)),
    ];
    export.advice = advice.into_iter().filter(|(_, lines)| !lines.is_empty()).collect();
    export
}

/// Returns a service's stack, and its key in the stack file, both in lower case. DNS ignores case, so clients still
/// find it.
fn stack_and_key(service: &Value) -> Option<(Name, Name)> {
    let name = text(service, "/Spec/Name");
    let own = stack_of(&service["Spec"]).and_then(|stack| Some((stack, name.strip_prefix(stack)?.strip_prefix('_')?)));
    let (stack, key) = own.unwrap_or((UNGROUPED, name));
    lower_case(stack).zip(lower_case(key))
}

fn lower_case(name: &str) -> Option<Name> {
    name.to_ascii_lowercase().parse().ok()
}

/// Returns the stack of any object that has `Labels`, as Swarm spells its name.
fn stack_of(object: &Value) -> Option<&str> {
    object["Labels"][NAMESPACE].as_str()
}

fn sorted(lines: impl IntoIterator<Item = String>) -> Vec<String> {
    lines.into_iter().collect::<BTreeSet<_>>().into_iter().collect()
}
