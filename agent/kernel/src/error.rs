//! Why the kernel's state cannot be opened or read.

use shoal_plan::Ns;
use std::{io, path::PathBuf};

use crate::{netlink::Refusal, underlay};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot prepare {} for the host's network", path.display())]
    Prepare {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("cannot list the network namespaces in {}", path.display())]
    List {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("cannot open network namespace {ns}")]
    Open {
        ns: Ns,
        #[source]
        source: io::Error,
    },
    #[error("there is no network namespace {0}")]
    Absent(Ns),
    #[error("cannot read the {what} of network namespace {ns}")]
    Observe {
        ns: Ns,
        what: &'static str,
        #[source]
        source: Refusal,
    },
    #[error("cannot read the sysctls of network namespace {ns}")]
    Sysctl {
        ns: Ns,
        #[source]
        source: io::Error,
    },
    #[error(transparent)]
    Underlay(#[from] underlay::Error),
}

impl Error {
    /// Whether the state changed while it was read. That is no fault, and the caller should observe again.
    pub fn is_torn(&self) -> bool {
        match self {
            Error::Observe { source, .. } | Error::Underlay(underlay::Error::Read(source)) => source.is_torn(),
            Error::Prepare { .. }
            | Error::List { .. }
            | Error::Open { .. }
            | Error::Absent(_)
            | Error::Sysctl { .. }
            | Error::Underlay(_) => false,
        }
    }
}
