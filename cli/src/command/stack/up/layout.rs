//! Decides what each relative path of a project becomes, so that one directory under Compose is one directory in the
//! cluster. A volume that exists keeps its path.
//!
//! A path inside another that is a volume becomes a subpath of that volume. If the inner path has a volume of its own,
//! or the outer one is sent, each container with the outer path gets the inner volume mounted there too.
//!
//! A writable directory with files becomes a *copy*: a volume into which its host merges the sent files.

mod deployed;
mod notes;
mod refusals;

use shoal_common::{
    Invalid,
    service::{Mode, Mount, MountSource},
    setting::CREATE_SUBPATH,
    upload::SENT_ENTRY,
};
use shoal_compose::{NAMESPACE_LABEL, SentPart};
use shoal_flags::service::Spec;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use super::{
    found::{Contents, Found},
    names::{Names, is_name_of_file},
};
pub(super) use deployed::Deployed;

/// What a command deploys.
#[derive(Debug)]
pub(super) struct Scope {
    /// The names of the services that are deployed. The others only count for the layout, and nothing of theirs is refused.
    pub(super) services: BTreeSet<String>,
}

impl Scope {
    pub(super) fn has(&self, spec: &Spec) -> bool {
        self.services.contains(spec.name.as_str())
    }
}

/// A path of this machine that the project mounts.
#[derive(Debug, Default)]
pub(super) struct Local {
    pub(super) contents: Contents,
    /// `x-shoal-send`.
    pub(super) send: Option<SentPart>,
    /// Whether the file writes it with `~`.
    pub(super) is_home: bool,
    pub(super) is_written: bool,
    /// Whether a service of the [`Scope`] mounts it.
    pub(super) is_chosen: bool,
    /// Its mounts, each as the index of the service and the path in the container.
    pub(super) users: BTreeSet<(usize, String)>,
    /// The paths at or inside it that `x-shoal-keep` names, relative to it.
    pub(super) kept: BTreeSet<PathBuf>,
    /// Each container that has a directory above it mounts it read-only in its place there. So no task can write to it.
    pub(super) is_read_only_in_place: bool,
}

impl Local {
    pub(super) fn keeps(&self, inside: &Path) -> bool {
        self.kept.iter().any(|it| inside.starts_with(it))
    }

    pub(super) fn found(&self) -> Found {
        self.contents.found
    }

    fn has_files(&self) -> bool {
        matches!(self.found(), Found::Directory | Found::Data)
    }

