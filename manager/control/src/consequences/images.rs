//! Refuses a new image for a service of Swarm's commands while a volume without a name may hold the code of the old one.
//!
//! WordPress copies its code into its volume, and must get a new one. Jenkins has its jobs there, and must keep it. Nothing
//! tells the two apart, so the user has to.

use shoal_common::{
    Invalid,
    service::ServiceSpec,
    setting::{DISPOSABLE, KEEP},
    unnamed::TaskPath,
};
use shoal_state::{Claim, Service, State, table::sides};
use std::collections::BTreeSet;

/// At most one refusal, which names all services. The caller does not ask this of a rollback.
pub fn refusals(before: &State, after: &State) -> Option<Invalid> {
    let mut found = Vec::new();
    for row in before.services.diff(&after.services).filter(|_| !after.claims.is_empty()) {
        let [old, Some(new)] = sides(&row) else { continue };
        let claims = after.claims_of_service(&new.spec.name).filter(|_| after.has_swarm_slots(new));
        let paths = BTreeSet::from_iter(claims.filter_map(|claim| undecided(claim, old, &new.spec)));
        found.extend((!paths.is_empty()).then_some((&new.spec, paths)));
    }
    let listed = |paths: &BTreeSet<TaskPath>| Vec::from_iter(paths.iter().map(ToString::to_string)).join(",");
    let ((spec, paths), others) = found.split_first()?;
    // The flag replaces the label, so it must repeat the paths that this has.
    let all_kept = listed(&KEEP.paths(&spec.labels).chain(paths.iter().cloned()).collect());
    let (paths, keep, disposable) = (listed(paths), KEEP.key(), DISPOSABLE.key());
    let others = String::from_iter(
        others.iter().map(|(spec, paths)| format!("; the same holds for {} of {}", listed(paths), spec.name)),
    );
    let why = format!(
        "its image changes, and it has written to {paths}, where it would go on with the old files. If they are data, add \
         '{keep}: [{paths}]' to the service in its file. If the new image shall replace them, add '{disposable}: [{paths}]'. \
         Each is also a label of the service, as in '--label-add {keep}={all_kept}' or under deploy.labels{others}"
    );
    Some(Invalid::because("service", &spec.name, why))
}

/// The path of a claimed volume that this change gives to another image, unless the user or its content decides what to do.
fn undecided(claim: &Claim, old: Option<&Service>, new: &ServiceSpec) -> Option<TaskPath> {
    let at = TaskPath::of_source(&claim.source).filter(|_| claim.data.is_some() && claim.counts_for(new))?;
    let (image, last_use) = (&new.container_of(&at)?.image, claim.last_use.as_ref());
    let deployed = old.filter(|old| claim.counts_for(&old.spec)).and_then(|old| old.spec.container_of(&at));
    let mut known = deployed.map(|it| &it.image).into_iter().chain(last_use.map(|it| &it.image));
    let is_decided = known.any(|it| it == image)
        || last_use.is_some_and(|it| it.holds.is_database())
        || KEEP.paths(&new.labels).any(|it| it == at);
    (!is_decided).then_some(at)
}
