//! `--mount`, `--volume` and `--tmpfs`, of containers and services.

use shoal_common::service::{Backing, Mount, MountSource};
use std::collections::BTreeMap;

use crate::{Usage, units::bytes};

pub fn all(volumes: &[String], mounts: &[String], tmpfs: &[String]) -> Result<Vec<Mount>, Usage> {
    let (volumes, mounts) = (volumes.iter().map(|text| volume(text)), mounts.iter().map(|text| mount(text)));
    volumes.chain(mounts).chain(tmpfs.iter().map(|text| in_memory(text))).collect()
}

/// Gives the anonymous volumes of a standalone container names that no other volume has.
pub(crate) fn name_anonymous(mounts: &mut [Mount], random: u64) -> Result<(), Usage> {
    for (n, mount) in mounts.iter_mut().filter(|mount| matches!(mount.source, MountSource::Anonymous(_))).enumerate() {
        mount.source = MountSource::Anonymous(format!("{random:016x}{n:04x}").parse()?);
    }
    Ok(())
}

fn source(kind: &str, name: &str) -> Result<MountSource, Usage> {
    match (kind, name) {
        ("bind", path) => Ok(MountSource::Bind(path.to_owned())),
        ("volume", "") => Ok(MountSource::of_each_task()),
        ("volume", name) => Ok(MountSource::volume(name).map_err(|wrong| wrong.at("mounts.source"))?),
        ("tmpfs", _) => Ok(MountSource::Tmpfs),
        _ => Err(Usage::new(format!("mount type: {kind:?} is invalid: expected bind, volume or tmpfs"))),
    }
}

/// Parses `-v [SOURCE:]TARGET[:OPTION,…]`.
fn volume(text: &str) -> Result<Mount, Usage> {
    let bad = || {
        let expected =
            "SOURCE:TARGET[:ro], where SOURCE is an absolute path on the host or a volume's name, or TARGET alone";
        Usage::new(format!("volume: {text:?} is invalid: expected {expected}"))
    };
    let mut parts = text.split(':');
    let (source, target, options) = match (parts.next(), parts.next(), parts.next(), parts.next()) {
        (Some(source), Some(target), options, None) if !source.is_empty() => (source, target, options),
        (Some(target), None, None, None) if target.starts_with('/') => ("", target, None),
        _ => return Err(bad()),
    };
    // Such a source looks like a relative path, so do not create a volume with that name.
    if !source.starts_with('/') && (source.contains('/') || source.starts_with('.')) {
        return Err(bad());
    }
    let kind = if source.starts_with('/') { "bind" } else { "volume" };
    let mut mount = Mount::new(self::source(kind, source)?, target);
    for option in options.iter().flat_map(|options| options.split(',')) {
        match option {
            // These options have no effect: Shoal sets no SELinux labels, and consistency matters only on macOS.
            "rw" | "z" | "Z" | "consistent" | "cached" | "delegated" => {}
            "ro" => mount.read_only = true,
            "nocopy" => mount.volume.no_copy = true,
            "private" | "rprivate" | "slave" | "rslave" | "shared" | "rshared" => {
                mount.bind.propagation = option.parse()?;
            }
            _ => return Err(bad()),
        }
    }
    Ok(mount)
}

/// Parses `--mount KEY=VALUE,…`.
fn mount(text: &str) -> Result<Mount, Usage> {
    let bad = |why: &str| Usage::new(format!("mount: {text:?} is invalid: {why}"));
    let mut mount = Mount::new(MountSource::Tmpfs, "");
    let (mut kind, mut name, mut options) = ("volume".to_owned(), String::new(), BTreeMap::new());
    for part in fields(text).ok_or_else(|| bad("a quotation mark is not closed"))? {
        let (key, value) = part.split_once('=').unwrap_or((&part, "true"));
        let flag = || match value {
            "true" | "1" => Ok(true),
            "false" | "0" => Ok(false),
            _ => Err(bad(&format!("{key} must be true or false"))),
        };
        match key {
            "type" => value.clone_into(&mut kind),
            "source" | "src" => value.clone_into(&mut name),
            "target" | "dst" | "destination" => value.clone_into(&mut mount.target),
            "readonly" | "ro" => mount.read_only = flag()?,
            // This key has an effect only on macOS.
            "consistency" => {}
            "bind-propagation" => mount.bind.propagation = value.parse()?,
            "bind-create-src" => mount.bind.create_source = flag()?,
            "bind-data" => {
                mount.bind.data = Some(value.parse().map_err(|_| bad("bind-data must be local, shared or none"))?);
            }
            "bind-nonrecursive" => mount.bind.not_recursive = flag()?,
            "bind-recursive" => match value {
                "enabled" | "readonly" => {}
                "disabled" => mount.bind.not_recursive = true,
                _ => return Err(bad("bind-recursive must be enabled, disabled or readonly")),
            },
            "volume-driver" if matches!(value, "" | "local") => {}
            "volume-driver" => {
                return Err(bad("volume plugins are not supported: leave it out, and see volume-opt=type=nfs"));
            }
            "volume-opt" | "volume-label" => {
                let (key, inner) = value.split_once('=').unwrap_or((value, ""));
                let map = if part.starts_with("volume-opt") { &mut options } else { &mut mount.volume.labels };
                map.insert(key.to_owned(), inner.to_owned());
            }
            "volume-nocopy" => mount.volume.no_copy = flag()?,
            "volume-subpath" => value.clone_into(&mut mount.volume.subpath),
            "volume-anywhere" => mount.volume.anywhere = flag()?,
            "tmpfs-size" => mount.tmpfs.size_bytes = size(value).map_err(|why| bad(&format!("tmpfs-size: {why}")))?,
            "tmpfs-mode" => {
                mount.tmpfs.mode = Some(octal(value).ok_or_else(|| bad("tmpfs-mode must be octal, such as 1770"))?)
            }
            _ => {
                return Err(bad(&format!(
                    "it has no {key}: expected type, source, target, readonly, or an option that begins with bind-, \
                     volume- or tmpfs-, as in Docker"
                )));
            }
        }
    }
    if mount.target.is_empty() {
        return Err(bad("target=PATH is missing"));
    }
    mount.volume.backing = Backing::of_options(&options)?;
    Ok(Mount { source: source(&kind, &name)?, ..mount })
}

