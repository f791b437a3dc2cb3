//! Normalizes a project: applies profiles and files of variables, and replaces keys that have a synonym.

use shoal_common::Invalid;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use crate::{
    Diagnostic, Position, Source, Surroundings,
    diagnostic::error,
    dotenv::{self, Format},
    forms, group,
    sources::Loader,
    tree::{Map, Node, Value},
};

/// Keys of the Compose Specification that mean the same as keys below `deploy`.
const SAME: [(&str, &str); 5] = [
    ("scale", "deploy.replicas"),
    ("cpus", "deploy.resources.limits.cpus"),
    ("mem_limit", "deploy.resources.limits.memory"),
    ("pids_limit", "deploy.resources.limits.pids"),
    ("mem_reservation", "deploy.resources.reservations.memory"),
];

/// The keys of the services that belong to no active profile, each with its first profile.
type Inactive = BTreeMap<String, String>;

/// Removes the services that belong to no active profile, and returns them.
pub(crate) fn activate(tree: &mut Node, around: &Surroundings, loader: &mut Loader<'_>) -> Inactive {
    let list = tree.slot("services");
    let at = list.at.clone();
    let services = list.keys();
    let there_were = !services.is_empty();
    let named = loader.variables.get("COMPOSE_PROFILES").filter(|_| around.profiles.is_empty());
    let named = named.into_iter().flat_map(|all| all.split(',')).map(|name| name.trim().to_owned());
    // As in Compose, a service that is named brings its profiles, because it may depend on their other services.
    let of_services = around.services.iter().filter_map(|key| services.get(key)?.get("profiles").cloned());
    let of_services =
        of_services.flat_map(|mut it| Vec::from_iter(it.items().iter().filter_map(Node::as_text).map(str::to_owned)));
    let profiles: Vec<String> = around.profiles.iter().cloned().chain(named).chain(of_services).collect();
    group::check_profiles(services, &mut loader.report);
    let mut inactive = Inactive::new();
    services.retain(|key, service| {
        let missing = missing_profile(service, &profiles);
        missing.map(|profile| inactive.insert(key.clone(), profile)).is_none()
    });
    forget_clients(services, &inactive.keys().map(|key| key.to_lowercase()).collect());
    if there_were && services.is_empty() {
        loader.report.error(&at, "no service has an active profile", "name one with --profile");
    }
    inactive
}

/// The addresses that the services fix, by the keys of their networks.
pub(crate) fn fixed_addresses(tree: &Node) -> BTreeMap<String, Vec<IpAddr>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    let services = tree.get("services").and_then(Node::as_map).into_iter().flat_map(Map::values);
    for (network, attachment) in services.filter_map(|it| it.get("networks")?.as_map()).flatten() {
        let own = ["ipv4_address", "ipv6_address"].map(|key| attachment.get(key)?.as_text()?.parse::<IpAddr>().ok());
        all.entry(network.clone()).or_default().extend(own.into_iter().flatten());
    }
    all
}

/// Returns [`crate::Loaded::missing_dependencies`].
pub(crate) fn normalize(tree: &mut Node, inactive: &Inactive, loader: &mut Loader<'_>) -> Vec<(String, Diagnostic)> {
    let at = tree.at.clone();
    let services = tree.slot("services").keys();
    let mut modes = Vec::new();
    for service in services.values_mut() {
        same(service, loader);
        restart(service, loader);
        tmpfs(service, loader);
        modes.extend(network_mode(service, loader));
        environment(service, loader);
        label_files(service, loader);
        if service.get("networks").and_then(Node::as_map).is_none_or(Map::is_empty)
            && service.get("network_mode").is_none()
        {
            service.slot("networks.default");
        }
    }
    for (key, name) in
        Vec::from_iter(services.iter_mut().filter_map(|(key, it)| Some((key.clone(), it.take("container_name")?))))
    {
        add_alias(services, &key, &name, loader);
    }
    links(services, loader);
    let missing = dependencies(services, inactive, loader);
    jobs(services, loader);
    let uses_default = services.values().any(|service| {
        let networks = service.get("networks").and_then(Node::as_map);
        networks.is_some_and(|networks| networks.contains_key("default"))
    });
    for mode in modes {
        let host = Node::map([("external", "true".to_owned()), ("name", mode.clone())], &at);
        tree.slot("networks").keys().entry(mode).or_insert(host);
    }
    if uses_default {
        tree.slot("networks.default");
    }
    missing
}

