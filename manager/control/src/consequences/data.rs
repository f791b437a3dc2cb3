//! Compares the data that a service has had last with what it gets, whichever command changes it. A change that takes data from a
//! slot is refused, unless the user has given that data up.

use shoal_common::{
    Invalid,
    data::Storage,
    path_volume,
    service::{Mount, MountSource, ServiceSpec},
    setting::{GIVES_UP, given_up_by},
    snapshot::replaced_name,
    unnamed::TaskPath,
};
use shoal_state::{Claim, Data, Service, State};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use super::{
    Consequences, Intent, members,
    storage::{how_to_keep, is_mounted},
};

/// Data that a slot no longer gets.
struct Loss<'s> {
    claim: &'s Claim,
    data: &'s Data,
    /// The directory of the volume that the slot has had, if it gets another one of the same volume.
    subpath: &'s str,
    /// Says where the data stays, if the change is made.
    warning: String,
}

/// Judges a service that a command has created or changed. `old` is that service before, also under another name.
pub(super) fn check(
    old: Option<&Service>,
    new: &Service,
    [before, after]: [&State; 2],
    intent: &Intent,
    found: &mut Consequences,
) {
    let spec = &new.spec;
    let claims = before.claims_of_service(&old.unwrap_or(new).spec.name);
    let claims = Vec::from_iter(claims.filter_map(|claim| Some((claim, claim.data.as_ref()?))));
    let is_claimed = |mount: &Mount| claims.iter().any(|(claim, _)| Some(&*claim.source) == mount.claimed_source());
    // A service that was removed below level 9 has left no record of which of its claims it had mounted last.
    let unclaimed = spec.mounts().find(|it| it.claimed_source().is_some() && !is_claimed(it));
    let gets_nothing = new.owner.is_some() && !claims.iter().any(|(claim, data)| is_mounted(claim, data, spec));
    // A member of a group keeps its volume without a name under another source, if it gets another place in the task.
    let is_handed_over =
        |claim: &Claim| after.claims.get(&claim.id).is_some_and(|it| it.source != claim.source && it.counts_for(spec));
    let (mut warnings, mut refused) = (BTreeSet::new(), BTreeMap::new());
    for (claim, data) in claims.iter().copied() {
        let is_replaced = |state: &State| data.instance.is_some_and(|it| state.snapshots.replaced.contains_key(&it));
        if is_replaced(after) && !is_replaced(before) {
            warnings
                .extend(renewed(claim, data, before).filter(|_| old.is_some_and(|old| claim.counts_for(&old.spec))));
            continue;
        }
        let loss = |warning| Loss { claim, data, subpath: "", warning };
        let target = before.claim_target(claim).unwrap_or_default();
        let loss = match old.map(|it| &it.spec) {
            Some(old) if !claim.counts_for(old) => None,
            Some(old) if !members::dropping(claim, old, spec).is_empty() => {
                Some(loss(left_behind(claim, data, target)))
            }
            Some(old) if is_handed_over(claim) || members::takes_along(claim, data, old, new, after) => None,
            Some(old) if claim.counts_for(spec) => other_subpath(claim, data, old, spec),
            _ if is_mounted(claim, data, spec) => None,
            Some(_) => {
                Some(loss(match spec.mounts().find(|it| it.target == target && it.claimed_source().is_some()) {
                    Some(mount) => replaced(spec, mount, is_claimed(mount), data),
                    None => left_behind(claim, data, target),
                }))
            }
            None if claim.was_written == Some(false) => None,
            None => match unclaimed {
                Some(mount) => Some(loss(replaced(spec, mount, false, data))),
                None => {
                    let has_other_data = new.owner.is_some() || spec.mounts().any(is_claimed);
                    (gets_nothing || (claim.was_written.is_some() && has_other_data))
                        .then(|| loss(left_behind(claim, data, target)))
                }
            },
        };
        match loss {
            Some(loss) if is_harmless(&loss, old, spec, intent) || is_given_up(&loss, old, new, intent) => {
                warnings.insert(loss.warning);
            }
            Some(loss) => _ = refused.entry(loss.name()).or_insert(loss),
            None => {}
        }
    }
    found.warnings.extend(warnings);
    found.refusals.extend((!refused.is_empty()).then(|| refusal(old.unwrap_or(new), &refused, intent)));
}

impl Loss<'_> {
    /// What gives it up: the volume or the directory as the spec has named it, or the path of a volume without a name.
    fn name(&self) -> String {
        let source = TaskPath::path_of_source(&self.claim.source).unwrap_or(&self.claim.source);
        if self.subpath.is_empty() { source.to_owned() } else { format!("{source}/{}", self.subpath) }
    }
}

/// Whether the slot has written nothing there, or goes back from an update that has never proven itself.
fn is_harmless(Loss { claim, .. }: &Loss<'_>, old: Option<&Service>, spec: &ServiceSpec, intent: &Intent) -> bool {
    let only_reads = |old: &Service| {
        !claim.is_unnamed() && old.spec.mounts().all(|it| it.read_only || it.claimed_source() != Some(&claim.source))
    };
    intent.unwritten_copies.contains(&claim.source)
        || old.is_some_and(|old| only_reads(old) || undoes_failure(old, spec, intent))
}

