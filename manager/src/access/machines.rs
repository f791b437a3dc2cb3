//! Refuses the calls of a node's copy, and of a host that has acted on a history that this log has lost. Both have valid
//! certificates.

use parking_lot::{Mutex, MutexGuard};
use shoal_common::{
    NodeId,
    finding::Code,
    machine::{Introduction, Machine, join_key},
    node::Liveness,
    task::TaskState,
    timeline::Position,
};
use shoal_proto::{
    Call, Who, lost_history,
    pb::{HeartbeatRequest, dispatcher_client::DispatcherClient},
};
use shoal_rt::{Credentials, clock, connect::connect_at, introduction, tasks};
use shoal_state::{Command, MachineChange, Node, Recognition, State, Task};
use std::{collections::BTreeMap, io::ErrorKind, sync::Arc, time::Duration};
use tokio::{
    net::TcpStream,
    sync::oneshot,
    time::{Instant, timeout},
};
use tonic::Status;

use crate::{Lines, Manager, ManagerHandle, membership::identify, propose::propose};

/// How long the recorded machine may take to answer. One that is down gets little time, because its node has most likely moved.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
const ANSWER_TIMEOUT_IF_DOWN: Duration = Duration::from_millis(300);
/// After no answer, the caller is admitted for this long without another question. Its description records it meanwhile.
const UNANSWERED_FOR: Duration = Duration::from_secs(10);
/// How long a read or a write of the log may take here.
const LOG_TIMEOUT: Duration = Duration::from_secs(2);

/// A request has this extension if its host belongs to a lost history. The host must still count as alive.
#[derive(Debug, Clone)]
pub(crate) struct OfLostHistory(pub(crate) Status);

/// Clones share what they have found.
#[derive(Debug, Clone, Default)]
pub(super) struct Machines {
    unanswered: Arc<Mutex<BTreeMap<NodeId, (Machine, Instant)>>>,
}

impl Machines {
    pub(super) async fn admit(
        &self,
        manager: &Manager,
        call: Call,
        node: NodeId,
        caller: &Introduction,
    ) -> Result<Option<OfLostHistory>, Status> {
        let state = manager.consensus.state().borrow().clone();
        // The answer to `Identify` decides this check, and so cannot wait for it.
        let Some(known) = state.nodes.get(&node).filter(|_| call != Call::NodePeersIdentify) else { return Ok(None) };
        if let Some((_, first)) =
            known.machine().zip(caller.machine).filter(|(own, it)| known.machines.has_displaced(*own, *it))
        {
            // The call may be a late message of a dead boot, but an answer is not.
            let reply = identify::ask(&manager.credentials, (node, first.address), ANSWER_TIMEOUT).await;
            if reply.is_ok_and(|reply| identify::machine(&reply) == Some(first)) {
                record(manager, node, MachineChange::Returned { first }).await;
            }
        }
        match (known.recognise(caller, clock::now()), caller.machine) {
            (Recognition::Node, _) | (_, None) => {}
            (Recognition::Moved, Some(machine)) if !self.is_other_alive(manager, known, machine).await => {}
            (found, Some(machine)) => return Err(refuse_copy(manager, call, known, (found, machine), caller).await),
        }
        if !depends_on_history(call) {
            return Ok(None);
        }
        match check_history(manager, call, &state, known, caller.position).await {
            Err(refusal) if call == Call::DispatcherAssignments => Ok(Some(OfLostHistory(refusal))),
            checked => checked.map(|()| None),
        }
    }

