//! The sources of a container's mounts. The daemon checks and creates them, and the supervisor fills the volumes.

use shoal_common::setting::CREATE_SUBPATH;
use std::{
    collections::BTreeMap,
    fs, io,
    path::{Component, Path},
};

use super::private;
use crate::{
    ContainerConfig, Error, Mount, MountSource,
    container::{
        record::{Dir, Record},
        rootfs,
    },
    devices,
    process::{
        failure::{Failure, os},
        user,
    },
    volumes::{self, Volumes, sent, subpath},
};

/// Whether something can be mounted at this path in a container.
pub(crate) fn is_target(target: &Path) -> bool {
    let mut parts = target.components();
    parts.next() == Some(Component::RootDir)
        && parts.clone().next().is_some()
        && parts.all(|part| matches!(part, Component::Normal(_)))
        && target.to_str().is_some()
}

/// Checks mounts and devices. Runs before anything is created, so that an invalid one is reported as the caller's mistake.
pub(crate) fn check(config: &ContainerConfig, volumes_dir: &Path) -> Result<(), Error> {
    for mount in &config.options.mounts {
        let target = &mount.target;
        if !is_target(target) {
            return Err(Error::MountTarget(target.clone()));
        }
        match &mount.source {
            MountSource::Bind(path) => {
                let refused = |source| Error::MountSource { container: config.id.clone(), path: path.clone(), source };
                if !path.is_absolute() {
                    let reason = io::Error::new(io::ErrorKind::InvalidInput, "it is not an absolute path");
                    return Err(refused(reason));
                }
                if path.to_str().is_none() {
                    return Err(refused(io::Error::new(io::ErrorKind::InvalidInput, "it is not UTF-8")));
                }
                match fs::metadata(path) {
                    Err(e) if e.kind() == io::ErrorKind::NotFound && mount.bind.create_source => {}
                    Err(e) if e.kind() == io::ErrorKind::NotFound => {
                        return Err(Error::NoMountSource(path.clone()));
                    }
                    found => found.map(|_| ()).map_err(refused)?,
                }
            }
            MountSource::Volume(name) => volumes::check_options(volumes_dir, name, &mount.volume)?,
            MountSource::Tmpfs {} | MountSource::Socket(_) => {}
        }
    }
    devices::chosen(&config.options.tuning.devices).map(drop)
}

/// Checks the volumes that are file systems of their own. The thread must have a mount namespace of its own.
pub(crate) fn try_volumes(record: &Record) -> Result<(), Error> {
    for mount in &record.options.mounts {
        let MountSource::Volume(name) = &mount.source else { continue };
        if let Some(backing) = volumes::about(&record.volumes_dir, name)?.backing.or(mount.volume.backing.clone()) {
            volumes::try_mount(&record.volumes_dir, name, &backing)?;
        }
    }
    Ok(())
}

/// Creates the volumes, and the paths of the host that the user wants to be created. Adds new volumes to `known`.
pub(crate) fn make_sources(record: &Record, known: &mut Volumes) -> Result<(), Error> {
    for mount in &record.options.mounts {
        match &mount.source {
            MountSource::Volume(name) => {
                let new = volumes::make(&record.volumes_dir, name, &mount.volume)?;
                known.extend(new.map(|about| (name.clone(), about)));
            }
            MountSource::Bind(path) if mount.bind.create_source && !path.exists() => {
                fs::create_dir_all(path).map_err(Error::file("create the directory", path))?;
            }
            MountSource::Bind(_) | MountSource::Tmpfs {} | MountSource::Socket(_) => {}
        }
    }
    Ok(())
}

/// Mounts volumes that are file systems of their own, and fills new volumes with the image's content. The root file system
/// must be mounted, and no process runs in it yet.
pub(crate) fn attach(record: &Record, dir: &Dir) -> Result<(), Failure> {
    let filling = || os("copy the image's files into a volume (volume-nocopy leaves it empty)");
    let (mut attached, user) = (BTreeMap::new(), || user_of(record, dir));
    for mount in &record.options.mounts {
        if let MountSource::Bind(source) = &mount.source
            && let Some(own) = private::own_tree(record, dir, source)
        {
            user().and_then(|it| private::provide(source, &own, it)).map_err(os("give sent files to its user"))?;
        }
        let MountSource::Volume(name) = &mount.source else { continue };
        let mounted = match attached.get(name) {
            Some(mounted) => *mounted,
            None => *attached.entry(name).or_insert(volumes::attach(&record.volumes_dir, name)?),
        };
        let (volumes_dir, part) = (&record.volumes_dir, &mount.volume.subpath);
        if part.is_empty() && !mount.volume.no_copy {
            volumes::fill(volumes_dir, name, &dir.at("rootfs"), &mount.target, mounted).map_err(filling())?;
        }
        let sent_files = record.options.sent_files.get(&mount.target);
        if CREATE_SUBPATH.is_on(&mount.volume.labels) || sent_files.is_some() {
            create_part(record, dir, &volumes_dir.join(name), mount).map_err(os("create a directory in a volume"))?;
        }
        if let Some(files) = sent_files {
            let instance = volumes::about(volumes_dir, name).ok().and_then(|about| about.copy);
            let copied = sent::Copied { path: &volumes_dir.join(name), instance };
            user()
                .and_then(|it| copied.prepare(Path::new(part), files, it, !mount.read_only))
                .map_err(os("copy sent files into a volume"))?;
        }
    }
    let own = dir.volumes();
    for (name, target) in record.own_volumes() {
        volumes::fill(&own, &name, &dir.at("rootfs"), target, false).map_err(filling())?;
    }
    Ok(())
}

