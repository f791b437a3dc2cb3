//! The devices of this host: all for privileged containers, or those that the user has chosen.

use serde_json::{Value, json};
use shoal_common::service::Device;
use std::{
    fs,
    os::unix::fs::{FileTypeExt, MetadataExt},
    path::{Path, PathBuf},
};

use crate::Error;

/// The directories of `/dev` that a container does not share with the host.
const OWN: &[&str] = &["/dev/pts", "/dev/shm", "/dev/mqueue", "/dev/fd", "/dev/.udev", "/dev/lxc"];
/// The device nodes that a container does not share with the host.
const OWN_NODES: &[&str] = &["/dev/console", "/dev/ptmx"];

/// How deep to search `/dev`. `/dev/bus/usb/001/002` is the deepest path there is.
const DEPTH: usize = 4;

/// A device node of the host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Node {
    /// The path in the container.
    path: PathBuf,
    pub(crate) is_block: bool,
    pub(crate) major: u32,
    pub(crate) minor: u32,
    mode: u32,
    uid: u32,
    gid: u32,
    /// Some of `r`, `w` and `m`.
    pub(crate) access: String,
}

impl Node {
    /// Describes the device in the format of the OCI specification.
    pub(crate) fn specified(&self) -> Value {
        json!({
            "path": self.path,
            "type": self.kind(),
            "major": self.major,
            "minor": self.minor,
            "fileMode": self.mode,
            "uid": self.uid,
            "gid": self.gid,
        })
    }

    /// The rule for the device cgroup of version 1.
    pub(crate) fn allowed(&self) -> Value {
        json!({ "allow": true, "type": self.kind(), "major": self.major, "minor": self.minor, "access": self.access })
    }

    fn kind(&self) -> &'static str {
        if self.is_block { "b" } else { "c" }
    }
}

/// Lists all devices of the host. Unreadable ones are left out, and so are the paths of the `chosen` ones: no node can be created
/// twice.
pub(crate) fn of_host(chosen: &[Node]) -> Vec<Value> {
    let mut found = Vec::new();
    collect(Path::new("/dev"), DEPTH, &mut found);
    found.retain(|node| chosen.iter().all(|it| it.path != node.path));
    found.iter().map(Node::specified).collect()
}

/// The devices that the user has chosen. A directory stands for all devices in it.
pub(crate) fn chosen(wanted: &[Device]) -> Result<Vec<Node>, Error> {
    let mut all = Vec::new();
    for device in wanted {
        let source = Path::new(&device.source);
        // A symbolic link stands for the device that it points to, as with Docker.
        let real = fs::canonicalize(source).map_err(|_| Error::NoDevice(device.source.clone()))?;
        let mut found = Vec::new();
        if real.is_dir() {
            collect(&real, DEPTH, &mut found)
        } else {
            found.extend(node(&real))
        }
        if found.is_empty() {
            return Err(Error::NoDevice(device.source.clone()));
        }
        all.extend(found.into_iter().map(|node| {
            let below = node.path.strip_prefix(&real).unwrap_or(Path::new(""));
            let target = Path::new(&device.target);
            let path = if below.as_os_str().is_empty() { target.to_owned() } else { target.join(below) };
            Node { path, access: device.access.clone(), ..node }
        }));
    }
    let mut paths = std::collections::BTreeSet::new();
    all.retain(|node| paths.insert(node.path.clone()));
    Ok(all)
}

fn collect(dir: &Path, depth: usize, found: &mut Vec<Node>) {
    let mut paths: Vec<PathBuf> = fs::read_dir(dir).into_iter().flatten().flatten().map(|e| e.path()).collect();
    paths.sort();
    for path in paths {
        let is_one_of = |own: &[&str]| own.iter().any(|own| path == Path::new(own));
        let Ok(metadata) = fs::symlink_metadata(&path) else {
            continue;
        };
        let kind = metadata.file_type();
        if kind.is_dir() && depth > 1 && !is_one_of(OWN) {
            collect(&path, depth - 1, found);
        } else if !is_one_of(OWN_NODES) {
            found.extend(node(&path));
        }
    }
}

/// `None` if this is no device.
fn node(path: &Path) -> Option<Node> {
    let metadata = fs::symlink_metadata(path).ok()?;
    let kind = metadata.file_type();
    let is_device = (kind.is_char_device() || kind.is_block_device()) && path.to_str().is_some();
    is_device.then(|| Node {
        path: path.to_owned(),
        is_block: kind.is_block_device(),
        major: rustix::fs::major(metadata.rdev()),
        minor: rustix::fs::minor(metadata.rdev()),
        mode: metadata.mode() & 0o7777,
        uid: metadata.uid(),
        gid: metadata.gid(),
        access: "rwm".to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn devices_are_found_by_their_numbers() {
        let null = of_host(&[]).into_iter().find(|d| d["path"] == "/dev/null").unwrap();
        assert_eq!((&null["type"], &null["major"], &null["minor"]), (&json!("c"), &json!(1), &json!(3)));
    }
    #[test]
    fn a_chosen_device_has_another_path_or_is_missed() {
        let zero = chosen(&["/dev/zero:/dev/nothing:r".parse().unwrap()]).unwrap().remove(0);
        let null = Vec::from_iter(node(Path::new("/dev/null")));
        assert_eq!(of_host(&null).len() + 1, of_host(&[]).len());
        assert_eq!((zero.specified()["path"].as_str(), zero.minor), (Some("/dev/nothing"), 5));
        assert_eq!(zero.allowed(), json!({ "allow": true, "type": "c", "major": 1, "minor": 5, "access": "r" }));
        for none in ["/dev/none", "/etc/passwd"] {
            let device = Device { source: none.into(), target: "/dev/x".into(), access: "r".into() };
            assert!(matches!(chosen(&[device]), Err(Error::NoDevice(_))), "{none}");
        }
    }
}
