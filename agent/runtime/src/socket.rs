//! The API socket that is mounted into a container, and that the daemon serves.
//!
//! The mount refers to one socket file, so the socket cannot be created again after a restart of the daemon. The
//! supervisor therefore listens for as long as the container runs, and passes a copy of its listener to each daemon
//! that asks. While no daemon runs, clients wait.

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage, SendFlags,
    recvmsg, sendmsg,
};
use shoal_common::user::Access;
use std::{
    fs::{self, Permissions},
    io::{self, IoSlice, IoSliceMut},
    mem::MaybeUninit,
    os::{
        fd::AsFd as _,
        unix::{
            fs::PermissionsExt as _,
            net::{UnixListener, UnixStream},
        },
    },
    path::PathBuf,
    thread,
    time::Duration,
};

use crate::{MountSource, container::record::Record, process::ends};

/// How long a daemon waits for the supervisor.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause after a failed `accept`, such as for lack of descriptors.
const RETRY: Duration = Duration::from_secs(1);

/// The access that the container's socket grants, or `None` if it has no socket.
pub(crate) fn access(record: &Record) -> Option<Access> {
    record.options.mounts.iter().find_map(|mount| match mount.source {
        MountSource::Socket(access) => Some(access),
        MountSource::Bind(_) | MountSource::Volume(_) | MountSource::Tmpfs {} => None,
    })
}

/// The path of the API socket, and the path at which the daemon can ask for a copy of its listener. Only root can enter
/// their directory.
pub(crate) fn paths(record: &Record) -> [PathBuf; 2] {
    ["api", "lend"].map(|extension| record.attach.with_extension(extension))
}

/// The two sockets on which the supervisor listens: see [`paths`].
pub(crate) struct Listeners {
    listener: UnixListener,
    lender: UnixListener,
}

impl Listeners {
    pub(crate) fn of(record: &Record) -> io::Result<Option<Self>> {
        if access(record).is_none() {
            return Ok(None);
        }
        let [socket, lend] = paths(record);
        let listeners = Self { listener: ends::listen(&socket)?, lender: ends::listen(&lend)? };
        // Every user in the container may connect.
        fs::set_permissions(socket, Permissions::from_mode(0o666))?;
        Ok(Some(listeners))
    }

    /// Passes the listener to each daemon that connects. This starts a thread, so the supervisor must not fork
    /// afterwards.
    pub(crate) fn lend(self) -> io::Result<()> {
        let lending = move || {
            for daemon in self.lender.incoming() {
                // After a failure, the daemon asks again.
                if daemon.and_then(|daemon| self.send(&daemon)).is_err() {
                    thread::sleep(RETRY);
                }
            }
        };
        thread::Builder::new().spawn(lending).map(drop)
    }

    fn send(&self, daemon: &UnixStream) -> io::Result<()> {
        let (fds, mut space) = ([self.listener.as_fd()], [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))]);
        let mut control = SendAncillaryBuffer::new(&mut space);
        control.push(SendAncillaryMessage::ScmRights(&fds));
        sendmsg(daemon, &[IoSlice::new(&[0])], &mut control, SendFlags::NOSIGNAL)?;
        Ok(())
    }
}

pub(crate) fn borrow(record: &Record) -> io::Result<UnixListener> {
    let [_, lend] = paths(record);
    let supervisor = ends::connect(&lend)?;
    supervisor.set_read_timeout(Some(HANDOVER_TIMEOUT))?;
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    recvmsg(&supervisor, &mut [IoSliceMut::new(&mut [0])], &mut control, RecvFlags::CMSG_CLOEXEC)?;
    let listener = control.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut fds) => fds.next(),
        _ => None,
    });
    listener
        .map(UnixListener::from)
        .ok_or_else(|| io::Error::other("the container's supervisor process sent no listening socket"))
}
