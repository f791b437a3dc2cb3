//! What is mounted into a container besides its image.

use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt, str::FromStr};

use crate::{
    Invalid,
    directory::{self, DataKind},
    name::Labels,
    setting::SENT_FILES,
    upload::SENT_ENTRY,
};

/// A directory or a file that does not come from the image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Mount {
    pub source: MountSource,
    /// The absolute path in the container.
    pub target: String,
    pub read_only: bool,
    /// Applies only to [`MountSource::Bind`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub bind: BindOptions,
    /// Applies only to volumes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub volume: VolumeOptions,
    /// Applies only to [`MountSource::Tmpfs`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub tmpfs: TmpfsOptions,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MountSource {
    /// A path of the host.
    Bind(String),
    /// A named volume of the host, created when first used.
    Volume(VolumeName),
    /// A named volume whose name the host of each task fills in, such as `data-{{.Task.Slot}}`.
    Template(String),
    Tmpfs,
    /// A volume that the user has not named. It is removed with its container.
    Anonymous(VolumeName),
    /// A file or directory that a client has sent to the managers, by the reference of that upload. It is read-only.
    Sent(String),
}

impl MountSource {
    /// A volume by its name, which may be a template.
    pub fn volume(name: &str) -> Result<Self, Invalid> {
        match name.contains(super::TEMPLATE_MARK) {
            true => Ok(Self::Template(name.to_owned())),
            false => name.parse().map(Self::Volume),
        }
    }

    /// An anonymous volume of a service. Each task has its own, so the name does not matter.
    pub fn of_each_task() -> Self {
        Self::Anonymous(VolumeName("volume".to_owned()))
    }

    /// Turns an anonymous volume into a named one, which stays when its container is removed.
    pub fn name_it(&mut self) {
        if let Self::Anonymous(name) = self {
            *self = Self::Volume(name.clone());
        }
    }
}

/// The name of a volume, as in Docker. On its host, it is also the name of a directory.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct VolumeName(String);

impl VolumeName {
    /// The kernel allows 255 bytes (`NAME_MAX`), and the host also writes files whose names add a suffix to this one.
    pub(crate) const MAX_BYTES: usize = 200;

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for VolumeName {
    type Err = Invalid;

    fn from_str(s: &str) -> Result<Self, Invalid> {
        let fits = (1..=Self::MAX_BYTES).contains(&s.len())
            && s.starts_with(|c: char| c.is_ascii_alphanumeric())
            && s.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.'));
        let expected = "a volume's name: 1 to 200 of a-z, A-Z, 0-9, '-', '_' and '.', beginning with a letter or digit";
        if fits { Ok(Self(s.to_owned())) } else { Err(Invalid::new("volume", s, expected)) }
    }
}

impl TryFrom<String> for VolumeName {
    type Error = Invalid;
    fn try_from(s: String) -> Result<Self, Invalid> {
        s.parse()
    }
}

impl From<VolumeName> for String {
    fn from(name: VolumeName) -> Self {
        name.0
    }
}

impl fmt::Display for VolumeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl fmt::Debug for VolumeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BindOptions {
    pub propagation: Propagation,
    /// Creates a directory if there is nothing at the path.
    pub create_source: bool,
    /// Leaves out the file systems that the host has mounted below the path.
    pub not_recursive: bool,
    /// What the path holds. `None`: each host finds that out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data: Option<DataKind>,
}

/// Whether the container sees what the host mounts or unmounts later, mount_namespaces(7). A container's own mounts
/// never reach its host.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Propagation {
    #[default]
    Slave,
    Private,
}

impl FromStr for Propagation {
    type Err = Invalid;
    fn from_str(s: &str) -> Result<Self, Invalid> {
        match s {
            "" | "rslave" | "slave" => Ok(Self::Slave),
            "rprivate" | "private" => Ok(Self::Private),
            _ => {
                let expected = "rslave or rprivate, because a container's mounts never propagate to its host";
                Err(Invalid::new("bind-propagation", s, expected))
            }
        }
    }
}

