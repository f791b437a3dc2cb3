//! Tracks which nodes are alive, and for how long the others have been silent.

use futures::future::{Fuse, FusedFuture as _, FutureExt as _};
use shoal_common::Timestamp;
use shoal_control::{
    Leases, Liveness,
    deadlines::{self, Deadlines},
    liveness::TIMEOUT,
};
use shoal_rt::Paced;
use shoal_state::{Command, State};
use std::{pin::pin, sync::Arc};
use tokio::{
    sync::watch,
    time::{Duration, Instant, sleep_until},
};

use super::{PAUSE, propose, retry};
use crate::{Heard, Manager};

/// Heartbeats are batched for this long. They arrive on other threads, and waking this one costs more than a heartbeat.
const GATHER: Duration = Duration::from_millis(20);
/// How often to check whether a lease has run out.
const LEASES_EVERY: Duration = Duration::from_millis(500);

pub(super) async fn run(manager: Manager, heard: Heard) {
    let states = manager.consensus.state();
    watch(states, &heard, |command| propose(&manager, command)).await;
}

/// Logs that a node has been down for longer than the lease of one of its tasks.
pub(super) async fn confirm_silence(manager: Manager) {
    let (origin, mut leases) = (Instant::now(), Leases::default());
    loop {
        let state = manager.consensus.state().borrow().clone();
        for command in leases.expired(&state, steady_time(origin)) {
            // After a failure, the next round has the command again.
            propose(&manager, command).await;
        }
        shoal_rt::clock::tick(LEASES_EVERY).await;
    }
}

/// Gives up the tasks that their hosts do not start or end, and adapts the leases to the hosts that there are.
pub(super) async fn enforce_deadlines(manager: Manager, heard: Heard) {
    let (mut now, mut deadlines, mut leases) = (Timestamp(0), Deadlines::default(), Leases::default());
    loop {
        shoal_rt::clock::tick(deadlines::PERIOD).await;
        // The reports of hosts may be waiting at a manager, or be refused, so this time does not count.
        if heard.is_behind() || manager.consensus.is_stalled() {
            continue;
        }
        now = now + deadlines::PERIOD;
        let state = manager.consensus.state().borrow().clone();
        let sent = heard.backlog().sent_everywhere().unwrap_or(state.applied);
        for command in deadlines.overdue(&state, sent, now).into_iter().chain(leases.adapt(&state)) {
            propose(&manager, command).await;
        }
    }
}

/// Reads a clock that never jumps.
fn steady_time(origin: Instant) -> Timestamp {
    Timestamp(u64::try_from(origin.elapsed().as_millis()).unwrap_or(u64::MAX))
}