    /// Whether a machine other than the caller is alive as the node, at its recorded address or in its session.
    async fn is_other_alive(&self, manager: &Manager, node: &Node, caller: Machine) -> bool {
        if self.unanswered().get(&node.id).is_some_and(|(of, at)| *of == caller && at.elapsed() < UNANSWERED_FOR) {
            return false;
        }
        // A host gives up a call sooner than the question times out. The question goes on, so that its next call is admitted.
        let (this, credentials, node) = (self.clone(), manager.credentials.clone(), node.clone());
        let lines = manager.lines.clone();
        let (state, (answer, answered)) = (manager.consensus.state().borrow().clone(), oneshot::channel());
        tasks::detached("the question to a node's recorded address", async move {
            let _ = answer.send(this.ask_recorded(&credentials, &lines, &state, &node, caller).await);
        });
        answered.await.unwrap_or(true)
    }

    async fn ask_recorded(
        &self,
        credentials: &Credentials,
        lines: &Lines,
        state: &State,
        node: &Node,
        caller: Machine,
    ) -> bool {
        let limit = if node.liveness == Liveness::Down { ANSWER_TIMEOUT_IF_DOWN } else { ANSWER_TIMEOUT };
        let address = node.description.control_addr;
        let reply = identify::ask_node(credentials, lines, node, limit).await;
        let is_alive = match reply {
            Ok(reply) => identify::machine(&reply).is_some_and(|other| other != caller),
            Err(_) => node.id != credentials.current().node && runs_without_daemon(state, node, caller).await,
        };
        if !is_alive {
            let mut unanswered = self.unanswered();
            unanswered.retain(|_, (_, at)| at.elapsed() < UNANSWERED_FOR);
            unanswered.insert(node.id, (caller, Instant::now()));
        } else if credentials.introduction().machine == Some(caller) {
            // This manager is the copy, and may have a log of its own. The original records the copy when it gets any call.
            let call = async {
                let channel = connect_at(address, node.id, credentials).await.ok()?;
                DispatcherClient::new(channel).heartbeat(HeartbeatRequest::default()).await.ok()
            };
            drop(timeout(ANSWER_TIMEOUT, call).await);
        }
        is_alive
    }

    fn unanswered(&self) -> MutexGuard<'_, BTreeMap<NodeId, (Machine, Instant)>> {
        self.unanswered.lock()
    }
}

/// Whether the node's daemon was stopped in another boot than the caller's, and a task with data runs on there. A refused connection
/// proves little, because another machine may have the address by now. So it counts only if old data would be served otherwise,
/// and not after a shutdown, which ends the tasks first.
async fn runs_without_daemon(state: &State, node: &Node, caller: Machine) -> bool {
    let has_shut_down = node.description.shuts_down();
    let serves_data = |task: &Task| task.has_claimed && task.status.state == TaskState::Running;
    let has_data = state.tasks_of_node(node.id).any(serves_data);
    if node.restarts.is_none() || has_shut_down || !has_data || node.description.boot_id == Some(caller.boot) {
        return false;
    }
    let connected = timeout(ANSWER_TIMEOUT_IF_DOWN, TcpStream::connect(node.description.control_addr)).await;
    matches!(connected, Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused)
}

/// A copy stops its containers, so only the newest state may call it one. An admin may just have chosen it.
async fn refuse_copy(
    manager: &Manager,
    call: Call,
    node: &Node,
    (found, copy): (Recognition, Machine),
    caller: &Introduction,
) -> Status {
    if let Some(first) = node.machine().filter(|_| !matches!(found, Recognition::Copy(_))) {
        if node.machines.open_copies().count() < shoal_state::Machines::MAX_COPIES {
            record(manager, node.id, MachineChange::Copied { first, copy }).await;
        }
        tracing::warn!(node = %node.id, first = %first.address, copy = %copy.address, "two machines have the key of one node");
    }
    let (name, first) = (&node.description.hostname, node.description.control_addr.ip());
    let newest = newest(manager).await;
    let confirmed =
        newest.as_ref().and_then(|state| state.nodes.get(&node.id)).map(|it| it.recognise(caller, clock::now()));
    let Some(Recognition::Copy(boot)) = confirmed else {
        return Status::unavailable(format!("another machine, at {first}, may have the key of {name} too"));
    };
    if call == Call::DispatcherLeave {
        record(manager, node.id, MachineChange::CopyLeft { boot }).await;
    }
    introduction::refuse_copy(
        boot,
        format!("{}: this machine is a copy of {name}, which is at {first}", Code::HostCopied),
    )
}

