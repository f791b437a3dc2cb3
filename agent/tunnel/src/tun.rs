//! The TUN link. Whatever the host sends into it can be read from its file.

use nix::{
    errno::Errno,
    libc,
    mount::{MsFlags, mount},
    sched::{CloneFlags, unshare},
};
use shoal_common::LinkName;
use std::{
    fs::{self, File, OpenOptions},
    io,
    os::{fd::AsRawFd, unix::fs::OpenOptionsExt as _},
    thread,
};

use crate::offload;

const DEVICE: &str = "/dev/net/tun";
/// TUN_F_UDP_TUNNEL_GSO and TUN_F_UDP_TUNNEL_GSO_CSUM.
const TUNNEL_OFFLOADS: libc::c_uint = 0x80 | 0x100;

pub(crate) struct Link {
    pub(crate) file: File,
    /// Whether the kernel has the offloads for VXLAN, as from 6.17 on. Such a kernel also takes many VXLAN packets in one
    /// write, which kernels before 6.8.5 damage.
    pub(crate) has_offloads: bool,
}

/// `struct ifreq`, as TUNSETIFF reads it.
#[repr(C)]
struct Request {
    name: [u8; libc::IFNAMSIZ],
    flags: libc::c_short,
    rest: [u8; 22],
}

/// Whether this process may create TUN links.
pub fn is_available() -> bool {
    OpenOptions::new().read(true).write(true).open(DEVICE).is_ok()
}

/// Creates a link in the network namespace of the calling thread. It exists until the file is closed. Reads do not
/// block.
///
/// The file keeps that namespace alive, not the one that the link is moved to.
#[allow(unsafe_code)]
pub(crate) fn create(name: &LinkName) -> io::Result<Link> {
    let file = OpenOptions::new().read(true).write(true).custom_flags(libc::O_NONBLOCK).open(DEVICE)?;
    let flags = libc::IFF_TUN | libc::IFF_NO_PI | libc::IFF_TUN_EXCL | libc::IFF_NAPI | libc::IFF_VNET_HDR;
    let mut request = Request { name: [0; libc::IFNAMSIZ], flags: flags as libc::c_short, rest: [0; 22] };
    request.name[..name.as_str().len()].copy_from_slice(name.as_str().as_bytes());
    // SAFETY: the descriptor is open, and the kernel reads and writes only the 40 bytes of `struct ifreq`.
    Errno::result(unsafe { libc::ioctl(file.as_raw_fd(), libc::TUNSETIFF, &raw mut request) })?;
    for (option, value) in [(libc::TUNSETVNETHDRSZ, offload::HEADER_BYTES as libc::c_int), (libc::TUNSETVNETLE, 1)] {
        // SAFETY: the descriptor is open, and the kernel reads one `int`.
        Errno::result(unsafe { libc::ioctl(file.as_raw_fd(), option, &raw const value) })?;
    }
    let offloads = libc::TUN_F_CSUM | libc::TUN_F_TSO4 | libc::TUN_F_TSO6 | TUNNEL_OFFLOADS;
    // SAFETY: the descriptor is open, and the argument is no pointer.
    let has_offloads =
        unsafe { libc::ioctl(file.as_raw_fd(), libc::TUNSETOFFLOAD, libc::c_ulong::from(offloads)) } == 0;
    // Without this the link is slower, but it works.
    let _ = join_packets(name);
    Ok(Link { file, has_offloads })
}

/// Has a kernel thread handle what is written to the link. While it is busy, packets queue up, and it merges those of
/// one stream (GRO). So VXLAN, bridges and filters handle 64 KiB at a time, which triples the throughput between
/// containers.
///
/// The setting is a file in sysfs, which shows the links of the network namespace in which it was mounted. So this mounts
/// another one, in a mount namespace that ends with its thread.
fn join_packets(link: &LinkName) -> io::Result<()> {
    let set = || -> io::Result<()> {
        unshare(CloneFlags::CLONE_NEWNS)?;
        mount(None::<&str>, "/", None::<&str>, MsFlags::MS_SLAVE | MsFlags::MS_REC, None::<&str>)?;
        mount(Some("sysfs"), "/sys", Some("sysfs"), MsFlags::empty(), None::<&str>)?;
        fs::write(format!("/sys/class/net/{link}/threaded"), "1")
    };
    thread::scope(|scope| scope.spawn(set).join()).unwrap_or_else(|_| Err(io::ErrorKind::Other.into()))
}