/// Heartbeats are also taken while a proposal waits. Otherwise a leader with a slow disk would refuse them, and its
/// agents would leave it.
async fn watch<P: Future<Output = bool>>(
    states: watch::Receiver<Arc<State>>,
    heard: &Heard,
    propose: impl Fn(Command) -> P,
) {
    let nodes = states.borrow().nodes.len();
    let mut states = Paced::new(states, PAUSE);
    let origin = Instant::now();
    let now = || steady_time(origin);
    let mut liveness = Liveness::new(now(), TIMEOUT);
    if heard.lead(nodes) {
        liveness.follow_outage();
    }
    if let Some(predecessor) = heard.take_last_leader() {
        liveness.follow_leader(predecessor);
    }
    let mut backoff = retry();
    let mut wake_at = origin;
    let mut rest_until = origin;
    let mut proposing = pin!(Fuse::terminated());
    let mut gathered = origin;
    loop {
        let heartbeats = async move {
            if Instant::now() < gathered {
                sleep_until(gathered).await;
            }
            heard.next().await
        };
        tokio::select! {
            // Process heartbeats before timeouts.
            biased;
            nodes = heartbeats => {
                gathered = Instant::now() + GATHER;
                if heard.is_behind() {
                    liveness.behind(now());
                }
                nodes.iter().for_each(|(node, through)| liveness.heard(*node, *through, now()));
                heard.delivered(&nodes);
            }
            done = &mut proposing, if !proposing.is_terminated() => {
                if done {
                    backoff.reset();
                } else {
                    rest_until = Instant::now() + backoff.delay();
                }
            }
            // Wake on a new state, so that the timeout of a new node starts now.
            changed = states.changed() => if changed.is_err() { return },
            () = sleep_until(wake_at) => {}
        }
        heard.take_relays().into_iter().for_each(|manager| liveness.relayed(manager, now()));
        if heard.is_behind() {
            liveness.behind(now());
        }
        let state = states.borrow_and_update().clone();
        let verdicts = liveness.verdicts(&state, now());
        wake_at = origin + Duration::from_millis(liveness.wake_at(now()).0);
        if verdicts.is_empty() || !proposing.is_terminated() {
            continue;
        }
        if Instant::now() < rest_until {
            wake_at = wake_at.min(rest_until);
            continue;
        }
        for (node, verdict) in &verdicts {
            tracing::info!(%node, %verdict, "a node's liveness changes");
        }
        proposing.set(propose(Command::SetLiveness { nodes: verdicts }).fuse());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use parking_lot::Mutex;
    use shoal_common::{LogIndex, Mtu, NodeId, node::NodeDescription, service::Amount};
    use shoal_state::{ClusterSettings, Proposal};

    fn state() -> State {
        let settings = ClusterSettings {
            encryption: Default::default(),
            id: "c1".to_owned(),
            ca_certificate_pem: String::new(),
            ca_key_pem: String::new(),
            worker_join_secret: "w".to_owned(),
            manager_join_secret: "m".to_owned(),
            address_pools: vec!["10.0.0.0/16".parse().unwrap()],
            subnet_prefix_len: 24,
            ula_prefix: "fd00::/48".parse().unwrap(),
            data_path_port: 4789,
        };
        let node = NodeDescription {
            boot_id: None,
            unplugged: Vec::new(),
            tunnel: None,
            keys: Default::default(),
            generic: Default::default(),
            routes: Vec::new(),
            conditions: Vec::new(),
            hostname: "m1".to_owned(),
            control_addr: "192.0.2.1:2377".parse().unwrap(),
            vtep: "192.0.2.1".parse().unwrap(),
            underlay_mtu: Mtu::ETHERNET,
            underlay: vec!["192.0.2.0/24".parse().unwrap()],
            capacity: Amount { nano_cpus: 1, memory_bytes: 1 },
            os: "linux".to_owned(),
            arch: "x86_64".to_owned(),
            version: "0.1.0".to_owned(),
            level: shoal_common::Level::KNOWN,
            addresses: vec![],
            default_bridge: None,
            floating: Default::default(),
            own: Default::default(),
            supports_mesh: false,
            unreached: Default::default(),
            unreached_only: Default::default(),
        };
        let mut state = State::default();
        let command = Command::InitCluster { cluster: Box::new(settings), node };
        state.apply(LogIndex(1), &Proposal { by: None, at: Timestamp(1), request: None, command }).unwrap();
        state
    }

    #[tokio::test(start_paused = true)]
    async fn heartbeats_are_taken_while_a_proposal_waits_for_a_slow_disk() {
        let (heard, node) = (Heard::default(), NodeId(1));
        let (_states, seen) = watch::channel(Arc::new(state()));
        let proposed = Mutex::new(0);
        let proposals = |_| {
            *proposed.lock() += 1;
            std::future::pending()
        };
        let agent = async {
            for second in 0..30 {
                heard.tell(node);
                assert!(!heard.is_stuck(1), "refused after {second} s");
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        };
        tokio::select! {
            () = watch(seen, &heard, proposals) => panic!("it ended"),
            () = agent => {}
        }
        // The loop has proposed that the node is ready, and waits for the result.
        assert_eq!(*proposed.lock(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_change_that_was_refused_is_proposed_again() {
        let (heard, node) = (Heard::default(), NodeId(1));
        let (_states, seen) = watch::channel(Arc::new(state()));
        let proposed = Mutex::new(0);
        let proposals = |_| {
            *proposed.lock() += 1;
            std::future::ready(false)
        };
        heard.tell(node);
        let watching = tokio::time::timeout(Duration::from_secs(2), watch(seen, &heard, proposals));
        assert!(watching.await.is_err());
        assert!(*proposed.lock() > 3);
    }
}
