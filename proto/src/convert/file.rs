//! Converts the secrets and configs of containers.

use crate::pb;
use shoal_common::{
    Invalid,
    file::{FileKind, FileMount, OnChange},
};
use std::collections::BTreeSet;

use super::field::{Inside, parsed, without_nul};

impl TryFrom<pb::FileMount> for FileMount {
    type Error = Invalid;

    fn try_from(f: pb::FileMount) -> Result<Self, Invalid> {
        let kind: FileKind = parsed("kind", &f.kind)?;
        if kind == FileKind::Login {
            return Err(Invalid::new("kind", kind, "secret or config"));
        }
        let name = parsed(f.kind, &f.name)?;
        let target = if f.target.is_empty() { kind.default_target(&f.name) } else { f.target };
        without_nul("target", &target)?;
        let is_file = target.starts_with('/') && !target.ends_with('/') && !target.split('/').any(|part| part == "..");
        if !is_file {
            return Err(Invalid::new("target", target, "the absolute path of a file"));
        }
        let mode = f.mode.unwrap_or(0);
        if mode > 0o7777 {
            return Err(Invalid::new("mode", format!("{mode:o}"), "file permissions such as 0440"));
        }
        let on_change = f.on_change.parse()?;
        Ok(Self { kind, name, version: f.version, target, uid: f.uid, gid: f.gid, mode, on_change })
    }
}

impl From<FileMount> for pb::FileMount {
    fn from(f: FileMount) -> Self {
        Self {
            kind: f.kind.to_string(),
            name: f.name.into(),
            version: f.version,
            target: f.target,
            uid: f.uid,
            gid: f.gid,
            mode: Some(f.mode),
            on_change: if f.on_change == OnChange::Restart { String::new() } else { f.on_change.to_string() },
        }
    }
}

pub(super) fn mounts(files: Vec<pb::FileMount>) -> Result<Vec<FileMount>, Invalid> {
    let read = |(n, file)| FileMount::try_from(file).inside(format!("files[{n}]"));
    let found: Vec<FileMount> = files.into_iter().enumerate().map(read).collect::<Result<_, _>>()?;
    let mut targets = BTreeSet::new();
    match found.iter().find(|file| !targets.insert(file.target.as_str())) {
        Some(twice) => Err(Invalid::because("files.target", &twice.target, "this target is given twice")),
        None => Ok(found),
    }
}
