//! The running agent of a host that is in a cluster: starts the agent's loops, and shows the daemon their state.

use shoal_common::{
    Generation, NodeId, WorkloadId,
    assignment::{Assignment, NodeAssignment},
    condition::Condition,
    machine::{Introduction, Machine},
    node::NodeDescription,
};
use shoal_plan::HostFacts;
use shoal_proto::pb;
use shoal_rt::{Credentials, Tasks as Owner};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::{Arc, OnceLock},
};
use tokio::sync::{Notify, watch};
use tonic::Status;

use crate::{
    Guests, Host,
    api::listing,
    bind_sources, containers,
    corrections::{Corrections, Peers},
    failover,
    files::{self, Files},
    guests::GuestNames,
    health::HealthReport,
    network::{
        progress::{Converged, LinkFacts},
        reconcile::Reconciler,
    },
    probes::{self, health_report},
    proxy, registries, routes,
    session::{Session, SessionState, departures::Departures, managers::Managers, report::Reports},
    snapshots,
    surroundings::{self, Surroundings},
    tasks::{BlockedTasks, Tasks},
    uploads,
};

/// What a host needs to take part in its cluster.
#[derive(Debug, Clone)]
pub struct Membership {
    pub credentials: Credentials,
    pub description: NodeDescription,
    /// Addresses of managers that the daemon knows. Those in the assignment are newer.
    pub managers: BTreeMap<NodeId, SocketAddr>,
}

/// Handle on a running agent. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Agent {
    assignment: watch::Receiver<Arc<Assignment>>,
    node: watch::Receiver<Option<NodeAssignment>>,
    session_state: watch::Receiver<SessionState>,
    lost: watch::Receiver<String>,
    converged: watch::Receiver<Converged>,
    surroundings: watch::Receiver<Surroundings>,
    managers: Managers,
    reports: Reports,
    manager: watch::Receiver<files::ManagerClient>,
    /// Guests whose DNS queries are answered.
    served: watch::Receiver<BTreeSet<WorkloadId>>,
    waiting: watch::Receiver<BlockedTasks>,
    host: Host,
    hostname: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AgentStatus {
    /// Whether the agent has a session with a manager's dispatcher.
    pub connected: bool,
    /// Why the agent is not connected. Empty if it is connected, or has not tried yet.
    pub unconnected: String,
    /// The generation of the current assignment.
    pub generation: Generation,
    /// The highest generation that the kernel's networking has fully reached.
    pub converged_generation: Generation,
    /// Kernel operations that failed in the reconciler's last pass.
    pub failed_operations: u32,
    /// Whether the managers say that this host was removed from the cluster.
    pub removed: bool,
    /// Tasks that have ended and that only a manager can bring back, each with the reason.
    pub waiting_tasks: Vec<String>,
    /// What is wrong with the stored assignment, for users.
    pub memory: Option<String>,
    pub conditions: Vec<Condition>,
}