/// Creates the mount's subpath, and the mount points of the volumes below it, which a read-only mount could not get later.
fn create_part(record: &Record, dir: &Dir, volume: &Path, mount: &Mount) -> io::Result<()> {
    let (part, root) = (Path::new(&mount.volume.subpath), dir.at("rootfs"));
    subpath::create(volume, part)?;
    let is_directory = |it: &&Mount| matches!(it.source, MountSource::Volume(_)) && it.volume.subpath.is_empty();
    for inner in record.options.mounts.iter().filter(is_directory) {
        inner.target.strip_prefix(&mount.target).map_or(Ok(()), |below| subpath::create(volume, &part.join(below)))?;
    }
    if mount.read_only {
        // The copy lacks what Git ignores, such as a file that is sent by itself.
        let sent = record.options.mounts.iter().filter_map(|inner| {
            let MountSource::Bind(source) = &inner.source else { return None };
            let below = inner.target.strip_prefix(&mount.target).ok()?;
            source.starts_with(&record.layers_dir).then(|| (part.join(below), source.is_dir()))
        });
        return Vec::from_iter(sent).iter().try_for_each(|(path, is_directory)| match is_directory {
            true => subpath::create(volume, path),
            false => subpath::create_file(volume, path),
        });
    }
    subpath::hand_over(volume, part, &root, &mount.target, user_of(record, dir)?)
}

/// The uid and the gid of the container's first process.
fn user_of(record: &Record, dir: &Dir) -> io::Result<(u32, u32)> {
    let root = dir.at("rootfs");
    let (passwd, group) = (rootfs::read_small(&root, "/etc/passwd")?, rootfs::read_small(&root, "/etc/group")?);
    user::resolve(&record.user, &passwd, &group).map(|it| (it.uid, it.gid)).map_err(io::Error::other)
}

/// The volumes whose data may be on another machine.
pub(crate) fn remote(record: &Record) -> Vec<String> {
    let is_remote = |name: &str| {
        let about = volumes::about(&record.volumes_dir, name);
        about.is_ok_and(|about| about.backing.is_some_and(|backing| !backing.is_of_one_host()))
    };
    volumes(record).into_iter().filter(|name| is_remote(name)).collect()
}

/// The named volumes.
pub(crate) fn volumes(record: &Record) -> Vec<String> {
    let volume = |mount: &Mount| match &mount.source {
        MountSource::Volume(name) => Some(name.clone()),
        MountSource::Bind(_) | MountSource::Tmpfs {} | MountSource::Socket(_) => None,
    };
    record.options.mounts.iter().filter_map(volume).collect()
}

/// Creates the volumes that the image declares, unless they exist.
pub(crate) fn make_image_volumes(record: &Record, dir: &Dir) -> Result<(), Error> {
    for (name, _) in record.own_volumes() {
        volumes::make_directory(&dir.volumes(), &name)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Options;
    use shoal_common::service::{ContainerSpec, Resources};

    fn checked(source: MountSource, target: &str) -> Result<(), Error> {
        let mounts = vec![Mount::new(source, target)];
        let config = ContainerConfig {
            id: "c".into(),
            spec: ContainerSpec::default(),
            resources: Resources::default(),
            labels: Default::default(),
            netns: "/n".into(),
            hostname: "h".into(),
            hosts: vec![],
            resolv_conf: String::new(),
            options: Options { mounts, ..Options::default() },
        };
        check(&config, Path::new("/no/volumes"))
    }

    #[test]
    fn invalid_mounts_are_refused() {
        for target in ["data", "/", "/a/../b", ""] {
            assert!(matches!(checked(MountSource::Tmpfs {}, target), Err(Error::MountTarget(_))), "{target}");
        }
        let missing = checked(MountSource::Bind("/no/such/path".into()), "/data").unwrap_err();
        assert!(missing.to_string().contains("/no/such/path"), "{missing}");
        assert!(checked(MountSource::Bind("relative".into()), "/data").is_err());
        assert!(matches!(checked(MountSource::Volume("../x".into()), "/data"), Err(Error::VolumeName(_))));
        checked(MountSource::Bind("/etc".into()), "/data").unwrap();
    }
}
