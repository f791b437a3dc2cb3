//! The names that a project's objects have in the cluster. They are those of `docker stack deploy`.

use shoal_common::service::{as_label, service_name};
use shoal_common::{Name, file::FileKind, route::Route};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use crate::{
    Diagnostic, Group, Position, Severity, Spanned, conflicts,
    diagnostic::Report,
    model::{MountSource, Object, Project},
};

/// Every object of a stack has this label. Its value is the stack's name.
pub const NAMESPACE_LABEL: &str = shoal_common::label::STACK;
/// This label of a service has the image as the file names it.
pub const IMAGE_LABEL: &str = shoal_common::label::STACK_IMAGE;
/// Networks that every host has. Containers have no aliases there.
const PREDEFINED: [&str; 3] = ["host", "none", "bridge"];

/// A project in which all names, and all references to them, are those of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stack {
    pub name: String,
    pub project: Project,
    pub groups: Vec<Group>,
    pub notes: Vec<Diagnostic>,
}

impl Project {
    /// Names each object `STACK_KEY`, unless it has a `name` or is external. A service keeps its key, such as `db`, as an alias,
    /// so that the stack's other services find it. Networks that no service uses are left out.
    ///
    /// A service's networks get their order here, from what the file says: the highest `gw_priority`, then the stack's own, then
    /// their keys. The default route and the names follow that order, so the name of the stack must not count.
    pub fn in_stack(self, stack: &str) -> Result<Stack, Vec<Diagnostic>> {
        let mut report = Report::default();
        let mut project = self;
        let used: BTreeSet<&String> = project.services.values().flat_map(|service| service.networks.keys()).collect();
        let networks = project.networks.iter().filter(|(name, _)| used.contains(name));
        let networks = networks.map(|(name, network)| (name.clone(), network.clone())).collect();
        let external: BTreeSet<&String> = project.networks.iter().filter(|it| it.1.external).map(|it| it.0).collect();

        let (network_names, networks) = renamed(networks, stack, named, &mut report);
        let (volume_names, volumes) = renamed(project.volumes, stack, as_it_is, &mut report);
        let (secret_names, secrets) = renamed(project.secrets, stack, as_it_is, &mut report);
        let (config_names, configs) = renamed(project.configs, stack, as_it_is, &mut report);
        let shortens = project.services.values().any(|service| service.up.shortens_name);
        let service_name =
            |key: &str| if shortens { service_name(stack, key) } else { as_label(&format!("{stack}_{key}")) };

        let keys: BTreeSet<String> = project.services.keys().map(|key| key.to_lowercase()).collect();

        let groups = Group::all(&project.services, &service_name, &mut report);
        let mut services = BTreeMap::new();
        for (key, mut service) in project.services {
            let at = service.at.clone();
            let (whole, name) = (format!("{stack}_{key}"), service_name(&key));
            if name.len() < whole.len() {
                report.note(
                    &at,
                    format!("{key} is named {name}"),
                    "a name has at most 63 bytes; its key still resolves",
                );
            }
            let name = named(if name.len() < whole.len() { name } else { whole }, &at, &mut report);
            let of_group = groups.iter().filter(|it| it.owner().key == key).flat_map(Group::aliases);
            let aliases = [key.to_lowercase()].into_iter().chain(of_group);
            let aliases = Vec::from_iter(aliases.map(|value| Spanned { value, at: at.clone() }));
            let this = &mut service.value;
            let mut attachments = Vec::from_iter(std::mem::take(&mut this.networks));
            attachments.sort_by_key(|(key, it)| (Reverse(it.gw_priority.unwrap_or(0)), external.contains(key)));
            for (place, (key, mut network)) in (0..).zip(attachments) {
                let name = final_name(&network_names, &key);
                network.value.place = Some(place);
                for alias in aliases.iter().filter(|_| !PREDEFINED.contains(&name.as_str())) {
                    if !network.aliases.contains(alias) {
                        network.value.aliases.push(alias.clone());
                    }
                }
                this.networks.insert(name, network);
            }
            for mount in &mut this.volumes {
                if let MountSource::Volume { name: Some(name), .. } = &mut mount.value.source {
                    name.value = final_name(&volume_names, name);
                }
            }
            for (grants, names) in [(&mut this.secrets, &secret_names), (&mut this.configs, &config_names)] {
                for grant in grants {
                    let source = grant.value.source.clone();
                    grant.value.source.value = final_name(names, &source);
                    grant.value.target.get_or_insert(source);
                }
            }
            this.depends_on = std::mem::take(&mut this.depends_on)
                .into_iter()
                .map(|(key, dependency)| (service_name(&key), dependency))
                .collect();
            for rule in this.allow_from.iter_mut().filter(|rule| keys.contains(&client_of(rule))) {
                let (client, ports) = rule.split_at(rule.find(':').unwrap_or(rule.len()));
                rule.value = Group::service_of(&groups, &service_name(client)).to_owned() + &ports.to_lowercase();
            }
            for text in &mut this.routes {
                let Some(mut route) = text.parse().ok().filter(|it: &Route| it.files().next().is_some()) else {
                    continue;
                };
                for (kind, name) in route.files_mut() {
                    let names = if kind == FileKind::Secret { &secret_names } else { &config_names };
                    *name = final_name(names, name.as_str()).parse().unwrap_or_else(|_| name.clone());
                }
                text.value = route.to_string();
            }
            this.labels.insert(NAMESPACE_LABEL.to_owned(), stack.to_owned());
            this.deploy.labels.insert(NAMESPACE_LABEL.to_owned(), stack.to_owned());
            this.deploy.labels.insert(IMAGE_LABEL.to_owned(), this.image.value.clone());
            if services.insert(name.clone(), service).is_some() {
                report.error(
                    &at,
                    format!("{key} and another service would both be named {name}"),
                    "names must differ in more than their case, and in more than a dot for a dash",
                );
            }
        }
        project = Project { services, networks, volumes, secrets, configs, ..project };
        conflicts::check(&project, &mut report);
        let notes = report.finish();
        match notes.iter().any(|d| d.severity == Severity::Error) {
            true => Err(notes),
            false => Ok(Stack { name: stack.to_owned(), project, groups, notes }),
        }
    }
}

