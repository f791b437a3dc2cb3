//! The parts of a host's description that change while its daemon runs: links, routes, addresses and conditions.

use ipnet::IpNet;
use shoal_common::{
    NodeId, Vtep, chain,
    condition::{Condition, Effect},
    finding::Code,
    node::{NodeDescription, Transport},
};
use shoal_image::Space;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::Duration,
};
use tokio::{sync::watch, time::Instant};
use tokio_util::sync::CancellationToken;

use crate::{Host, containers, name_servers, network::progress::Converged};

/// How often conditions are checked, which costs one system call.
const CONDITIONS_EVERY: Duration = Duration::from_secs(2);
/// How often links and routes are read, which costs a full dump of each, and how often the disk is tried.
const NETWORK_EVERY: Duration = Duration::from_secs(10);

/// The changing part of a host's description. Each change starts a new session, and costs an entry of the Raft log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Surroundings {
    pub(crate) underlay: Vec<IpNet>,
    pub(crate) unplugged: Vec<IpNet>,
    pub(crate) routes: Vec<IpNet>,
    pub(crate) own: Vec<IpAddr>,
    /// The floating addresses that this host has. [`crate::failover`] keeps them up to date.
    pub(crate) floating: Vec<IpAddr>,
    pub(crate) conditions: Vec<Condition>,
    pub(crate) unreached: BTreeSet<NodeId>,
    pub(crate) unreached_only: BTreeMap<NodeId, Transport>,
}

impl Surroundings {
    /// The state before the reconciler's first pass.
    pub(crate) fn first(host: &Host, description: &NodeDescription) -> Self {
        let conditions = conditions(host.runtime().images().space().ok(), host.shuts_down(), &[]);
        let NodeDescription { underlay, unplugged, routes, own, floating, .. } = description.clone();
        Self {
            underlay,
            unplugged,
            routes,
            own,
            floating,
            conditions,
            unreached: BTreeSet::new(),
            unreached_only: BTreeMap::new(),
        }
    }
}

/// Keeps `known` up to date until `shutdown`.
pub(crate) async fn follow(
    host: Host,
    vtep: Vtep,
    converged: watch::Receiver<Converged>,
    known: watch::Sender<Surroundings>,
    shutdown: CancellationToken,
) {
    let mut network_read = Instant::now();
    loop {
        let has_condition = known.borrow().conditions.iter().any(|condition| condition.is(Code::ShuttingDown));
        tokio::select! {
            () = shutdown.cancelled() => return,
            () = shoal_rt::clock::tick(CONDITIONS_EVERY) => {}
            () = host.shutdown().begun(), if !has_condition => {}
        }
        let mut now = known.borrow().clone();
        if network_read.elapsed() >= NETWORK_EVERY {
            network_read = Instant::now();
            let store = host.store().clone();
            tokio::task::spawn_blocking(move || store.touch());
            match host.kernel().host_facts(vtep).await {
                Ok(facts) => {
                    now.routes = name_servers::among(&facts.routes, &facts.subnets, host.resolver().resolv_conf());
                    now.underlay = Vec::from_iter(facts.subnets);
                    (now.own, now.unplugged) = (facts.own, Vec::from_iter(facts.unplugged));
                }
                // The reconciler reports a host that has lost its address.
                Err(error) => tracing::debug!(error = chain(&error), "cannot read the host's links and routes"),
            }
        }
        now.conditions = conditions(host.runtime().images().space().ok(), host.shuts_down(), &now.conditions);
        now.conditions.extend(host.store().stall().map(|why| {
            Condition::of(
                Code::Stalled,
                &format!("this host starts and stops no containers, because {why}"),
                Effect::Avoid,
            )
        }));
        now.conditions.extend(frozen(&host));
        now.conditions.extend(converged.borrow().conditions.iter().cloned());
        now.conditions.extend(host.health_report().borrow().host_conditions());
        (now.unreached, now.unreached_only) = {
            let report = host.health_report().borrow();
            (report.unreached.clone(), report.unreached_only.clone())
        };
        known.send_if_modified(|known| {
            now.floating.clone_from(&known.floating);
            std::mem::replace(known, now) != *known
        });
    }
}

fn frozen(host: &Host) -> Option<Condition> {
    let assignment = host.assignment();
    let frozen = assignment
        .tasks
        .iter()
        .filter(|(id, task)| task.lease.is_some() && host.runtime().is_fenced(&containers::id(**id)));
    // Every user sees the conditions of a host, so this one does not name the tasks.
    let count = frozen.count();
    let message = || format!("this host has frozen {count} of its tasks, because no manager renews their leases");
    (count > 0).then(|| Condition::warning(Code::Frozen, &message()))
}

/// The host's conditions. `space` describes the disk with the images.
fn conditions(space: Option<Space>, shuts_down: bool, before: &[Condition]) -> Vec<Condition> {
    let mut found = Vec::new();
    // The condition clears only with more free space than it starts at, so that it does not flap and fill the Raft log.
    let was_low = before.iter().any(|condition| condition.is(Code::DiskLow));
    let is_low = |space: &Space| space.is_exhausted() || (was_low && space.free_bytes < space.reserve_bytes() * 5 / 4);
    let lacks_inodes =
        |space: &Space| space.lacks_inodes() || (was_low && space.free_inodes < space.reserve_inodes() * 5 / 4);
    if let Some(space) = space.filter(is_low) {
        let message = format!(
            "the disk of the data directory has fallen below {} MiB of free space, so images cannot be pulled; see \
             'shoal system df' and 'shoal system prune' on this host",
            space.reserve_bytes() >> 20
        );
        found.push(Condition::of(Code::DiskLow, &message, Effect::Avoid));
    } else if let Some(space) = space.filter(lacks_inodes) {
        let message = format!(
            "the disk of the data directory has fallen below {} free inodes, so files cannot be created; see 'df -i' and \
             'shoal system prune' on this host",
            space.reserve_inodes()
        );
        found.push(Condition::of(Code::DiskLow, &message, Effect::Avoid));
    }
    if shuts_down {
        let message = "the host stops its containers before it is switched off";
        found.push(Condition::of(Code::ShuttingDown, message, Effect::Avoid));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_low_from_its_reserve_until_it_has_a_quarter_more() {
        let mut known = Vec::new();
        for (free_mib, is_low) in [(600, false), (511, true), (600, true), (640, false), (600, false)] {
            let space = Space { total_bytes: 100 << 30, free_bytes: free_mib << 20, ..Space::default() };
            known = conditions(Some(space), false, &known);
            assert_eq!(known.iter().any(|c| c.is(Code::DiskLow) && c.effect() == Effect::Avoid), is_low, "{free_mib}");
        }
    }

    #[test]
    fn a_disk_without_free_inodes_is_low_unless_it_counts_none() {
        let roomy = Space { total_bytes: 100 << 30, free_bytes: 50 << 30, ..Space::default() };
        assert_eq!(conditions(Some(roomy), false, &[]), []);
        let found = conditions(Some(Space { total_inodes: 1 << 20, free_inodes: 9_999, ..roomy }), false, &[]);
        assert!(matches!(&found[..], [low] if low.is(Code::DiskLow) && low.effect() == Effect::Avoid));
    }
}
