//! What a container gets that mounts Docker's socket.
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
    /// Without the label: the socket of Docker if the host has one, else one of its own that can read.
    Any,
    /// A socket of its own.
    Own(Access),
    /// What the host has at the path.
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
    /// `None` if the container does not mount the socket. A label with another value counts as none: releases have stored
    /// any labels.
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

    /// For a user who has not said which socket a container is to get.
    pub fn note(service: &ServiceSpec) -> Option<String> {
        let note = || {
            format!(
                "{} mounts Docker's socket. It gets a socket of its own that reads Shoal, or Docker's on a host where Docker \
                 runs. To choose, set x-shoal-docker-api, or the container label {LABEL}, to read, write or host",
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
