//! Compares the data that a service has had last with what it gets, whichever command changes it.

use shoal_common::{
    data::Storage,
    path_volume,
    service::{ContainerSpec, Mount, ServiceSpec},
    snapshot::replaced_name,
};
use shoal_state::{Claim, Data, Service, State};
use std::collections::BTreeSet;

/// The warnings for a service that a command has created or changed. `old` is that service before, also under another name.
pub(super) fn changes(old: Option<&Service>, new: &Service, before: &State, after: &State) -> BTreeSet<String> {
    let (old, spec) = (old.map(|it| &it.spec), &new.spec);
    let is_new = |mount: &&Mount| {
        mount.claimed_source().is_some() && old.is_none_or(|old| old.mounts().all(|had| had.source != mount.source))
    };
    let gained = Vec::from_iter(spec.mounts().filter(is_new).filter(|_| spec.one_off_of().is_none()));
    let claims = || before.claims_of_service(old.map_or(&spec.name, |old| &old.name));
    let is_claimed =
        |mount: &Mount| claims().any(|it| it.data.is_some() && Some(&*it.source) == mount.claimed_source());
    // A service that was removed has left its claims, and no record of where it had mounted them.
    let unclaimed = gained.iter().copied().find(|mount| !is_claimed(mount));
    let mut warnings = BTreeSet::new();
    for (claim, data) in claims().filter_map(|claim| Some((claim, claim.data.as_ref()?))) {
        let warning = match old {
            Some(old) if !claim.counts_for(old) => None,
            Some(old) if claim.counts_for(spec) => {
                let is_renewed = data.instance.is_some_and(|it| after.snapshots.replaced.contains_key(&it));
                renewed(claim, data, before).filter(|_| is_renewed).or_else(|| other_subpath(claim, old, spec))
            }
            Some(_) => {
                let target = before.claim_target(claim).unwrap_or_default();
                let successor = spec.mounts().find(|it| it.target == target && it.claimed_source().is_some());
                Some(match successor {
                    Some(mount) => replaced(spec, mount, is_claimed(mount), data),
                    None => left_behind(claim, data, target),
                })
            }
            None => unclaimed.filter(|_| !claim.counts_for(spec)).map(|mount| replaced(spec, mount, false, data)),
        };
        warnings.extend(warning);
    }
    warnings.extend(gained.into_iter().filter_map(|mount| of_other_stack(mount, new, before)));
    warnings
}

fn replaced(spec: &ServiceSpec, mount: &Mount, has_had_it: bool, data: &Data) -> String {
    let (source, age) =
        (mount.claimed_source().unwrap_or_default(), if has_had_it { ", as it has left that earlier" } else { "" });
    let is_spared = data.storage.volume().is_none_or(|it| path_volume::is_of_path(it.as_str()));
    let risk = if is_spared { "" } else { ", and 'volume prune --all' would delete it after the next update" };
    format!(
        "{} gets {source} at {}{age}, and not its last data; that stays in {} on {}{risk}",
        spec.name,
        mount.target,
        data.storage.described(),
        data.host
    )
}

/// A mistyped mount would otherwise be noticed only after the next prune.
fn left_behind(claim: &Claim, data: &Data, target: &str) -> String {
    let (name, source) = (&claim.of.service, &claim.source);
    match &data.storage {
        Storage::Volume(volume) if claim.is_unnamed() => format!(
            "{} no longer gets what it has written to {target}; that stays in volume {volume}, which 'volume prune --all' would \
             delete after the next update",
            claim.of
        ),
        Storage::Volume(_) if path_volume::is_of_path(source) => {
            format!("{name} no longer keeps its data in volume {source}, which stays on {}", data.host)
        }
        Storage::Volume(_) => format!(
            "{name} no longer keeps its data in volume {source}; after its next update, 'volume prune --all' would delete it"
        ),
        Storage::Directory(_) => format!("{name} no longer keeps its data in directory {source}"),
    }
}

fn renewed(claim: &Claim, data: &Data, state: &State) -> Option<String> {
    let name = replaced_name(data.storage.volume()?, data.instance?);
    Some(format!(
        "{} gets a new volume at {}; the old one stays on {} as {name}",
        claim.of,
        state.claim_target(claim)?,
        data.host
    ))
}

fn other_subpath(claim: &Claim, old: &ServiceSpec, new: &ServiceSpec) -> Option<String> {
    let had = old.mounts().filter(|it| it.claimed_source() == Some(&claim.source));
    let mut pairs =
        had.filter_map(|had| Some((had, new.mounts().find(|it| it.target == had.target && it.source == had.source)?)));
    let (had, now) = pairs.find(|(had, now)| had.volume.subpath != now.volume.subpath)?;
    let (name, source) = (&new.name, &claim.source);
    Some(format!(
        "{name} gets {source}/{} at {}, and not its last data; that stays in {source}/{}",
        now.volume.subpath, now.target, had.volume.subpath
    ))
}

/// Staging may be about to start a second database on the files of production.
fn of_other_stack(mount: &Mount, service: &Service, state: &State) -> Option<String> {
    let (volume, own) = (
        mount.kept_source().filter(|it| !mount.read_only && !ContainerSpec::is_template(it))?,
        &service.owner.as_ref()?.stack,
    );
    let mut writers = state
        .services
        .values()
        .filter(|other| other.spec.mounts().any(|it| it.source == mount.source && !it.read_only));
    let other = writers.find_map(|other| Some(&other.owner.as_ref()?.stack).filter(|stack| *stack != own))?;
    Some(format!(
        "{} writes to volume {volume}, as the stack {other} does; unless both shall have the same data, give the volume a name \
         with ${{COMPOSE_PROJECT_NAME}}",
        service.spec.name
    ))
}