impl fmt::Display for Propagation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Slave => "rslave",
            Self::Private => "rprivate",
        })
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct VolumeOptions {
    /// The file system behind the volume. `None`: a directory of the host, or whatever backs an existing volume of this
    /// name.
    pub backing: Option<Backing>,
    /// The labels that the volume gets when it is created.
    pub labels: Labels,
    /// A new volume stays empty. Otherwise, it gets the image's files at the target.
    pub no_copy: bool,
    /// Mounts this directory or file of the volume, which must exist. Relative; empty: the whole volume.
    pub subpath: String,
    /// A task may start on a host without the volume, although another host has it.
    pub anywhere: bool,
}

/// The file system behind a volume that is not a plain directory of its host, given as the arguments of mount(8).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Backing {
    /// `nfs`, `cifs`, `tmpfs`, `ext4`; or `none` for a path of the host.
    pub kind: String,
    pub device: String,
    /// The mount options, separated by commas. They may contain a password.
    pub options: String,
}

/// The volumes of a host, each with its file system, or `None` for a plain directory. Mount options are left out,
/// because they may contain a password.
pub type HostVolumes = BTreeMap<VolumeName, Option<Backing>>;

impl Backing {
    /// Parses the options of Docker's volume driver `local`. Returns `None` if there are none.
    pub fn of_options(options: &BTreeMap<String, String>) -> Result<Option<Self>, Invalid> {
        if let Some((key, value)) = options.iter().find(|(key, _)| !matches!(key.as_str(), "type" | "device" | "o")) {
            let expected = "type=…, device=… or o=…, as for mount(8)";
            return Err(Invalid::new("volume-opt", format!("{key}={value}"), expected));
        }
        if options.is_empty() {
            return Ok(None);
        }
        let given = |key: &str| options.get(key).cloned().unwrap_or_default();
        let required = |key: &str| match given(key) {
            value if value.is_empty() => {
                Err(Invalid::new("volume-opt", format!("{key}="), format!("a value for {key}, which mount(8) needs")))
            }
            value => Ok(value),
        };
        Ok(Some(Self { kind: required("type")?, device: required("device")?, options: given("o") }))
    }

    /// The inverse of [`Self::of_options`].
    pub fn options(&self) -> BTreeMap<String, String> {
        let all = [("type", &self.kind), ("device", &self.device), ("o", &self.options)];
        all.into_iter().filter(|(_, value)| !value.is_empty()).map(|(k, v)| (k.to_owned(), v.clone())).collect()
    }

    /// Whether the data is on one host only. False for a path of the host, which may be on a shared file system, and
    /// for a tmpfs, which keeps nothing.
    pub fn is_of_one_host(&self) -> bool {
        let shared = ["nfs", "nfs4", "cifs", "smb3", "ceph", "9p", "lustre", "afs", "gfs2", "ocfs2"];
        !self.is_path() && self.kind != "tmpfs" && !shared.contains(&self.kind.as_str())
    }

    /// Whether other hosts may reach the same data.
    pub fn may_be_shared(&self) -> bool {
        !self.is_of_one_host() && self.kind != "tmpfs"
    }