/// Parses `--tmpfs TARGET[:OPTION,…]`.
fn in_memory(text: &str) -> Result<Mount, Usage> {
    let (target, options) = text.split_once(':').unwrap_or((text, ""));
    let mut mount = Mount::new(MountSource::Tmpfs, target);
    for option in options.split(',').filter(|option| !option.is_empty()) {
        let bad = || {
            let expected = "TARGET[:OPTION,…], with size=64m, mode=1770, uid=…, gid=…, exec or ro";
            Usage::new(format!("tmpfs: {text:?} is invalid: expected {expected}"))
        };
        match option.split_once('=').unwrap_or((option, "")) {
            ("rw" | "nosuid" | "nodev" | "noexec", "") => {}
            ("ro", "") => mount.read_only = true,
            ("exec", "") => mount.tmpfs.exec = true,
            ("size", value) => mount.tmpfs.size_bytes = size(value).map_err(|_| bad())?,
            ("mode", mode) => mount.tmpfs.mode = Some(octal(mode).ok_or_else(bad)?),
            ("uid", uid) => mount.tmpfs.uid = Some(uid.parse().map_err(|_| bad())?),
            ("gid", gid) => mount.tmpfs.gid = Some(gid.parse().map_err(|_| bad())?),
            _ => return Err(bad()),
        }
    }
    Ok(mount)
}

/// Parses a size. 0 selects the default.
fn size(text: &str) -> Result<Option<u64>, String> {
    bytes(text).map(|bytes| (bytes > 0).then_some(bytes))
}

fn octal(text: &str) -> Option<u32> {
    u32::from_str_radix(text, 8).ok()
}

/// Splits at commas. A field in double quotes may contain some, as in a line of CSV: `"volume-opt=o=addr=192.0.2.1,rw"`.
/// `None` if a quotation mark is not closed.
fn fields(text: &str) -> Option<Vec<String>> {
    let (mut fields, mut field, mut quoted) = (Vec::new(), String::new(), false);
    let mut chars = text.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '"' if quoted && chars.peek() == Some(&'"') => field.extend(chars.next()),
            '"' => quoted = !quoted,
            ',' if !quoted => fields.push(std::mem::take(&mut field)),
            c => field.push(c),
        }
    }
    fields.push(field);
    (!quoted).then_some(fields)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one(text: &str) -> Mount {
        mount(text).unwrap_or_else(|e| panic!("{text}: {e}"))
    }

    #[test]
    fn the_long_form_has_dockers_keys() {
        let nfs = one("type=volume,src=data,dst=/data,volume-driver=local,volume-opt=type=nfs,volume-opt=device=:/x,\
             \"volume-opt=o=addr=192.0.2.1,rw\",volume-label=a=b,volume-nocopy,volume-subpath=x/y");
        assert_eq!(nfs.volume.backing.as_ref().unwrap().options, "addr=192.0.2.1,rw");
        assert_eq!((nfs.volume.backing.unwrap().kind.as_str(), nfs.volume.labels["a"].as_str()), ("nfs", "b"));
        assert!(nfs.volume.no_copy && nfs.volume.subpath == "x/y" && !nfs.volume.anywhere);
        let bind = one("type=bind,source=/a,target=/b,ro=true,bind-propagation=rprivate,bind-create-src");
        assert!(bind.read_only && bind.bind.create_source && bind.bind.propagation.to_string() == "rprivate");
        assert!(one("type=bind,source=/a,target=/b,bind-recursive=disabled").bind.not_recursive);
        let tmpfs = one("type=tmpfs,target=/t,tmpfs-size=64m,tmpfs-mode=1770");
        assert_eq!((tmpfs.tmpfs.size_bytes, tmpfs.tmpfs.mode), (Some(64 << 20), Some(0o1770)));
        for (text, part) in [
            ("type=bind,source=/a", "target=PATH is missing"),
            ("target=/a,volume-driver=rexray", "volume plugins are not supported"),
            ("target=/a,readonly=maybe", "readonly must be true or false"),
            ("target=/a,tmpfs-mode=9", "octal"),
            ("type=bind,source=/a,target=/b,bind-data", "bind-data must be local, shared or none"),
            ("target=/a,colour=red", "it has no colour"),
            ("target=/a,\"volume-opt=o=a", "not closed"),
        ] {
            let failure = mount(text).expect_err(text);
            assert!(failure.message.contains(part), "{text}: {failure}");
        }
    }

    #[test]
    fn the_short_forms_have_options() {
        let mount = volume("data:/data:ro,nocopy,z").expect("accepted");
        assert!(mount.read_only && mount.volume.no_copy);
        let tmpfs = in_memory("/run:size=1m,mode=755,uid=7,exec,nosuid").expect("accepted");
        assert_eq!((tmpfs.tmpfs.size_bytes, tmpfs.tmpfs.mode, tmpfs.tmpfs.uid), (Some(1 << 20), Some(0o755), Some(7)));
        assert!(tmpfs.tmpfs.exec && in_memory("/run:colour").is_err());
    }
}
