//! Docker's four ways to ask for a mount: `Binds`, `Mounts`, `Tmpfs` and `Volumes`.

use shoal_common::Invalid;
use shoal_proto::pb;
use std::{collections::BTreeMap, path::Path};

use super::fields::Fields;
use crate::{
    container::client_config::ClientConfig,
    mount::parse::{bind, new, tmpfs},
};

pub(super) fn read(config: &mut Fields, host: &mut Fields, sent: &mut ClientConfig) -> Result<Vec<pb::Mount>, Invalid> {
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
