//! Decides what becomes of the mounts that a file gives with relative paths. They never become paths of a host, which
//! does not have the user's directory.

use shoal_client::uploads::{LocalImage, MountPoint, MountPoints, Target, pack_files};
use shoal_common::label::ONE_HOST;
use shoal_compose::{NAMESPACE_LABEL, Stack};
use shoal_proto::pb;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::{Path, PathBuf},
};

use crate::{command::builder::blocking, failure::Failure, out};

/// What this machine has at a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Found {
    Nothing,
    EmptyDirectory,
    Directory,
    File,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Choice {
    Send,
    Volume,
}

/// Files that are ready to be sent.
#[derive(Debug)]
pub(super) struct Packed {
    pub(super) shown: String,
    pub(super) target: Target,
    pub(super) image: LocalImage,
}

/// `is_written`: some service mounts the path writable. `is_volume`: an earlier deploy has made it a volume. The error
/// follows the name of the path.
fn choose(found: Found, is_written: bool, is_volume: bool) -> Result<Choice, &'static str> {
    match (found, is_written) {
        _ if is_volume => Ok(Choice::Volume),
        (Found::Nothing | Found::EmptyDirectory, true) => Ok(Choice::Volume),
        (Found::Directory, true) => {
            Err("is a writable directory with files: add :ro to send them, or name a volume to keep data")
        }
        (Found::Nothing, false) => Err("does not exist, and is mounted read-only: create it, or correct the path"),
        (Found::File, _) | (Found::Directory | Found::EmptyDirectory, false) => Ok(Choice::Send),
    }
}

/// Turns each such mount of the request into a volume or a sent mount. `present` are the cluster's services.
pub(super) async fn settle(
    request: &mut pb::DeployStackRequest,
    stack: &Stack,
    directory: &Path,
    present: &[pb::Service],
) -> Result<Vec<Packed>, Failure> {
    let mut points = mount_points(request);
    let mut by_path: BTreeMap<PathBuf, Vec<&mut pb::Mount>> = BTreeMap::new();
    for service in &mut request.services {
        let local = stack.project.services.get(&service.name).map_or(&[][..], |it| &it.local_targets);
        let mounts = service.container.iter_mut().flat_map(|container| &mut container.mounts);
        for mount in mounts.filter(|mount| mount.r#type == "bind" && local.contains(&mount.target)) {
            by_path.entry(PathBuf::from(&mount.source)).or_default().push(mount);
        }
    }
    let known: BTreeSet<&str> = present.iter().flat_map(|it| &it.spec).flat_map(volumes).collect();
    let (mut packed, mut wrong, mut named) = (Vec::new(), Vec::new(), BTreeMap::new());
    for (path, mounts) in by_path {
        let shown = shown(&path, directory);
        let (volume, is_written) = (volume_name(&stack.name, &shown), mounts.iter().any(|mount| !mount.read_only));
        let found = find(&path).map_err(|error| Failure::usage(format!("cannot read {shown}: {error}")))?;
        let new = match choose(found, is_written, known.contains(volume.as_str())) {
            Ok(Choice::Volume) => {
                if let Some(other) = named.insert(volume.clone(), shown.clone()) {
                    wrong.push(format!("{other} and {shown} would both be the volume {volume}: rename one"));
                }
                if !known.contains(volume.as_str()) {
                    out::note(format!("{shown} becomes the volume {volume}, on the host of its task"));
                } else if matches!(found, Found::Directory | Found::File) {
                    out::note(format!("{shown} is the volume {volume} in the cluster, so its files here are not sent"));
                }
                let volume_labels = [(NAMESPACE_LABEL.to_owned(), stack.name.clone())].into();
                // Unlike a bind mount, it gets the image's files and owner, so a program that is not root can write to it.
                pb::Mount { r#type: "volume".to_owned(), source: volume, volume_labels, ..Default::default() }
            }
            Ok(Choice::Send) => {
                if is_written {
                    out::note(format!("{shown} is sent, and so is read-only: add :ro to say so"));
                }
                let points = points.remove(&path).unwrap_or_default();
                let files = blocking(move || pack_files(&path, &points)).await;
                let (digest, image) =
                    files.map_err(|why| Failure::usage(format!("cannot send {shown}: {}", why.message)))?;
                let target = Target { name: format!("{}_files", stack.name), is_unnamed: true, stack: String::new() };
                let source = format!("{}@{digest}", target.name);
                packed.push(Packed { shown, target, image });
                pb::Mount { r#type: "sent".to_owned(), source, read_only: true, ..Default::default() }
            }
            Err(why) => {
                wrong.push(format!("{shown} {why}"));
                continue;
            }
        };
        for mount in mounts {
            *mount =
                pb::Mount { target: mount.target.clone(), read_only: new.read_only || mount.read_only, ..new.clone() };
        }
    }
    if wrong.is_empty() { Ok(packed) } else { Err(Failure::usage(wrong.join("\n"))) }
}

/// For the source of each bind mount, what containers mount below it.
fn mount_points(request: &pb::DeployStackRequest) -> BTreeMap<PathBuf, MountPoints> {
    let mut all: BTreeMap<PathBuf, MountPoints> = BTreeMap::new();
    for container in request.services.iter().flat_map(|service| &service.container) {
        let point = |mount: &pb::Mount| match mount.r#type == "bind" && Path::new(&mount.source).is_file() {
            true => MountPoint::File,
            false => MountPoint::Directory,
        };
        let files = container.files.iter().map(|file| (&file.target, MountPoint::File));
        let targets: Vec<_> = container.mounts.iter().map(|it| (&it.target, point(it))).chain(files).collect();
        for outer in container.mounts.iter().filter(|mount| mount.r#type == "bind") {
            let below = |target: &String| Path::new(target).strip_prefix(&outer.target).ok().map(Path::to_owned);
            let inner = targets.iter().filter_map(|(target, point)| Some((below(target)?, *point)));
            let is_inside = |path: &Path| path.file_name().is_some() && path.iter().all(|part| part != "..");
            all.entry(PathBuf::from(&outer.source)).or_default().extend(inner.filter(|(path, _)| is_inside(path)));
        }
    }
    all
}

fn find(path: &Path) -> io::Result<Found> {
    match fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Found::Nothing),
        Err(error) => Err(error),
        Ok(about) if !about.is_dir() => Ok(Found::File),
        Ok(_) => {
            // Git keeps no empty directory, so projects put such a file there.
            let is_placeholder =
                |entry: &fs::DirEntry| [".gitkeep", ".gitignore", ".keep"].iter().any(|it| entry.file_name() == *it);
            let is_empty = fs::read_dir(path)?.all(|entry| entry.as_ref().is_ok_and(is_placeholder));
            Ok(if is_empty { Found::EmptyDirectory } else { Found::Directory })
        }
    }
}

