//! Decides which socket a container gets when it mounts Docker's socket.
//!
//! The choice is a label of the container, so that it also passes through Docker's own clients, which drop the
//! extensions of a stack file.

use std::str::FromStr;

use crate::{
    Invalid,
    service::{ContainerSpec, Mount, MountSource, ServiceSpec},
    user::Access,
};

pub const LABEL: &str = "shoal.docker-api";

const PATHS: [&str; 2] = ["/var/run/docker.sock", "/run/docker.sock"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DockerSocket {
    /// The default without the label: Docker's socket if the host has one, and otherwise a read-only socket of Shoal.
    Any,
    /// The container gets its own socket, which Shoal serves.
    Own(Access),
    /// The container gets whatever the host has at that path.
    Host,
}

impl FromStr for DockerSocket {
    type Err = Invalid;

    fn from_str(s: &str) -> Result<Self, Invalid> {
        match s {
            "read" => Ok(Self::Own(Access::Read)),
            "write" => Ok(Self::Own(Access::Write)),
            "host" => Ok(Self::Host),
            _ => Err(Invalid::new(LABEL, s, "read, write or host")),
        }
    }
}

impl DockerSocket {
    /// The container's choice, or `None` if it does not mount the socket. An unknown label value is ignored, because
    /// earlier releases stored any value.
    pub fn of(container: &ContainerSpec) -> Option<Self> {
        let chosen = || container.labels.get(LABEL).and_then(|value| value.parse().ok()).unwrap_or(Self::Any);
        container.mounts.iter().any(Self::is_mounted_by).then(chosen)
    }

    pub fn is_mounted_by(mount: &Mount) -> bool {
        matches!(&mount.source, MountSource::Bind(path) if Self::is_at(path))
    }

    pub fn is_at(path: &str) -> bool {
        PATHS.contains(&path)
    }

    /// A note for a user who has not chosen which socket a container gets.
    pub fn note(service: &ServiceSpec) -> Option<String> {
        let note = || {
            format!(
                "{} mounts Docker's socket. It gets Docker's on a host where Docker runs, and otherwise a read-only \
                 socket of Shoal. To choose, set x-shoal-docker-api, or the container label {LABEL}, to read, write \
                 or host",
                service.name
            )
        };
        service.containers().any(|container| Self::of(container) == Some(Self::Any)).then(note)
    }

    /// What the container may do, if it gets a socket of its own.
    pub fn access(self) -> Option<Access> {
        match self {
            Self::Any => Some(Access::Read),
            Self::Own(access) => Some(access),
            Self::Host => None,
        }
    }
}
