//! The parts of a host's description that change while its daemon runs: links, routes, addresses and conditions.

use ipnet::IpNet;
use shoal_common::{
    Vtep, chain,
    condition::{Condition, Effect},
    finding::Code,
    node::NodeDescription,
};
use shoal_image::Space;
use shoal_plan::{Trouble, TroubleKind};
use std::{net::IpAddr, time::Duration};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use crate::{Host, network::progress::Converged};

/// How often conditions are checked, which costs one system call.
const CONDITIONS_EVERY: Duration = Duration::from_secs(2);
/// How often links and routes are read, which costs a full dump of each.
const NETWORK_EVERY: Duration = Duration::from_secs(10);

const DISK_LOW: &str = Code::DiskLow.as_str();

/// The changing part of a host's description. Each change starts a new session, and costs an entry of the Raft log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Surroundings {
    pub(crate) underlay: Vec<IpNet>,
    pub(crate) routes: Vec<IpNet>,
    pub(crate) own: Vec<IpAddr>,
    /// [`crate::failover`] keeps these up to date.
    pub(crate) floating: Vec<IpAddr>,
    pub(crate) conditions: Vec<Condition>,
}

impl Surroundings {
    /// The state before the reconciler's first pass.
    pub(crate) fn first(host: &Host, description: &NodeDescription) -> Self {
        let conditions = conditions(host.runtime().images().space().ok(), host.shuts_down(), &[], &[]);
        let NodeDescription { underlay, routes, own, floating, .. } = description.clone();
        Self { underlay, routes, own, floating, conditions }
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
    while shutdown.run_until_cancelled(sleep(CONDITIONS_EVERY)).await.is_some() {
        let mut now = known.borrow().clone();
        if network_read.elapsed() >= NETWORK_EVERY {
            network_read = Instant::now();
            match host.kernel().host_facts(vtep).await {
                Ok(facts) => {
                    (now.underlay, now.routes) = (Vec::from_iter(facts.subnets), Vec::from_iter(facts.routes));
                    now.own = facts.own;
                }
                // The reconciler reports a host that has lost its address.
                Err(error) => tracing::debug!(error = chain(&error), "cannot read the host's links and routes"),
            }
        }
        let (space, troubles) = (host.runtime().images().space().ok(), converged.borrow().troubles.clone());
        now.conditions = conditions(space, host.shuts_down(), &troubles, &now.conditions);
        let faults = host.health_report().borrow().faults();
        let condition = |(code, message): (Code, String)| Condition::new(code.as_str(), &message, Effect::Warning).ok();
        now.conditions.extend(faults.into_iter().filter_map(condition));
        known.send_if_modified(|known| {
            now.floating.clone_from(&known.floating);
            std::mem::replace(known, now) != *known
        });
    }
}

/// The host's conditions. `space` describes the disk with the images.
fn conditions(space: Option<Space>, shuts_down: bool, troubles: &[Trouble], before: &[Condition]) -> Vec<Condition> {
    let mut found = Vec::new();
    let mut add = |code, message: &str, effect| {
        found.push(Condition::new(code, message, effect).expect("these codes are valid"));
    };
    // The condition clears at a higher mark than it starts, so that a disk near the mark does not flap and fill the
    // log.
    let was_low = before.iter().any(|condition| condition.code() == DISK_LOW);
    let is_low = |space: &Space| space.is_exhausted() || (was_low && space.free_bytes < space.reserve_bytes() * 5 / 4);
    if let Some(space) = space.filter(is_low) {
        let message = format!(
            "the disk of the data directory has fallen below {} MiB of free space, so images cannot be pulled; see \
             'shoal system df' and 'shoal system prune' on this host",
            space.reserve_bytes() >> 20
        );
        add(DISK_LOW, &message, Effect::Avoid);
    }
    if shuts_down {
        add(Code::ShuttingDown.as_str(), "the host stops its containers before it is switched off", Effect::Avoid);
    }
    for trouble in troubles {
        let code = match trouble.kind {
            TroubleKind::Firewall => Code::FirewallBlocks,
            TroubleKind::Conntrack => Code::ConntrackFull,
            TroubleKind::Neighbours => Code::NeighboursFull,
        };
        add(code.as_str(), &trouble.message, Effect::Warning);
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
            let space = Space { total_bytes: 100 << 30, free_bytes: free_mib << 20 };
            known = conditions(Some(space), false, &[], &known);
            assert_eq!(known.iter().any(|c| c.code() == DISK_LOW && c.effect() == Effect::Avoid), is_low, "{free_mib}");
        }
    }

    #[test]
    fn a_trouble_of_the_network_is_a_warning_with_its_cause() {
        let trouble = Trouble { kind: TroubleKind::Firewall, message: "rule 4 of inet other rejects".to_owned() };
        let found = conditions(None, false, &[trouble], &[]);
        assert_eq!(found[0].to_string(), "FirewallBlocks: rule 4 of inet other rejects");
        assert_eq!(found[0].effect(), Effect::Warning);
    }
}
