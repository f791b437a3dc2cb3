//! Converts services from and to the JSON of Docker's API.

mod container;
mod number;
mod plain;
mod read;
mod show;
mod spelled;

use serde_json::Value;
use shoal_common::{Invalid, service::Mode};
use shoal_json::Object;
use shoal_proto::pb;

use super::spelling;
use container::LATEST_MINOR;
use plain::plain;
use read::{STACK_IMAGE_LABEL, Spec};
pub use show::{job_iteration, shown, template};

/// The fields that were added to Docker's API after version 1.29: the minor version, the parent and the key. An older
/// client drops them when it reads a spec. Fields that came after 1.44 are listed as 1.44, the newest version that
/// Shoal serves.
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

/// Reads the spec of a new service. It gets `name` if the body has none.
pub fn parse_create(body: &[u8], name: &str) -> Result<pb::ServiceSpec, Invalid> {
    let defaults = Spec::new(name.parse()?, String::new(), Mode::Replicated { replicas: 1 }, false);
    translate(&Object::parse(body)?, &defaults, LATEST_MINOR)
}

/// Reads the updated spec of a service. `minor` is the client's minor API version.
pub fn parse_update(body: &[u8], present: &pb::ServiceSpec, minor: u16) -> Result<pb::ServiceSpec, Invalid> {
    let (mut sent, shown) = (shoal_json::parse(body)?, plain(present));
    for (_, parent, key) in ADDED.into_iter().filter(|(since, ..)| minor < *since) {
        let value = shown.pointer(parent).and_then(|parent| parent.get(key));
        if let Some((parent, value)) = sent.pointer_mut(parent).and_then(Value::as_object_mut).zip(value) {
            parent.entry(key).or_insert_with(|| value.clone());
        }
    }
    translate(&Object::new(&sent), &present.clone().try_into()?, minor)
}

/// Whether two specs differ at most in how a client has spelled them.
pub fn is_same(one: Option<&pb::ServiceSpec>, other: Option<&pb::ServiceSpec>) -> bool {
    let meaning = |mut spec: pb::ServiceSpec| {
        spec.labels.remove(spelling::LABEL);
        spec
    };
    one.cloned().map(meaning) == other.cloned().map(meaning)
}

fn translate(body: &Object, present: &Spec, minor: u16) -> Result<pb::ServiceSpec, Invalid> {
    let mut spec = pb::ServiceSpec::from(read::spec(body, present, minor)?);
    let shown = plain(&spec);
    body.refuse_unread_except(&shown)?;
    // Keep no spelling for `docker stack deploy`. It needs none, and its specs must equal those of `shoal stack deploy`.
    let patch = spelled::difference(&shown, body).filter(|_| !spec.labels.contains_key(STACK_IMAGE_LABEL));
    spec.labels.extend(patch.map(|patch| (spelling::LABEL.to_owned(), patch.to_string())));
    Ok(spec)
}

#[cfg(test)]
mod tests;