/// Whether the call names ids of the log, which mean something else in another history. A host of a lost history may still show
/// that it is alive, keep its writers running, and leave.
fn depends_on_history(call: Call) -> bool {
    matches!(call.who(), Who::Node | Who::Forwarder)
        && !matches!(
            call,
            Call::DispatcherHeartbeat
                | Call::DispatcherHeartbeats
                | Call::DispatcherRenewLeases
                | Call::DispatcherAnnounceRestart
                | Call::DispatcherLeave
                | Call::CertificateAuthorityConfirmTrust
        )
}

async fn check_history(
    manager: &Manager,
    call: Call,
    state: &State,
    node: &Node,
    position: Position,
) -> Result<(), Status> {
    let begins = matches!(call, Call::DispatcherAssignments | Call::DispatcherReportStatus);
    // A host that is ahead of this manager proves a loss only if it is ahead of the leader too.
    let newest = if begins && position.index > state.applied { newest(manager).await } else { None };
    let is_lost = newest.as_deref().unwrap_or(state).has_lost(node.id, position, newest.is_some());
    let generation = is_lost.then_some(position.index);
    let is_known = is_lost || position.index <= state.applied;
    if call == Call::DispatcherAssignments && is_known && node.machines.lost_generation != generation {
        record(manager, node.id, MachineChange::LostHistory { generation }).await;
    }
    match is_lost {
        true => Err(history_lost(position)),
        false => Ok(()),
    }
}

fn history_lost(position: Position) -> Status {
    lost_history::refusal(&format!(
        "this host has acted on entry {} of a history that the managers do not have, so it keeps what it runs and gets no \
         changes; see 'shoal doctor' on a manager",
        position.index
    ))
}

/// Refuses a host that has joined in a lost history. It must neither hear that it was removed, because it would delete its
/// containers, nor be taken for a node that has got its id since.
pub(super) async fn refuse_lost_host(
    handle: &ManagerHandle,
    node: NodeId,
    caller: &Introduction,
) -> Result<(), Status> {
    let (Ok(manager), Some(Machine { address, .. })) = (handle.manager(), caller.machine) else { return Ok(()) };
    let is_known = |state: &State| state.nodes.get(&node).is_some_and(|it| it.description.control_addr == address);
    let mut state = manager.consensus.state().borrow().clone();
    let own_key = state.nodes.get(&node).and_then(|it| join_key(&it.public_key_sha256));
    if own_key.zip(caller.join_key).is_some_and(|(own, callers)| own != callers) {
        handle.lost_hosts().note(node, address.ip());
        return Err(lost_history::refusal(&format!(
            "this host has joined in a history that the managers do not have, and {node} is another host now; run 'shoal leave \
             --force' here, and join again"
        )));
    }
    if is_known(&state) {
        return Ok(());
    }
    let is_ahead = caller.position.index > state.applied;
    if is_ahead {
        state =
            newest(&manager).await.ok_or_else(|| Status::unavailable("this manager is behind, and has no leader"))?;
    }
    if is_known(&state) || !state.has_lost(node, caller.position, is_ahead) {
        return Ok(());
    }
    handle.lost_hosts().note(node, address.ip());
    Err(history_lost(caller.position))
}

async fn newest(manager: &Manager) -> Option<Arc<State>> {
    let read = manager.consensus.is_led().then(|| timeout(LOG_TIMEOUT, manager.consensus.read()))?;
    read.await.ok()?.ok()
}

/// A failure is ignored: the host calls again.
async fn record(manager: &Manager, node: NodeId, change: MachineChange) {
    drop(timeout(LOG_TIMEOUT, propose(manager, Command::ChangeMachine { node, change })).await);
}
