//! Docker's four ways to ask for a mount: `Binds`, `Mounts`, `Tmpfs` and `Volumes`.

use shoal_common::Invalid;
use shoal_json::Object;
use shoal_proto::pb;
use std::path::Path;

use crate::{
    container::client_config::ClientConfig,
    mount::parse::{bind, new, tmpfs},
};

pub(super) fn read(config: &Object, host: &Object, sent: &mut ClientConfig) -> Result<Vec<pb::Mount>, Invalid> {
    sent.binds = host.get("Binds")?;
    sent.tmpfs = host.get("Tmpfs")?;
    sent.volumes_from = host.get("VolumesFrom")?;
    sent.volumes = config.set("Volumes")?;
    host.one_of("VolumeDriver", &["local"])?;
    let mut all = host.each("Mounts", mount)?;
    sent.mounts = all.iter().map(|mount| mount.target.clone()).collect();
    for text in &sent.binds {
        all.push(bind(text)?);
    }
    for (target, options) in &sent.tmpfs {
        all.push(tmpfs(target, options)?);
    }
    add_anonymous(&mut all, &sent.volumes);
    Ok(all)
}

/// Adds a new volume for each of these paths that has no mount.
pub(super) fn add_anonymous(mounts: &mut Vec<pb::Mount>, targets: &[String]) {
    for target in targets {
        if !is_mounted(mounts, target) {
            mounts.push(new("volume", String::new(), Path::new("/").join(target).display().to_string()));
        }
    }
}

/// Adds the volumes and binds of another container to `own`. They replace only anonymous volumes at the same path.
pub(super) fn share(
    own: &mut Vec<pb::Mount>,
    other: pb::RunSpec,
    image: &pb::InspectImageReply,
    read_only: bool,
) -> Result<(), Invalid> {
    for mount in other.container.into_iter().flat_map(|other| other.mounts).filter(|mount| mount.r#type != "tmpfs") {
        own.retain(|own| !(own.anonymous && own.target == mount.target));
        if !is_mounted(own, &mount.target) {
            // The shared mount is not anonymous, or removing this container would remove the other one's volume.
            own.push(pb::Mount { anonymous: false, read_only: read_only || mount.read_only, ..mount });
        }
    }
    // A volume that only the image declares cannot be shared. Refuse it, or a backup of that path would be empty.
    match image.volumes.iter().find(|path| !is_mounted(own, path)) {
        Some(path) => {
            let reason = format!("its volume at {path} is declared only by its image, and cannot be shared");
            Err(Invalid::because("HostConfig.VolumesFrom", other.name, reason))
        }
        None => Ok(()),
    }
}

fn is_mounted(mounts: &[pb::Mount], path: &str) -> bool {
    mounts.iter().any(|mount| Path::new(&mount.target) == Path::new("/").join(path))
}

fn mount(fields: &Object) -> Result<pb::Mount, Invalid> {
    let kind = fields.one_of("Type", &["bind", "volume", "tmpfs"])?;
    let plain = new(&kind, fields.get("Source")?, fields.get("Target")?);
    let (bind, tmpfs) = (fields.object("BindOptions")?, fields.object("TmpfsOptions")?);
    let volume = fields.object("VolumeOptions")?;
    let driver = volume.object("DriverConfig")?;
    driver.one_of("Name", &["local"])?;
    // This field has an effect only on macOS.
    fields.ignore(&["Consistency"]);
    Ok(pb::Mount {
        read_only: fields.get("ReadOnly")?,
        propagation: bind.text("Propagation")?.unwrap_or_else(|| plain.propagation.clone()),
        create_source: bind.get("CreateMountpoint")?,
        not_recursive: bind.get("NonRecursive")?,
        volume_options: driver.get("Options")?,
        volume_labels: volume.get("Labels")?,
        no_copy: volume.get("NoCopy")?,
        subpath: volume.get("Subpath")?,
        tmpfs_size_bytes: tmpfs.get("SizeBytes")?,
        tmpfs_mode: Some(tmpfs.get("Mode")?).filter(|mode| *mode != 0),
        ..plain
    })
}
