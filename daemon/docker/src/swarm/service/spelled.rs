//! Shows the spec of a service in the [spelling] of the client that wrote it last.

use serde_json::Value;
use shoal_json::Object;
use shoal_proto::pb;

use super::{
    container::LATEST_MINOR,
    plain::plain,
    read::{self, Spec},
};
use crate::swarm::spelling;

/// With `with_defaults`, the result also has the defaults that the client has left out.
pub(super) fn spelled(spec: &pb::ServiceSpec, with_defaults: bool) -> Value {
    let mut shown = plain(spec);
    if let Some(patch) = checked_patch(&shown, spec) {
        spelling::apply(&mut shown, &patch, with_defaults);
    }
    shown
}

/// Returns the patch in the spec's label, unless it would change the meaning of the spec.
fn checked_patch(shown: &Value, spec: &pb::ServiceSpec) -> Option<Value> {
    let (patch, mut patched) = (serde_json::from_str(spec.labels.get(spelling::LABEL)?).ok()?, shown.clone());
    spelling::apply(&mut patched, &patch, false);
    let (patched, mut spec) = (Object::new(&patched), Spec::try_from(spec.clone()).ok()?);
    spec.labels.remove(spelling::LABEL);
    let meant = read::spec(&patched, &spec, LATEST_MINOR).ok()?;
    difference(shown, &patched).filter(|_| meant == spec)
}

/// Returns the patch that turns `shown` into what the client sent in `body`. Only the fields that were read count.
pub(super) fn difference(shown: &Value, body: &Object) -> Option<Value> {
    let mut sent = body.recorded();
    // Networks are always shown by id. `Target` is not recorded, so the patch must not replace a whole list of them.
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