/// The service that a rule of `x-shoal-allow-from` names.
pub(crate) fn client_of(rule: &str) -> String {
    rule.split_once(':').map_or(rule, |(service, _)| service).to_lowercase()
}

/// Checks the name of a service or a network, and notes if it changes.
fn named(name: String, at: &Position, report: &mut Report) -> String {
    let label = as_label(&name);
    if label != name {
        let why = match name.contains('.') {
            true => "names of services and networks have no dots; a service's key still resolves as it is written",
            false => "names of services and networks are in lower case",
        };
        report.note(at, format!("{name} is named {label}"), why);
    }
    if let Err(invalid) = label.parse::<Name>() {
        report.invalid(at, invalid);
    }
    label
}

fn as_it_is(name: String, _: &Position, _: &mut Report) -> String {
    name
}

fn final_name(names: &BTreeMap<String, String>, key: &str) -> String {
    names.get(key).map_or(key, String::as_str).to_owned()
}

type Renamed<T> = (BTreeMap<String, String>, BTreeMap<String, Spanned<T>>);

/// Renames the objects. Returns the new name for each key, and the objects by their new names.
fn renamed<T: Object>(
    objects: BTreeMap<String, Spanned<T>>,
    stack: &str,
    named: fn(String, &Position, &mut Report) -> String,
    report: &mut Report,
) -> Renamed<T> {
    let (mut names, mut out) = (BTreeMap::new(), BTreeMap::new());
    for (key, mut object) in objects {
        let name = match object.name() {
            Some(name) => name.to_owned(),
            None if object.is_external() => key.clone(),
            None => format!("{stack}_{key}"),
        };
        let name = named(name, &object.at, report);
        if !object.is_external() {
            object.value.labels().insert(NAMESPACE_LABEL.to_owned(), stack.to_owned());
        }
        let at = object.at.clone();
        names.insert(key, name.clone());
        if let Some(other) = out.insert(name.clone(), object)
            && Some(&other) != out.get(&name)
        {
            let advice = format!("{} has it too, with other settings", other.at);
            report.error(&at, format!("the name {name} is there twice"), advice);
        }
    }
    (names, out)
}
