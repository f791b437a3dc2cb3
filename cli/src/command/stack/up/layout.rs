//! Decides what each relative path of a project becomes, so that one directory under Compose is one directory in the
//! cluster. A volume that exists keeps its path.
//!
//! A path inside another that is a volume becomes a subpath of that volume. If the inner path has a volume of its own,
//! or the outer one is sent, each container with the outer path gets the inner volume mounted there too.
//!
//! A writable directory with files becomes a *copy*: a volume into which its host merges the sent files before each start.

mod refusals;

use shoal_common::{
    Invalid,
    service::{Mode, Mount, MountSource},
    setting::CREATE_SUBPATH,
    upload::SENT_ENTRY,
};
use shoal_compose::NAMESPACE_LABEL;
use shoal_flags::service::Spec;
use shoal_proto::pb;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use super::names::{Names, is_name_of_file};

const LOOKS_LIKE_DATA: &str = "is a writable directory that looks like a program's data: name a volume and fill it with \
                               'shoal volume import', or add :ro to send the files";

/// What the cluster has before the deploy.
#[derive(Debug, Default)]
pub(super) struct Deployed {
    pub(super) specs: Vec<Spec>,
    /// They outlast services, so they also know the volumes of a stack that was removed.
    pub(super) claims: Vec<pb::Claim>,
    /// The names of the services that `stack deploy` has deployed last, since release 0.3.
    pub(super) of_stack_deploy: BTreeSet<String>,
}

impl Deployed {
    pub(super) fn of(services: &[pb::Service], claims: Vec<pb::Claim>) -> Self {
        let discarding = services.iter().filter(|it| it.discards_unnamed);
        Self {
            specs: services.iter().filter_map(|it| it.spec.clone()?.try_into().ok()).collect(),
            claims,
            of_stack_deploy: discarding.filter_map(|it| Some(it.spec.as_ref()?.name.clone())).collect(),
        }
    }

    pub(super) fn service(&self, spec: &Spec) -> Option<&Spec> {
        self.specs.iter().find(|it| it.name == spec.name)
    }

    /// What the deployed service mounts at this path.
    pub(super) fn mount_at(&self, spec: &Spec, target: &str) -> Option<&Mount> {
        self.service(spec)?.mounts().find(|mount| mount.target == target)
    }

    fn mounts_of(&self, volume: &str) -> impl Iterator<Item = &Mount> {
        self.specs.iter().flat_map(Spec::mounts).filter(move |mount| mount.kept_source() == Some(volume))
    }

    fn is_mounted(&self, volume: &str) -> bool {
        self.mounts_of(volume).next().is_some()
    }

    fn volumes(&self) -> BTreeSet<&str> {
        let mounted = self.specs.iter().flat_map(Spec::mounts).filter_map(Mount::kept_source);
        mounted.chain(self.claims.iter().map(|claim| claim.volume.as_str())).collect()
    }
}

/// What this machine has at a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Found {
    Nothing,
    /// It may have further directories, but no files.
    EmptyDirectory,
    Directory,
    /// A directory whose files look like the data of a program.
    Data,
    File,
}

/// A path of this machine that the project mounts.
#[derive(Debug)]
pub(super) struct Local {
    pub(super) found: Found,
    /// Whether the file writes it with `~`.
    pub(super) is_home: bool,
    pub(super) is_written: bool,
    /// Its mounts, each as the index of the service and the path in the container.
    pub(super) users: BTreeSet<(usize, String)>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Place {
    Sent,
    Volume { name: String, subpath: PathBuf },
}

impl Place {
    fn volume(&self) -> Option<&str> {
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
    /// Whether all hosts can merge sent files into a volume.
    may_copy: bool,
    pub(super) notes: Vec<String>,
}

impl<'a> Layout<'a> {
    /// The error has a line for each path that can be neither sent nor a volume.
    pub(super) fn plan(
        locals: &'a BTreeMap<PathBuf, Local>,
        names: &'a Names,
        deployed: &'a Deployed,
        may_copy: bool,
    ) -> Result<Self, Vec<String>> {
        let mut layout = Self { locals, names, deployed, may_copy, places: BTreeMap::new(), notes: Vec::new() };
        let (mut wrong, mut taken) = (Vec::new(), BTreeMap::new());
        // Outer paths come first.
        for (path, local) in locals {
            let shown = layout.shown(path);
            match layout.place(path, local) {
                // A later upload would replace some files of a database, and leave others.
                Ok(place) if layout.is_copy(&place) && local.found == Found::Data && local.is_written => {
                    wrong.push(format!("{shown} {LOOKS_LIKE_DATA}"));
                }
                Ok(place) => {
                    if let Place::Volume { name, subpath } = &place
                        && let Some(other) = taken.insert((name.clone(), subpath.clone()), shown.clone())
                    {
                        wrong.push(format!("{other} and {shown} would both be the volume {name}: rename one"));
                    }
                    layout.notes.extend(layout.note(path, local, &place));
                    layout.places.insert(path, place);
                }
                Err(why) => wrong.push(format!("{shown} {why}")),
            }
        }
        for (path, _) in layout.places.iter().filter(|(_, place)| **place == Place::Sent) {
            if locals[*path].found == Found::Nothing && layout.volumes_inside(path).next().is_none() {
                let shown = layout.shown(path);
                if is_name_of_file(path) {
                    wrong.push(format!(
                        "{shown} does not exist, and is mounted read-only: create it, or correct the path"
                    ));
                }
                layout.notes.push(format!("warning: {shown} does not exist, so tasks get an empty directory"));
            }
        }
        if wrong.is_empty() { Ok(layout) } else { Err(wrong) }
    }