/// The first profile of a service that has no active one.
fn missing_profile(service: &mut Node, active: &[String]) -> Option<String> {
    let Value::List(profiles) = service.take("profiles")?.value else { return None };
    let names = Vec::from_iter(profiles.iter().filter_map(Node::as_text));
    let is_active = active.iter().any(|active| active == "*" || names.contains(&active.as_str()));
    names.first().filter(|_| !is_active).map(|name| (*name).to_owned())
}

fn same(service: &mut Node, loader: &mut Loader<'_>) {
    for (key, path) in SAME {
        let Some(node) = service.take(key) else { continue };
        match service.get(path).and_then(Node::as_text) {
            Some(other) if Some(other) != node.as_text() => {
                let problem = format!("{path} is {other}, but `{key}` is {}", node.as_text().unwrap_or_default());
                loader.report.error(&node.at, problem, "they mean the same; remove one of them");
            }
            Some(_) | None => *service.slot(path) = node,
        }
    }
}

pub(crate) fn restart(service: &mut Node, loader: &mut Loader<'_>) {
    let Some(node) = service.take("restart") else { return };
    if service.get("deploy.restart_policy").is_some() {
        return;
    }
    let text = node.as_text().unwrap_or_default();
    let (condition, attempts) = match text.split_once(':').unwrap_or((text, "")) {
        ("no", "") => ("none", ""),
        ("always" | "unless-stopped", "") => ("any", ""),
        ("on-failure", attempts) => ("on-failure", attempts),
        _ => {
            let expected = "no, always, unless-stopped, on-failure or on-failure:ATTEMPTS";
            return loader.report.invalid(&node.at, Invalid::new("restart", text, expected));
        }
    };
    let mut policy = vec![("condition", condition.to_owned())];
    if !attempts.is_empty() {
        policy.push(("max_attempts", attempts.to_owned()));
    }
    *service.slot("deploy.restart_policy") = Node::map(policy, &node.at);
}

fn tmpfs(service: &mut Node, loader: &mut Loader<'_>) {
    let Some(mut list) = service.take("tmpfs") else { return };
    for item in list.items() {
        let mount = forms::tmpfs(item, &mut loader.report);
        service.slot("volumes").items().push(mount);
    }
}

/// Replaces `network_mode` with the network that it stands for, and returns the name of that network.
fn network_mode(service: &mut Node, loader: &mut Loader<'_>) -> Option<String> {
    let node = service.take("network_mode")?;
    match node.as_text().unwrap_or_default() {
        mode @ ("host" | "none") if service.get("networks").is_none() => {
            service.slot("networks").slot(mode).at = node.at.clone();
            Some(mode.to_owned())
        }
        mode if mode.starts_with(group::MODE) => {
            *service.slot("network_mode") = node;
            None
        }
        mode if mode.starts_with("container:") => {
            let advice = "add that container to the file, and write `network_mode: service:KEY`";
            loader.report.error(&node.at, format!("network_mode {mode} is not supported"), advice);
            None
        }
        _ => None,
    }
}