impl Agent {
    /// Starts with the assignment that is stored on this host, if any. When `owner` ends the agent's loops, containers
    /// and the data plane stay as they are. Only one agent may run on a host at a time.
    pub fn start(host: Host, membership: Membership, owner: &Owner) -> Agent {
        let remembered = host.store().load(membership.credentials.current().node);
        let (machine, copied_in) = (Machine::of(&membership.description), host.standing().copied_in());
        host.standing().begin(machine);
        membership
            .credentials
            .introduce(|it| *it = Introduction { machine, copied_in, position: remembered.position(), ..*it });
        let (node, node_rx) = watch::channel(remembered.node.clone());
        let (assignment, assignment_rx) = watch::channel(Arc::new(remembered));
        let (received, received_rx) = watch::channel(assignment_rx.borrow().clone());
        host.follow([assignment_rx.clone(), received_rx.clone()]);
        let (session_state, session_state_rx) = watch::channel(SessionState::default());
        let (lost, lost_rx) = watch::channel(String::new());
        let (converged, converged_rx) = watch::channel(Converged::default());
        host.follow_networks(converged_rx.clone());
        let (reports, departures) = (Reports::default(), Departures::default());
        host.follow_tasks(reports.clone());

        let facts = HostFacts {
            vtep: membership.description.vtep,
            translated: Some(host.local_address(membership.description.vtep))
                .filter(|ip| *ip != membership.description.vtep),
            underlay_mtu: membership.description.underlay_mtu,
            is_unfiltered: false,
            // No port may open because the rules could not be read.
            admission: shoal_plan::nft::Admission::ByInputRules,
            keeps_idle: false,
            rewrites: false,
            has_ipv6: std::path::Path::new("/proc/sys/net/ipv6").exists(),
            routing: Default::default(),
            closed: BTreeSet::new(),
            answering: BTreeSet::new(),
            routed_elsewhere: BTreeSet::new(),
        };
        // Until the kernel has been read, report the keys of turns that the managers already know. Otherwise other hosts would
        // stop sending to this one whenever its daemon starts.
        let own = membership.credentials.current().node;
        let keys = assignment_rx.borrow().tunnels.get(&own).map(|own| own.keys.clone()).unwrap_or_default();
        let (found, found_rx) = watch::channel(LinkFacts { underlay_mtu: facts.underlay_mtu, keys, trial: None });
        let [for_tasks, for_network] = [(); 2].map(|()| watch::Sender::new(assignment_rx.borrow().clone()));
        let (for_tasks_rx, corrected_rx) = (for_tasks.subscribe(), for_network.subscribe());
        let corrections = Corrections {
            host: host.clone(),
            stored: assignment_rx.clone(),
            received: received_rx.clone(),
            for_tasks,
            for_network,
            peers: Peers {
                credentials: membership.credentials.clone(),
                control_port: membership.description.control_addr.port(),
            },
            session_state: session_state_rx.clone(),
        };
        forever(owner, "agent: corrections", corrections.run());
        let probes = probes::backends::run(host.clone(), converged_rx.clone(), session_state_rx.clone());
        forever(owner, "agent: probes of backends", probes);
        let (manager, manager_rx) = watch::channel(None);
        host.runtime().images().use_registries(registries::of(manager_rx.clone()));
        host.runtime().images().use_uploads(uploads::of(manager_rx.clone(), membership.credentials.clone()));
        let tasks = Tasks::new(
            host.clone(),
            for_tasks_rx,
            converged_rx.clone(),
            reports.clone(),
            departures.clone(),
            Files::new(host.run_dir(), manager_rx.clone()),
            session_state_rx.clone(),
        );
        forever(owner, "agent: trial", probes::trial::run(host.clone(), found.clone()));
        let reconciler = Reconciler::new(&host, facts, found, corrected_rx.clone(), tasks.waiting(), converged);
        forever(owner, "agent: yielded ports", host.yielded().clone().store());
        forever(owner, "agent: greetings", reconciler.greetings().run(host.clone()));
        let (served, served_rx) = watch::channel(BTreeSet::new());
        let names =
            GuestNames::new(tasks.names().clone(), host.clone(), assignment_rx.clone(), converged_rx.clone(), served);
        let (store, volumes) = (host.store().clone(), host.runtime().known_volumes());
        let (removed_instances, mounts) = (host.runtime().removed_instances(), tasks.mounts());
        let (checked, paths) = (host.paths().clone(), host.paths().subscribe());
        forever(owner, "agent: paths", bind_sources::run(assignment_rx.clone(), host.runtime().changes(), checked));
        forever(owner, "agent: kept logs", host.kept_logs().clone().run(assignment_rx.clone()));
        forever(owner, "agent: preparations", tasks.prepare());
        forever(owner, "agent: leases", tasks.leases().clone().run(manager_rx.clone(), reports.clone()));
        let orders =
            snapshots::Orders { host: host.clone(), pulls: tasks.pulls().clone(), manager: manager_rx.clone() };
        forever(owner, "agent: snapshots", orders.run(assignment_rx.clone()));
        forever(owner, "agent: names of volumes", snapshots::settle(host.runtime().clone(), assignment_rx.clone()));
        forever(owner, "agent: copies", crate::copies::run(host.clone()));
        host.health_report().send_replace(HealthReport::default());
        let certificates = proxy::Certificates::load(host.run_dir());
        let files = proxy::files::Files::load(host.run_dir());
        let supervisor = routes::Supervisor::new(host.clone(), converged_rx.clone(), &certificates, files.subscribe());
        let proxy = supervisor.progress();
        let asking = host.clone();
        let ask = move || asking.ask_for_secrets();
        let fetching = proxy::held::follow(certificates, received_rx.clone(), manager_rx.clone(), ask.clone());
        forever(owner, "agent: certificates", fetching);
        let following = proxy::held::follow(files, received_rx, manager_rx.clone(), ask);
        forever(owner, "agent: files of routes", following);
        forever(owner, "agent: proxy", supervisor.run(corrected_rx));
        forever(owner, "agent: health report", health_report::run(host.clone(), converged_rx.clone(), proxy.clone()));
        forever(owner, "agent: history", crate::sampler::run(host.clone()));
        let (known, surroundings) = watch::channel(Surroundings::first(&host, &membership.description));
        let vtep = membership.description.vtep;
        forever(owner, "agent: floating", failover::run(host.clone(), known.clone()));
        let follow = surroundings::follow(host.clone(), vtep, converged_rx.clone(), known, owner.shutdown());
        owner.forever("agent: surroundings", follow);
        let own = (own, membership.description.control_addr);
        let managers = Managers { host: host.clone(), first: membership.managers, own };
        let agent = Agent {
            surroundings: surroundings.clone(),
            assignment: assignment_rx,
            node: node_rx,
            session_state: session_state_rx,
            lost: lost_rx,
            converged: converged_rx.clone(),
            managers: managers.clone(),
            reports: reports.clone(),
            manager: manager_rx,
            served: served_rx,
            waiting: tasks.waiting(),
            host: host.clone(),
            hostname: membership.description.hostname.clone(),
        };
        let session = Session {
            host,
            credentials: membership.credentials,
            description: membership.description,
            found: found_rx,
            surroundings,
            managers,
            store,
            assignment,
            received,
            unstored: watch::Sender::default(),
            node,
            session_state,
            lost,
            converged: converged_rx,
            proxy,
            reports,
            departures,
            manager,
            volumes,
            removed_instances,
            mounts,
            paths,
            first_reports_due: OnceLock::new(),
            heard: Notify::new(),
        };
        owner.forever("agent: reconcile", reconciler.run(owner.shutdown()));
        owner.forever("agent: resolver", tasks.supervise_resolver(owner.shutdown()));
        owner.forever("agent: tasks", tasks.run(owner.shutdown()));
        owner.forever("agent: guests", names.run(owner.shutdown()));
        owner.forever("agent: session", session.run(owner.shutdown()));
        agent
    }

