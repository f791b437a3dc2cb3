//! The stream of assignments: what the host asks for, and how it takes what arrives.

use shoal_common::{
    Generation, NodeId,
    assignment::{Assignment, AssignmentDelta, NodeAssignment},
    container::Wanted,
    finding::Code,
    node::NodeDescription,
    task::DesiredState,
    tunnel::{HostTunnel, TunnelDuty},
};
use shoal_proto::{
    parts::Joined,
    pb::{self, assignments_reply::Kind, dispatcher_client::DispatcherClient},
};
use std::{collections::BTreeMap, net::SocketAddr, sync::Arc};
use tokio::sync::watch;
use tonic::transport::Channel;

use super::{End, Session, SessionState, arrivals::Arrivals, merge::merged, stall::Stall, storing::Change};
use crate::{
    network::progress::{LinkFacts, Reached},
    surroundings::Surroundings,
};

impl Session {
    /// Receives assignments until the stream fails. Sets `owed` to the newest generation that the manager wants
    /// acknowledged, and `first` to the first one.
    pub(super) async fn assignments(
        &self,
        manager: (NodeId, SocketAddr),
        mut client: DispatcherClient<Channel>,
        (owed, first): (watch::Sender<Generation>, watch::Sender<Option<Generation>>),
        arrivals: &watch::Sender<Arrivals>,
        stall: &mut Stall,
    ) -> End {
        let LinkFacts { underlay_mtu, keys, trial } = self.found.borrow().clone();
        let Surroundings { underlay, unplugged, routes, own, floating, mut conditions, unreached, unreached_only } =
            self.surroundings.borrow().clone();
        conditions.extend(stall.condition());
        let announces_shutdown = conditions.iter().any(|condition| condition.is(Code::ShuttingDown));
        let passes_trial = trial.is_some_and(|it| it != Reached::Nobody);
        let misses_some = trial.is_some_and(|it| it != Reached::All);
        let description = NodeDescription {
            tunnel: self.description.tunnel.map(|it| HostTunnel { passes_trial, misses_some, ..it }),
            underlay_mtu,
            keys,
            underlay,
            unplugged,
            routes,
            own,
            floating,
            conditions,
            unreached,
            unreached_only,
            ..self.description.clone()
        };
        let held = pb::Assignment::from(Assignment::clone(&self.newest()));
        let request = pb::AssignmentsRequest {
            description: Some(description.into()),
            have_generation: held.generation,
            have_digest: shoal_proto::convert::digest(&held),
        };
        let mut stream = match client.assignments(request).await {
            Ok(reply) => reply.into_inner(),
            Err(status) => return End::of(self.own(), "cannot request assignments", &status),
        };
        // A manager logs the description before it opens the stream.
        if announces_shutdown {
            self.host.shutdown().note_announced();
        }
        let mut joined = Joined::default();
        loop {
            arrivals.send_modify(|it| it.set_waiting(true));
            let message = stream.message().await;
            arrivals.send_modify(|it| it.set_waiting(false));
            let taken = match message {
                Ok(Some(message)) => match joined.add(message) {
                    Ok(None) => continue,
                    Ok(Some(message)) => self.take(message).await.map_err(End::Lost),
                    Err(error) => Err(End::Lost(format!("its assignment is invalid: {error}"))),
                },
                Ok(None) => return End::Lost("it closed the stream of assignments".to_owned()),
                Err(status) => Err(End::of(self.own(), "the stream of assignments failed", &status)),
            };
            let acknowledge = match taken {
                Ok(_) if stall.end() => return End::Renewed,
                Ok(acknowledge) => acknowledge,
                Err(end) => {
                    if let End::Lost(why) | End::OtherHistory(why) = &end {
                        stall.failed(why);
                    }
                    return end;
                }
            };
            self.managers.forget_announced(manager);
            if acknowledge {
                owed.send_replace(self.newest().generation);
            }
            first.send_if_modified(|first| first.is_none() && first.replace(self.newest().generation).is_none());
        }
    }