/// Merges `env_file` into `environment`. A name without a value gets its value from the caller's environment.
fn environment(service: &mut Node, loader: &mut Loader<'_>) {
    let mut from_files = Map::new();
    for file in service.take("env_file").iter_mut().flat_map(|list| std::mem::take(list.items())) {
        let text = |key| file.get(key).and_then(Node::as_text).unwrap_or_default();
        let format = match text("format") {
            "" => Format::Compose,
            "raw" => Format::Raw,
            other => {
                loader.report.invalid(&file.at, Invalid::new("format", other, "raw, or no value"));
                continue;
            }
        };
        from_files.extend(variables_of(text("path"), text("required") != "false", format, &file.at, loader));
    }
    if from_files.is_empty() && service.get("environment").is_none() {
        return;
    }
    let variables = service.slot("environment").keys();
    for (name, node) in from_files {
        variables.entry(name).or_insert(node);
    }
    variables.retain(|name, node| match (&node.value, loader.variables.get(name)) {
        (Value::Null, Some(value)) => {
            if let Err(excess) = loader.budget.text(value.len(), &node.at) {
                loader.report.add(excess);
                return false;
            }
            node.value = Value::Text { text: value.clone(), plain: false };
            true
        }
        // Projects list their optional settings this way, by the hundred.
        (Value::Null, None) if loader.is_up() => false,
        (Value::Null, None) => {
            let advice = format!("containers get it only if their image sets it; write {name}=VALUE");
            loader.report.note(&node.at, format!("the variable {name} is not set"), advice);
            false
        }
        (Value::Text { text, .. }, Some(value)) if text.is_empty() && !value.is_empty() => {
            let advice = format!("Docker's services would take it from your environment; for that, write {name} alone");
            loader.report.note(&node.at, format!("the variable {name} is empty"), advice);
            true
        }
        _ => true,
    });
}

fn label_files(service: &mut Node, loader: &mut Loader<'_>) {
    for file in service.take("label_file").iter_mut().flat_map(|list| std::mem::take(list.items())) {
        let path = file.as_text().unwrap_or_default();
        for (name, node) in variables_of(path, true, Format::Compose, &file.at, loader) {
            service.slot("labels").keys().entry(name).or_insert(node);
        }
    }
}

fn variables_of(path: &str, required: bool, format: Format, at: &Position, loader: &mut Loader<'_>) -> Map {
    copy_of_file(path, required, format, at, loader).unwrap_or_else(|wrong| {
        loader.report.add(wrong);
        Map::new()
    })
}

/// Reads a file of variables only once, but counts each use of it against the budget.
fn copy_of_file(
    path: &str,
    required: bool,
    format: Format,
    at: &Position,
    loader: &mut Loader<'_>,
) -> Result<Map, Diagnostic> {
    let key = (path.to_owned(), format);
    if !loader.variable_files.contains_key(&key) {
        let source = if required { Some(loader.source(path, at)?) } else { loader.source_if_there(path, at)? };
        let Some(source) = source else { return Ok(Map::new()) };
        let variables = Node::new(Value::Map(variables_in(&source, format, loader)), at);
        loader.variable_files.insert(key.clone(), variables);
    }
    Ok(std::mem::take(loader.budget.copy(&loader.variable_files[&key], at)?.keys()))
}

fn variables_in(source: &Source, format: Format, loader: &mut Loader<'_>) -> Map {
    let entries = dotenv::entries(source, format, &loader.variables, &mut loader.budget, &mut loader.report);
    let may_surprise = format == Format::Compose && !loader.is_up();
    for entry in entries.iter().filter(|entry| entry.depends_on_format && may_surprise) {
        let advice =
            "'docker stack deploy' keeps quotation marks, comments and dollar signs; for that, add `format: raw`";
        loader.report.note(&entry.at, format!("{} is read as Docker Compose does", entry.name), advice);
    }
    let node = |value, at: &Position| match value {
        Some(text) => Node::new(Value::Text { text, plain: false }, at),
        None => Node::new(Value::Null, at),
    };
    entries.into_iter().map(|entry| (entry.name, node(entry.value, &entry.at))).collect()
}

/// Turns each link, `SERVICE[:ALIAS]`, into an alias of that service.
fn links(services: &mut Map, loader: &mut Loader<'_>) {
    let links = services.values_mut().filter_map(|service| service.take("links"));
    for link in links.collect::<Vec<_>>().iter_mut().flat_map(|list| std::mem::take(list.items())) {
        let text = link.as_text().unwrap_or_default();
        let (name, alias) = text.split_once(':').unwrap_or((text, text));
        match services.get(name) {
            Some(_) if alias != name => add_alias(services, name, &Node::text(alias, &link.at), loader),
            Some(_) => {}
            // The link is a missing dependency there.
            None if loader.is_up() => {}
            None => {
                let advice = "the link has no effect; expected a service of this project";
                loader.report.note(&link.at, format!("there is no service {name} to link to"), advice);
            }
        }
    }
}

