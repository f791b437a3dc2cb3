//! Converts the mounts of a container.

use crate::pb;
use shoal_common::{
    Invalid,
    service::{Backing, BindOptions, ContainerSpec, Mount, MountSource, TmpfsOptions, VolumeOptions},
};
use std::collections::BTreeSet;

use super::field::{Inside, each, labels, parsed, without_nul};

pub(super) fn mounts(mounts: Vec<pb::Mount>) -> Result<Vec<Mount>, Invalid> {
    let mut targets = BTreeSet::new();
    let found: Vec<Mount> = each("mounts", mounts, |field, m| Mount::try_from(m).inside(field))?;
    match found.iter().find(|m| !targets.insert(m.target.as_str())) {
        Some(twice) => Err(Invalid::because("mounts.target", &twice.target, "this target is given twice")),
        None => Ok(found),
    }
}

fn absolute(field: &str, path: &str) -> Result<String, Invalid> {
    without_nul(field, path)?;
    if path.starts_with('/') { Ok(path.to_owned()) } else { Err(Invalid::new(field, path, "an absolute path")) }
}

impl TryFrom<pb::Mount> for Mount {
    type Error = Invalid;

    fn try_from(m: pb::Mount) -> Result<Self, Invalid> {
        let source = match m.r#type.as_str() {
            "bind" => MountSource::Bind(absolute("source", &m.source)?),
            "volume" if !m.anonymous && ContainerSpec::is_template(&m.source) => {
                without_nul("source", &m.source)?;
                MountSource::Template(m.source)
            }
            "volume" => {
                let name = parsed("source", &m.source)?;
                if m.anonymous { MountSource::Anonymous(name) } else { MountSource::Volume(name) }
            }
            "tmpfs" => MountSource::Tmpfs,
            "sent" => MountSource::Sent(m.source),
            other => return Err(Invalid::new("type", other, "bind, volume or tmpfs")),
        };
        for (key, value) in &m.volume_options {
            without_nul(format!("volume-opt.{key}"), value)?;
        }
        without_nul("volume-subpath", &m.subpath)?;
        Ok(Self {
            source,
            target: absolute("target", &m.target)?,
            read_only: m.read_only,
            bind: BindOptions {
                propagation: m.propagation.parse()?,
                create_source: m.create_source,
                not_recursive: m.not_recursive,
                data: (!m.bind_data.is_empty()).then(|| m.bind_data.parse()).transpose()?,
            },
            volume: VolumeOptions {
                backing: Backing::of_options(&m.volume_options)?,
                labels: labels("volume-label", m.volume_labels)?,
                no_copy: m.no_copy,
                subpath: m.subpath,
                anywhere: m.anywhere,
            },
            tmpfs: TmpfsOptions {
                size_bytes: Some(m.tmpfs_size_bytes).filter(|n| *n > 0),
                mode: m.tmpfs_mode,
                exec: m.tmpfs_exec,
                uid: m.tmpfs_uid,
                gid: m.tmpfs_gid,
            },
        })
    }
}

impl From<Mount> for pb::Mount {
    fn from(m: Mount) -> Self {
        let anonymous = matches!(m.source, MountSource::Anonymous(_));
        let (r#type, source) = match m.source {
            MountSource::Bind(path) => ("bind", path),
            MountSource::Template(name) => ("volume", name),
            MountSource::Volume(name) | MountSource::Anonymous(name) => ("volume", name.into()),
            MountSource::Tmpfs => ("tmpfs", String::new()),
            MountSource::Sent(upload) => ("sent", upload),
        };
        let propagation = m.bind.propagation;
        Self {
            r#type: r#type.to_owned(),
            source,
            target: m.target,
            read_only: m.read_only,
            anonymous,
            propagation: if propagation == Default::default() { String::new() } else { propagation.to_string() },
            create_source: m.bind.create_source,
            not_recursive: m.bind.not_recursive,
            bind_data: super::field::text(m.bind.data),
            volume_options: m.volume.backing.map(|backing| backing.options()).unwrap_or_default(),
            volume_labels: m.volume.labels,
            no_copy: m.volume.no_copy,
            subpath: m.volume.subpath,
            anywhere: m.volume.anywhere,
            tmpfs_size_bytes: m.tmpfs.size_bytes.unwrap_or(0),
            tmpfs_mode: m.tmpfs.mode,
            tmpfs_exec: m.tmpfs.exec,
            tmpfs_uid: m.tmpfs.uid,
            tmpfs_gid: m.tmpfs.gid,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_reads_back_as_it_was_written() {
        let map = |pairs: &[(&str, &str)]| pairs.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect();
        let volume = pb::Mount {
            r#type: "volume".into(),
            source: "Data.1".into(),
            target: "/data".into(),
            read_only: true,
            volume_options: map(&[("type", "nfs"), ("device", ":/x"), ("o", "addr=192.0.2.1,rw")]),
            volume_labels: map(&[("a", "b")]),
            no_copy: true,
            subpath: "a/b".into(),
            anywhere: true,
            ..Default::default()
        };
        let bind = pb::Mount {
            r#type: "bind".into(),
            source: "/srv".into(),
            target: "/data".into(),
            propagation: "rprivate".into(),
            create_source: true,
            not_recursive: true,
            ..Default::default()
        };
        let tmpfs = pb::Mount {
            r#type: "tmpfs".into(),
            target: "/data".into(),
            tmpfs_size_bytes: 1 << 20,
            tmpfs_mode: Some(0o700),
            tmpfs_exec: true,
            tmpfs_uid: Some(7),
            tmpfs_gid: Some(8),
            ..Default::default()
        };
        for mount in [volume, bind, tmpfs] {
            let read = Mount::try_from(mount.clone()).unwrap();
            assert_eq!(pb::Mount::from(read), mount);
        }
        let wrong = pb::Mount { r#type: "bind".into(), source: "srv".into(), ..Default::default() };
        assert_eq!(mounts(vec![wrong]).unwrap_err().field, "mounts[0].source");
    }
}
