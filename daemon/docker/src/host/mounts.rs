//! Docker's four ways to ask for a mount: `Binds`, `Mounts`, `Tmpfs` and `Volumes`.

use shoal_common::{Invalid, parse};
use shoal_proto::pb;
use std::{collections::BTreeMap, path::Path};

use super::{fields::Fields, sent::Sent};

/// Where a host mounts the namespaces and volumes of other containers.
const BUSY_PATHS: [&str; 3] = ["/run/shoal", "/var/run/shoal", "/var/lib/shoal"];

pub(super) fn read(config: &mut Fields, host: &mut Fields, sent: &mut Sent) -> Result<Vec<pb::Mount>, Invalid> {
    sent.binds = host.take("Binds")?;
    sent.tmpfs = host.take("Tmpfs")?;
    sent.volumes_from = host.take("VolumesFrom")?;
    sent.volumes = config.keys("Volumes")?;
    host.one_of("VolumeDriver", &["local"])?;
    let mut all = host.list("Mounts")?.into_iter().map(mount).collect::<Result<Vec<_>, _>>()?;
    sent.mounts = all.iter().map(|mount| mount.target.clone()).collect();
    for text in &sent.binds {
        all.push(bind(text)?);
    }
    for (target, options) in &sent.tmpfs {
        all.push(tmpfs(target, options)?);
    }
    for target in &sent.volumes {
        if !is_mounted(&all, target) {
            all.push(new("volume", String::new(), target.clone()));
        }
    }
    Ok(all)
}

/// Adds the volumes and binds of another container, where `own` has nothing but an anonymous volume.
pub(super) fn share(
    own: &mut Vec<pb::Mount>,
    other: pb::RunSpec,
    image: &pb::InspectImageReply,
    read_only: bool,
) -> Result<(), Invalid> {
    for mount in other.container.into_iter().flat_map(|other| other.mounts).filter(|mount| mount.r#type != "tmpfs") {
        own.retain(|own| !(own.anonymous && own.target == mount.target));
        if !is_mounted(own, &mount.target) {
            // An anonymous volume is removed with the container that it was created for.
            own.push(pb::Mount { anonymous: false, read_only: read_only || mount.read_only, ..mount });
        }
    }
    // A backup of such a path would be empty.
    match image.volumes.iter().find(|path| !is_mounted(own, path)) {
        Some(path) => {
            let expected = format!("its volume at {path} is declared only by its image, and cannot be shared");
            Err(Invalid::new("HostConfig.VolumesFrom", other.name, expected))
        }
        None => Ok(()),
    }
}

fn is_mounted(mounts: &[pb::Mount], path: &str) -> bool {
    mounts.iter().any(|mount| Path::new(&mount.target) == Path::new("/").join(path))
}

fn new(kind: &str, source: String, target: String) -> pb::Mount {
    // Docker's default, except where a private copy would keep the mounts of other containers busy.
    let is_private = kind == "bind" && !BUSY_PATHS.iter().any(|busy| Path::new(busy).starts_with(&source));
    pb::Mount {
        r#type: kind.to_owned(),
        anonymous: kind == "volume" && source.is_empty(),
        propagation: if is_private { "rprivate" } else { "" }.to_owned(),
        source,
        target,
        ..Default::default()
    }
}

/// `[SOURCE:]TARGET[:OPTION,…]`
pub fn bind(text: &str) -> Result<pb::Mount, Invalid> {
    let bad =
        || Invalid::new("HostConfig.Binds", text, "SOURCE:TARGET[:OPTION,…], with ro, rw, nocopy or a propagation");
    let (source, target, options) = match text.split(':').collect::<Vec<_>>()[..] {
        [target] => ("", target, ""),
        [source, target] if !source.is_empty() => (source, target, ""),
        [source, target, options] if !source.is_empty() => (source, target, options),
        _ => return Err(bad()),
    };
    let is_path = source.starts_with('/');
    let mut mount = new(if is_path { "bind" } else { "volume" }, source.to_owned(), target.to_owned());
    mount.create_source = is_path;
    for option in options.split(',') {
        match option {
            // Labels of SELinux, and the consistency of files on other systems than Linux.
            "" | "rw" | "z" | "Z" | "consistent" | "cached" | "delegated" => {}
            "ro" => mount.read_only = true,
            "nocopy" => mount.no_copy = true,
            "private" | "rprivate" | "slave" | "rslave" | "shared" | "rshared" => mount.propagation = option.to_owned(),
            _ => return Err(bad()),
        }
    }
    Ok(mount)
}

/// `options` are those of mount(8).
pub fn tmpfs(target: &str, options: &str) -> Result<pb::Mount, Invalid> {
    let mut mount = new("tmpfs", String::new(), target.to_owned());
    for option in options.split(',') {
        let bad = || Invalid::new("HostConfig.Tmpfs", option, "size=64m, mode=1770, uid=…, gid=…, exec or ro");
        match option.split_once('=').unwrap_or((option, "")) {
            ("" | "rw" | "nosuid" | "nodev" | "noexec", "") => {}
            ("ro", "") => mount.read_only = true,
            ("exec", "") => mount.tmpfs_exec = true,
            ("size", size) => mount.tmpfs_size_bytes = parse::bytes(size).map_err(|_| bad())?,
            ("mode", mode) => mount.tmpfs_mode = Some(u32::from_str_radix(mode, 8).map_err(|_| bad())?),
            ("uid", uid) => mount.tmpfs_uid = Some(uid.parse().map_err(|_| bad())?),
            ("gid", gid) => mount.tmpfs_gid = Some(gid.parse().map_err(|_| bad())?),
            _ => return Err(bad()),
        }
    }
    Ok(mount)
}

fn mount(mut fields: Fields) -> Result<pb::Mount, Invalid> {
    let kind = fields.one_of("Type", &["bind", "volume", "tmpfs"])?;
    let plain = new(&kind, fields.take("Source")?, fields.take("Target")?);
    let (mut bind, mut tmpfs) = (fields.object("BindOptions")?, fields.object("TmpfsOptions")?);
    let mut volume = fields.object("VolumeOptions")?;
    let mut driver = volume.object("DriverConfig")?;
    driver.one_of("Name", &["local"])?;
    let mount = pb::Mount {
        read_only: fields.take("ReadOnly")?,
        propagation: bind.text("Propagation")?.unwrap_or_else(|| plain.propagation.clone()),
        create_source: bind.take("CreateMountpoint")?,
        not_recursive: bind.take("NonRecursive")?,
        volume_options: driver.take::<BTreeMap<_, _>>("Options")?,
        volume_labels: volume.take("Labels")?,
        no_copy: volume.take("NoCopy")?,
        subpath: volume.take("Subpath")?,
        tmpfs_size_bytes: tmpfs.take("SizeBytes")?,
        tmpfs_mode: Some(tmpfs.take("Mode")?).filter(|mode| *mode != 0),
        ..plain
    };
    // For other systems than Linux.
    fields.ignore(&["Consistency"]);
    [bind, tmpfs, driver, volume, fields].into_iter().try_for_each(Fields::finish).map(|()| mount)
}