/// The path from the project's directory, which is the same on every machine that has the project.
fn shown(path: &Path, directory: &Path) -> String {
    let directory = directory.components().fold(PathBuf::new(), |mut clean, part| {
        if part == std::path::Component::ParentDir {
            clean.pop();
        } else {
            clean.push(part);
        }
        clean
    });
    let common = directory.ancestors().enumerate().find_map(|(up, above)| Some((up, path.strip_prefix(above).ok()?)));
    match common {
        Some((0, below)) => format!("./{}", below.display()),
        Some((up, below)) => format!("{}{}", "../".repeat(up), below.display()),
        None => path.display().to_string(),
    }
}

fn volume_name(stack: &str, shown: &str) -> String {
    let path = shown.trim_start_matches("./").replace("../", "up/");
    let path = path.replace(|c: char| !c.is_ascii_alphanumeric() && !matches!(c, '_' | '.'), "-");
    format!("{stack}_dir-{path}")
}

fn volumes(spec: &pb::ServiceSpec) -> impl Iterator<Item = &str> {
    let mounts = spec.container.iter().flat_map(|container| &container.mounts);
    let is_of_one_host =
        |mount: &&pb::Mount| mount.r#type == "volume" && !mount.anonymous && mount.volume_options.is_empty();
    mounts.filter(is_of_one_host).map(|mount| mount.source.as_str())
}

/// In Compose, services that share a volume see the same files. In a cluster they need the same host for that.
pub(super) fn keep_together(request: &mut pb::DeployStackRequest) {
    let mut users: BTreeMap<String, usize> = BTreeMap::new();
    for volume in request.services.iter().flat_map(|spec| volumes(spec).collect::<BTreeSet<_>>()) {
        *users.entry(volume.to_owned()).or_default() += 1;
    }
    let mounts = request.services.iter_mut().flat_map(|spec| &mut spec.container).flat_map(|it| &mut it.mounts);
    for mount in mounts.filter(|it| it.r#type == "volume" && users.get(&it.source).is_some_and(|users| *users > 1)) {
        mount.volume_labels.insert(ONE_HOST.to_owned(), "true".to_owned());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_data_is_replaced_by_files_and_no_files_are_hidden_by_a_volume() {
        for found in [Found::Nothing, Found::EmptyDirectory, Found::Directory, Found::File] {
            for is_written in [false, true] {
                assert_eq!(choose(found, is_written, true), Ok(Choice::Volume));
                let has_files = matches!(found, Found::Directory | Found::File);
                let choice = choose(found, is_written, false);
                assert_eq!(choice == Ok(Choice::Volume), is_written && !has_files, "{found:?}");
                assert_eq!(choice.is_err(), found == if is_written { Found::Directory } else { Found::Nothing });
            }
        }
    }

    #[test]
    fn a_volume_has_the_same_name_in_every_checkout() {
        for (directory, project) in [("/home/ana/shop", "/home/ana/shop"), ("/ci/x/../shop", "/ci/shop")] {
            let name = |path: &Path| volume_name("shop", &shown(path, Path::new(directory)));
            assert_eq!(name(&Path::new(project).join("data/my db")), "shop_dir-data-my-db");
            assert_eq!(name(&Path::new(project).with_file_name("data")), "shop_dir-up-data");
        }
    }
}
