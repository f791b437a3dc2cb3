//! `--secret` and `--config`.

use shoal_common::file::{FileKind, FileMount};
use shoal_proto::pb;
use shoal_template::Template;
use std::io::{self, Read};

use crate::failure::Failure;

/// `NAME`, or `source=NAME,target=PATH,uid=UID,gid=GID,mode=MODE,on-change=SIGNAL`.
pub(super) fn mount(kind: FileKind, text: &str) -> Result<pb::FileMount, Failure> {
    let refused = |what: &str, expected: &str| Failure::usage(format!("{kind}: {what:?} is not accepted: {expected}"));
    let mut file = pb::FileMount { kind: kind.to_string(), mode: FileMount::DEFAULT_MODE, ..pb::FileMount::default() };
    if !text.contains('=') {
        text.clone_into(&mut file.name);
        return Ok(file);
    }
    for part in text.split(',') {
        let number = |value: &str, radix| u32::from_str_radix(value, radix).map_err(|_| refused(part, "a number"));
        match part.split_once('=') {
            Some(("source" | "src", value)) => value.clone_into(&mut file.name),
            Some(("target" | "dst" | "destination", value)) => file.target = target(kind, value),
            Some(("uid", value)) => file.uid = number(value, 10)?,
            Some(("gid", value)) => file.gid = number(value, 10)?,
            Some(("mode", value)) => file.mode = number(value, 8)?,
            Some(("on-change", value)) => value.clone_into(&mut file.on_change),
            Some(_) | None => {
                return Err(refused(part, "source, target, uid, gid, mode and on-change, each as KEY=VALUE"));
            }
        }
    }
    if file.name.is_empty() { Err(refused(text, "source=NAME is missing")) } else { Ok(file) }
}

/// Reads to the end, but fails after `max_bytes`: a device or a pipe may never end.
pub(crate) fn read_at_most(from: impl Read, max_bytes: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    from.take(max_bytes as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > max_bytes {
        let why = format!("it is larger than the limit of {max_bytes} bytes");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, why));
    }
    Ok(bytes)
}

/// The same for text.
pub(crate) fn text_at_most(from: impl Read, max_bytes: usize) -> io::Result<String> {
    shoal_compose::text(read_at_most(from, max_bytes)?)
}

/// Refuses content that is no template.
pub(crate) fn template(content: &[u8]) -> Result<(), String> {
    let text = str::from_utf8(content).map_err(|_| "a template has to be text in UTF-8")?;
    Template::parse(text).map(drop)
}

/// As in Docker, a relative target of a secret is below `/run/secrets`.
pub(super) fn target(kind: FileKind, given: &str) -> String {
    if given.starts_with('/') { given.to_owned() } else { kind.default_target(given) }
}

/// Removes files from a service by name, and adds others. A new file at the place of an old one replaces it.
pub(super) fn update(
    files: &mut Vec<pb::FileMount>,
    kind: FileKind,
    gone: &[String],
    new: &[String],
) -> Result<(), Failure> {
    for name in gone {
        let before = files.len();
        files.retain(|file| (&file.kind, &file.name) != (&kind.to_string(), name));
        if files.len() == before {
            return Err(Failure::usage(format!("{kind}-rm: the service has no {kind} {name}")));
        }
    }
    for text in new {
        let mut file = mount(kind, text)?;
        if file.target.is_empty() {
            file.target = kind.default_target(&file.name);
        }
        files.retain(|old| old.target != file.target);
        files.push(file);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_may_have_exactly_its_limit() {
        assert_eq!(read_at_most(&b"abc"[..], 3).unwrap(), b"abc");
        assert_eq!(read_at_most(io::repeat(0), 3).unwrap_err().to_string(), "it is larger than the limit of 3 bytes");
    }

    #[test]
    fn a_mount_is_written_as_in_docker() {
        let read = |text| mount(FileKind::Secret, text).map(|f| (f.name, f.target, f.uid, f.gid, f.mode));
        let own = |s: &str| s.to_owned();
        assert_eq!(read("key"), Ok((own("key"), String::new(), 0, 0, 0o444)));
        let long = "source=key,target=tls/key.pem,uid=70,gid=71,mode=0440";
        assert_eq!(read(long), Ok((own("key"), own("/run/secrets/tls/key.pem"), 70, 71, 0o440)));
        for bad in ["target=/x", "source=key,mode=rw", "source=key,owner=me", "source=key,x"] {
            assert!(read(bad).is_err(), "{bad}");
        }
    }
}
