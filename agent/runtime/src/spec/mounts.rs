//! What is mounted into a container besides its image. The daemon checks the mounts; the supervisor mounts them.

use rustix::{
    fs::OFlags,
    mount::{MountPropagationFlags, mount_bind_recursive, mount_change},
};
use serde_json::{Value, json};
use shoal_common::{
    service::{Propagation, TmpfsOptions},
    setting::CREATE_SUBPATH,
};
use std::{
    collections::BTreeMap,
    fs, io,
    os::fd::AsRawFd as _,
    path::{Component, Path, PathBuf},
};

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
    socket,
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
    let mut attached = BTreeMap::new();
    for (n, mount) in record.options.mounts.iter().enumerate() {
        let name = match &mount.source {
            MountSource::Volume(name) => name,
            MountSource::Bind(path) => {
                if mount.bind.propagation == Propagation::Private {
                    mount_private(path, &part(dir, n)).map_err(os("mount a path of the host"))?;
                }
                continue;
            }
            MountSource::Tmpfs {} | MountSource::Socket(_) => continue,
        };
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
            sent::merge(&volumes_dir.join(name), Path::new(part), files)
                .map_err(os("copy sent files into a volume"))?;
        }
        if !part.is_empty() {
            mount_part(&volumes_dir.join(name), part, &self::part(dir, n)).map_err(os("mount a part of a volume"))?;
        }
    }
    let own = dir.volumes();
    for (name, target) in record.own_volumes() {
        volumes::fill(&own, &name, &dir.at("rootfs"), target, false).map_err(filling())?;
    }
    Ok(())
}

/// The staging directory of the n-th mount. Only subpaths of volumes, and host paths with private propagation, need one.
fn part(dir: &Dir, n: usize) -> PathBuf {
    dir.at("parts").join(n.to_string())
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
        return Ok(());
    }
    let (passwd, group) = (rootfs::read_small(&root, "/etc/passwd")?, rootfs::read_small(&root, "/etc/group")?);
    let user = user::resolve(&record.user, &passwd, &group).map_err(io::Error::other)?;
    subpath::hand_over(volume, part, &root, &mount.target, (user.uid, user.gid))
}

/// Mounts a subpath of a volume. The container can write to the volume, and its symbolic links must not lead to other
/// files of the host. So the subpath is mounted from a descriptor, and no other process looks it up again.
fn mount_part(volume: &Path, subpath: &str, at: &Path) -> io::Result<()> {
    let found = rootfs::open_inside(volume, Path::new(subpath), OFlags::PATH)?;
    mount_beside(Path::new(&format!("/proc/self/fd/{}", found.as_raw_fd())), at)
}

/// Bind-mounts a path with private propagation. libcontainer leaves the propagation of a bind mount unchanged, and the
/// supervisor's mounts receive the host's mount events.
fn mount_private(path: &Path, at: &Path) -> io::Result<()> {
    mount_beside(path, at)?;
    Ok(mount_change(at, MountPropagationFlags::PRIVATE | MountPropagationFlags::REC)?)
}

fn mount_beside(path: &Path, at: &Path) -> io::Result<()> {
    fs::create_dir_all(at.parent().unwrap_or(at))?;
    if fs::metadata(path)?.is_dir() {
        fs::create_dir_all(at)?
    } else {
        drop(fs::File::create(at)?)
    }
    Ok(mount_bind_recursive(path, at)?)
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

/// The mounts in the format of the OCI specification. Outer ones come first, so that none hides another.
pub(crate) fn specified(record: &Record, dir: &Dir) -> Vec<Value> {
    let privileged = record.options.privileged;
    let volumes = record.own_volumes().map(|(name, target)| {
        let source = dir.volumes().join(&name);
        (target, one(&Mount::new(MountSource::Volume(name), target), source, privileged))
    });
    let users = record.options.mounts.iter().enumerate().map(|(n, mount)| {
        let source = match &mount.source {
            MountSource::Volume(_) if !mount.volume.subpath.is_empty() => part(dir, n),
            MountSource::Volume(name) => record.volumes_dir.join(name),
            MountSource::Bind(_) if mount.bind.propagation == Propagation::Private => part(dir, n),
            MountSource::Bind(path) => path.clone(),
            MountSource::Tmpfs {} => "tmpfs".into(),
            MountSource::Socket(_) => socket::paths(record)[0].clone(),
        };
        (&mount.target, one(mount, source, privileged))
    });
    let mut mounts: Vec<(&PathBuf, Value)> = volumes.chain(users).collect();
    mounts.sort_by_key(|(target, _)| target.components().count());
    mounts.into_iter().map(|(_, mount)| mount).collect()
}

fn one(mount: &Mount, source: PathBuf, privileged: bool) -> Value {
    let (kind, mut options) = match &mount.source {
        MountSource::Bind(_) => {
            let scope = if mount.bind.not_recursive { "bind" } else { "rbind" };
            // A bind mount gets no `nodev`, because the user may mount a device.
            ("bind", vec![scope.to_owned()])
        }
        MountSource::Volume(_) => {
            let mut options = vec!["rbind".to_owned()];
            // The container could create a device node here, so this gets `nodev` like the root file system.
            options.extend((!privileged).then(|| "nodev".to_owned()));
            ("bind", options)
        }
        MountSource::Socket(_) => ("bind", vec!["bind".to_owned()]),
        MountSource::Tmpfs {} => ("tmpfs", in_memory(&mount.tmpfs)),
    };
    if mount.read_only {
        options.push("ro".to_owned());
        if kind == "bind" {
            // Mounts below the source must be read-only too.
            options.push("rro".to_owned());
        }
    }
    json!({ "destination": mount.target, "type": kind, "source": source, "options": options })
}

fn in_memory(tmpfs: &TmpfsOptions) -> Vec<String> {
    let mut options = vec!["nosuid".to_owned(), "nodev".to_owned(), format!("mode={:o}", tmpfs.mode.unwrap_or(0o1777))];
    options.extend((!tmpfs.exec).then(|| "noexec".to_owned()));
    options.extend(tmpfs.size_bytes.map(|bytes| format!("size={bytes}")));
    options.extend(tmpfs.uid.map(|uid| format!("uid={uid}")));
    options.extend(tmpfs.gid.map(|gid| format!("gid={gid}")));
    options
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
