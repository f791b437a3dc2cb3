//! The reconciler: brings the kernel's networking to what the assignment asks for.
//!
//! It runs when the assignment, a container, a published port or the kernel has changed, and every [`RESYNC_EVERY`]. Each
//! pass does the same: observe, plan, apply.

mod admission;
mod check;
mod conditions;
mod port_answers;
mod publish;
mod rounds;

use shoal_common::{
    Vtep, WorkloadId,
    assignment::{Assignment, GuestAssignment},
    chain,
    condition::Condition,
    guest::Wiring,
    lan::LanAddresses,
    tunnel::PublicKey,
};
use shoal_kernel::Kernel;
use shoal_plan::{Desired, HostFacts, Ns, Op, SelfManaged, World, expected, is_same_network, nft::Admission};
use shoal_rt::Backoff;
use shoal_runtime::Runtime;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, MissedTickBehavior, interval, sleep_until, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    debounce::Debounce,
    greetings::Greetings,
    ports::Ports,
    progress::{Converged, Failure, LinkFacts},
    scope,
};
use crate::{
    Host,
    containers::{self, Namespaces},
    network_check::Check,
};

/// How often all namespaces are observed. This finds what the kernel does not report: changed sysctls, and lost
/// notifications.
const RESYNC_EVERY: Duration = Duration::from_secs(10);
/// How often to check whether guests still exist. Nothing reports that another runtime has deleted one.
const GUEST_CHECK_EVERY: Duration = Duration::from_secs(1);
/// How long the first pass waits for the resolver to report which ports it has. Later passes do not wait: they leave
/// out ports without an answer.
const FIRST_PORTS_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_FIRST: Duration = Duration::from_millis(200);
const RETRY_MAX: Duration = Duration::from_secs(10);

pub(crate) struct Reconciler {
    kernel: Kernel,
    runtime: Runtime,
    ports: Ports,
    checks: mpsc::Receiver<Check>,
    host: Host,
    facts: HostFacts,
    /// What the kernel says about this host's links. The session reports it to the managers.
    found: watch::Sender<LinkFacts>,
    /// The keys of the WireGuard peers that answer ([`HostFacts::answering`]), as observed last.
    answering: BTreeSet<PublicKey>,
    greetings: Greetings,
    /// The new peers of a tunnel that does not work yet.
    ungreeted: BTreeSet<Vtep>,
    /// [`HostFacts::routed_elsewhere`], as observed last.
    routed_elsewhere: BTreeSet<WorkloadId>,
    assignment: watch::Receiver<Arc<Assignment>>,
    /// Ended tasks that this host will not restart. Without their namespaces, other hosts can tell that they are dead.
    blocked: watch::Receiver<BTreeMap<WorkloadId, String>>,
    converged: watch::Sender<Converged>,
    worlds: Desired,
    /// The desired state of the kernel before its last change.
    before: World,
    /// The desired state of the kernel in the last pass. It was computed from the next two fields.
    desired: World,
    planned: Arc<Assignment>,
    namespaces: Namespaces,
    /// Namespaces that are in their desired state, as observed or after our changes.
    done: BTreeSet<Ns>,
    failures: BTreeMap<Ns, Failure>,
    /// Operations that failed in the last pass over their namespace.
    failed: Vec<Op>,
    failed_operations: usize,
    /// The addresses for which another machine has answered, in the last pass over their namespace.
    answered: LanAddresses,
    conditions: Vec<Condition>,
    /// The namespaces for which the kernel has reported a change, and that were not observed since.
    dirty: BTreeSet<Ns>,
    settle: Debounce,
    /// Whether the kernel has passed the check for [`Admission::ByInputRules`].
    has_readmitted: bool,
    first: bool,
}

/// What a pass must observe, besides the namespaces that the assignment changes.
#[derive(Debug, PartialEq, Eq)]
enum Due {
    Everything,
    These(BTreeSet<Ns>),
}

impl Due {
    fn concerns(&self, ns: Ns) -> bool {
        match self {
            Due::Everything => true,
            Due::These(these) => these.contains(&ns),
        }
    }
}

impl Reconciler {
    pub(crate) fn new(
        host: &Host,
        facts: HostFacts,
        found: watch::Sender<LinkFacts>,
        assignment: watch::Receiver<Arc<Assignment>>,
        blocked: watch::Receiver<BTreeMap<WorkloadId, String>>,
        converged: watch::Sender<Converged>,
    ) -> Self {
        Self {
            kernel: host.kernel().clone(),
            runtime: host.runtime().clone(),
            ports: Ports::new(host.resolver().clone(), host.yielded().clone()),
            checks: host.checks().open(),
            host: host.clone(),
            facts,
            found,
            answering: BTreeSet::new(),
            greetings: Greetings::default(),
            ungreeted: BTreeSet::new(),
            routed_elsewhere: BTreeSet::new(),
            assignment,
            blocked,
            converged,
            worlds: Desired::default(),
            before: World::default(),
            desired: World::default(),
            planned: Arc::default(),
            namespaces: Namespaces::default(),
            done: BTreeSet::new(),
            failures: BTreeMap::new(),
            failed: Vec::new(),
            failed_operations: 0,
            answered: LanAddresses::new(),
            conditions: Vec::new(),
            dirty: BTreeSet::new(),
            settle: Debounce::default(),
            has_readmitted: false,
            first: true,
        }
    }