    /// Whether the volume stands for a path of the host.
    pub fn is_path(&self) -> bool {
        self.kind == "none" || self.options.split(',').any(|o| matches!(o, "bind" | "rbind"))
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TmpfsOptions {
    /// The size limit. `None`: half of the host's memory.
    pub size_bytes: Option<u64>,
    /// The permissions. `None`: 1777.
    pub mode: Option<u32>,
    /// Whether programs in the tmpfs can be executed.
    pub exec: bool,
    pub uid: Option<u32>,
    pub gid: Option<u32>,
}

impl Mount {
    pub fn new(source: MountSource, target: impl Into<String>) -> Self {
        let (bind, volume, tmpfs) = Default::default();
        Self { source, target: target.into(), read_only: false, bind, volume, tmpfs }
    }

    /// Checks what a user has requested.
    pub(super) fn check(&self) -> Result<(), Invalid> {
        let is_volume =
            matches!(self.source, MountSource::Volume(_) | MountSource::Template(_) | MountSource::Anonymous(_));
        for (option, fits, kind) in [
            ("bind", is_default(&self.bind) || matches!(self.source, MountSource::Bind(_)), "bind"),
            ("volume", is_default(&self.volume) || is_volume, "volume"),
            ("tmpfs", is_default(&self.tmpfs) || self.source == MountSource::Tmpfs, "tmpfs"),
        ] {
            if !fits {
                let expected = format!("no {option}-… options, which belong to type={kind}");
                return Err(Invalid::new("mount", &self.target, expected));
            }
        }
        let subpath = &self.volume.subpath;
        if subpath.starts_with('/') || subpath.split('/').any(|part| part == "..") {
            return Err(Invalid::new(
                "volume-subpath",
                subpath,
                "a path inside the volume, without a leading '/' and without '..'",
            ));
        }
        if let Some(upload) = self.sent()
            && upload.parse::<crate::Reference>()?.digest().is_none()
        {
            return Err(Invalid::new("source", upload, "the reference of an upload, with its digest"));
        }
        if self.merged_upload().is_some() && !self.is_of_copy() {
            let why = format!("{SENT_FILES} needs a named volume, and a subpath that begins with {SENT_ENTRY}");
            return Err(Invalid::because("mount", &self.target, why));
        }
        match (&self.source, self.tmpfs.mode) {
            (MountSource::Tmpfs, Some(mode)) if mode > 0o7777 => {
                Err(Invalid::new("tmpfs-mode", format!("{mode:o}"), "an octal mode such as 1770"))
            }
            (MountSource::Sent(_), _) if !self.read_only => {
                Err(Invalid::because("mount", &self.target, "files that were sent are read-only"))
            }
            _ => Ok(()),
        }
    }

    /// The upload whose files this mount shows: as they are, or merged into a volume.
    pub fn sent(&self) -> Option<&String> {
        if let MountSource::Sent(upload) = &self.source { Some(upload) } else { self.merged_upload() }
    }

    /// The upload that the host merges into this mount's volume ([`SENT_FILES`]).
    pub fn merged_upload(&self) -> Option<&String> {
        SENT_FILES.get(&self.volume.labels)
    }

    /// Whether the mount has the form of one of a writable copy of sent files. Such a volume has its files in a directory, so
    /// that containers do not see the host's record beside it.
    pub fn is_of_copy(&self) -> bool {
        matches!(self.source, MountSource::Volume(_)) && self.volume.subpath.split('/').next() == Some(SENT_ENTRY)
    }

    /// The name or template of the volume, if a replacement task must find its data again. That is true of a named
    /// volume that exists on one host only and lacks `volume-anywhere`.
    pub fn kept_source(&self) -> Option<&str> {
        match &self.source {
            MountSource::Volume(name) => Some(name.as_str()),
            MountSource::Template(name) => Some(name.as_str()),
            MountSource::Bind(_) | MountSource::Tmpfs | MountSource::Anonymous(_) | MountSource::Sent(_) => None,
        }
        .filter(|_| self.is_kept())
    }

    /// The [`Self::kept_source`] of a volume that snapshots include. One with a file system of its own is not among them.
    pub fn snapshot_source(&self) -> Option<&str> {
        self.kept_source().filter(|_| self.volume.backing.is_none())
    }

    fn is_kept(&self) -> bool {
        !self.volume.anywhere && self.volume.backing.as_ref().is_none_or(Backing::is_of_one_host)
    }

    /// The path of the host that this mount shows, which may be a template: the source of a bind mount, or the device
    /// of a volume that stands for a path.
    pub fn host_source(&self) -> Option<&str> {
        match &self.source {
            MountSource::Bind(path) => Some(path),
            MountSource::Volume(_) | MountSource::Template(_) | MountSource::Anonymous(_) => {
                self.volume.backing.as_ref().filter(|backing| backing.is_path()).map(|backing| backing.device.as_str())
            }
            MountSource::Tmpfs | MountSource::Sent(_) => None,
        }
    }

    /// The path that hosts check for this mount. For a template, it is the directory above the first variable part.
    pub fn checked_path(&self) -> Option<&str> {
        let source = self.host_source()?;
        let Some((fixed, _)) = source.split_once(super::TEMPLATE_MARK) else { return Some(source) };
        Some(fixed.rsplit_once('/').map(|(above, _)| above).filter(|above| !above.is_empty()).unwrap_or("/"))
    }

    /// The [`Self::host_source`], if a task may keep data there. Whether it does depends on the host.
    pub fn directory(&self) -> Option<&str> {
        let holds_data = |path: &&str| match self.bind.data {
            Some(kind) => kind != DataKind::None,
            None => !directory::is_of_system(path),
        };
        self.host_source().filter(|_| !self.read_only).filter(holds_data)
    }

    /// The source under which a slot claims this mount's data: see [`Self::kept_source`] and [`Self::directory`].
    pub fn claimed_source(&self) -> Option<&str> {
        let may_be_local = self.bind.data != Some(DataKind::Shared) && !self.volume.anywhere;
        self.kept_source().or_else(|| self.directory().filter(|_| may_be_local))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(text: &str) -> BTreeMap<String, String> {
        text.split(';').filter_map(|o| o.split_once('=')).map(|(k, v)| (k.to_owned(), v.to_owned())).collect()
    }

    #[test]
    fn a_volume_is_named_as_in_docker() {
        for good in ["data", "Data.1", "9", "a_b-c", &"x".repeat(200)] {
            assert!(good.parse::<VolumeName>().is_ok(), "{good}");
        }
        for bad in ["", ".aside", "-a", "a/b", "a b", "ä", &"x".repeat(201)] {
            assert!(bad.parse::<VolumeName>().is_err(), "{bad}");
        }
    }

    #[test]
    fn driver_options_are_those_of_mount() {
        let nfs = "type=nfs;device=:/data;o=addr=192.0.2.1,rw";
        let backing = Backing::of_options(&options(nfs)).unwrap().unwrap();
        assert_eq!((backing.options(), backing.options.as_str()), (options(nfs), "addr=192.0.2.1,rw"));
        assert_eq!(Backing::of_options(&options("")), Ok(None));
        for (text, part) in [("size=1g", "size=1g"), ("type=nfs", "device="), ("device=/x;o=bind", "type=")] {
            let error = Backing::of_options(&options(text)).unwrap_err();
            assert!(error.to_string().contains(part), "{text}: {error}");
        }
    }

    #[test]
    fn data_is_kept_where_only_one_host_has_it() {
        for (text, kept) in [
            ("", true),
            ("type=ext4;device=/dev/vdb", true),
            ("type=nfs;device=:/data;o=addr=192.0.2.1", false),
            ("type=cifs;device=//nas/data", false),
            ("type=none;device=/mnt/shared;o=bind", false),
            ("type=tmpfs;device=tmpfs", false),
        ] {
            let mut mount = Mount::new(MountSource::Volume("v".parse().unwrap()), "/v");
            mount.volume.backing = Backing::of_options(&options(text)).unwrap();
            assert_eq!(mount.kept_source().is_some(), kept, "{text}");
            mount.volume.anywhere = true;
            assert_eq!(mount.kept_source(), None);
        }
        assert_eq!(Mount::new(MountSource::Anonymous("v".parse().unwrap()), "/v").kept_source(), None);
    }

    #[test]
    fn options_belong_to_one_type_of_mount() {
        let volume = || Mount::new(MountSource::Volume("v".parse().unwrap()), "/v");
        let mut wrong = [volume(), volume(), Mount::new(MountSource::Tmpfs, "/t")];
        wrong[0].bind.create_source = true;
        wrong[1].volume.subpath = "a/../..".to_owned();
        wrong[2].volume.no_copy = true;
        for mount in wrong {
            assert!(mount.check().is_err(), "{mount:?}");
        }
        let mut fine = volume();
        fine.volume.subpath = "a/b".to_owned();
        assert_eq!(fine.check(), Ok(()));
    }
}
