//! The far end of a connection through ssh: joins stdin and stdout to a socket of this host.

use shoal_client::endpoint::ssh::GREETING;
use std::{
    ffi::OsString,
    io::{self, Read, Write},
    net::Shutdown,
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
    thread,
};

use crate::failure::{Exit, Failure};

/// The capacity of a pipe.
const PIECE_BYTES: usize = 64 << 10;

/// `shoal dial-stdio`
pub(super) fn dial(socket: &Path) -> Result<(), Failure> {
    let stream = UnixStream::connect(socket).map_err(|e| shoal_client::Error::of_socket(socket, e))?;
    pass(GREETING.as_bytes(), io::stdout())?;
    Ok(join(stream)?)
}

/// Runs when this program is called as `docker`. With `DOCKER_HOST=ssh://…`, Docker's clients run `docker system
/// dial-stdio`.
pub(super) fn as_docker(words: impl Iterator<Item = OsString>) -> Result<(), Failure> {
    let words: Vec<String> = words.map(|word| word.to_string_lossy().into_owned()).collect();
    let socket = match named_socket(&words.iter().map(String::as_str).collect::<Vec<_>>())? {
        Some(socket) => socket,
        None => {
            shoal_daemon::Daemon::default().docker_api().map_err(|e| Failure::new(Exit::General, format!("{e:#}")))?
        }
    };
    Ok(join(UnixStream::connect(&socket).map_err(|e| shoal_client::Error::of_socket(&socket, e))?)?)
}

/// Finds the socket in the arguments from Docker's client, which names one if its URL has a path.
fn named_socket(words: &[&str]) -> Result<Option<PathBuf>, Failure> {
    let url = match words {
        ["system", "dial-stdio"] => return Ok(None),
        ["--host" | "-H", url, "system", "dial-stdio"] => Some(*url),
        [flag, "system", "dial-stdio"] => flag.strip_prefix("--host="),
        _ => None,
    };
    let socket = url.and_then(|url| url.strip_prefix("unix://")).ok_or_else(|| {
        Failure::usage("this is a link to shoal: expected 'docker [--host unix://PATH] system dial-stdio'")
    })?;
    Ok(Some(socket.into()))
}

/// Returns when the daemon closes the connection. The end of stdin closes only one direction, because the output of a
/// process goes on after its input.
fn join(stream: UnixStream) -> io::Result<()> {
    let to_daemon = stream.try_clone()?;
    thread::spawn(move || {
        // If the connection broke, the other direction reports it.
        let _ = pass(io::stdin(), &to_daemon);
        let _ = to_daemon.shutdown(Shutdown::Write);
    });
    match pass(&stream, io::stdout()) {
        // One side has left without reading everything.
        Err(e) if matches!(e.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset) => Ok(()),
        other => other,
    }
}

/// Copies all bytes. Unlike `io::copy`, it flushes after each read, so nothing waits in the buffer of stdout.
fn pass(mut from: impl Read, mut to: impl Write) -> io::Result<()> {
    let mut piece = vec![0; PIECE_BYTES];
    loop {
        match from.read(&mut piece) {
            Ok(0) => return Ok(()),
            Ok(length) => to.write_all(&piece[..length]).and_then(|()| to.flush())?,
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            Err(e) => return Err(e),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn under_dockers_name_dial_stdio_takes_only_a_socket() {
        let named = |line: &str| named_socket(&line.split(' ').collect::<Vec<_>>());
        assert_eq!(named("system dial-stdio"), Ok(None));
        for line in ["--host unix:///a.sock system dial-stdio", "--host=unix:///a.sock system dial-stdio"] {
            assert_eq!(named(line), Ok(Some("/a.sock".into())));
        }
        for line in ["", "ps", "system dial-stdio now", "--host tcp://m1 system dial-stdio", "-D system dial-stdio"] {
            assert!(named(line).unwrap_err().message.contains("a link to shoal"), "{line}");
        }
    }
}
