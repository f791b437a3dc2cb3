//! Starts the process of a link.

use shoal_common::{LinkName, Mtu};
use std::{
    io::{self, Read, Write as _},
    os::{fd::OwnedFd, unix::net::UnixStream},
    path::Path,
    process::Stdio,
    time::Duration,
};
use tokio::process::Command;

use crate::PrivateKey;

/// What the process prints on standard output once it works. Any other output is an error message.
pub(crate) const READY: &str = "ready";

/// How long the process may take to start. It waits for its UDP port for some of that time.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Starts `program tunnel …`, which listens at `socket`. Returns when it has created the link, in the network namespace
/// of the calling thread. Blocks. Needs the context of a tokio runtime, which reaps the process if it ends first.
pub fn start(program: &Path, socket: &Path, link: &LinkName, port: u16, mtu: Mtu, key: &PrivateKey) -> io::Result<()> {
    let (mut key_sender, key_receiver) = UnixStream::pair()?;
    key_sender.write_all(&key.0)?;
    let (mut answer, theirs) = UnixStream::pair()?;
    answer.set_read_timeout(Some(TIMEOUT))?;
    let mut process = Command::new(program)
        .arg0("shoal")
        .arg(super::VERB)
        .arg(socket)
        .args([link.as_str(), &port.to_string(), &mtu.get().to_string()])
        .current_dir("/")
        .stdin(OwnedFd::from(key_receiver))
        .stdout(OwnedFd::from(theirs))
        .stderr(Stdio::null())
        .spawn()?;
    let mut said = String::new();
    match answer.read_to_string(&mut said) {
        Ok(_) if said == READY => Ok(()),
        Ok(0) => Err(io::Error::other("the WireGuard process exited right after its start")),
        Ok(_) => Err(io::Error::other(said)),
        Err(error) => {
            process.start_kill()?;
            Err(error)
        }
    }
}
