//! Volumes that are file systems of their own: NFS, CIFS, a disk, memory, or another path of the host.
//!
//! The supervisor of each container mounts them in its own mount namespace, where they end with it. So a server that does not
//! answer delays one container, and no other process of the host. A volume in memory is different: the containers of a host share
//! it, so the daemon mounts it once, until the volume is removed.

use rustix::mount::{MountFlags, UnmountFlags, mount, mount_remount, unmount};
use shoal_common::service::Backing;
use std::{
    ffi::CString,
    fs, io,
    net::{IpAddr, ToSocketAddrs as _},
    os::unix::fs::MetadataExt as _,
    path::Path,
};

use super::about;
use crate::Error;

const MEMORY: &str = "tmpfs";

/// Mounts the volume at its directory, if it is a separate file system. Returns whether it is one.
pub(crate) fn attach(dir: &Path, name: &str) -> Result<bool, Error> {
    match about(dir, name)?.backing {
        None => Ok(false),
        Some(backing) if backing.kind == MEMORY => Ok(true),
        Some(backing) => mount_at(&dir.join(name), name, &backing).map(|()| true),
    }
}

/// Mounts the file system on `dir` and unmounts it again. A disk is only looked for, because another host may have it
/// mounted, and a second mount would damage it.
pub(crate) fn try_mount(dir: &Path, name: &str, backing: &Backing) -> Result<(), Error> {
    let is_path = parse(&backing.options).flags.intersects(MountFlags::BIND);
    if is_path || ["nfs", "nfs4", "cifs", "smb3", "ceph", MEMORY].contains(&backing.kind.as_str()) {
        mount_at(dir, name, backing)?;
        return unmount(dir, UnmountFlags::DETACH).map_err(|e| Error::file("unmount", dir)(e.into()));
    }
    if Path::new(&backing.device).is_absolute() && backing.is_of_one_host() {
        fs::metadata(&backing.device).map_err(|why| cannot_mount(name, backing, why))?;
    }
    Ok(())
}

/// Mounts a volume in memory, unless it is mounted.
pub(crate) fn mount_shared(dir: &Path, name: &str) -> Result<(), Error> {
    let backing = about(dir, name)?.backing.filter(|backing| backing.kind == MEMORY);
    let Some(backing) = backing else { return Ok(()) };
    let path = dir.join(name);
    if is_mounted(&path, dir)? { Ok(()) } else { mount_at(&path, name, &backing) }
}

pub(crate) fn unmount_shared(dir: &Path, name: &str) -> Result<(), Error> {
    let path = dir.join(name);
    if !path.exists() || !is_mounted(&path, dir)? {
        return Ok(());
    }
    unmount(&path, UnmountFlags::DETACH).map_err(|e| Error::file("unmount", path)(e.into()))
}

fn is_mounted(path: &Path, dir: &Path) -> Result<bool, Error> {
    let device = |path: &Path| fs::metadata(path).map(|m| m.dev()).map_err(Error::file("read", path));
    Ok(device(path)? != device(dir)?)
}

fn cannot_mount(name: &str, backing: &Backing, why: io::Error) -> Error {
    Error::MountVolume { volume: name.to_owned(), kind: backing.kind.clone(), device: backing.device.clone(), why }
}

fn mount_at(path: &Path, name: &str, backing: &Backing) -> Result<(), Error> {
    let failed = |why| cannot_mount(name, backing, why);
    let Parsed { flags, mut data } = parse(&backing.options);
    data.extend(address(backing, &data).map_err(failed)?);
    let data = CString::new(data.join(",")).map_err(|e| failed(e.into()))?;
    if !flags.intersects(MountFlags::BIND) {
        return mount(&backing.device, path, &backing.kind, flags, data.as_c_str()).map_err(|e| failed(e.into()));
    }
    // A bind mount ignores all other flags, so a remount applies them.
    mount(&backing.device, path, "", flags & (MountFlags::BIND | MountFlags::REC), None)
        .and_then(|()| {
            let more = flags - MountFlags::REC;
            if more == MountFlags::BIND { Ok(()) } else { mount_remount(path, more, c"") }
        })
        .map_err(|e| failed(e.into()))
}

