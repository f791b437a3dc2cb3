//! Parses the short forms of a mount in `HostConfig`: `Binds` and `Tmpfs`.

use shoal_common::{Invalid, parse};
use shoal_proto::pb;
use std::path::Path;

/// Where a host mounts the namespaces and volumes of other containers.
const BUSY_PATHS: [&str; 3] = ["/run/shoal", "/var/run/shoal", "/var/lib/shoal"];

/// A mount with Docker's defaults. A volume without a `source` is anonymous.
pub(crate) fn new(kind: &str, source: String, target: String) -> pb::Mount {
    // Docker's default is `rprivate`. But a private bind that contains a path of `BUSY_PATHS` would keep the mounts of
    // other containers busy.
    let is_private = kind == "bind" && !BUSY_PATHS.iter().any(|busy| Path::new(busy).starts_with(&source));
    pb::Mount {
        r#type: kind.to_owned(),
        anonymous: kind == "volume" && source.is_empty(),
        propagation: if is_private { "rprivate" } else { "" }.to_owned(),
        source,
        target,
        ..Default::default()
    }
}

/// Parses `[SOURCE:]TARGET[:OPTION,…]`.
pub(crate) fn bind(text: &str) -> Result<pb::Mount, Invalid> {
    let bad =
        || Invalid::new("HostConfig.Binds", text, "SOURCE:TARGET[:OPTION,…], with ro, rw, nocopy or a propagation");
    let (source, target, options) = match text.split(':').collect::<Vec<_>>()[..] {
        [target] => ("", target, ""),
        [source, target] if !source.is_empty() => (source, target, ""),
        [source, target, options] if !source.is_empty() => (source, target, options),
        _ => return Err(bad()),
    };
    let is_path = source.starts_with('/');
    let mut mount = new(if is_path { "bind" } else { "volume" }, source.to_owned(), target.to_owned());
    mount.create_source = is_path;
    for option in options.split(',') {
        match option {
            // These options have no effect: Shoal sets no SELinux labels, and consistency matters only on macOS.
            "" | "rw" | "z" | "Z" | "consistent" | "cached" | "delegated" => {}
            "ro" => mount.read_only = true,
            "nocopy" => mount.no_copy = true,
            "private" | "rprivate" | "slave" | "rslave" | "shared" | "rshared" => mount.propagation = option.to_owned(),
            _ => return Err(bad()),
        }
    }
    Ok(mount)
}

/// `options` has the syntax of mount(8).
pub(crate) fn tmpfs(target: &str, options: &str) -> Result<pb::Mount, Invalid> {
    let mut mount = new("tmpfs", String::new(), target.to_owned());
    for option in options.split(',') {
        let bad = || Invalid::new("HostConfig.Tmpfs", option, "size=64m, mode=1770, uid=…, gid=…, exec or ro");
        match option.split_once('=').unwrap_or((option, "")) {
            ("" | "rw" | "nosuid" | "nodev" | "noexec", "") => {}
            ("ro", "") => mount.read_only = true,
            ("exec", "") => mount.tmpfs_exec = true,
            ("size", size) => mount.tmpfs_size_bytes = parse::bytes(size).map_err(|_| bad())?,
            ("mode", mode) => mount.tmpfs_mode = Some(u32::from_str_radix(mode, 8).map_err(|_| bad())?),
            ("uid", uid) => mount.tmpfs_uid = Some(uid.parse().map_err(|_| bad())?),
            ("gid", gid) => mount.tmpfs_gid = Some(gid.parse().map_err(|_| bad())?),
            _ => return Err(bad()),
        }
    }
    Ok(mount)
}