    /// Whether it has only what a run on this machine has left, or its user has said to send nothing.
    pub(super) fn is_unsent(&self) -> bool {
        match self.send {
            Some(part) => part == SentPart::Nothing,
            None => self.found() == Found::Data && self.is_written && self.contents.unignored.is_none(),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Place {
    Sent,
    Volume { name: String, subpath: PathBuf },
}

impl Place {
    pub(super) fn volume(&self) -> Option<&str> {
        match self {
            Self::Sent => None,
            Self::Volume { name, .. } => Some(name),
        }
    }
}

#[derive(Debug)]
pub(super) struct Layout<'a> {
    locals: &'a BTreeMap<PathBuf, Local>,
    names: &'a Names,
    deployed: &'a Deployed,
    pub(super) places: BTreeMap<&'a Path, Place>,
    scope: &'a Scope,
    pub(super) notes: Vec<String>,
}

impl<'a> Layout<'a> {
    /// The error has a line for each path that can be neither sent nor a volume.
    pub(super) fn plan(
        locals: &'a BTreeMap<PathBuf, Local>,
        names: &'a Names,
        deployed: &'a Deployed,
        scope: &'a Scope,
    ) -> Result<Self, Vec<String>> {
        let mut layout = Self { locals, names, deployed, scope, places: BTreeMap::new(), notes: Vec::new() };
        let (mut wrong, mut taken) = (Vec::new(), BTreeMap::new());
        // Outer paths come first.
        for (path, local) in locals {
            let shown = layout.shown(path);
            match layout.place(path, local) {
                Ok(place) => {
                    if let Place::Volume { name, subpath } = &place
                        && let Some(other) = taken.insert((name.clone(), subpath.clone()), shown.clone())
                    {
                        wrong.push(format!("{other} and {shown} would both be the volume {name}: rename one"));
                    }
                    layout.notes.extend(layout.note(path, local, &place).filter(|_| local.is_chosen));
                    layout.places.insert(path, place);
                }
                Err(why) => wrong.extend(local.is_chosen.then(|| format!("{shown} {why}"))),
            }
        }
        for (path, _) in layout.places.iter().filter(|(_, place)| **place == Place::Sent) {
            if locals[*path].found() == Found::Nothing
                && locals[*path].is_chosen
                && layout.volumes_inside(path).next().is_none()
            {
                let shown = layout.shown(path);
                if layout.in_outer_volumes(path, &locals[*path]).iter().any(|it| layout.is_copy(it)) {
                    wrong.push(format!(
                        "{shown} does not exist, and is mounted read-only: deploy from a checkout that has it. If the cluster \
                         has it already, or the tasks write it, give the service 'x-shoal-keep: [{}]'",
                        locals[*path].users.first().map_or("", |it| &it.1)
                    ));
                } else if is_name_of_file(path) {
                    wrong.push(format!(
                        "{shown} does not exist, and is mounted read-only: create it, or correct the path"
                    ));
                }
                layout.notes.push(format!("warning: {shown} does not exist, so tasks get an empty directory"));
            }
        }
        wrong.extend(layout.places.iter().filter_map(|(path, place)| layout.refuse_unsent_code(path, place)));
        if wrong.is_empty() { Ok(layout) } else { Err(wrong) }
    }

    pub(super) fn shown(&self, path: &Path) -> String {
        self.names.shown(path, self.locals[path].is_home)
    }

    /// Whether the files of this machine go to the path's place.
    pub(super) fn sends(&self, path: &Path) -> bool {
        let local = &self.locals[path];
        match (&self.places[path], local.found()) {
            (Place::Sent, _) => true,
            (place, _) if local.is_unsent() && (local.send.is_some() || *place != self.copy(path, local)) => false,
            (place, Found::Directory | Found::Data) => self.is_copy(place),
            (place, Found::EmptyDirectory) => Some(place) == self.existing_copy(path, local).as_ref(),
            (_, Found::Nothing | Found::File) => false,
        }
    }

    /// The outermost path of the project in this path's volume to which a task may write.
    pub(super) fn written_around(&self, path: &Path, place: &Place) -> Option<(&'a Path, &'a Local)> {
        let mut all = self.locals.iter().map(|(it, local)| (it.as_path(), local));
        let is_in_volume =
            |it: &Path| it == path || self.places.get(it).is_some_and(|it| it.volume() == place.volume());
        all.find(|(it, local)| local.is_written && path.starts_with(it) && is_in_volume(it))
    }

    /// The paths inside this one that send nothing, relative to it.
    pub(super) fn unsent_inside(&self, outer: &Path) -> Vec<PathBuf> {
        let is_unsent = |path: &Path, place: &Place| {
            let local = &self.locals[path];
            local.is_unsent() && (local.send.is_some() || self.is_copy(place))
        };
        let inside = self.places.iter().filter(|(path, place)| **path != outer && is_unsent(path, place));
        inside.filter_map(|(path, _)| Some(path.strip_prefix(outer).ok()?.to_owned())).collect()
    }

    /// The deployed copies to which no task will write any more: their paths are read-only, or the project no longer has them.
    pub(super) fn unwritten_copies(&self, specs: &[Spec]) -> BTreeSet<String> {
        let is_unwritten = |volume: &&str| {
            let has_it = |spec: &&Spec| spec.mounts().any(|it| it.kept_source() == Some(volume));
            let mut paths = self
                .places
                .iter()
                .filter(|(_, place)| place.volume() == Some(volume))
                .map(|(path, _)| &self.locals[*path]);
            self.names.of_copy(volume).is_some()
                && self.deployed.specs.iter().filter(has_it).all(|spec| self.scope.has(spec))
                && !specs.iter().any(|spec| has_it(&spec))
                && paths.all(|local| local.has_files() && !local.is_written && local.send.is_none())
        };
        let mounted = self.deployed.specs.iter().flat_map(Spec::mounts).filter_map(Mount::kept_source);
        mounted.filter(is_unwritten).map(str::to_owned).collect()
    }

    fn is_copy(&self, place: &Place) -> bool {
        place.volume().and_then(|name| self.names.of_copy(name)).is_some()
    }

    fn copy(&self, path: &Path, local: &Local) -> Place {
        Place::Volume { name: self.names.copy(path, local.is_home), subpath: SENT_ENTRY.into() }
    }

    fn existing_copy(&self, path: &Path, local: &Local) -> Option<Place> {
        Some(self.copy(path, local)).filter(|it| it.volume().is_some_and(|name| self.deployed.volumes().contains(name)))
    }

    /// The error follows the name of the path.
    fn place(&self, path: &Path, local: &Local) -> Result<Place, String> {
        let place = self.choose_place(path, local)?;
        let may_be_code = local.send.is_some()
            || local.contents.tracked.is_some()
            || place.volume().is_some_and(|name| self.deployed.volumes().contains(name));
        let is_data = local.found() == Found::Data && local.is_written;
        match is_data && !may_be_code && (self.is_copy(&place) || place == Place::Sent) {
            true => Err(self.looks_like_data(path, local)),
            false => self.refuse_ignored_reader(path, local, &place).map_or(Ok(place), Err),
        }
    }

    fn choose_place(&self, path: &Path, local: &Local) -> Result<Place, String> {
        let whole = |name| Place::Volume { name, subpath: PathBuf::new() };
        let (mut own, mut outer) = (self.existing(path, local)?.map(whole), self.in_outer_volumes(path, local));
        let is_deployed = |place: &&Place| self.is_deployed(place);
        let (found, is_written) = match (local.found(), local.send) {
            (Found::File, _) | (_, None) => (local.found(), local.is_written),
            (_, Some(SentPart::Nothing)) => (Found::Nothing, true),
            (_, Some(SentPart::All | SentPart::Tracked)) => {
                outer.retain(|place| self.is_copy(place));
                own = None;
                (Found::Directory, true)
            }
        };
        // A volume may stand for a file that was forgotten in an earlier deploy.
        own = own.filter(|_| found != Found::File);
        let copy = self.existing_copy(path, local).filter(|_| found != Found::File);
        outer.retain(|_| found != Found::File);
        if own.is_none() && copy.is_none() && outer.first().is_some_and(|it| self.is_sent_in(it, path, local)) {
            return Ok(Place::Sent);
        }
        if let Some(place) = own.iter().chain(&copy).chain(&outer).find(is_deployed) {
            return Ok(place.clone());
        }
        let has_files = matches!(found, Found::Directory | Found::Data);
        if let Some(copy) = copy.filter(|_| is_written || !has_files || !outer.is_empty()) {
            return Ok(copy);
        }
        if let Some(inside) = outer.first().filter(|it| has_files && (self.is_copy(it) || !self.is_sent_already(local)))
        {
            return Ok(inside.clone());
        }
        match (found, is_written, own) {
            (Found::Directory | Found::Data, true, Some(own)) => Ok(own),
            (Found::Directory | Found::Data, true, None) => Ok(self.copy(path, local)),
            (Found::File | Found::Directory | Found::Data, ..) => Ok(Place::Sent),
            (Found::Nothing | Found::EmptyDirectory, is_written, own) => {
                let new = is_written.then(|| whole(self.names.volume(path, local.is_home)));
                Ok(own.or(outer.into_iter().next()).or(new).unwrap_or(Place::Sent))
            }
        }
    }

    fn is_deployed(&self, place: &Place) -> bool {
        let Place::Volume { name, subpath } = place else { return false };
        self.deployed.mounts_of(name).any(|it| Path::new(&it.volume.subpath) == subpath)
    }

    /// Whether a path is a sent mount although it lies at `inside` in a volume. That is how a user sends what the volume does not get.
    fn is_sent_in(&self, inside: &Place, path: &Path, local: &Local) -> bool {
        let (is_missing, is_new) = (local.found() == Found::Nothing, !self.is_deployed(inside));
        let has_ignored = local.contents.git.as_ref().is_some_and(|git| git.ignores_any());
        match (self.is_copy(inside), local.is_read_only_in_place) {
            _ if local.is_written || local.send.is_some() || local.keeps(Path::new("")) => false,
            (true, true) => is_new || is_missing || has_ignored,
            (true, false) => is_new && is_missing && is_name_of_file(path),
            (false, is_in_place) => is_in_place && local.found() == Found::Directory,
        }
    }

    fn is_sent_already(&self, local: &Local) -> bool {
        let mut mounts = self.deployed.specs.iter().flat_map(Spec::mounts);
        mounts.any(|it| matches!(it.source, MountSource::Sent(_)) && local.users.iter().any(|at| at.1 == it.target))
    }

    /// The volume that the cluster has for exactly this path. One that a service mounts comes first.
    fn existing(&self, path: &Path, local: &Local) -> Result<Option<String>, String> {
        let (volumes, usual) = (self.deployed.volumes(), [local.is_home, false].map(|it| self.names.volume(path, it)));
        let has_same_target =
            |name| self.deployed.mounts_of(name).any(|it| local.users.iter().any(|at| at.1 == it.target));
        let earlier = volumes.iter().copied().filter(|name| {
            local.is_home
                && self.names.is_from_a_checkout(name, path, has_same_target(name))
                && !self.is_of_other(name, path)
        });
        let mut all = Vec::from_iter(usual.iter().map(String::as_str).filter(|it| volumes.contains(it)).chain(earlier));
        if all.iter().any(|name| self.deployed.is_mounted(name)) {
            all.retain(|name| self.deployed.is_mounted(name));
        }
        match all[..] {
            [first, _, ..] if !usual.iter().any(|it| it == first) => Err(format!(
                "may be any of the volumes {}, which other checkouts have deployed: mount the right one by its name",
                all.join(", ")
            )),
            _ => Ok(all.first().map(|name| (*name).to_owned())),
        }
    }

    /// Whether another path of the project gives this name.
    fn is_of_other(&self, volume: &str, path: &Path) -> bool {
        self.locals.iter().any(|(other, it)| other != path && self.names.volume(other, it.is_home) == volume)
    }

    /// Where the path lies in the volumes of the directories above it, the nearest first. The file may no longer have such
    /// a directory, or only in a profile that is not active.
    fn in_outer_volumes(&self, path: &Path, local: &Local) -> Vec<Place> {
        let volumes = self.deployed.volumes();
        let within = |above: &Path| {
            let below = path.strip_prefix(above).ok()?;
            if let Some(Place::Volume { name, subpath }) = self.places.get(above) {
                return Some(Place::Volume { name: name.clone(), subpath: subpath.join(below) });
            }
            if let Some(Place::Volume { name, subpath }) = self.existing_copy(above, local) {
                return (!self.locals.contains_key(above))
                    .then(|| Place::Volume { name, subpath: subpath.join(below) });
            }
            let name = self.names.volume(above, local.is_home);
            let exists = volumes.contains(name.as_str()) && !self.is_of_other(&name, above);
            (exists && !self.locals.contains_key(above)).then(|| Place::Volume { name, subpath: below.to_owned() })
        };
        path.ancestors().skip(1).filter_map(within).collect()
    }

    /// The paths inside this one that are volumes, and that a mount of the next path above them does not show.
    fn volumes_inside(&self, outer: &Path) -> impl Iterator<Item = (&'a Path, &Place)> {
        let inside = self.places.iter().filter(move |(path, _)| **path != outer && path.starts_with(outer));
        inside.map(|(path, place)| (*path, place)).filter(|(path, place)| {
            let above = path.ancestors().skip(1).find_map(|above| self.places.get(above));
            place.volume().is_some() && above.and_then(Place::volume) != place.volume()
        })
    }

    /// Rewrites the mounts that become volumes, and adds those of inner volumes. Mounts that are sent stay bind mounts.
    pub(super) fn apply(&mut self, specs: &mut [Spec]) -> Result<(), Invalid> {
        let given = specs.to_vec();
        for (path, local) in self.locals.iter().filter(|(path, _)| self.places.contains_key(path.as_path())) {
            for (index, target) in &local.users {
                let (spec, place) = (&given[*index], &self.places[path.as_path()]);
                let Some(at) = spec.container.mounts.iter().position(|it| it.target == *target) else { continue };
                let read_only = spec.container.mounts[at].read_only || *place == Place::Sent;
                let (mut inner, notes) = self.inner_mounts(path, spec, target, read_only)?;
                inner.extend(self.earlier_inner_mounts(path, (spec, target), &inner, read_only));
                inner.sort_by(|a, b| Path::new(&a.target).cmp(Path::new(&b.target)));
                if self.scope.has(spec) {
                    self.refuse_hidden_volumes(path, (spec, target), (&given, &inner))?;
                    self.refuse_replacement(path, spec, target)?;
                    self.notes.extend(notes);
                }
                let mounts = &mut specs[*index].container.mounts;
                if let Place::Volume { name, subpath } = place {
                    let mut mount = self.mount(name, subpath, target, read_only)?;
                    let is_outer = self.places.values().any(|other| other != place && other.volume() == Some(name));
                    let before = self.deployed.service(spec).and_then(|it| it.mounts().find(|it| is_same(it, &mount)));
                    // A label that a deployed mount lacks would restart its service.
                    let creates = before.map_or(is_outer, |it| CREATE_SUBPATH.is_on(&it.volume.labels));
                    if creates || (read_only && !inner.is_empty()) {
                        CREATE_SUBPATH.turn_on(&mut mount.volume.labels);
                    }
                    mounts[at] = mount;
                }
                mounts.extend(inner);
            }
        }
        Ok(())
    }

    /// The mounts that a service needs beside that of `outer` at `target`, to see all that is inside it.
    fn inner_mounts(
        &self,
        outer: &Path,
        spec: &Spec,
        target: &str,
        read_only: bool,
    ) -> Result<(Vec<Mount>, Vec<String>), Invalid> {
        let (mut mounts, mut notes) = (Vec::new(), Vec::new());
        for (path, place) in self.volumes_inside(outer) {
            let (Place::Volume { name, subpath }, Ok(below)) = (place, path.strip_prefix(outer)) else { continue };
            let at = Path::new(target).join(below);
            if is_covered(&at, spec, target) {
                continue;
            }
            let mut mount = self.mount(name, subpath, &at.to_string_lossy(), read_only)?;
            // The volume is another service's, so it must not get the files of this one's image.
            mount.volume.no_copy = true;
            let before = self.deployed.service(spec);
            let is_there = before.is_some_and(|it| it.mounts().any(|it| is_same(it, &mount)));
            let has_outer = |it: &Mount| it.target == target && it.kept_source() == self.places[outer].volume();
            let is_deployed_apart =
                !is_there && self.deployed.is_mounted(name) && before.is_some_and(|it| it.mounts().any(has_outer));
            let (inner, outer, service) = (self.shown(path), self.shown(outer), &spec.name);
            if is_deployed_apart || spec.mode == Mode::Global {
                notes.push(format!(
                    "warning: {service} does not find the files of {inner} in {outer}, because they are in the volume {name}; \
                     to see them, it must also mount {inner} at {}",
                    mount.target
                ));
                continue;
            }
            notes.extend((!is_there).then(|| {
                format!("{service} mounts {outer}, so it gets the volume of {inner} too, and runs on its host")
            }));
            mounts.push(mount);
        }
        Ok((mounts, notes))
    }

    /// The mounts of inner volumes that an earlier deploy has added. They stay if the file no longer has their paths, or only
    /// in a profile that is not active.
    fn earlier_inner_mounts(
        &self,
        outer: &Path,
        (spec, target): (&Spec, &str),
        inner: &[Mount],
        read_only: bool,
    ) -> Vec<Mount> {
        let stays = |it: &&Mount| {
            let (at, is_home) = (Path::new(&it.target), self.locals[outer].is_home);
            it.volume.no_copy
                && it.kept_source().is_some_and(|volume| self.names.may_be_inside(volume, outer, is_home))
                && it.target != target
                && at.starts_with(target)
                && !is_covered(at, spec, target)
                && inner.iter().all(|new| new.target != it.target)
        };
        let before = self.deployed.service(spec).into_iter().flat_map(|it| &it.container.mounts);
        before.filter(stays).map(|it| Mount { read_only, ..it.clone() }).collect()
    }

    /// Unlike a bind mount, a volume gets the image's files and owner, so a program that is not root can write to it.
    fn mount(&self, name: &str, subpath: &Path, target: &str, read_only: bool) -> Result<Mount, Invalid> {
        let mut mount = Mount { read_only, ..Mount::new(MountSource::Volume(name.parse()?), target) };
        mount.volume.subpath = subpath.to_string_lossy().into_owned();
        mount.volume.labels.insert(NAMESPACE_LABEL.to_owned(), self.names.stack.clone());
        if !mount.volume.subpath.is_empty() {
            CREATE_SUBPATH.turn_on(&mut mount.volume.labels);
        }
        Ok(mount)
    }
}

/// Whether the spec has a mount below `target` that decides what is at this path.
pub(super) fn is_covered(at: &Path, spec: &Spec, target: &str) -> bool {
    spec.mounts()
        .any(|it| it.target != target && Path::new(&it.target).starts_with(target) && at.starts_with(&it.target))
}

/// Whether both show the same files at the same path.
pub(super) fn is_same(a: &Mount, b: &Mount) -> bool {
    (&a.source, &a.volume.subpath, &a.target) == (&b.source, &b.volume.subpath, &b.target)
}

#[cfg(test)]
mod tests;
