//! Chooses the snapshot from which each volume of a slot is restored. A user's restore, a restore after a loss, and the
//! check all ask here.
//!
//! A volume gets the snapshot with the highest index among those that have its history, whichever slot has taken it.
//! But a reader's snapshot does not replace one that the only writer has taken together with other volumes, or after its
//! command.

use shoal_common::{
    LogIndex, Name,
    data::{SlotName, VolumeInstanceId},
    service::VolumeName,
    snapshot::{Listed, Part, SnapshotId, Tags},
    user::Right,
};
use shoal_state::{PlannedVolume, RestorePlan, Rights, State, VolumeHistory};
use std::collections::{BTreeMap, BTreeSet};

use super::{
    catalog::{Catalog, Found, Stored, Undecided},
    layout,
};

/// How many snapshots a message offers.
const OFFERED_MAX: usize = 5;

/// The reason for a choice.
#[derive(Debug, Clone, Copy)]
pub enum Occasion<'a> {
    Request(Request<'a>),
    /// The leader restores what is lost.
    Loss,
    /// The leader asks what it would restore if all were lost.
    Check,
}

#[derive(Debug, Clone, Copy)]
pub struct Request<'a> {
    pub rights: Rights<'a>,
    pub snapshot: Option<&'a SnapshotId>,
    /// The service whose snapshot it is, and perhaps one of its slots.
    pub from: Option<(&'a Name, Option<&'a SlotName>)>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Choice {
    pub plan: RestorePlan,
    /// What the user has to know, such as the volumes that stay as they are.
    pub notes: Vec<String>,
}

pub fn choose(state: &State, slot: &SlotName, occasion: Occasion<'_>, catalog: &Catalog) -> Result<Choice, Undecided> {
    let mut it = Chooser { state, slot, occasion, catalog, notes: Vec::new() };
    let volumes = it.volumes()?;
    let found = match occasion {
        Occasion::Request(request) if request.snapshot.is_some() || request.from.is_some() => {
            it.of_named(request, &volumes)?
        }
        Occasion::Request(_) | Occasion::Loss | Occasion::Check => it.newest_of_each(&volumes)?,
    };
    it.finish(&volumes, &found)
}

fn refused<T>(why: String) -> Result<T, Undecided> {
    Err(Undecided::Refused(why))
}

/// A volume that may be restored.
struct Volume<'a> {
    name: VolumeName,
    instance: VolumeInstanceId,
    history: VolumeHistory,
    path: Option<&'a str>,
    is_lost: bool,
}

type Chosen<'a> = BTreeMap<VolumeName, Found<'a>>;

struct Chooser<'a> {
    state: &'a State,
    slot: &'a SlotName,
    occasion: Occasion<'a>,
    catalog: &'a Catalog,
    notes: Vec<String>,
}

