//! New schedules that would not save the data, and changes that leave data with fewer snapshots.

use humantime::format_duration;
use shoal_common::{Invalid, Name, service::SnapshotPolicy};
use shoal_state::{Service, State};
use std::time::Duration;

use super::renamed;
use crate::snapshots::coverage;

/// Refuses a schedule that the `old` version did not have. A restored cluster has a repository, although it only reads it.
pub(super) fn ineffective(old: Option<&Service>, new: &Service, state: &State) -> Option<Invalid> {
    let spec = &new.spec;
    let is_new = old.is_none_or(|old| old.spec.snapshots.interval().is_none()) && spec.one_off_of().is_none();
    spec.snapshots.interval().filter(|_| is_new)?;
    let why = match state.snapshots.setup {
        Some(_) => coverage::gap(state, spec)?,
        None => "it has a schedule of snapshots, and the cluster has no repository for them; an admin creates one with 'shoal \
                 snapshot setup URL'. To run without snapshots, write 'x-shoal-snapshots: {every: 0}', or give \
                 '--snapshot-every 0'"
            .to_owned(),
    };
    Some(Invalid::because("service", &spec.name, why))
}

/// What the service loses against its `old` version, or against a removed service whose data it finds.
pub(super) fn weakened(old: Option<&Service>, new: &Service, before: &State) -> Vec<String> {
    let (is, name) = (&new.spec.snapshots, &new.spec.name);
    let removed = || before.claims_of_service(name).next().and(before.former_snapshots(name));
    let Some(was) = old.map(|old| &old.spec.snapshots).or_else(removed) else { return Vec::new() };
    let schedule = match (was.interval(), is.interval()) {
        (Some(was), None) => Some(format!("{name} no longer gets a snapshot every {}", shown(was))),
        (Some(was), Some(is)) if is > was => {
            Some(format!("{name} gets a snapshot every {} instead of every {}", shown(is), shown(was)))
        }
        (Some(_) | None, Some(_)) | (None, None) => None,
    };
    let has_snapshots = old.is_none_or(|old| before.snapshots.repository_of(&old.spec.name).is_some());
    let kept = match (was.retention(), is.retention()) {
        (Some(was), Some(is)) if is < was => Some((shown(was), is)),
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
    let is = shown(is);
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
    Some(format!("every {}, kept for {}", shown(policy.interval()?), shown(policy.retention()?)))
}

/// Whole days stay days, as users write them.
fn shown(time: Duration) -> String {
    const DAY_SECS: u64 = 24 * 3600;
    match time.as_secs() {
        secs if secs > 0 && secs % DAY_SECS == 0 => format!("{}d", secs / DAY_SECS),
        _ => format_duration(time).to_string(),
    }
}