#[derive(Debug, PartialEq, Eq)]
struct Parsed {
    flags: MountFlags,
    /// The options that are passed on to the file system.
    data: Vec<String>,
}

/// Converts the options of mount(8) to the arguments of mount(2).
fn parse(options: &str) -> Parsed {
    let mut parsed = Parsed { flags: MountFlags::empty(), data: Vec::new() };
    for option in options.split(',').filter(|option| !option.is_empty()) {
        parsed.flags |= match option {
            "defaults" | "rw" | "async" | "exec" | "suid" | "dev" | "_netdev" | "nofail" => MountFlags::empty(),
            "ro" => MountFlags::RDONLY,
            "nosuid" => MountFlags::NOSUID,
            "nodev" => MountFlags::NODEV,
            "noexec" => MountFlags::NOEXEC,
            "noatime" => MountFlags::NOATIME,
            "nodiratime" => MountFlags::NODIRATIME,
            "relatime" => MountFlags::RELATIME,
            "strictatime" => MountFlags::STRICTATIME,
            "sync" => MountFlags::SYNCHRONOUS,
            "dirsync" => MountFlags::DIRSYNC,
            "bind" => MountFlags::BIND,
            "rbind" => MountFlags::BIND | MountFlags::REC,
            other => {
                parsed.data.push(other.to_owned());
                MountFlags::empty()
            }
        };
    }
    parsed
}

/// Resolves the server's name, as mount.nfs and mount.cifs would, because the kernel does not. The server comes from an
/// option, or else from the device: `nas:/data` for NFS, `//nas/data` for CIFS.
fn address(backing: &Backing, data: &[String]) -> io::Result<Option<String>> {
    let (key, server) = match backing.kind.as_str() {
        "nfs" | "nfs4" => ("addr", backing.device.rsplit_once(":/").map(|(server, _)| server)),
        "cifs" | "smb3" => ("ip", backing.device.trim_start_matches('/').split('/').next()),
        _ => return Ok(None),
    };
    let given = data.iter().rev().find_map(|option| option.strip_prefix("addr=").or(option.strip_prefix("ip=")));
    let server = given.or(server).unwrap_or_default().trim_matches(['[', ']']);
    if server.is_empty() {
        return Err(io::Error::new(
            io::ErrorKind::InvalidInput,
            format!("no server is named: add {key}=ADDRESS to o=…"),
        ));
    }
    if given.is_some_and(|given| given.parse::<IpAddr>().is_ok()) {
        return Ok(None);
    }
    let found = (server, 0).to_socket_addrs()?.next();
    let found = found.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, format!("{server} has no address")))?;
    // If the options have several server addresses, the kernel uses the last.
    Ok(Some(format!("{key}={}", found.ip())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_split_into_flags_and_data() {
        let parsed = parse("rw,ro,noexec,nfsvers=4,soft");
        assert_eq!(parsed.flags, MountFlags::RDONLY | MountFlags::NOEXEC);
        assert_eq!(parsed.data, ["nfsvers=4", "soft"]);
        assert_eq!(parse("rbind").flags, MountFlags::BIND | MountFlags::REC);
    }

    #[test]
    fn the_address_of_a_server_is_found() {
        let of = |kind: &str, device: &str, options: &str| {
            let backing = Backing { kind: kind.into(), device: device.into(), options: options.into() };
            address(&backing, &parse(options).data).map_err(|e| e.to_string())
        };
        let added = |text: &str| Ok(Some(text.to_owned()));
        assert_eq!(of("nfs", ":/data", "addr=192.0.2.1,rw"), Ok(None));
        assert_eq!(of("nfs", "192.0.2.1:/data", ""), added("addr=192.0.2.1"));
        assert_eq!(of("nfs4", "[2001:db8::1]:/data", ""), added("addr=2001:db8::1"));
        assert_eq!(of("cifs", "//192.0.2.1/data", "username=me"), added("ip=192.0.2.1"));
        assert_eq!(of("ext4", "/dev/vdb", ""), Ok(None));
        assert!(of("nfs", ":/data", "").unwrap_err().contains("no server is named"));
    }
}
