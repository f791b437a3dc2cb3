//! Changes the address pools. Networks keep their subnets, and the search for a new subnet avoids them in any pool.

use ipnet::Ipv4Net;
use shoal_common::{Invalid, subnet::check_pools};
use std::net::Ipv4Addr;

use crate::{
    command::PoolsChange,
    pool::overlap,
    reply::{Outcome, Reply},
    state::State,
};

/// The blocks in which no network works.
const RESERVED: [(Ipv4Net, &str); 5] = [
    (Ipv4Net::new_assert(Ipv4Addr::UNSPECIFIED, 8), "unspecified addresses"),
    (Ipv4Net::new_assert(Ipv4Addr::new(127, 0, 0, 0), 8), "loopback"),
    (Ipv4Net::new_assert(Ipv4Addr::new(169, 254, 0, 0), 16), "link-local addresses"),
    (Ipv4Net::new_assert(Ipv4Addr::new(224, 0, 0, 0), 4), "multicast"),
    (Ipv4Net::new_assert(Ipv4Addr::new(240, 0, 0, 0), 4), "Shoal's own links"),
];

impl State {
    pub(in crate::apply) fn change_pools(&mut self, change: &PoolsChange) -> Outcome {
        let overlapped = self.overlapped_links();
        let settings = &mut self.cluster_mut()?.settings;
        let pools = edited(&settings.address_pools, change)?;
        check_pools(&pools, settings.subnet_prefix_len)?;
        settings.address_pools.clone_from(&pools);
        // Networks do not avoid links that take most of a pool, so such a pool would hide a LAN from containers.
        for (node, link) in self.overlapped_links().into_iter().filter(|it| !overlapped.contains(it)) {
            if let Some(pool) = pools.iter().find(|pool| overlap((**pool).into(), link)) {
                let node = self.node_name(node);
                let why = format!("the hosts' own subnets take more than half of it, such as {link} of node {node}");
                return Err(refused(pool, why).into());
            }
        }
        Ok(Reply::Done)
    }
}

fn edited(present: &[Ipv4Net], change: &PoolsChange) -> Result<Vec<Ipv4Net>, Invalid> {
    let PoolsChange { replace, remove, add } = change;
    let mut pools = if replace.is_empty() { present.to_vec() } else { replace.clone() };
    if let Some(unknown) = remove.iter().find(|pool| !pools.contains(pool)) {
        let known = Vec::from_iter(pools.iter().map(ToString::to_string)).join(", ");
        return Err(refused(unknown, format!("only a whole pool can be removed, and the pools are {known}")));
    }
    pools.retain(|pool| !remove.contains(pool));
    for pool in add {
        if !pools.contains(pool) {
            pools.push(*pool);
        }
    }
    if let Some(last) = remove.last().filter(|_| pools.is_empty()) {
        return Err(refused(last, "it is the last pool; add another with --default-addr-pool-add".to_owned()));
    }
    for pool in pools.iter().filter(|pool| !present.contains(pool)) {
        if pools.len() > PoolsChange::MAX_POOLS {
            return Err(refused(pool, format!("a cluster has at most {} pools", PoolsChange::MAX_POOLS)));
        }
        if let Some((block, purpose)) = RESERVED.iter().find(|(block, _)| overlap((*pool).into(), (*block).into())) {
            return Err(refused(pool, format!("it overlaps {block}, which is reserved for {purpose}")));
        }
    }
    Ok(pools)
}

fn refused(pool: &Ipv4Net, why: String) -> Invalid {
    Invalid::because("address pool", pool, why)
}
