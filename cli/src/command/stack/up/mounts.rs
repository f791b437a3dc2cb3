//! Replaces the mounts that a file gives with relative paths. They never become paths of a host, which does not have the
//! user's directory. [`Layout`] decides what they become.

use shoal_client::{
    Client,
    state::ClaimExt as _,
    uploads::{LocalImage, MountPoint, MountPoints, Target},
    volumes,
};
use shoal_common::{
    copy::{CopyPath, Rules, Sent},
    path_volume,
    service::{Mount, MountSource},
    setting::{KEEP, SENT_FILES},
};
use shoal_compose::{SentPart, Stack};
use shoal_flags::service::Spec;
use shoal_proto::pb;
use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    io,
    path::{Path, PathBuf},
};

use super::{
    found::{Contents, Found, find},
    layout::{Deployed, Layout, Local, Place, Scope, is_covered, is_same},
    names::Names,
    pack::{Source, Upload},
    trial::{Copy, of_private},
};
use crate::{command::builder::blocking, failure::Failure};

/// Files that are ready to be sent.
#[derive(Debug)]
pub(super) struct Packed {
    pub(super) shown: String,
    pub(super) target: Target,
    pub(super) image: LocalImage,
    pub(super) copy: Option<Copy>,
    /// What the tasks may lack, for the user of a failed release.
    pub(super) hints: Vec<String>,
}

/// Turns each such mount into a volume or a sent mount. Also returns notes for the user. With a `client`, a copy that nobody has
/// written to may be left behind.
pub(super) async fn settle(
    specs: &mut [Spec],
    stack: &Stack,
    names: &Names,
    (deployed, scope): (&Deployed, &Scope),
    client: Option<&Client>,
) -> Result<(Vec<Packed>, Vec<String>), Failure> {
    let locals = locals(specs, stack, names, scope, &find)?;
    let plan =
        |deployed| Layout::plan(&locals, names, deployed, scope).map_err(|wrong| Failure::usage(wrong.join("\n")));
    let (mut layout, mut without) = (plan(deployed)?, None);
    for (volume, client) in layout.unwritten_copies(specs).into_iter().filter_map(|it| Some((it, client?))) {
        if volumes::are_as_sent(client, &Vec::from_iter(deployed.claims.iter().filter(|it| it.volume == volume))).await
        {
            without.get_or_insert_with(|| deployed.clone()).as_sent.insert(volume);
        }
    }
    if let Some(deployed) = &without {
        layout = plan(deployed)?;
    }
    layout.apply(specs).map_err(|why| Failure::usage(why.to_string()))?;
    let (mut points, mut packed, mut notes) = (mount_points(specs), Vec::new(), std::mem::take(&mut layout.notes));
    for (path, place) in layout.places.iter().filter(|(path, _)| layout.sends(path)) {
        let local = &locals[*path];
        // This includes the mounts that a container has got because it has a directory above this one.
        let shows_it = |it: &Mount| matches!(place, Place::Volume { name, subpath } if it.kept_source() == Some(name) && Path::new(&it.volume.subpath) == subpath);
        if !local.is_chosen && !specs.iter().any(|spec| scope.has(spec) && spec.mounts().any(shows_it)) {
            continue;
        }
        let (shown, is_copy, overwrites) =
            (layout.shown(path), *place != Place::Sent, local.send == Some(SentPart::All));
        let kept = local.kept.iter().map(|it| it.to_string_lossy().into_owned()).collect();
        let rules = Rules { wins: local.send == Some(SentPart::Tracked), kept, ..Rules::default() };
        let writer = layout.written_around(path, place);
        let source = Source {
            path: path.to_path_buf(),
            contents: local.contents.clone(),
            points: points.remove(*path).unwrap_or_default(),
            is_copy,
            is_mirror: overwrites,
            skips_ignored: is_copy && !overwrites && writer.is_some(),
            unsent: if is_copy { layout.unsent_inside(path) } else { Vec::new() },
            hidden: hidden(specs, local, place),
        };
        let covered = Vec::from_iter(source.unsent.iter().chain(&source.hidden).cloned());
        let is_empty = local.found() == Found::Nothing && source.points.is_empty();
        let Upload { digest, image, statuses, met } = blocking(move || source.pack())
            .await
            .map_err(|why| Failure::usage(format!("cannot send {shown}: {}", why.message)))?;
        let target = Target { name: format!("{}_files", stack.name), is_unnamed: true, stack: String::new() };
        let upload = format!("{}@{digest}", target.name);
        let mut hints = Vec::from_iter(of_private(&met.private, &shown));
        let copy = match place {
            Place::Volume { name, subpath } => {
                for mount in specs.iter_mut().flat_map(|spec| &mut spec.container.mounts).filter(|it| shows_it(it)) {
                    SENT_FILES.set(&mut mount.volume.labels, upload.clone());
                }
                let at = CopyPath { volume: name.parse()?, subpath: subpath.to_string_lossy().into_owned() };
                let sent = Sent { upload: upload.clone(), statuses, overwrites, rules: Some(rules) };
                let (outer, user) = writer.unwrap_or((path, local));
                let first = user.users.first().map_or("/", |(_, target)| target);
                let target = Path::new(first).join(path.strip_prefix(outer).unwrap_or(path));
                let (path, outer) = (path.to_path_buf(), layout.shown(outer));
                let copy = Copy { at, sent, path, shown: shown.clone(), outer, target, covered, met };
                let unsent = copy.notes(deployed.volumes().contains(name.as_str()));
                notes.extend(unsent.clone());
                hints.extend(unsent);
                Some(copy)
            }
            Place::Sent => {
                mount_sent(specs, local, &upload, is_empty.then_some((deployed, scope, &shown)))?;
                None
            }
        };
        packed.push(Packed { shown, target, image, copy, hints });
    }
    Ok((packed, notes))
}

