//! Starts the parts of a membership: the agent, the role controller, and the servers for other hosts.

use futures::StreamExt as _;
use shoal_agent::{Agent, Membership};
use shoal_common::{NodeId, node::NodeDescription};
use shoal_manager::{Manager, access, ca::service, dispatcher};
use shoal_rt::{Credentials, Incoming, Tasks, apart, incoming, tasks::Outcome};
use std::sync::Arc;
use tokio::net::TcpListener;

use super::{Cluster, active::Active, joined::Joined, role::RoleController};
use crate::{STREAMS_END, disk};

impl Cluster {
    pub(super) fn activate(
        &self,
        credentials: Credentials,
        joined: Joined,
        description: NodeDescription,
        listener: TcpListener,
        opened: Option<Manager>,
    ) -> Active {
        self.handle.set_member(true);
        let local = joined.origin.and_then(|origin| origin.local);
        credentials.reach_itself_at(local.map(|ip| (ip, self.config.listen_addr.port()).into()));
        credentials.introduce(|it| it.join_key = joined.join_key);
        let tasks = Tasks::new(self.fatal.clone());
        let hostname = description.hostname.clone();
        let membership =
            Membership { credentials: credentials.clone(), description, managers: joined.managers.clone() };
        let agent = Agent::start(self.host.clone(), membership, &tasks);
        self.disk.follow(&agent);
        let (assigned, first) = (agent.node(), joined.managers);
        let is_manager = move |node: NodeId| match &*assigned.borrow() {
            Some(assignment) => assignment.managers.contains_key(&node),
            None => first.contains_key(&node),
        };
        let known = access::Members::new(self.handle.clone(), Arc::new(is_manager));
        let threads = self.threads.clone();
        let incoming::Divided { calls, raft, heartbeats, mut users, host_queues } =
            Incoming::divided(listener, credentials.clone(), tasks.shutdown(), threads);
        let departed = access::close_departed(known.clone(), calls.connections());
        let ended = tasks.shutdown();
        tasks.forever("closing of connections", async move {
            ended.run_until_cancelled(departed).await;
        });
        let (ended, revoked) = (tasks.shutdown(), access::close_revoked(self.handle.clone(), users.connections()));
        let server = self.users.clone();
        tasks.forever("connections of users", async move {
            let passed = async {
                while let Some(connection) = users.next().await {
                    // This fails if the daemon is ending. The connection is then closed.
                    let _ = server.send(connection).await;
                }
            };
            ended.run_until_cancelled(futures::future::join(passed, revoked)).await;
            users.connections().close_users();
        });
        let dispatcher = dispatcher::service(self.handle.clone(), self.heard.clone(), &tasks);
        let server = incoming::server()
            .layer(access::Guard::layer(known.clone()))
            .add_service(self.handle.raft_service())
            // Other managers forward heartbeats over their Raft connections.
            .add_service(dispatcher.clone())
            .serve_with_incoming_shutdown(raft, tasks.shutdown().cancelled_owned());
        serve(&tasks, "server for Raft", apart::on(&self.threads.raft, server));
        let server = incoming::server()
            .layer(access::Guard::layer(known.clone()))
            .add_service(dispatcher.clone())
            .serve_with_incoming_shutdown(heartbeats, tasks.shutdown().cancelled_owned());
        serve(&tasks, "server for heartbeats", apart::on(&self.threads.heartbeats, server));
        let server = incoming::server()
            .layer(access::Guard::layer(known))
            .add_service(dispatcher)
            .add_service(dispatcher::lines::service(self.handle.clone()))
            .add_service(service::service(self.handle.clone()))
            .add_service(shoal_manager::api::for_hosts(self.handle.clone()))
            .add_service(shoal_manager::api::service(self.handle.clone()))
            .add_service(shoal_manager::blobs::service(self.handle.clone(), self.blobs()))
            .add_service(shoal_agent::logs_service(self.host.clone()))
            .add_service(shoal_agent::containers_service(self.host.clone()))
            .add_service(shoal_agent::peers_service(self.host.clone()))
            .add_service(shoal_agent::probes_service(self.host.clone()))
            .add_service(disk::service(self.disk.clone()))
            .serve_with_incoming_shutdown(calls, tasks.shutdown().cancelled_owned());
        serve(&tasks, "server for other hosts", apart::on(&self.threads.hosts, server));
        let controller = RoleController {
            config: self.config.clone(),
            credentials: credentials.clone(),
            hostname,
            storage: self.storage(),
            agent: agent.clone(),
            host: self.host.clone(),
            slot: self.slot.clone(),
            handle: self.handle.clone(),
            heard: self.heard.clone(),
            host_queues,
            raft_threads: self.threads.raft.clone(),
            tasks: tasks.clone(),
        };
        tasks.forever("role controller", controller.run(opened));
        Active { credentials, control_addr: joined.control_addr, agent, tasks, is_leaving: false }
    }
}

/// Runs a server until it is asked to end.
fn serve<T: Outcome>(tasks: &Tasks, name: &'static str, server: impl Future<Output = T> + Send + 'static) {
    let ended = tasks.shutdown();
    tasks.forever(name, async move {
        tokio::select! {
            done = server => done.failure().map_or(Ok(()), Err),
            // Do not wait for streams whose client reads nothing.
            () = async { ended.cancelled().await; tokio::time::sleep(STREAMS_END).await } => Ok(()),
        }
    });
}
