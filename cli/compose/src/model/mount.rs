//! The mounts, secrets and configs in a service's containers.

use std::collections::BTreeMap;

use shoal_common::{Invalid, directory::DataKind, file::OnChange};

use crate::{
    Spanned,
    diagnostic::Report,
    model::Bytes,
    read::{Read, keys, text, words},
    tree::{Node, Value},
};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mount {
    pub target: Spanned<String>,
    pub read_only: bool,
    pub source: MountSource,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MountSource {
    Bind {
        path: Spanned<String>,
        options: BindOptions,
    },
    /// Without a name, the volume belongs to one container.
    Volume {
        name: Option<Spanned<String>>,
        options: VolumeOptions,
    },
    Tmpfs(TmpfsOptions),
}

keys! {
    pub struct Snapshots {
        pub every: Option<std::time::Duration>,
        pub keep: Option<std::time::Duration>,
        pub before: Option<String>,
        pub recover_after: Option<std::time::Duration> as "recover-after",
    }

    pub struct BindOptions {
        pub create_host_path: Option<bool>,
        pub propagation: Option<Spanned<String>>,
        pub recursive: Option<Spanned<String>>,
        /// What the path holds. The default is what each host finds there.
        pub data: Option<DataKind> as "x-shoal-data",
        /// Which files of a relative path `shoal up` sends, and whether they replace the edits of tasks.
        pub send: Option<SentPart> as "x-shoal-send",
    }

    pub struct VolumeOptions {
        /// Whether a new volume stays empty, instead of getting the image's files.
        pub nocopy: bool,
        pub subpath: Option<Spanned<String>>,
        pub labels: BTreeMap<String, String>,
    }

    pub struct TmpfsOptions {
        pub size: Option<Spanned<Bytes>>,
        pub mode: Option<FileMode>,
        pub exec: bool as "x-shoal-exec",
        pub uid: Option<u32> as "x-shoal-uid",
        pub gid: Option<u32> as "x-shoal-gid",
    }

    /// A mount as the file writes it, with one set of options for each type.
    struct MountKeys {
        kind: MountKind as "type",
        source: Option<Spanned<String>>,
        target: Spanned<String>,
        read_only: bool,
        bind: BindOptions,
        volume: VolumeOptions,
        tmpfs: TmpfsOptions,
    }

    /// A secret or config of a service.
    pub struct Grant {
        pub source: Spanned<String>,
        /// The file's path in the container. A relative path starts at `/run/secrets` for a secret, and at `/` for a
        /// config. The default is the source's name.
        pub target: Option<Spanned<String>>,
        pub uid: Option<u32>,
        pub gid: Option<u32>,
        pub mode: Option<FileMode>,
        /// What happens to running containers when the file gets a new version.
        pub on_change: Option<Spanned<OnChange>> as "x-shoal-on-change",
    }
}

crate::read::parsed!(DataKind, None);
crate::read::parsed!(OnChange, None);

words! {
    pub enum SentPart { All = "all", Tracked = "tracked", Nothing = "none", }
    pub enum MountKind { Volume = "volume", Bind = "bind", Tmpfs = "tmpfs", }
}

impl Read for Mount {
    fn read(node: Node, key: &str, report: &mut Report) -> Option<Self> {
        let at = node.at.clone();
        let MountKeys { kind, source, target, read_only, bind, volume, tmpfs } = Read::read(node, key, report)?;
        let foreign = [
            (MountKind::Bind, BindOptions::absent(&at).as_ref() != Some(&bind), "bind"),
            (MountKind::Volume, VolumeOptions::absent(&at).as_ref() != Some(&volume), "volume"),
            (MountKind::Tmpfs, TmpfsOptions::absent(&at).as_ref() != Some(&tmpfs), "tmpfs"),
        ];
        if let Some((_, _, name)) = foreign.iter().find(|(owner, is_set, _)| *owner != kind && *is_set) {
            report.error(&at, format!("the options of `{name}` belong to another type of mount"), "remove them");
            return None;
        }
        let source = match (kind, source) {
            (MountKind::Bind, Some(path)) => MountSource::Bind { path, options: bind },
            (MountKind::Volume, name) => MountSource::Volume { name, options: volume },
            (MountKind::Tmpfs, None) => MountSource::Tmpfs(tmpfs),
            (MountKind::Bind, None) => {
                report.error(&at, "this bind mount has no source", "add the path of a directory or file");
                return None;
            }
            (MountKind::Tmpfs, Some(source)) => {
                report.error(&source.at, "a tmpfs has no source", "remove it");
                return None;
            }
        };
        Some(Self { target, read_only, source })
    }
}

/// Permissions, such as 0o440.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileMode(pub u32);

impl Read for FileMode {
    fn read(node: Node, key: &str, report: &mut Report) -> Option<Self> {
        let text = text(&node, key, report)?;
        let is_octal = text.starts_with('0') || !matches!(node.value, Value::Text { plain: true, .. });
        let parsed = match text.strip_prefix("0o") {
            Some(digits) => u32::from_str_radix(digits, 8),
            None => u32::from_str_radix(text, if is_octal { 8 } else { 10 }),
        };
        let Some(mode) = parsed.ok().filter(|mode| *mode <= 0o7777) else {
            report.invalid(&node.at, Invalid::new(key, text, "permissions in octal, such as 0440"));
            return None;
        };
        // `docker stack config` writes modes as decimal numbers, but people who write 444 mean 0444.
        if !is_octal && u32::from_str_radix(text, 8).is_ok() {
            let advice = format!("for octal permissions, write 0{text}");
            report.note(&node.at, format!("{key} {text} is a decimal number, which is 0{mode:o} in octal"), advice);
        }
        Some(Self(mode))
    }
}