/// The copies that these services no longer get as before, and whose hosts say that they have only what was sent.
pub(super) async fn unwritten_copies(client: &Client, specs: &[Spec], deployed: &Deployed) -> Vec<String> {
    let is_left = |claim: &&pb::Claim| {
        let Some(spec) = specs.iter().find(|it| it.name.as_str() == claim.service()) else { return false };
        let is_of_it = |mount: &&Mount| mount.kept_source() == Some(&claim.volume);
        match deployed.service(spec) {
            Some(before) => before.mounts().filter(is_of_it).any(|had| !spec.mounts().any(|it| is_same(it, had))),
            None => !spec.mounts().any(|it| is_of_it(&it)),
        }
    };
    let left = deployed.claims.iter().filter(|it| path_volume::is_copy(&it.volume)).filter(is_left);
    let mut unwritten = Vec::new();
    for volume in BTreeSet::from_iter(left.map(|it| &it.volume)) {
        if volumes::are_as_sent(client, &Vec::from_iter(deployed.claims.iter().filter(|it| it.volume == *volume))).await
        {
            unwritten.push(volume.clone());
        }
    }
    unwritten
}

/// If the path `is_missing`, a deployed service must not have had other files there.
fn mount_sent(
    specs: &mut [Spec],
    local: &Local,
    upload: &str,
    is_missing: Option<(&Deployed, &Scope, &String)>,
) -> Result<(), Failure> {
    let source = MountSource::Sent(upload.to_owned());
    for (index, at) in &local.users {
        let spec = &mut specs[*index];
        if let Some((deployed, scope, shown)) = is_missing
            && scope.has(spec)
            && deployed.mount_at(spec, at).is_some_and(|had| had.source != source)
        {
            let name = &spec.name;
            return Err(Failure::usage(format!(
                "{shown} does not exist, so {name} would lose its files at {at}: create it, or correct the path"
            )));
        }
        for mount in spec.container.mounts.iter_mut().filter(|mount| mount.target == *at) {
            *mount = Mount { read_only: true, ..Mount::new(source.clone(), at) };
        }
    }
    Ok(())
}

/// The paths inside a local one over which each container that has it mounts something else.
fn hidden(specs: &[Spec], local: &Local, place: &Place) -> Vec<PathBuf> {
    let covered = |(index, target): &(usize, String)| {
        let others = specs[*index]
            .mounts()
            .filter(|it| it.target != *target && (place.volume().is_none() || it.kept_source() != place.volume()));
        BTreeSet::from_iter(others.filter_map(|it| Some(Path::new(&it.target).strip_prefix(target).ok()?.to_owned())))
    };
    local.users.iter().map(covered).reduce(|a, b| &a & &b).into_iter().flatten().collect()
}

