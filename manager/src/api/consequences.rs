//! Tries a change on a copy of the state, to refuse it or to warn of what it does to data, certificates and privacy.

use shoal_common::{
    Invalid, label,
    service::{MountSource, ServiceSpec, VolumeName},
};
use shoal_control::{Consequences, Intent, Rollback};
use shoal_diagnosis::exposure;
use shoal_rt::clock;
use shoal_state::{Command, State};
use std::{collections::BTreeSet, time::Duration};

use super::{
    caller::{Caller, CallerState},
    certificates, guards,
    plan::try_for,
};
use crate::{Manager, refusal::Refusal};

/// How long a host may take to report a volume that a user has just created.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

/// The warnings for a command, or why it is refused.
pub(super) fn check(state: &CallerState, caller: Caller, command: &Command) -> Result<Vec<String>, Refusal> {
    check_with(state, caller, command, &Intent::default())
}

/// The same for a request that says more than its command.
pub(super) fn check_with(
    state: &CallerState,
    caller: Caller,
    command: &Command,
    intent: &Intent,
) -> Result<Vec<String>, Refusal> {
    // A command that is rejected gets its answer, and its record in the audit, from the log.
    let Ok((after, _)) = try_for(state, caller, command.clone(), clock::now()) else { return Ok(Vec::new()) };
    let Consequences { refusals, warnings } = of(state, caller, &after, command, intent);
    if let Some(first) = refusals.into_iter().next() {
        return Err(first.into());
    }
    let mut exposure = match intent.rollback {
        Some(Rollback::Manual) => exposure::of_rollback(state.whole(), &after),
        Some(Rollback::Automatic) => None,
        None => exposure::refusal(state.whole(), &after, command),
    };
    state.redact(&mut exposure);
    exposure.map_or(Ok(warnings), |why| Err(Refusal::Exposes(why)))
}

fn of(state: &CallerState, caller: Caller, after: &State, command: &Command, intent: &Intent) -> Consequences {
    let mut found = Consequences::with(state.whole(), after, intent);
    found.warnings.extend(guards::warnings(state.whole(), after, state.rights(), command));
    if intent.rollback.is_none() {
        found.refusals.extend(shoal_control::image_refusals(state.whole(), after));
    }
    for refusal in certificates::refusals(state, caller, after) {
        match intent.rollback {
            Some(_) => found.warnings.push(refusal.reason),
            None => found.refusals.push(refusal),
        }
    }
    state.redact(found.refusals.iter_mut().map(|it| &mut it.reason).chain(&mut found.warnings));
    found
}

/// The external volumes that a service of a stack file begins to mount. Clients give the label of the stack to all others.
pub(super) fn new_external_volumes(state: &State, spec: &ServiceSpec) -> Vec<String> {
    let is_of_file = spec.labels.contains_key(label::STACK_IMAGE) && spec.one_off_of().is_none();
    let had = || state.services.named(spec.name.as_str()).into_iter().flat_map(|it| it.spec.mounts());
    let external = spec
        .mounts()
        .filter(|it| is_of_file && it.volume.backing.is_none() && !it.volume.labels.contains_key(label::STACK));
    let new = external.filter(|mount| had().all(|had| had.source != mount.source));
    new.filter_map(|it| if let MountSource::Volume(name) = &it.source { Some(name.to_string()) } else { None })
        .collect()
}

/// Refuses a deploy that needs a volume which no host has. A volume that a slot has claimed counts: that slot waits.
pub(super) async fn need_volumes(
    manager: &Manager,
    caller: Caller,
    command: &Command,
    names: &[String],
) -> Result<(), Refusal> {
    let names: BTreeSet<VolumeName> = names.iter().map(|name| name.parse()).collect::<Result<_, _>>()?;
    let missing = |state: &State| {
        let is_claimed = |name: &VolumeName| state.claims.values().any(|claim| claim.source == name.as_str());
        let exists = |name: &VolumeName| state.volumes.values().any(|has| has.contains_key(name)) || is_claimed(name);
        Vec::from_iter(names.iter().filter(|name| !exists(name)).map(ToString::to_string))
    };
    let state = caller.read_here(manager);
    // A caller who may not mount the volume must not learn whether it exists.
    if missing(state.whole()).is_empty() || try_for(&state, caller, command.clone(), clock::now()).is_err() {
        return Ok(());
    }
    let mut states = manager.consensus.state();
    let is_reported = async { states.wait_for(|state| missing(state).is_empty()).await.is_ok() };
    let _ = tokio::time::timeout(REPORT_TIMEOUT, is_reported).await;
    let absent = missing(caller.read_here(manager).whole());
    if absent.is_empty() { Ok(()) } else { Err(not_created(&absent).into()) }
}

fn not_created(volumes: &[String]) -> Invalid {
    let (field, it) = if volumes.len() == 1 { ("volume", "it") } else { ("volumes", "them") };
    let commands = Vec::from_iter(volumes.iter().map(|name| format!("'shoal volume create {name}'"))).join(", ");
    let why = format!(
        "the file calls {it} external, and no host has {it}; create {it} with {commands} or 'shoal volume import', or \
         remove 'external: true'"
    );
    Invalid::because(field, volumes.join(", "), why)
}