/// Whether a rollback returns to the mounts that the service had before its unfinished update.
pub(super) fn undoes_failure(old: &Service, spec: &ServiceSpec, intent: &Intent) -> bool {
    let good = old.unfinished_update().and_then(|update| old.spec_at(update.good?));
    intent.rollback.is_some() && good.is_some_and(|good| good.mounts().eq(spec.mounts()))
}

fn is_given_up(loss: &Loss<'_>, old: Option<&Service>, new: &Service, intent: &Intent) -> bool {
    let Loss { claim, data, .. } = loss;
    // The labels that a stack had in an earlier release say nothing of what has been written since.
    let labels = &old.filter(|_| intent.rollback.is_some()).unwrap_or(new).spec.labels;
    let name = loss.name();
    let key = new.owner.as_ref().and_then(|it| name.strip_prefix(it.stack.as_str())?.strip_prefix('_'));
    let volume = data.storage.volume().filter(|_| claim.is_unnamed()).map(|it| it.as_str());
    let is_named =
        |word: &str| [Some(&*name), key, volume].into_iter().flatten().any(|it| Path::new(it) == Path::new(word));
    let at = TaskPath::of_source(&claim.source);
    let is_unmounted = |target: &String| match &at {
        Some(at) => at.is_at(target),
        None => old
            .iter()
            .flat_map(|it| it.spec.mounts())
            .any(|it| it.target == *target && it.claimed_source() == Some(&claim.source)),
    };
    // Only the user's word that a path is disposable ends such a claim without another mount in its place.
    let is_disposable = at.as_ref().is_some_and(|at| {
        let covers = |it: &Mount| at.is_at(&it.target) && !matches!(it.source, MountSource::Anonymous(_));
        new.spec.container_of(at).is_some_and(|container| !container.mounts.iter().any(covers))
    });
    // What one member of a group gives up is no reason for another to lose it.
    let losers = old.map_or_default(|old| match &at {
        Some(at) => Vec::from_iter(old.spec.member_at(at).filter(|it| new.spec.has_member(it))),
        None => members::dropping(claim, &old.spec, &new.spec),
    });
    let is_said = GIVES_UP.items(labels).any(is_named) && losers.iter().all(|it| given_up_by(labels, it).any(is_named));
    is_said || intent.unmounted.iter().any(is_unmounted) || is_disposable
}

fn refusal(service: &Service, losses: &BTreeMap<String, Loss<'_>>, intent: &Intent) -> Invalid {
    let name = &service.spec.name;
    let place = |Loss { data, subpath, .. }: &Loss<'_>| {
        let slash = if subpath.is_empty() { "" } else { "/" };
        format!("{}{slash}{subpath} on {}", data.storage.described(), data.host)
    };
    let places = Vec::from_iter(losses.values().map(place)).join(" and ");
    let key =
        format!("'x-shoal-gives-up: [{}]'", Vec::from_iter(losses.keys().map(String::as_str).map(quoted)).join(", "));
    let label = format!("{}={}", GIVES_UP.key(), Vec::from_iter(losses.keys().map(String::as_str)).join(","));
    let keep = String::from_iter(losses.values().filter_map(|it| how_to_keep(it.claim, it.data)).map(|it| it + ". "));
    let why = match intent.rollback {
        Some(_) => format!(
            "the rollback would take its last data from it, which is in {places}. To go back without that, deploy the earlier \
             file with {key} in the service, or first run 'shoal service update --label-add {label} {name}'"
        ),
        None => format!(
            "it would no longer get its data in {places}; mount that as before, and look for a missing file or variable, or a \
             moved path. {keep}To go on without that data, add {key} to the service, or the label {label}"
        ),
    };
    Invalid::because("service", name, why)
}

/// A name or a path as an item of a YAML list.
pub(super) fn quoted(item: &str) -> String {
    if item.contains(['{', ',', ' ', '[', ']', '#']) { format!("{item:?}") } else { item.to_owned() }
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

fn other_subpath<'s>(claim: &'s Claim, data: &'s Data, old: &'s ServiceSpec, new: &ServiceSpec) -> Option<Loss<'s>> {
    let had = old.mounts().filter(|it| it.claimed_source() == Some(&claim.source) && !it.read_only);
    let mut pairs =
        had.filter_map(|had| Some((had, new.mounts().find(|it| it.target == had.target && it.source == had.source)?)));
    let (had, now) = pairs.find(|(had, now)| Path::new(&had.volume.subpath) != Path::new(&now.volume.subpath))?;
    let (name, source, subpath) = (&new.name, &claim.source, &had.volume.subpath);
    let warning = format!(
        "{name} gets {source}/{} at {}, and not its last data; that stays in {source}/{subpath}",
        now.volume.subpath, now.target
    );
    Some(Loss { claim, data, subpath, warning })
}
