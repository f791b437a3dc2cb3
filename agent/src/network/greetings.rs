//! Sends one packet to each new peer of the tunnel, which makes WireGuard shake hands at once.
//!
//! Otherwise a peer would use a session with an earlier tunnel for 15 s. And if it has tried a handshake before this host knew
//! it, it would wait 5 s for the next.

use shoal_common::{Vtep, assignment::Assignment, tunnel::TunnelDuty};
use shoal_plan::{Ns, Op, names};
use std::{collections::BTreeSet, io, time::Duration};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use crate::Host;

/// The most hosts that are greeted within [`PAUSE`].
const AT_ONCE: usize = 32;
/// It also outlasts a round trip between most hosts.
const PAUSE: Duration = Duration::from_millis(250);
/// How often a host behind NAT greets all its peers. A peer that has restarted cannot find it, and keepalives do not notice that.
const BEHIND_NAT_EVERY: Duration = Duration::from_secs(10);

/// The peers that wait for their greeting. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Greetings(watch::Sender<BTreeSet<Vtep>>);

/// The peers that these operations add to the tunnel.
pub(super) fn new_peers(ops: &[Op]) -> impl Iterator<Item = Vtep> {
    let added = ops.iter().filter_map(|op| match op {
        Op::SetPeers { link, come, .. } if *link == names::tunnel() => Some(come),
        _ => None,
    });
    added.flatten().map(|peer| peer.ip)
}

impl Greetings {
    /// Call this once the tunnel works. Of many new peers, those that may only pass clients on to this host are left alone.
    pub(super) fn add(&self, mut new: BTreeSet<Vtep>, assignment: &Assignment) {
        if new.len() > AT_ONCE {
            let with_tasks = with_tasks(assignment);
            new.retain(|host| with_tasks.contains(host));
        }
        if !new.is_empty() {
            self.0.send_modify(|waiting| waiting.append(&mut new));
        }
    }

    /// Never returns.
    pub(crate) async fn run(self, host: Host) {
        let mut news = self.0.subscribe();
        loop {
            let is_idle = timeout(BEHIND_NAT_EVERY, news.wait_for(|waiting| !waiting.is_empty())).await.is_err();
            let (mut hosts, assignment) = (self.0.send_replace(BTreeSet::new()), host.assignment());
            let Some(node) = &assignment.node else { continue };
            let TunnelDuty::Carry { vtep, is_behind_nat } = node.tunnel else { continue };
            if is_idle && is_behind_nat {
                hosts.extend(with_tasks(&assignment));
                hosts.extend(assignment.ingress_nodes.values().map(|peer| peer.vtep));
            }
            // Two handshakes that cross both fail in the kernel's WireGuard, so one end of each pair goes first.
            let (first, second): (Vec<Vtep>, _) = hosts.into_iter().partition(|other| vtep < *other);
            let pause = (first.is_empty() && !second.is_empty()).then_some(&first[..]);
            for some in first.chunks(AT_ONCE).chain(pause).chain(second.chunks(AT_ONCE)) {
                if let Err(error) = greet(&host, vtep, some, node.data_path_port).await {
                    tracing::debug!(%error, "cannot greet the peers of the tunnel");
                }
                sleep(PAUSE).await;
            }
        }
    }
}

/// The hosts with endpoints on this host's networks, and those with the tasks of published ports and routes.
fn with_tasks(assignment: &Assignment) -> BTreeSet<Vtep> {
    let sharing = assignment.endpoints.values().flat_map(|rows| rows.values()).map(|row| row.vtep);
    let serving = assignment.ingress.values().flat_map(|row| row.hosts.values()).filter_map(|it| it.mesh);
    sharing.chain(serving.map(|backend| backend.to.vtep)).collect()
}

/// The datagram is no VXLAN, so the other host drops it after it has decrypted it.
async fn greet(host: &Host, own: Vtep, others: &[Vtep], port: u16) -> io::Result<()> {
    let socket = host.kernel().netns(Ns::Tunnel).map_err(io::Error::other)?.udp_socket((own, 0).into()).await?;
    socket.set_nonblocking(true)?;
    for other in others {
        // A host may have stopped being a peer.
        let _ = socket.send_to(&[0], (*other, port));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture;
    use std::net::Ipv4Addr;

    #[test]
    fn of_thousands_of_new_peers_only_those_with_tasks_are_greeted() {
        let (assignment, greetings) = (fixture::assignment(1, &[1, 2, 3]), Greetings::default());
        let idle = |count: u32| (0..count).map(|nth| Vtep::from(Ipv4Addr::from_bits(0x0a00_0000 + nth)));
        let sharing = with_tasks(&assignment);
        greetings.add(idle(5_000).chain(sharing.iter().copied()).collect(), &assignment);
        assert!(!sharing.is_empty() && greetings.0.send_replace(BTreeSet::new()) == sharing);
        greetings.add(idle(3).collect(), &assignment);
        assert_eq!(greetings.0.borrow().len(), 3);
    }
}