    pub(super) fn shown(&self, path: &Path) -> String {
        self.names.shown(path, self.locals[path].is_home)
    }

    /// Whether the files of this machine go to the path's place.
    pub(super) fn sends(&self, path: &Path) -> bool {
        match (&self.places[path], self.locals[path].found) {
            (Place::Sent, _) => true,
            (place, Found::Directory | Found::Data) => self.is_copy(place),
            (place, Found::EmptyDirectory) => Some(place) == self.existing_copy(path, &self.locals[path]).as_ref(),
            (_, Found::Nothing | Found::File) => false,
        }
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
        let whole = |name| Place::Volume { name, subpath: PathBuf::new() };
        let (own, outer) = (self.existing(path, local)?, self.in_outer_volumes(path, local));
        let is_deployed = |place: &&Place| match place {
            Place::Volume { name, subpath } => {
                self.deployed.mounts_of(name).any(|it| Path::new(&it.volume.subpath) == subpath)
            }
            Place::Sent => false,
        };
        let (own, copy) = (own.map(whole), self.existing_copy(path, local).filter(|_| local.found != Found::File));
        if let Some(place) = own.iter().chain(&copy).chain(&outer).find(is_deployed) {
            return Ok(place.clone());
        }
        let has_files = matches!(local.found, Found::Directory | Found::Data);
        if let Some(copy) = copy.filter(|_| local.is_written || !has_files || !outer.is_empty()) {
            return Ok(copy);
        }
        if let Some(inside) = outer.first().filter(|it| has_files && (self.is_copy(it) || !self.is_sent_already(local)))
        {
            return Ok(inside.clone());
        }
        match (local.found, local.is_written) {
            (Found::Data, true) => Err(LOOKS_LIKE_DATA.to_owned()),
            (Found::Directory, true) if own.is_some() => {
                Err("has files here, and a volume in the cluster: empty it to use the volume, or add :ro to send them"
                    .to_owned())
            }
            (Found::Directory, true) if self.may_copy => Ok(self.copy(path, local)),
            (Found::File | Found::Directory | Found::Data, _) => Ok(Place::Sent),
            (Found::Nothing | Found::EmptyDirectory, is_written) => {
                let new = is_written.then(|| whole(self.names.volume(path, local.is_home)));
                Ok(own.or(outer.into_iter().next()).or(new).unwrap_or(Place::Sent))
            }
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

    fn note(&self, path: &Path, local: &Local, place: &Place) -> Option<String> {
        let shown = self.shown(path);
        let Place::Volume { name, subpath } = place else {
            let outer = self.in_outer_volumes(path, local).into_iter().next().filter(|it| !self.is_copy(it));
            if let Some(Place::Volume { name, .. }) = outer.or_else(|| self.existing_copy(path, local)) {
                return Some(format!(
                    "warning: {shown} is sent from here, and is not what the volume {name} has there"
                ));
            }
            return local.is_written.then(|| {
                format!("{shown} is sent, and so is read-only: add :ro to say so, or name a volume to keep data")
            });
        };
        let is_new = !self.deployed.mounts_of(name).any(|it| Path::new(&it.volume.subpath) == subpath);
        if *place == self.copy(path, local) {
            return match local.found {
                Found::Nothing => Some(format!("warning: {shown} does not exist, so the volume {name} keeps its files")),
                Found::EmptyDirectory | Found::Directory | Found::Data | Found::File => is_new.then(|| {
                    format!(
                        "{shown} is writable, so it is copied into the volume {name}, which ties its tasks to one host; add \
                         :ro if they only read it"
                    )
                }),
            };
        }
        let is_whole = subpath.as_os_str().is_empty();
        let what = match is_whole {
            true => format!("the volume {name}"),
            false => format!("the directory {} of the volume {name}", subpath.display()),
        };
        if is_whole && *name != self.names.volume(path, local.is_home) {
            Some(format!("warning: {shown} stays {what}, although a new one would not be named after a checkout"))
        } else if matches!(local.found, Found::Directory | Found::Data | Found::File) && !self.is_copy(place) {
            Some(format!("{shown} is {what} in the cluster, so its files here are not sent"))
        } else {
            is_new.then(|| format!("{shown} becomes {what}, on the host of its task"))
        }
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
        for (path, local) in self.locals {
            for (index, target) in &local.users {
                let (spec, place) = (&given[*index], &self.places[path.as_path()]);
                let Some(at) = spec.container.mounts.iter().position(|it| it.target == *target) else { continue };
                let read_only = spec.container.mounts[at].read_only || *place == Place::Sent;
                let (mut inner, notes) = self.inner_mounts(path, spec, target, read_only)?;
                inner.extend(self.earlier_inner_mounts(path, (spec, target), &inner, read_only));
                inner.sort_by(|a, b| Path::new(&a.target).cmp(Path::new(&b.target)));
                self.refuse_hidden_volumes(path, (spec, target), (&given, &inner))?;
                self.refuse_replacement(path, spec, target)?;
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
                self.notes.extend(notes);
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
fn is_covered(at: &Path, spec: &Spec, target: &str) -> bool {
    spec.mounts()
        .any(|it| it.target != target && Path::new(&it.target).starts_with(target) && at.starts_with(&it.target))
}

/// Whether both show the same files at the same path.
pub(super) fn is_same(a: &Mount, b: &Mount) -> bool {
    (&a.source, &a.volume.subpath, &a.target) == (&b.source, &b.volume.subpath, &b.target)
}

#[cfg(test)]
mod tests;
