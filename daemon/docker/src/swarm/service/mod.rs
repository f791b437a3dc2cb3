//! Services.

mod container;
mod read;
mod show;

use serde_json::Value;
use shoal_common::Invalid;
use shoal_proto::pb;

use super::{sent, spelling};
pub use show::{job_iteration, shown, template};

/// Only `docker stack deploy` and `shoal stack deploy` set it: the image as the file names it.
const STACK_IMAGE_LABEL: &str = "com.docker.stack.image";

/// The fields that Docker's API has got since version 1.29, with the minor version. An older client drops them when it reads
/// a spec. Those of versions after 1.44 count as 1.44, which is the newest that a client can speak here.
const ADDED: [(u16, &str, &str); 14] = [
    (30, CONTAINER, "Configs"),
    (32, "/TaskTemplate/Resources/Reservations", "GenericResources"),
    (37, CONTAINER, "Init"),
    (40, CONTAINER, "Sysctls"),
    (40, "/TaskTemplate/Placement", "MaxReplicas"),
    (41, CONTAINER, "CapabilityAdd"),
    (41, CONTAINER, "CapabilityDrop"),
    (41, CONTAINER, "Ulimits"),
    (41, "/TaskTemplate/Resources/Limits", "Pids"),
    (44, CONTAINER, "OomScoreAdj"),
    (44, "/TaskTemplate/ContainerSpec/Healthcheck", "StartInterval"),
    (44, PRIVILEGES, "AppArmor"),
    (44, PRIVILEGES, "NoNewPrivileges"),
    (44, PRIVILEGES, "Seccomp"),
];
const CONTAINER: &str = "/TaskTemplate/ContainerSpec";
const PRIVILEGES: &str = "/TaskTemplate/ContainerSpec/Privileges";
/// The minor version from which a client knows all fields.
const KNOWS_ALL: u16 = 44;

/// The spec of a new service. `name` is for one that has none.
pub fn created(body: &[u8], name: String) -> Result<pb::ServiceSpec, Invalid> {
    translated(sent::parse(body)?, &pb::ServiceSpec { name, ..Default::default() }, KNOWS_ALL)
}

/// The next spec of a service. `minor` is that of the client's version of the API.
pub fn updated(body: &[u8], present: &pb::ServiceSpec, minor: u16) -> Result<pb::ServiceSpec, Invalid> {
    let (mut sent, shown) = (sent::parse(body)?, show::plain(present));
    for (_, parent, key) in ADDED.into_iter().filter(|(since, ..)| minor < *since) {
        let value = shown.pointer(parent).and_then(|parent| parent.get(key));
        if let Some((parent, value)) = sent.pointer_mut(parent).and_then(Value::as_object_mut).zip(value) {
            parent.entry(key).or_insert_with(|| value.clone());
        }
    }
    translated(sent, present, minor)
}

fn translated(sent: Value, present: &pb::ServiceSpec, minor: u16) -> Result<pb::ServiceSpec, Invalid> {
    let body = sent::Body::new(sent);
    let mut spec = read::spec(body.top(), present, minor)?;
    let shown = show::plain(&spec);
    body.check_rest(&shown)?;
    // A deploy compares nothing, and its specs are to be those of `shoal stack deploy`.
    let spelling = difference(&shown, &body);
    let spelling = spelling.filter(|_| !spec.labels.contains_key(STACK_IMAGE_LABEL));
    spec.labels.extend(spelling.map(|patch| (spelling::LABEL.to_owned(), patch.to_string())));
    Ok(spec)
}

fn difference(shown: &Value, body: &sent::Body) -> Option<Value> {
    let mut sent = body.understood();
    // Networks come back as Shoal has them, by id. `understood` has no `Target`, so a list from there would lack it.
    let networks = shown["TaskTemplate"]["Networks"].as_array()?;
    if sent["TaskTemplate"]["Networks"].as_array().is_some_and(|sent| sent.len() != networks.len()) {
        sent["TaskTemplate"].as_object_mut()?.remove("Networks");
    }
    if let Some(beside) = sent.get_mut("Networks").and_then(Value::as_array_mut).filter(|beside| !beside.is_empty()) {
        beside.clone_from(networks);
        beside
            .iter_mut()
            .filter_map(Value::as_object_mut)
            .for_each(|it| it.retain(|_, value| !value.as_array().is_some_and(Vec::is_empty)));
    }
    spelling::difference(shown, &sent)
}

/// Gives `shown` the spelling of the client that wrote the spec last, if that still means the same.
fn respell(shown: &mut Value, spec: &pb::ServiceSpec, keeps_defaults: bool) -> Option<()> {
    let (patch, mut spelled) = (serde_json::from_str(spec.labels.get(spelling::LABEL)?).ok()?, shown.clone());
    spelling::apply(&mut spelled, &patch, false);
    let body = sent::Body::new(spelled);
    let mut meant = read::spec(body.top(), spec, KNOWS_ALL).ok()?;
    meant.labels.insert(spelling::LABEL.to_owned(), spec.labels.get(spelling::LABEL)?.clone());
    let checked = difference(shown, &body).filter(|_| meant == *spec)?;
    spelling::apply(shown, &checked, keeps_defaults);
    Some(())
}

#[cfg(test)]
mod tests;
