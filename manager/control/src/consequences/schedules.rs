//! Schedules that would not save the data, and changes that leave data with fewer snapshots.

use shoal_common::{
    Invalid, Name,
    service::{ServiceSpec, SnapshotPolicy},
    setting::GIVES_UP,
    text,
};
use shoal_state::{Service, State};
use std::{path::Path, time::Duration};

use super::renamed;
use crate::snapshots::coverage;

/// The item of `x-shoal-gives-up` that permits a shorter `keep`.
const SNAPSHOTS: &str = "snapshots";

/// Refuses a change after which data lacks snapshots that its user counts on.
pub(super) fn ineffective(old: Option<&Service>, new: &Service, state: &State) -> Option<Invalid> {
    let why = unsaved(old, &new.spec, state).or_else(|| expiring(old, new, state))?;
    Some(Invalid::because("service", &new.spec.name, why))
}

/// Judges only what the `old` version did not have. A restored cluster has a repository, although it only reads it.
fn unsaved(old: Option<&Service>, spec: &ServiceSpec, state: &State) -> Option<String> {
    spec.snapshots.interval().filter(|_| spec.one_off_of().is_none())?;
    // The claims of a renamed service have its new name.
    let scheduled = old.filter(|old| old.spec.snapshots.interval().is_some());
    let scheduled = scheduled.map(|old| ServiceSpec { name: spec.name.clone(), ..old.spec.clone() });
    if scheduled.is_none() && state.snapshots.setup.is_none() {
        let why = "it has a schedule of snapshots, and the cluster has no repository for them; an admin creates one with 'shoal \
                   snapshot setup URL'. To run without snapshots, write 'x-shoal-snapshots: {every: 0}', or give \
                   '--snapshot-every 0'";
        return Some(why.to_owned());
    }
    let known = scheduled.as_ref().map(|old| coverage::left_out(state, old)).unwrap_or_default();
    let is_known = |source: &str| known.iter().any(|it| Path::new(it) == Path::new(source));
    coverage::gap(state, spec).filter(|_| !coverage::left_out(state, spec).into_iter().all(is_known))
}

/// Only the repository lists the snapshots, so its age stands for that of the oldest.
fn expiring(old: Option<&Service>, new: &Service, state: &State) -> Option<String> {
    let (name, keep) = (&new.spec.name, new.spec.snapshots.retention()?);
    let was = old.map(|old| &old.spec.snapshots).or_else(|| state.former_snapshots(name))?;
    // A schedule that is paused has had the default.
    let had = was.retention().or(was.every.map(|_| SnapshotPolicy::DEFAULT_KEEP));
    let is_shorter = had.is_none_or(|had| keep < had);
    let has_older = state.snapshots_since(name).is_some_and(|since| new.updated.since(since) > keep);
    let is_given_up = GIVES_UP.items(&new.spec.labels).any(|it| it == SNAPSHOTS);
    (is_shorter && has_older && !is_given_up).then(|| {
        format!(
            "it may have snapshots that are older than {}, and the next prune would delete them; give a longer 'keep' or \
             '--snapshot-keep'. To delete them, add 'x-shoal-gives-up: [{SNAPSHOTS}]' to the service, or the label \
             {}={SNAPSHOTS}",
            text::duration(keep),
            GIVES_UP.key()
        )
    })
}

/// What the service loses against its `old` version, or against a removed service whose data it finds.
pub(super) fn weakened(old: Option<&Service>, new: &Service, before: &State) -> Vec<String> {
    let (is, name) = (&new.spec.snapshots, &new.spec.name);
    let removed = || before.claims_of_service(name).next().and(before.former_snapshots(name));
    let Some(was) = old.map(|old| &old.spec.snapshots).or_else(removed) else { return Vec::new() };
    let schedule = match (was.interval(), is.interval()) {
        (Some(was), None) => Some(format!("{name} no longer gets a snapshot every {}", text::duration(was))),
        (Some(was), Some(is)) if is > was => Some(format!(
            "{name} gets a snapshot every {} instead of every {}",
            text::duration(is),
            text::duration(was)
        )),
        (Some(_) | None, Some(_)) | (None, None) => None,
    };
    let has_snapshots = old.is_none_or(|old| before.snapshots.repository_of(&old.spec.name).is_some());
    let kept = match (was.retention(), is.retention()) {
        (Some(was), Some(is)) if is < was => Some((text::duration(was), is)),
        (None, Some(is)) if has_snapshots => Some(("ever".to_owned(), is)),
        (Some(_) | None, Some(_) | None) => None,
    };
    let kept = kept.map(|(was, is)| shortened(name, &was, is));
    let command = (was.before.is_some() && is.before.is_none() && is.interval().is_some())
        .then(|| format!("{name} no longer runs a command before each snapshot"));
    let recovery = (was.recover_after.is_some() && is.recover_after.is_none())
        .then(|| format!("{name} no longer has recover-after, so it waits for a user if its host is lost"));
    [schedule, kept, command, recovery].into_iter().flatten().collect()
}

fn shortened(name: &Name, was: &str, is: Duration) -> String {
    let is = text::duration(is);
    format!("the snapshots of {name} are kept for {is} instead of for {was}, so the next prune deletes older ones")
}

/// The schedules that a deploy keeps although its file has others, and those that end with a pruned service.
pub(super) fn of_stack(name: &Name, before: &State, after: &State) -> Vec<String> {
    let (Some(stack), Some(deploys)) = (after.stacks.get(name), after.deploys.get(name)) else { return Vec::new() };
    let wanted = deploys.present.spec.services.iter().map(|it| &it.spec);
    let present = Vec::from_iter(wanted.filter_map(|spec| Some((spec, after.find_service(spec.name.as_str())?))));
    let kept = present.iter().filter(|(wanted, now)| wanted.snapshots != now.spec.snapshots).filter_map(|(_, now)| {
        Some(format!(
            "{} keeps its snapshots ({}), which the deployed file does not have; x-shoal-snapshots sets them, and \
             'every: 0' ends them",
            now.spec.name,
            described(&now.spec.snapshots)?
        ))
    });
    let is_pruned = |old: &&Service| {
        !after.services.contains_key(&old.id) || stack.leaving.as_ref().is_some_and(|it| it.services.contains(&old.id))
    };
    // `weakened` has compared a renamed service with its earlier self.
    let is_renamed =
        |old: &Service| present.iter().any(|(_, now)| renamed(now, before).is_some_and(|it| it.id == old.id));
    let had = before.services_of_stack(name);
    let ended = had.filter(is_pruned).filter(|old| old.spec.snapshots.interval().is_some() && !is_renamed(old));
    kept.chain(ended.map(|old| format!("{} is removed, so its volumes get no more snapshots", old.spec.name))).collect()
}

fn described(policy: &SnapshotPolicy) -> Option<String> {
    Some(format!("every {}, kept for {}", text::duration(policy.interval()?), text::duration(policy.retention()?)))
}