    /// Counts the session as connected once it has brought an assignment. Only a host that has just joined stores that first:
    /// the disk of any other may hang. Never returns.
    pub(super) async fn note_connected(&self, mut first: watch::Receiver<Option<Generation>>) -> End {
        let first = first.wait_for(Option::is_some).await.ok().and_then(|first| *first);
        let is_new = self.session_state.borrow().removed || self.assignment.borrow().node.is_none();
        let is_stored =
            |it: &Arc<Assignment>| it.node.is_some() && first.is_some_and(|first| !is_new || it.generation >= first);
        if self.assignment.subscribe().wait_for(is_stored).await.is_ok() {
            self.host.standing().set_unconnected(None);
            self.session_state.send_if_modified(|session_state| {
                let now = SessionState { connected: true, removed: false, ..*session_state };
                std::mem::replace(session_state, now) != now
            });
        }
        std::future::pending().await
    }

    pub(super) fn newest(&self) -> Arc<Assignment> {
        self.received.borrow().clone()
    }

    /// Applies a message to the newest assignment. Returns whether the manager wants an
    /// acknowledgement.
    async fn take(&self, message: pb::AssignmentsReply) -> Result<bool, String> {
        let kind = message.kind.ok_or("it sent an empty assignment")?;
        let (before, whole) = (self.newest(), matches!(kind, Kind::Complete(_)));
        let (held, is_removed) =
            (Arc::clone(&before), self.session_state.borrow().removed || self.host.standing().copied_in().is_some());
        // Merging a large assignment takes long, and would delay the heartbeats that this task sends.
        let merged = tokio::task::spawn_blocking(move || merged(&held, kind, is_removed)).await;
        let (next, delta) = merged.map_err(|error| error.to_string())??;
        if next.node.as_ref().is_none_or(|n| n.id != self.credentials.current().node) {
            return Err("it sent the assignment of another node".to_owned());
        }
        for (task, row) in &delta.tasks.upsert {
            tracing::debug!(index = next.generation.0, %task, name = row.name, desired = ?row.desired, "assigned");
        }
        self.host.standing().set_copied_in(None);
        self.credentials.introduce(|it| it.copied_in = None);
        self.receive(Change { before, next: Arc::new(next), delta, is_whole: whole, is_own: false });
        Ok(message.acknowledge)
    }

    /// Empties the assignment of a host that was removed. The cluster runs its tasks elsewhere, so they would run
    /// twice.
    pub(super) async fn drop_assignment(&self) {
        let present = self.newest();
        let node = present.node.clone().map(|node| NodeAssignment { floating: BTreeMap::new(), proxy: None, ..node });
        let empty = Assignment { generation: present.generation, node, ..Assignment::default() };
        self.override_assignment(empty).await;
    }

    /// Stops what a copy runs. It deletes nothing, because an admin may yet choose this machine.
    pub(super) async fn stand_down(&self, boot: u64) {
        self.host.standing().set_copied_in(Some(boot));
        self.credentials.introduce(|it| it.copied_in = Some(boot));
        let mut stopped = Assignment::clone(&self.newest());
        stopped.tasks.values_mut().for_each(|task| Arc::make_mut(task).desired = DesiredState::Shutdown);
        for container in stopped.containers.values_mut().filter(|it| it.wanted == Wanted::Running) {
            Arc::make_mut(container).wanted = Wanted::Stopped;
        }
        stopped.preparations.clear();
        if let Some(node) = &mut stopped.node {
            (node.floating, node.proxy, node.snapshots.orders) = Default::default();
            node.tunnel = if node.tunnel.encrypts() { TunnelDuty::Withdrawn } else { TunnelDuty::None };
        }
        self.override_assignment(stopped).await;
    }

    /// Follows an assignment that no manager has sent. It has the generation of the present one.
    async fn override_assignment(&self, next: Assignment) {
        let (before, next) = (self.newest(), Arc::new(next));
        if next == before {
            return;
        }
        let delta = AssignmentDelta::between(&before, &next);
        self.receive(Change { before, next: Arc::clone(&next), delta, is_whole: false, is_own: true });
        drop(self.assignment.subscribe().wait_for(|stored| Arc::ptr_eq(stored, &next)).await);
    }
}
