//! `--secret` and `--config`.

use shoal_common::file::{FileKind, FileMount, OnChange};
use shoal_template::Template;

use crate::{Usage, remove};

/// `NAME`, or `source=NAME,target=PATH,uid=UID,gid=GID,mode=MODE,on-change=SIGNAL`.
pub fn mount(kind: FileKind, text: &str) -> Result<FileMount, Usage> {
    let refused = |what: &str, expected: &str| Usage::new(format!("{kind}: {what:?} is invalid: expected {expected}"));
    let named = |name: &str| name.parse().map_err(|wrong: shoal_common::Invalid| wrong.at(kind.to_string()));
    if !text.contains('=') {
        return Ok(FileMount::new(kind, named(text)?, None));
    }
    let (mut name, mut target) = (None, None);
    let (mut uid, mut gid, mut mode, mut on_change) = (0, 0, FileMount::DEFAULT_MODE, OnChange::Restart);
    for part in text.split(',') {
        let number = |value: &str, radix| u32::from_str_radix(value, radix).map_err(|_| refused(part, "a number"));
        match part.split_once('=') {
            Some(("source" | "src", value)) => name = Some(named(value)?),
            Some(("target" | "dst" | "destination", value)) => target = Some(value),
            Some(("uid", value)) => uid = number(value, 10)?,
            Some(("gid", value)) => gid = number(value, 10)?,
            Some(("mode", value)) => mode = number(value, 8)?,
            Some(("on-change", value)) => on_change = value.parse()?,
            Some(_) | None => {
                return Err(refused(part, "source, target, uid, gid, mode and on-change, each as KEY=VALUE"));
            }
        }
    }
    let name = name.ok_or_else(|| refused(text, "source=NAME is missing"))?;
    Ok(FileMount { uid, gid, mode, on_change, ..FileMount::new(kind, name, target) })
}

/// Refuses content that is not a valid template.
pub fn template(content: &[u8]) -> Result<(), String> {
    let text = str::from_utf8(content).map_err(|_| "a template has to be text in UTF-8")?;
    Template::parse(text).map(drop)
}

/// Removes files from a service by name, and adds others. A new file replaces an old one with the same target.
pub(crate) fn update(files: &mut Vec<FileMount>, kind: FileKind, gone: &[String], new: &[String]) -> Result<(), Usage> {
    for name in gone {
        let is_it = |file: &FileMount| file.kind == kind && file.name.as_str() == name;
        remove(files, is_it, &format!("{kind}-rm"), format!("{kind} {name}"))?;
    }
    for text in new {
        let file = mount(kind, text)?;
        files.retain(|old| old.target != file.target);
        files.push(file);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_is_written_as_in_docker() {
        let read = |text| mount(FileKind::Secret, text).map(|f| (f.name.to_string(), f.target, f.uid, f.gid, f.mode));
        let own = |s: &str| s.to_owned();
        assert_eq!(read("key"), Ok((own("key"), own("/run/secrets/key"), 0, 0, 0o444)));
        let long = "source=key,target=tls/key.pem,uid=70,gid=71,mode=0440";
        assert_eq!(read(long), Ok((own("key"), own("/run/secrets/tls/key.pem"), 70, 71, 0o440)));
        for bad in ["target=/x", "source=key,mode=rw", "source=key,owner=me", "source=key,x"] {
            assert!(read(bad).is_err(), "{bad}");
        }
    }
}