/// Removes the `x-shoal-allow-from` rules that name a service in `gone`. Such a name would get no stack prefix, so the rule would
/// admit a service outside of the stack.
fn forget_clients(services: &mut Map, gone: &BTreeSet<String>) {
    for rules in services.values_mut().filter_map(|service| service.keys().get_mut("x-shoal-allow-from")) {
        if let Value::List(rules) = &mut rules.value {
            rules.retain(|rule| rule.as_text().is_none_or(|rule| !gone.contains(&crate::stack::client_of(rule))));
        }
    }
}

/// Removes dependencies on services that do not exist. Under `up`, it returns an error for each required one. Swarm ignores
/// `depends_on`, so files for Swarm may have them.
fn dependencies(services: &mut Map, inactive: &Inactive, loader: &mut Loader<'_>) -> Vec<(String, Diagnostic)> {
    let names: BTreeSet<String> = services.keys().cloned().collect();
    let mut missing = Vec::new();
    for (key, service) in services {
        let Some(dependencies) = service.keys().get_mut("depends_on") else { continue };
        dependencies.keys().retain(|name, node| {
            if node.get("condition").is_none() {
                *node.slot("condition") = Node::text("service_started", &node.at);
            }
            let is_there = names.contains(name);
            if is_there || node.get("required").and_then(Node::as_text) == Some("false") {
                return is_there;
            }
            if loader.is_up() {
                missing.push((key.clone(), missing_dependency(key, name, inactive.get(name), node)));
            } else {
                let advice = "nothing waits for it; add it, or activate its profile with --profile";
                loader.report.note(&node.at, format!("there is no service {name} to depend on"), advice);
            }
            false
        });
    }
    missing
}

fn missing_dependency(key: &str, on: &str, profile: Option<&String>, node: &Node) -> Diagnostic {
    let (at, condition) = (&node.at, node.get("condition").and_then(Node::as_text).unwrap_or_default());
    let (why, remedy) = match profile {
        Some(profile) => ("has no active profile", format!("add `--profile {profile}`")),
        None => ("is not in the project", "add that service, or the file that has it".to_owned()),
    };
    let optional = format!("`depends_on: {{{on}: {{condition: {condition}, required: false}}}}`");
    error(
        at,
        format!("{key} depends on {on}, which {why}"),
        format!("{remedy}; to run {key} without it, write {optional}"),
    )
}

/// The services for whose completion others wait.
pub(crate) fn awaited_jobs(services: &Map) -> BTreeSet<String> {
    let awaited = services.values().filter_map(|service| service.get("depends_on")?.as_map()).flatten();
    let is_completed =
        |node: &Node| node.get("condition").and_then(Node::as_text) == Some("service_completed_successfully");
    awaited.filter(|(_, node)| is_completed(node)).map(|(name, _)| name.clone()).collect()
}

/// Makes a service a job if others wait for its completion. Docker Compose does not restart a service that has ended,
/// but Shoal restarts everything except a job.
fn jobs(services: &mut Map, loader: &mut Loader<'_>) {
    for name in awaited_jobs(services) {
        if let Some(service) = services.get_mut(&name)
            && service.get("deploy.mode").is_none()
        {
            *service.slot("deploy.mode") = Node::text("replicated-job", &service.at);
            let advice = "another service waits for its completion, so it does not run again after a success";
            loader.report.note(&service.at, format!("{name} is a job"), advice);
        }
    }
}

/// Gives a service another name in all of its networks, which may be those of another service.
fn add_alias(services: &mut Map, key: &str, alias: &Node, loader: &mut Loader<'_>) {
    let owner = group::owner(key, |key| group::shared_by(services.get(key)?)).to_owned();
    let Some(service) = services.get_mut(&owner) else { return };
    for network in service.slot("networks").keys().values_mut() {
        let aliases = network.slot("aliases").items();
        if !aliases.iter().any(|other| other.as_text() == alias.as_text()) {
            match loader.budget.copy(alias, &alias.at) {
                Ok(alias) => aliases.push(alias),
                Err(excess) => return loader.report.add(excess),
            }
        }
    }
}
