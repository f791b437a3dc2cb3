//! The protocol between the daemon and a tunnel process. One connection carries one request and its answer. Each
//! message ends when its sender shuts down its side of the connection.

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use shoal_common::tunnel::PublicKey;
use shoal_plan::Peer;
use std::{
    collections::BTreeSet,
    io::{self, Read, Write},
    net::Shutdown,
    os::unix::{fs::MetadataExt as _, net::UnixStream},
    path::Path,
    time::Duration,
};

/// How long the process may take to answer, and the daemon to ask.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);
/// The most new peers in one request. No packet passes while the process adds them.
const AT_ONCE: usize = 200;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Ask {
    /// A process of an earlier release knows only the old name.
    #[serde(rename = "Look")]
    Observe,
    Set {
        gone: Vec<PublicKey>,
        come: Vec<Peer>,
    },
}

/// The observed state of a WireGuard link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkState {
    pub key: PublicKey,
    pub port: u16,
    pub peers: Vec<Peer>,
    /// The peers with a valid session.
    pub answering: BTreeSet<PublicKey>,
    /// The [`program_id`] of the process. `None` for a link of the kernel.
    #[serde(default)]
    pub program: Option<(u64, i64)>,
}

/// Tells a program's file from those that replace it: its inode, and when it was modified.
pub fn program_id(program: &Path) -> Option<(u64, i64)> {
    std::fs::metadata(program).ok().map(|file| (file.ino(), file.mtime()))
}

/// Reads the state of the link whose process listens at this socket. Blocks.
pub fn observe(socket: &Path) -> io::Result<LinkState> {
    exchange(socket, &Ask::Observe)
}

/// Removes peers, then adds or changes others. Blocks.
pub fn set(socket: &Path, gone: &[PublicKey], come: &[Peer]) -> io::Result<()> {
    exchange::<()>(socket, &Ask::Set { gone: gone.to_vec(), come: Vec::new() })?;
    come.chunks(AT_ONCE).try_for_each(|come| exchange(socket, &Ask::Set { gone: Vec::new(), come: come.to_vec() }))
}

fn exchange<T: DeserializeOwned>(socket: &Path, ask: &Ask) -> io::Result<T> {
    let mut stream = UnixStream::connect(socket)?;
    limit(&stream)?;
    say(&mut stream, ask)?;
    hear(&mut stream)
}

pub(crate) fn limit(stream: &UnixStream) -> io::Result<()> {
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))
}

pub(crate) fn say<T: Serialize>(stream: &mut UnixStream, what: &T) -> io::Result<()> {
    stream.write_all(&rmp_serde::to_vec(what).map_err(io::Error::other)?)?;
    stream.shutdown(Shutdown::Write)
}

pub(crate) fn hear<T: DeserializeOwned>(stream: &mut UnixStream) -> io::Result<T> {
    let mut bytes = Vec::new();
    stream.read_to_end(&mut bytes)?;
    rmp_serde::from_slice(&bytes).map_err(io::Error::other)
}
