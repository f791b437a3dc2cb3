//! Replaces a mount of Docker's socket with a socket of our API, unless Docker itself listens at that path.

use shoal_common::docker_socket::DockerSocket;
use shoal_runtime::{ContainerConfig, MountSource};
use std::{io::ErrorKind, path::Path};
use tokio::net::UnixStream;

pub(super) async fn choose(config: &mut ContainerConfig) {
    let Some(choice) = DockerSocket::of(&config.spec) else { return };
    for mount in &mut config.options.mounts {
        let MountSource::Bind(path) = &mount.source else { continue };
        let access = match choice {
            _ if !path.to_str().is_some_and(DockerSocket::is_at) => None,
            DockerSocket::Any if is_dockers(path).await => None,
            DockerSocket::Any | DockerSocket::Own(_) | DockerSocket::Host => choice.access(),
        };
        if let Some(access) = access {
            mount.source = MountSource::Socket(access);
        }
    }
}

/// Whether another program listens at `path`. This daemon's `docker-api` does not count: it closes when the daemon
/// ends.
async fn is_dockers(path: &Path) -> bool {
    match UnixStream::connect(path).await.and_then(|stream| stream.peer_cred()) {
        Ok(listener) => listener.pid().and_then(|pid| u32::try_from(pid).ok()) != Some(std::process::id()),
        // `WouldBlock` means that a listener exists, and that its backlog is full.
        Err(error) => error.kind() == ErrorKind::WouldBlock,
    }
}