    pub(crate) fn greetings(&self) -> Greetings {
        self.greetings.clone()
    }

    /// Runs until `shutdown`. Leaves everything as it is then.
    pub(crate) async fn run(mut self, shutdown: CancellationToken) {
        if let Err(why) = self.kernel.keeps_idle().await {
            tracing::warn!(
                %why,
                "this kernel cannot keep idle connections to published ports (CONFIG_NF_CONNTRACK_TIMEOUT): half-closed \
                 ones end after nf_conntrack_tcp_timeout_close_wait"
            );
        } else {
            self.facts.keeps_idle = true;
        }
        let rewrites = self.kernel.rewrites().await;
        let no = |why: &_| tracing::info!(%why, "nftables rules cannot change packets here, so leaving an overlay lowers a packet's TTL by 2");
        self.facts.rewrites = rewrites.inspect_err(no).is_ok();
        // Subscribe before the first pass, so that no change is missed.
        let mut kernel = self.kernel.changes();
        let mut containers = self.runtime.changes();
        let mut ports = self.ports.changes();
        let asking = self.ports.requester().run();
        tokio::pin!(asking);
        let mut periodic = interval(RESYNC_EVERY);
        periodic.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut guests = interval(GUEST_CHECK_EVERY);
        guests.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX);
        let (mut retry_at, mut settled_at) = (None, None);
        loop {
            // Another pass may have observed these namespaces already.
            settled_at = settled_at.filter(|_| !self.dirty.is_empty());
            let (retry, settled) = (until(retry_at), until(settled_at));
            let due = tokio::select! {
                () = shutdown.cancelled() => return,
                changed = self.assignment.changed() => match changed {
                    Ok(()) => Due::These(BTreeSet::new()),
                    Err(_) => return,
                },
                changed = containers.changed() => match changed {
                    Ok(()) => Due::These(BTreeSet::new()),
                    Err(_) => return,
                },
                changed = ports.changed() => match changed {
                    Ok(()) => Due::These(BTreeSet::new()),
                    Err(_) => return,
                },
                Ok(()) = self.blocked.changed() => Due::These(BTreeSet::new()),
                _ = &mut asking => return,
                dirty = kernel.next() => {
                    self.dirty.extend(dirty);
                    settled_at.get_or_insert_with(|| self.settle.until(Instant::now()));
                    continue;
                }
                () = settled => Due::These(std::mem::take(&mut self.dirty)),
                Some(check) = self.checks.recv() => {
                    self.answer(check).await;
                    continue;
                }
                _ = periodic.tick() => Due::Everything,
                _ = guests.tick(), if !self.planned.guests.is_empty() => Due::These(BTreeSet::new()),
                () = retry => Due::Everything,
            };
            let right = tokio::select! {
                right = self.pass(due) => right,
                _ = &mut asking => return,
            };
            if right {
                backoff.reset();
                retry_at = None;
            } else {
                retry_at = Some(Instant::now() + backoff.delay());
            }
        }
    }

    /// Runs one pass. Returns whether nothing failed.
    #[tracing::instrument(level = "debug", skip_all, fields(index))]
    async fn pass(&mut self, due: Due) -> bool {
        let assignment = self.assignment.borrow_and_update().clone();
        tracing::Span::current().record("index", assignment.generation.0);
        if assignment.node.is_none() {
            // Without an assignment, everything is left as it is.
            return true;
        }
        let guests = self.guests(&assignment);
        let is_ours =
            |id: &&WorkloadId| !assignment.guests.get(*id).is_some_and(|guest| guest.spec.wiring == Wiring::Theirs);
        let connected = guests.iter().filter(is_ours).copied().collect();
        let containers = containers::of(&self.runtime);
        let mut namespaces = Namespaces::of(&assignment, &containers, &connected);
        for id in self.blocked.borrow_and_update().keys() {
            let runs = |id: &WorkloadId| containers.get(id).is_some_and(containers::is_alive);
            if !runs(id) && !assignment.sharing().any(|(owner, other)| owner == *id && runs(&other)) {
                namespaces.wanted.remove(id);
            }
        }
        let mut changed = BTreeSet::new();
        let mut assumed = World::default();
        let mut other_underlay = due.concerns(Ns::Host) && self.observe_underlay().await;
        // Any pass that observes the host's namespace clears its notification, so none may miss a new rule.
        let sees_host = self.first || due.concerns(Ns::Host) || self.dirty.contains(&Ns::Host);
        if sees_host {
            other_underlay |= self.observe_other_routing().await;
        }
        let is_new = !Arc::ptr_eq(&assignment, &self.planned);
        let is_other = namespaces != self.namespaces || (is_new && !is_same_network(&self.planned, &assignment));
        if is_other || is_new {
            let listeners = || self.worlds.listeners(&assignment, &self.facts, &namespaces.wanted);
            self.ports.want(&assignment, (is_other || self.first).then(listeners));
        }
        // Once the kernel judges the clients, no new rule of the firewall is urgent.
        let is_urgent = match self.facts.admission {
            Admission::Everybody => sees_host,
            Admission::ByInputRules => false,
            Admission::Except(_) => sees_host || is_other,
        };
        if self.first || due == Due::Everything || is_urgent {
            other_underlay |= self.observe_input_rules(&assignment).await;
        }
        if self.first {
            // Until the resolver's first answer, every port counts as free, so that rules of an earlier daemon stay.
            // Wait for that answer for a moment, so that new ports are checked.
            let mut asked = self.ports.changes();
            let _ = timeout(FIRST_PORTS_TIMEOUT, asked.wait_for(|status| !status.unasked)).await;
        }
        // The firewall forwards a published port only once the resolver listens there.
        let closed = self.ports.shut();
        // Many changes do not concern the network, for example a container that began to run.
        let other_facts = closed != self.facts.closed
            || self.answering != self.facts.answering
            || self.routed_elsewhere != self.facts.routed_elsewhere;
        if is_other || other_underlay || other_facts {
            self.facts.routed_elsewhere.clone_from(&self.routed_elsewhere);
            self.facts.closed = closed;
            self.facts.answering.clone_from(&self.answering);
            let mut wanted = self.worlds.world(&assignment, &self.facts, &namespaces.wanted);
            for (id, at) in &namespaces.vacated {
                if let Some(namespace) = wanted.namespaces.get_mut(&Ns::Task(*id)) {
                    namespace.self_managed = Some(SelfManaged { ended_at_ms: Some(*at) });
                }
            }
            changed = scope::changed(&self.desired, &wanted);
            // Skip reading the kernel only if nothing has failed. Even a failure that affects no container yet counts, such as a
            // bridge whose name is taken.
            let concerns_links = |op: &Op| !matches!(op, Op::SetFirewall { .. });
            if self.failures.is_empty() && !self.failed.iter().any(concerns_links) {
                assumed = expected(&self.desired, &wanted, &changed, &self.done);
            }
            changed.extend(self.namespaces.held.difference(&namespaces.held).map(|task| Ns::Task(*task)));
            self.done.retain(|ns| !changed.contains(ns));
            self.failures.retain(|ns, _| wanted.namespaces.contains_key(ns));
            self.before = std::mem::replace(&mut self.desired, wanted);
            self.namespaces = namespaces;
        }
        self.planned = assignment.clone();
        // A new assignment may repeat a request that failed. Try it again, so that the answer is not the old error.
        if is_new && self.failures.values().any(|failure| failure.is_permanent) {
            let failed = self.failures.iter().filter(|(_, failure)| failure.is_permanent);
            changed.extend(failed.map(|(ns, _)| *ns).chain([Ns::Host]));
        }

        let repair = changed.is_empty();
        let due = match due {
            // Only a full pass finds what an earlier daemon left.
            _ if std::mem::take(&mut self.first) => Due::Everything,
            Due::Everything => Due::Everything,
            Due::These(dirty) => {
                assumed.namespaces.retain(|ns, _| !dirty.contains(ns));
                Due::These(dirty.into_iter().chain(changed).collect())
            }
        };
        let is_full = due == Due::Everything;
        let right = due == Due::These(BTreeSet::new()) || self.work(due, repair, assumed).await;
        if is_full {
            self.find_conditions().await;
        }
        self.publish(&assignment, guests);
        right
    }

    /// The guests that exist.
    fn guests(&self, assignment: &Assignment) -> BTreeSet<WorkloadId> {
        let exists = |(id, guest): &(&WorkloadId, &Arc<GuestAssignment>)| self.host.has_guest(**id, guest);
        assignment.guests.iter().filter(exists).map(|(id, _)| *id).collect()
    }

    /// Reads the underlay's MTU, and returns whether it has changed. An administrator, DHCP or a tunnel below the link
    /// may change it at any time.
    async fn observe_underlay(&mut self) -> bool {
        let now = match self.kernel.underlay_mtu(self.facts.vtep).await {
            Ok(now) => now,
            // A host that has lost its address cannot be reached anyway, so nothing is changed.
            Err(error) => {
                tracing::debug!(error = chain(&error), "cannot read the underlay's MTU");
                return false;
            }
        };
        let before = std::mem::replace(&mut self.facts.underlay_mtu, now);
        if before != now {
            tracing::warn!(before = before.get(), now = now.get(), "the underlay's MTU changed; adapting the links");
            self.found.send_modify(|found| found.underlay_mtu = now);
        }
        before != now
    }
}

async fn until(at: Option<Instant>) {
    match at {
        Some(at) => sleep_until(at).await,
        None => std::future::pending().await,
    }
}