    pub fn status(&self) -> AgentStatus {
        let session_state = *self.session_state.borrow();
        let converged = self.converged.borrow();
        let memory = self.host.store().problem();
        #[cfg(feature = "next-level")]
        let memory = memory.or_else(|| self.node.borrow().as_ref().map(|n| n.next_level.clone()));
        AgentStatus {
            connected: session_state.connected,
            unconnected: if session_state.connected { String::new() } else { self.lost.borrow().clone() },
            generation: self.assignment.borrow().generation,
            converged_generation: converged.generation,
            failed_operations: converged.failed_operations,
            removed: session_state.removed,
            waiting_tasks: self.waiting.borrow().values().cloned().collect(),
            memory,
            conditions: self.surroundings.borrow().conditions.clone(),
        }
    }

    /// The containers of this host, as the host itself knows them.
    pub fn containers(&self) -> Option<pb::ListContainersReply> {
        let assignment = self.assignment.borrow().clone();
        listing::containers(&self.hostname, &assignment, &self.reports.runs(), &containers::of(self.host.runtime()))
    }

    /// The manager that this host has a session with.
    pub(crate) fn manager(&self) -> watch::Receiver<files::ManagerClient> {
        self.manager.clone()
    }

    /// Tells the managers that this daemon ends and will return, so that they do not replace its tasks. It waits for a
    /// session, so the caller has to limit the time.
    pub async fn announce_restart(&self) -> Result<(), Status> {
        let mut manager = self.manager.clone();
        let client = manager.wait_for(Option::is_some).await.ok().and_then(|client| client.clone());
        let mut client = client.ok_or_else(|| Status::unavailable("this host has no session with a manager"))?;
        client.announce_restart(pb::AnnounceRestartRequest {}).await.map(drop)
    }

    /// The containers of other runtimes on this host.
    pub fn guests(&self) -> Guests {
        let Self { assignment, converged, served, .. } = self.clone();
        Guests { assignment, converged, served, answered: self.host.answered().subscribe() }
    }

    /// Waits until no task of a service is assigned to this host, so none runs.
    pub async fn without_tasks(&self) {
        // This fails only if the agent has ended. Then there is nothing to wait for.
        let _ = self.assignment.clone().wait_for(|assignment| assignment.tasks.is_empty()).await;
    }

    /// Waits until a manager has sent an assignment, and that is stored.
    pub async fn connected(&self) {
        if self.session_state.clone().wait_for(|session_state| session_state.connected).await.is_err() {
            std::future::pending().await
        }
        let received = self.host.received().generation;
        // This fails only if the agent has ended.
        let _ = self.assignment.clone().wait_for(|stored| stored.generation >= received).await;
    }

    /// Waits until the managers say that this host was removed from the cluster.
    pub async fn removed(&self) {
        if self.session_state.clone().wait_for(|session_state| session_state.removed).await.is_err() {
            // The agent has ended, so no manager can report a removal any more.
            std::future::pending().await
        }
    }

    /// The managers' addresses, as far as this host knows them.
    pub fn managers(&self) -> BTreeMap<NodeId, SocketAddr> {
        self.managers.addresses()
    }

    /// Makes this host call a manager at this address, in place of the one in its assignment.
    pub fn learn_manager(&self, manager: NodeId, address: SocketAddr) {
        self.host.announced().send_modify(|announced| _ = announced.insert(manager, address));
    }

    /// The address that the last assignment has for this node as a manager. On a copy, that is the original's.
    pub fn assigned_address(&self) -> Option<SocketAddr> {
        self.node.borrow().as_ref().and_then(|node| node.managers.get(&node.id).copied())
    }

    /// The role and the managers, as last assigned. The daemon starts or stops its own manager accordingly.
    pub fn node(&self) -> watch::Receiver<Option<NodeAssignment>> {
        self.node.clone()
    }
}

/// Runs a loop that never returns, until its owner ends it.
fn forever(owner: &Owner, name: &'static str, work: impl Future<Output = ()> + Send + 'static) {
    let shutdown = owner.shutdown();
    owner.forever(name, async move { shutdown.run_until_cancelled(work).await.unwrap_or(()) });
}