impl<'a> Chooser<'a> {
    fn volumes(&mut self) -> Result<Vec<Volume<'a>>, Undecided> {
        let (state, slot, mut volumes) = (self.state, self.slot, Vec::new());
        for (name, data, _) in state.snapshot_data(slot) {
            let Some(instance) = data.instance else { continue };
            match state.other_writer(slot, instance).filter(|_| !matches!(self.occasion, Occasion::Check)) {
                Some(writer) => self.notes.push(format!(
                    "{slot} only reads volume {name}, so that stays as it is; 'shoal snapshot restore {writer}' restores it"
                )),
                None => volumes.push(Volume {
                    name: name.clone(),
                    instance,
                    history: state.history_of(instance),
                    path: state.path_of(slot, instance),
                    is_lost: !state.is_up(data.node),
                }),
            }
        }
        // The others may have been restored a moment ago, with another slot, and have new writes.
        let is_only_for_lost = match self.occasion {
            Occasion::Request(it) => it.snapshot.is_none() && it.from.is_none() && volumes.iter().any(|it| it.is_lost),
            Occasion::Loss => true,
            Occasion::Check => false,
        };
        for whole in volumes.extract_if(.., |volume| is_only_for_lost && !volume.is_lost) {
            self.notes.push(format!("volume {} is not lost, so it stays as it is", whole.name));
        }
        match volumes.is_empty() {
            true if self.notes.is_empty() => refused("it has no volume that a snapshot includes".to_owned()),
            true => refused(self.notes.join("; ")),
            false => Ok(volumes),
        }
    }

    fn is_allowed(&self, stored: Stored<'_>) -> bool {
        let Occasion::Request(Request { rights, .. }) = self.occasion else { return true };
        let owner = self.state.snapshot_owner(stored.service, stored.listed);
        rights.has(Right::Deploy, self.state.object_of_snapshots(&owner))
    }

    /// The volumes of the one snapshot that a user has named.
    fn of_named(&mut self, request: Request<'_>, volumes: &[Volume<'_>]) -> Result<Chosen<'a>, Undecided> {
        let stored = self.find_named(request)?;
        let (id, mut inside) = (&stored.listed.snapshot.id, self.catalog.volumes(self.state, stored)?);
        // A volume that the slot only reads must not pass for another one by its path.
        let present = self.state.snapshot_volumes(self.slot);
        inside.retain(|it| !present.contains_key(&it.name) || volumes.iter().any(|volume| volume.name == it.name));
        let mut chosen = Chosen::new();
        let is_only_pair = volumes.len() == 1 && inside.len() == 1;
        let by_name = |volume: &Volume<'_>, it: &Found<'_>| it.name == volume.name;
        let by_path = |volume: &Volume<'_>, it: &Found<'_>| match &it.path {
            Some(path) => Some(path.as_str()) == volume.path,
            None => is_only_pair,
        };
        for fits in [&by_name as &dyn Fn(&Volume<'_>, &Found<'_>) -> bool, &by_path] {
            let open = Vec::from_iter(volumes.iter().filter(|volume| !chosen.contains_key(&volume.name)));
            for volume in &open {
                // A task and its sidecar may have different volumes at one path.
                let places = Vec::from_iter((0..inside.len()).filter(|at| fits(volume, &inside[*at])));
                if let [at] = places[..]
                    && open.iter().filter(|other| fits(other, &inside[at])).count() == 1
                {
                    let warning =
                        layout::check(self.state, &self.slot.service, (&volume.name, volume.path), &inside[at]);
                    self.notes.extend(warning.map_err(Undecided::Refused)?);
                    chosen.insert(volume.name.clone(), inside.remove(at));
                }
            }
        }
        for Found { name, path, .. } in inside {
            let at = path.map(|path| format!(" or at {path}")).unwrap_or_default();
            self.notes
                .push(format!("snapshot {id} also has volume {name}, and {} has none of that name{at}", self.slot));
        }
        match chosen.is_empty() {
            true => refused(format!("snapshot {id} has none of its volumes; {}", self.notes.join("; "))),
            false => Ok(chosen),
        }
    }

    fn find_named(&self, request: Request<'_>) -> Result<Stored<'a>, Undecided> {
        let service = request.from.map_or(&self.slot.service, |(service, _)| service);
        let host = request.from.and_then(|(_, slot)| slot).map(ToString::to_string);
        let is_meant =
            |it: &Stored<'_>| host.as_ref().is_none_or(|host| it.listed.host == *host) && self.is_allowed(*it);
        let (named, see) = (host.clone().unwrap_or(service.to_string()), format!("see 'shoal snapshot ls {service}'"));
        if let Some(id) = request.snapshot {
            let others = if request.from.is_none() { self.state.services_sharing(self.slot) } else { BTreeSet::new() };
            for service in [service].into_iter().chain(&others) {
                if let Some(found) =
                    self.catalog.snapshots(service)?.find(|it| it.listed.snapshot.id == *id && is_meant(it))
                {
                    return Ok(found);
                }
            }
            return refused(match self.catalog.listing(service)?.unreadable.contains(id) {
                true => format!("snapshot {id} is damaged, and cannot be read"),
                false => format!("{named} has no snapshot {id}; {see}, and name another service's with --from"),
            });
        }
        let mut all = self.catalog.snapshots(service)?.filter(is_meant);
        let Some(newest) = all.next() else { return refused(format!("{named} has no snapshot; {see}")) };
        if let Some(damaged) = self.catalog.listing(service)?.unreadable.first() {
            return refused(may_be_newer(damaged));
        }
        self.check_newest_is_listed(request, service)?;
        let histories =
            |it: &Listed| BTreeSet::from_iter(it.tags.iter().flat_map(|it| it.volumes.values().map(|it| it.history)));
        let mut offered = vec![newest];
        for older in all {
            let own = histories(older.listed);
            let is_same = |it: &Stored<'_>| {
                it.listed.host == older.listed.host && (own.is_empty() || !own.is_disjoint(&histories(it.listed)))
            };
            if offered.len() < OFFERED_MAX && !offered.iter().any(is_same) {
                offered.push(older);
            }
        }
        if offered.len() > 1 { refused(ask(&named, offered)) } else { Ok(newest) }
    }

    /// Fails if the log knows a newer snapshot of the source than its repository has.
    fn check_newest_is_listed(&self, request: Request<'_>, service: &Name) -> Result<(), Undecided> {
        let (state, listing) = (self.state, self.catalog.listing(service)?);
        let is_meant = |slot: &SlotName| {
            slot.service == *service
                && request.from.and_then(|(_, slot)| slot).is_none_or(|it| it == slot)
                && request.rights.has(Right::Deploy, state.object_of_service(service.as_str()))
        };
        for (slot, record) in state.snapshots.slots.iter().filter(|(slot, _)| is_meant(slot)) {
            let Some((known, _)) = &record.newest else { continue };
            let (host, index) = (slot.to_string(), record.saved.as_ref().map_or(LogIndex(0), |it| it.index));
            if !listing.snapshots.iter().any(|it| it.snapshot.id == known.id || (it.host == host && it.index() > index))
            {
                return refused(is_gone(&known.id, slot));
            }
        }
        Ok(())
    }

    fn newest_of_each(&mut self, volumes: &[Volume<'_>]) -> Result<Chosen<'a>, Undecided> {
        let (mut chosen, mut has_other_history) = (Chosen::new(), false);
        for volume in volumes {
            let own = self.newest_of(volume)?;
            let mut others = self.other_histories(volume)?;
            let (history, epoch) = (volume.history, self.state.applied.epoch());
            // A history is settled once a restore has chosen it, unless another has been saved since.
            let settled = own.as_ref().map(|it| it.stored.listed.index()).max(history.restored.map(|(entry, _)| entry));
            let is_later = |it: &Found<'_>| Some(it.stored.listed.index()) > settled;
            match self.occasion {
                Occasion::Request(_) if own.is_some() && (history.has_untagged || history.restored.is_some()) => {
                    others.retain(is_later);
                }
                Occasion::Request(_) => {}
                // After `restore --from`, the saved state may not know what the slot had last.
                Occasion::Loss | Occasion::Check => {
                    others.retain(|it| own.is_some() && is_later(it) && it.stored.listed.index().epoch() < epoch);
                }
            }
            has_other_history |= !others.is_empty();
            let has_own = own.is_some();
            match &Vec::from_iter(own.into_iter().chain(others))[..] {
                [] => {}
                [only] if !has_own && only.name != volume.name => {
                    return refused(format!(
                        "volume {} has no snapshot; '--snapshot {}' replaces it by that of volume {}, which was at its path",
                        volume.name, only.stored.listed.snapshot.id, only.name
                    ));
                }
                [only] if !has_own && !is_later(only) && history.restored.is_some() => {
                    return refused(format!(
                        "volume {} has had several histories, and the present one has no snapshot yet; '--snapshot {}' \
                         brings back what it had before its last restore",
                        volume.name, only.stored.listed.snapshot.id
                    ));
                }
                [only] => drop(chosen.insert(volume.name.clone(), only.clone())),
                several => return refused(ask(&format!("volume {}", volume.name), several.iter().map(|it| it.stored))),
            }
        }
        self.prefer_writer(volumes, &mut chosen)?;
        let snapshots = BTreeMap::from_iter(chosen.values().map(|it| (&it.stored.listed.snapshot.id, it.stored)));
        if has_other_history && snapshots.len() > 1 {
            return refused(ask(&self.slot.to_string(), snapshots.into_values()));
        }
        if chosen.is_empty() {
            let service = &self.slot.service;
            return refused(format!("{} has no snapshot of this data; see 'shoal snapshot ls {service}'", self.slot));
        }
        Ok(chosen)
    }

    /// A database cannot start from its tables of one instant and its log of a later one. And only its own snapshots have
    /// run its command before.
    fn prefer_writer(&mut self, volumes: &[Volume<'_>], chosen: &mut Chosen<'a>) -> Result<(), Undecided> {
        let (state, service) = (self.state, self.state.services.named(self.slot.service.as_str()));
        let matters = volumes.len() > 1 || service.is_some_and(|it| it.spec.snapshots.before.is_some());
        for volume in volumes.iter().filter(|it| matters && state.writers(it.instance).eq([self.slot])) {
            let Some(later) = chosen.get_mut(&volume.name).filter(|it| it.is_read_only) else { continue };
            let mut own = Vec::new();
            for user in state.slots_of_history(volume.instance) {
                let earlier =
                    |it: &Stored<'_>| it.listed.tags.is_some() && it.listed.index() < later.stored.listed.index();
                for stored in self.catalog.snapshots(&user.service)?.filter(earlier) {
                    let inside = self.catalog.volumes(state, stored)?.into_iter();
                    own.extend(inside.filter(|it| it.history == later.history && !it.is_read_only));
                }
            }
            let Some(own) = own.into_iter().max_by_key(|it| it.stored.listed.index()) else { continue };
            let Listed { host, snapshot, .. } = std::mem::replace(later, own).stored.listed;
            self.notes.push(format!(
                "snapshot {} of {host}, which only reads volume {}, has a later state of it that may not be whole",
                snapshot.id, volume.name
            ));
        }
        Ok(())
    }

    /// The newest snapshot of the volume's own history. Fails if a newer one may be missing or damaged.
    fn newest_of(&mut self, volume: &Volume<'_>) -> Result<Option<Found<'a>>, Undecided> {
        let (state, history, epoch) = (self.state, volume.history, self.state.applied.epoch());
        let users = state.slots_of_history(volume.instance);
        let known = |user: &'a SlotName| {
            let record = state.snapshots.slots.get(user).filter(|_| state.has_saved(user, history))?;
            Some((user, &record.newest.as_ref()?.0.id, record.saved.as_ref().map_or(LogIndex(0), |it| it.index)))
        };
        let known = Vec::from_iter(users.iter().copied().filter_map(known));
        let last_known = known.iter().map(|(.., index)| *index).max();
        // The cluster that this one was restored from may have run on, and saved other data under the same history.
        let is_of_other_cluster = |index: LogIndex| {
            let after = |(entry, from): (LogIndex, _)| {
                index.epoch() < entry.epoch() && Some(index) > last_known.max(Some(from))
            };
            index.epoch() > epoch || history.restored.is_some_and(after)
        };
        let has_it = |it: &Stored<'_>| match &it.listed.tags {
            Some(tags) => tags.volumes.values().any(|it| it.history == history.id) && !is_of_other_cluster(tags.index),
            None => history.has_untagged && it.listed.host.parse().is_ok_and(|slot: SlotName| users.contains(&slot)),
        };
        // Without an index, only the log can tell that a clock was ahead.
        let is_original = state.snapshots.setup.as_ref().is_some_and(|setup| setup.lost_below.is_none());
        let rank = |it: &Stored<'_>| {
            let is_known = |(user, id, _): &(&SlotName, &SnapshotId, _)| {
                it.listed.snapshot.id == **id && user.service == *it.service
            };
            (it.listed.index(), is_original && known.iter().any(is_known), it.listed.snapshot.time)
        };
        let mut all = Vec::new();
        for service in BTreeSet::from_iter(users.iter().map(|user| &user.service)) {
            all.extend(self.catalog.snapshots(service)?.filter(has_it));
            let is_foreign =
                |it: &&Tags| is_of_other_cluster(it.index) && it.volumes.values().any(|it| it.history == history.id);
            let mut listed = self.catalog.snapshots(service)?.map(|it| it.listed);
            if let Some(other) = listed.find(|it| it.tags.iter().any(|tags| is_foreign(&tags))) {
                let id = &other.snapshot.id;
                let note = format!(
                    "another cluster has taken snapshot {id} of this data since; '--snapshot {id}' restores that"
                );
                self.notes.extend((!self.notes.contains(&note)).then_some(note));
            }
            for damaged in &self.catalog.listing(service)?.unreadable {
                if last_known.is_none_or(|index| index == LogIndex(0) || index.epoch() < epoch) {
                    return refused(may_be_newer(damaged));
                }
                let note = format!("snapshot {damaged} of {service} cannot be read; run 'shoal snapshot check'");
                self.notes.extend((!self.notes.contains(&note)).then_some(note));
            }
        }
        let newest = all.iter().copied().max_by_key(rank);
        for (user, id, index) in &known {
            if newest.is_none_or(|it| it.listed.index() <= *index) && all.iter().all(|it| it.listed.snapshot.id != **id)
            {
                return refused(is_gone(id, user));
            }
        }
        let Some(newest) = newest else { return Ok(None) };
        let is_it = |it: &Found<'_>| it.history.map_or(it.name == volume.name, |id| id == history.id);
        Ok(self.catalog.volumes(state, newest)?.into_iter().find(is_it))
    }

    /// The newest snapshot of each other history that the slot has had under the volume's name, or at its path.
    fn other_histories(&self, volume: &Volume<'_>) -> Result<Vec<Found<'a>>, Undecided> {
        let (host, epoch) = (self.slot.to_string(), self.state.applied.epoch());
        let present = self.state.snapshot_volumes(self.slot);
        let mut seen = BTreeSet::from_iter(present.values().map(|it| Some(self.state.history_of(*it).id)));
        let mut skips_untagged = volume.history.has_untagged || !matches!(self.occasion, Occasion::Request(_));
        let (mut others, all) = (Vec::new(), self.catalog.snapshots(&self.slot.service)?);
        for stored in all.filter(|it| it.listed.host == host && it.listed.index().epoch() <= epoch) {
            // All snapshots without tags count as one history.
            if stored.listed.tags.is_none() && std::mem::replace(&mut skips_untagged, true) {
                continue;
            }
            let is_at_path = |it: &Found<'_>| it.path.is_some() && it.path.as_deref() == volume.path;
            let fits = |it: &Found<'_>| it.name == volume.name || (is_at_path(it) && !present.contains_key(&it.name));
            let found = self.catalog.volumes(self.state, stored)?.into_iter().find(fits);
            if let Some(found) = found.filter(|it| !seen.contains(&it.history) && self.is_allowed(stored)) {
                seen.insert(found.history);
                others.push(found);
            }
        }
        Ok(others)
    }

    fn finish(mut self, volumes: &[Volume<'_>], chosen: &Chosen<'_>) -> Result<Choice, Undecided> {
        let (state, slot, mut plan) = (self.state, self.slot, RestorePlan::default());
        let is_mixed = BTreeSet::from_iter(chosen.values().map(|it| &it.stored.listed.snapshot.id)).len() > 1;
        for volume in volumes {
            let name = &volume.name;
            let Some(found) = chosen.get(name) else {
                // The task could not start, and the host's return would leave the slot with data on two hosts.
                let may_return = state
                    .snapshot_data(slot)
                    .any(|(_, data, _)| state.nodes.contains_key(&data.node) && !state.is_up(data.node));
                if matches!(self.occasion, Occasion::Loss) && may_return {
                    return refused(format!(
                        "no snapshot has volume {name}; 'shoal snapshot restore {slot}' restores the others"
                    ));
                }
                self.notes.push(match volume.is_lost {
                    true => format!(
                        "the snapshot lacks volume {name}, so {slot} waits for it; 'shoal volume abandon {slot} {name}' \
                         lets it start with an empty one"
                    ),
                    false => format!("the snapshot lacks volume {name}, so that stays as it is"),
                });
                continue;
            };
            let Stored { service, listed } = found.stored;
            let at = plan.parts.iter().position(|it| it.service == *service && it.snapshot == listed.snapshot);
            let at = at.unwrap_or_else(|| {
                let snapshot = listed.snapshot.clone();
                plan.parts.push(Part { service: service.clone(), snapshot, directories: BTreeMap::new() });
                plan.parts.len() - 1
            });
            plan.parts[at].directories.insert(name.clone(), found.name.clone());
            let planned = self.planned(volume, found);
            if planned.continues != Some(volume.history.id) {
                plan.owners.insert(state.snapshot_owner(service, listed));
            }
            if is_mixed || listed.host != slot.to_string() || found.name != *name {
                let (id, host) = (&listed.snapshot.id, &listed.host);
                self.notes.push(format!("volume {name} gets volume {} of {host}, from snapshot {id}", found.name));
            }
            plan.volumes.insert(name.clone(), planned);
        }
        if is_mixed {
            self.notes
                .push(format!("the volumes of {slot} come from several instants; --snapshot restores those of one"));
        }
        Ok(Choice { plan, notes: self.notes })
    }

    /// Data keeps its history in its own slot. Elsewhere it begins a new one, because the original may go on too.
    fn planned(&self, volume: &Volume<'_>, found: &Found<'_>) -> PlannedVolume {
        let (state, present, listed) = (self.state, volume.history, found.stored.listed);
        let is_by = |slot: &SlotName| slot.service == *found.stored.service && listed.host == slot.to_string();
        let is_by_user = state.slots_of_history(volume.instance).into_iter().any(is_by);
        let is_claimed = |id| {
            state.claims.values().filter_map(|it| it.data.as_ref()?.instance).any(|it| state.history_of(it).id == id)
        };
        let (continues, has_untagged) = match found.history {
            Some(id) if id == present.id => (Some(id), present.has_untagged),
            Some(id) => (Some(id).filter(|id| is_by(self.slot) && !is_claimed(*id)), false),
            None if is_by_user && found.name == volume.name => (present.has_untagged.then_some(present.id), true),
            None => (None, false),
        };
        PlannedVolume { replaces: volume.instance, continues, has_untagged, index: listed.index() }
    }
}

fn is_gone(newest: &SnapshotId, slot: &SlotName) -> String {
    format!("snapshot {newest}, the newest of {slot}, is gone or cannot be read; --snapshot names an older one")
}

fn may_be_newer(damaged: &SnapshotId) -> String {
    format!("snapshot {damaged} cannot be read, and may be the newest; --snapshot names another one")
}

fn ask<'a>(what: &str, newest: impl IntoIterator<Item = Stored<'a>>) -> String {
    let newest = Vec::from_iter(newest.into_iter().take(OFFERED_MAX));
    let ids = Vec::from_iter(newest.iter().map(|it| it.listed.snapshot.id.as_str())).join(", ");
    let service = newest.last().map_or("", |it| it.service.as_str());
    format!(
        "{what} has snapshots of several histories, which end with {ids}; choose one with --snapshot, and see 'shoal \
         snapshot ls {service}'"
    )
}
