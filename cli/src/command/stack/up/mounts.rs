//! Replaces the mounts that a file gives with relative paths. They never become paths of a host, which does not have the
//! user's directory. [`Layout`] decides what they become.

use shoal_client::uploads::{LocalImage, MountPoint, MountPoints, Target, pack_files};
use shoal_common::{
    service::{Mount, MountSource},
    setting::SENT_FILES,
};
use shoal_compose::Stack;
use shoal_flags::service::Spec;
use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    io,
    path::{Path, PathBuf},
};

use super::{
    found::{find, is_copied, local_databases},
    layout::{Deployed, Found, Layout, Local, Place},
    names::Names,
};
use crate::{command::builder::blocking, failure::Failure};

/// Files that are ready to be sent.
#[derive(Debug)]
pub(super) struct Packed {
    pub(super) shown: String,
    /// The reference that the upload gets.
    pub(super) upload: String,
    pub(super) target: Target,
    pub(super) image: LocalImage,
}

/// Turns each such mount into a volume or a sent mount. Also returns notes for the user.
pub(super) async fn settle(
    specs: &mut [Spec],
    stack: &Stack,
    names: &Names,
    deployed: &Deployed,
    may_copy: bool,
) -> Result<(Vec<Packed>, Vec<String>), Failure> {
    let locals = locals(specs, stack, names, &find)?;
    let mut layout =
        Layout::plan(&locals, names, deployed, may_copy).map_err(|wrong| Failure::usage(wrong.join("\n")))?;
    layout.apply(specs).map_err(|why| Failure::usage(why.to_string()))?;
    let (mut points, mut packed, mut notes) = (mount_points(specs), Vec::new(), std::mem::take(&mut layout.notes));
    for (path, local) in locals.iter().filter(|(path, _)| layout.sends(path)) {
        let place = &layout.places[path.as_path()];
        let (shown, points) = (layout.shown(path), points.remove(path).unwrap_or_default());
        let (path, is_missing) = (path.clone(), local.found == Found::Nothing);
        let is_empty = is_missing && points.is_empty();
        let is_copy = *place != Place::Sent;
        let databases = if is_copy { local_databases(&path) } else { Vec::new() };
        notes.extend(databases.iter().map(|it| {
            let shown = names.shown(it, local.is_home);
            format!(
                "warning: {shown} looks like a database, so it is not sent; 'shoal compose cp' gives it to the tasks"
            )
        }));
        let pack = move || {
            let is_sent = |it: &Path| !is_copy || is_copied(it, &databases);
            if is_missing {
                pack_files(tempfile::tempdir()?.path(), &points, &is_sent)
            } else {
                pack_files(&path, &points, &is_sent)
            }
        };
        let (digest, image) =
            blocking(pack).await.map_err(|why| Failure::usage(format!("cannot send {shown}: {}", why.message)))?;
        let target = Target { name: format!("{}_files", stack.name), is_unnamed: true, stack: String::new() };
        let upload = format!("{}@{digest}", target.name);
        packed.push(Packed { shown: shown.clone(), upload: upload.clone(), target, image });
        if let Place::Volume { name, subpath } = place {
            // This includes the mounts that a container has got because it has a directory above this one.
            let shows_it = |it: &&mut Mount| it.kept_source() == Some(name) && Path::new(&it.volume.subpath) == subpath;
            for mount in specs.iter_mut().flat_map(|spec| &mut spec.container.mounts).filter(shows_it) {
                SENT_FILES.set(&mut mount.volume.labels, upload.clone());
            }
            continue;
        }
        let source = MountSource::Sent(upload);
        for (index, at) in &local.users {
            let had = deployed.mount_at(&specs[*index], at);
            if is_empty && had.is_some_and(|had| had.source != source) {
                let name = &specs[*index].name;
                return Err(Failure::usage(format!(
                    "{shown} does not exist, so {name} would lose its files at {at}: create it, or correct the path"
                )));
            }
            for mount in specs[*index].container.mounts.iter_mut().filter(|mount| mount.target == *at) {
                *mount = Mount { read_only: true, ..Mount::new(source.clone(), at) };
            }
        }
    }
    Ok((packed, notes))
}

/// The paths of this machine that the services mount.
pub(super) fn locals(
    specs: &[Spec],
    stack: &Stack,
    names: &Names,
    find: &dyn Fn(&Path) -> io::Result<Found>,
) -> Result<BTreeMap<PathBuf, Local>, Failure> {
    let mut locals = BTreeMap::new();
    for (index, spec) in specs.iter().enumerate() {
        let service = &stack.project.services[spec.name.as_str()];
        for mount in spec.container.mounts.iter().filter(|mount| service.local_targets.contains(&mount.target)) {
            let MountSource::Bind(path) = &mount.source else { continue };
            let is_home = service.home_targets.contains(&mount.target);
            let local = match locals.entry(PathBuf::from(path)) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => {
                    let unreadable = |error| format!("cannot read {}: {error}", names.shown(new.key(), is_home));
                    let found = find(new.key()).map_err(|error| Failure::usage(unreadable(error)))?;
                    new.insert(Local { found, is_home, is_written: false, users: BTreeSet::new() })
                }
            };
            local.is_home |= is_home;
            local.is_written |= !mount.read_only;
            local.users.insert((index, mount.target.clone()));
        }
    }
    Ok(locals)
}

/// The volumes with `external: true` that the services mount. Compose refuses to create them.
pub(super) fn external<'a>(specs: impl Iterator<Item = &'a Spec>, stack: &Stack) -> Vec<String> {
    let named = specs.flat_map(Spec::mounts).filter_map(|mount| match &mount.source {
        MountSource::Volume(name) => stack.project.volumes.get(name.as_str()).filter(|it| it.external).map(|_| name),
        MountSource::Bind(_)
        | MountSource::Template(_)
        | MountSource::Tmpfs
        | MountSource::Anonymous(_)
        | MountSource::Sent(_) => None,
    });
    BTreeSet::from_iter(named).into_iter().map(ToString::to_string).collect()
}

/// For the source of each bind mount, what containers mount below it.
fn mount_points(specs: &[Spec]) -> BTreeMap<PathBuf, MountPoints> {
    let mut all: BTreeMap<PathBuf, MountPoints> = BTreeMap::new();
    for container in specs.iter().map(|spec| &spec.container) {
        let point = |mount: &Mount| match matches!(&mount.source, MountSource::Bind(path) if Path::new(path).is_file())
        {
            true => MountPoint::File,
            false => MountPoint::Directory,
        };
        let files = container.files.iter().map(|file| (&file.target, MountPoint::File));
        let targets: Vec<_> = container.mounts.iter().map(|it| (&it.target, point(it))).chain(files).collect();
        for outer in &container.mounts {
            let MountSource::Bind(source) = &outer.source else { continue };
            let below = |target: &String| Path::new(target).strip_prefix(&outer.target).ok().map(Path::to_owned);
            let inner = targets.iter().filter_map(|(target, point)| Some((below(target)?, *point)));
            let is_inside = |path: &Path| path.file_name().is_some() && path.iter().all(|part| part != "..");
            all.entry(PathBuf::from(source)).or_default().extend(inner.filter(|(path, _)| is_inside(path)));
        }
    }
    all
}
