//! Reads how full the kernel's tables of connections and neighbours are.

use shoal_common::finding::Code;
use shoal_plan::{
    Ns,
    capacity::{Capacity, Fill, NEIGHBOUR_LIMITS},
};
use std::fs;

use crate::{error::Error, namespaces::Namespaces, netlink::conntrack, sysctl};

const CONNTRACK_LIMIT: &str = "net/netfilter/nf_conntrack_max";
/// The file with the statistics of each neighbour table, and the sysctl with its limit.
const NEIGHBOUR_TABLES: [(&str, &str); 2] =
    [("arp_cache", "net/ipv4/neigh/default/gc_thresh3"), ("ndisc_cache", "net/ipv6/neigh/default/gc_thresh3")];

pub(crate) fn read(kernel: &Namespaces) -> Result<Capacity, Error> {
    let read = kernel.host().enter(|| (neighbours(), sysctl::number(CONNTRACK_LIMIT)));
    let (mut capacity, limit) = read.map_err(|source| Error::Sysctl { ns: Ns::Host, source })?;
    // The limit applies to each namespace separately. Connections to VIPs are tracked in sandboxes.
    for ns in kernel.list()?.into_iter().filter(|ns| matches!(ns, Ns::Host | Ns::Sandbox(_))) {
        let Some(namespace) = kernel.namespace(ns)? else { continue };
        let entries = conntrack::count(&mut namespace.filter());
        let entries = entries.map_err(|source| Error::Observe { ns, what: "tracked connections", source })?;
        if let (Some(entries), Some(limit)) = (entries, limit) {
            let entries = entries.into();
            capacity.tables.push(Fill { code: Code::ConntrackFull, sysctl: CONNTRACK_LIMIT, entries, limit });
        }
    }
    Ok(capacity)
}

/// Reads the neighbour tables, in the namespace of the calling thread.
fn neighbours() -> Capacity {
    let limits = NEIGHBOUR_LIMITS.iter().filter_map(|(path, _)| Some((*path, sysctl::number(path)?))).collect();
    let fill = |(file, sysctl)| {
        // The file has a line of titles, then one for each processor. Each of those begins with the size of the whole
        // table.
        let statistics = fs::read_to_string(format!("/proc/thread-self/net/stat/{file}")).ok()?;
        let entries = u64::from_str_radix(statistics.lines().nth(1)?.split_whitespace().next()?, 16).ok()?;
        Some(Fill { code: Code::NeighboursFull, sysctl, entries, limit: sysctl::number(sysctl)? })
    };
    Capacity { limits, tables: NEIGHBOUR_TABLES.into_iter().filter_map(fill).collect() }
}
