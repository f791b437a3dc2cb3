//! Real packets: those of a trace, and those with which a host watches its own paths.
//!
//! Probes leave from the network namespace of a container, and the kernel of another one answers them. So they take the way of
//! real traffic, and need no program in an image and no daemon on the other host. They use nothing but sockets, which end with
//! this process.

pub(crate) mod capture;
pub(crate) mod health_report;
mod packet;
pub(crate) mod send;

use shoal_common::WorkloadId;
use shoal_kernel::NetNs;
use shoal_plan::Ns;

use crate::{Host, containers};

/// `None`: the host's own.
pub(crate) fn namespace(host: &Host, workload: Option<WorkloadId>) -> Result<NetNs, shoal_kernel::Error> {
    host.kernel().netns(workload.map_or(Ns::Host, |id| containers::ns(&host.assignment(), id)))
}