/// The paths of this machine that the services mount.
pub(super) fn locals(
    specs: &[Spec],
    stack: &Stack,
    names: &Names,
    scope: &Scope,
    find: &dyn Fn(&Path) -> io::Result<Contents>,
) -> Result<BTreeMap<PathBuf, Local>, Failure> {
    let mut locals: BTreeMap<PathBuf, Local> = BTreeMap::new();
    // The paths of the other services only count for the layout, so they need not be readable.
    let (chosen, others): (Vec<_>, Vec<_>) = specs.iter().enumerate().partition(|(_, spec)| scope.has(spec));
    for (index, spec) in chosen.into_iter().chain(others) {
        let service = &stack.project.services[spec.name.as_str()];
        for mount in spec.container.mounts.iter().filter(|mount| service.local_targets.contains(&mount.target)) {
            let MountSource::Bind(path) = &mount.source else { continue };
            let is_home = service.home_targets.contains(&mount.target);
            let shown = || names.shown(Path::new(path), is_home);
            let local = match locals.entry(PathBuf::from(path)) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => match find(new.key()) {
                    Ok(contents) => new.insert(Local { contents, ..Local::default() }),
                    Err(error) if scope.has(spec) => {
                        return Err(Failure::usage(format!("cannot read {}: {error}", shown())));
                    }
                    Err(_) => continue,
                },
            };
            let send = service.volumes.iter().find_map(|it| match &it.source {
                shoal_compose::MountSource::Bind { options, .. } if it.target.value == mount.target => options.send,
                _ => None,
            });
            let refusal = match (send, local.send) {
                (Some(SentPart::Nothing), _) if local.found() == Found::File => "cannot be none for a file",
                (Some(own), Some(other)) if own != other => "differs between its mounts",
                _ => "",
            };
            if !refusal.is_empty() {
                return Err(Failure::usage(format!("x-shoal-send of {} {refusal}", shown())));
            }
            local.send = local.send.or(send);
            local.is_home |= is_home;
            local.is_written |= !mount.read_only;
            local.is_chosen |= scope.has(spec);
            local.users.insert((index, mount.target.clone()));
        }
    }
    let needs_git = |it: &Local| it.is_chosen && it.is_written && matches!(it.send, None | Some(SentPart::Tracked));
    for (path, local) in locals.iter().filter(|(_, it)| needs_git(it)) {
        if let Some(why) = &local.contents.git_error {
            return Err(Failure::usage(format!(
                "cannot tell the code of {} from its data: {why}",
                names.shown(path, local.is_home)
            )));
        }
    }
    relate(&mut locals, specs);
    Ok(locals)
}

/// Finds what each path has from the mounts of the others.
fn relate(locals: &mut BTreeMap<PathBuf, Local>, specs: &[Spec]) {
    let mounts =
        Vec::from_iter(locals.iter().flat_map(|(path, it)| it.users.iter().map(|at| (path.clone(), at.clone()))));
    let kept = mounts.iter().flat_map(|(path, (index, target))| {
        KEEP.paths(&specs[*index].labels).filter(|it| it.sidecar.is_none()).filter_map(move |it| {
            let at = Some(Path::new(it.path())).filter(|at| !is_covered(at, &specs[*index], target))?;
            Some(path.join(at.strip_prefix(target).ok()?))
        })
    });
    let kept = Vec::from_iter(kept);
    for (path, local) in locals {
        let inside =
            kept.iter().filter_map(|it| it.strip_prefix(path).ok().or(path.starts_with(it).then_some(Path::new(""))));
        local.kept = inside.map(|it| it.components().collect()).collect();
        let mut above = mounts.iter().filter(|(outer, _)| outer != path && path.starts_with(outer)).peekable();
        let is_in_place = |(outer, (index, target)): &(PathBuf, (usize, String))| {
            let at = Path::new(target).join(path.strip_prefix(outer).unwrap_or(path));
            local.users.iter().any(|(user, own)| user == index && Path::new(own) == at)
        };
        local.is_read_only_in_place = !local.is_written && above.peek().is_some() && above.all(is_in_place);
    }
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
