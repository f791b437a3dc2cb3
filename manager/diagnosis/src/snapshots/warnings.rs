//! What users are told about snapshots when they change something.

use shoal_common::{Name, service::ServiceSpec, snapshot::Access};
use shoal_control::snapshots::coverage;
use shoal_state::{State, Upkeep};

use crate::ClusterSnapshot;

pub(super) const NOT_SET_UP: &str =
    "it has a schedule of snapshots, and gets none until an admin runs 'shoal snapshot setup'";
const MAX_NAMED: usize = 8;

/// The managers refuse a new schedule instead, unless the cluster was restored and only reads its repositories.
pub fn of_service(state: &State, spec: &ServiceSpec) -> Vec<String> {
    let not_set_up = state.snapshots.writable().is_none().then(|| format!("service {}: {NOT_SET_UP}", spec.name));
    not_set_up.into_iter().chain(coverage::gap(state, spec)).filter(|_| spec.snapshots.interval().is_some()).collect()
}

/// What to do about a repository that is damaged or gone.
pub(super) const REPAIR: &str =
    "repair it with restic, or move it away and run 'shoal snapshot setup' again for an empty one";

/// restic stores unchanged data only once, so a new snapshot shares the damage of the earlier ones.
pub fn of_damage(state: &State, service: &Name) -> Option<String> {
    state.snapshots.repository_of(service)?.attempt(Upkeep::Check).error.as_ref()?;
    Some(format!("the last check of this repository has failed, so the new snapshot may be damaged too; {REPAIR}"))
}

pub fn of_move(state: &State, new: &Access) -> Option<String> {
    let old = &state.snapshots.setup.as_ref().filter(|old| old.access.url() != new.url())?.access;
    Some(format!(
        "the earlier snapshots stay at {old}, where Shoal no longer sees them; services without a schedule have none now"
    ))
}

pub fn of_setup(it: &ClusterSnapshot) -> Vec<String> {
    let nodes =
        it.state.nodes.values().filter(|node| it.health_report(node.id).is_some_and(|report| report.lacks_restic));
    let hosts = Vec::from_iter(nodes.map(|node| node.description.hostname.as_str()));
    let more = hosts.len().checked_sub(MAX_NAMED).filter(|more| *more > 0).map(|more| format!(" and {more} more"));
    let named = format!("{}{}", hosts[..hosts.len().min(MAX_NAMED)].join(", "), more.unwrap_or_default());
    let warning = format!("restic is not installed on {named}; no snapshot can be taken or restored there");
    (!hosts.is_empty()).then_some(warning).into_iter().collect()
}

/// A check asks no host to pull. An image without a digest has neither come from a registry nor been uploaded.
pub fn of_check(state: &State) -> Vec<String> {
    let scheduled =
        state.services.values().filter(|it| it.spec.snapshots.interval().is_some() && state.nodes.len() > 1);
    let warning = |spec: &ServiceSpec| {
        let image = spec.images().find(|image| !image.contains('@'))?;
        Some(format!("{} can be restored only on hosts that have or can pull {image}, which is not checked", spec.name))
    };
    scheduled.filter_map(|it| warning(&it.spec)).collect()
}
