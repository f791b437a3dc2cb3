//! Sends and captures real packets: those of a trace, and those with which a host checks its paths to other hosts.
//!
//! A probe leaves from the network namespace of one container, and the kernel answers it in another. So it takes the
//! same path as real traffic, and needs no program in the image and no daemon on the other host. Probes use only
//! sockets, so they leave nothing behind when this process ends.
//!
//! The daemon cannot send probes as VXLAN itself, because its host would drop them. Pings miss a network card that
//! writes wrong checksums, so the check of a path has a TCP connection too.

pub(crate) mod backends;
pub(crate) mod capture;
pub(crate) mod command;
pub(crate) mod health_report;
mod packet;
pub(crate) mod release;
pub(crate) mod send;
pub(crate) mod trial;
mod tunnel;

use shoal_common::{
    WorkloadId,
    assignment::{
        Assignment,
        backends::{Observed, correct},
    },
};
use shoal_dns::RESOLVER_ADDRESS;
use shoal_kernel::NetNs;
use shoal_plan::Ns;
use std::{io, net::SocketAddr, sync::Arc};

use crate::{Host, containers};

/// Opens the network namespace of a workload, or that of the host for `None`.
pub(crate) fn namespace(host: &Host, workload: Option<WorkloadId>) -> Result<NetNs, shoal_kernel::Error> {
    host.kernel().netns(workload.map_or(Ns::Host, |id| containers::ns(&host.assignment(), id)))
}

/// The assignment with the tasks that other hosts have announced without a manager. Nothing else would notice their end.
fn announced(host: &Host) -> Arc<Assignment> {
    let (mut assignment, serving) = (host.received(), host.observed().borrow().serving.clone());
    if !serving.is_empty() {
        // The hosts that the managers blame stay in it, or their witnesses would withdraw their reports.
        Arc::make_mut(&mut assignment).node.iter_mut().for_each(|node| node.cut_off.clear());
        correct(&mut assignment, &Observed { serving, is_alone: true, ..Observed::default() });
    }
    assignment
}

/// Lists the listening sockets of a namespace, except those of the resolver.
async fn listening(ns: &NetNs, is_udp: bool) -> io::Result<Vec<SocketAddr>> {
    Ok(ns.listening(is_udp).await?.into_iter().filter(|at| at.ip() != RESOLVER_ADDRESS).collect())
}
