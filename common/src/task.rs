//! Tasks: the scheduled instances of services, and the table of their state transitions.

use serde::{Deserialize, Serialize};
use std::{
    fmt,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    time::Duration,
};

use crate::{MacAddr, Name, NetworkId, Timestamp};

/// The state of a task. The order is that of a task's life. Only an unhealthy task, and one that a user
/// [restarts](Start), can move backwards.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, strum_macros::Display)]
pub enum TaskState {
    /// The task waits for a node or for an address; its message says which and why.
    Pending,
    /// The task has a node and its addresses.
    Assigned,
    /// The host fetches the image and wires the network namespace.
    Preparing,
    /// The first process is being started.
    Starting,
    /// The process runs, has passed a health check if it has one, and the host's data plane knows it: the task can be
    /// reached.
    Running,
    /// The process runs, but its health checks have failed. Names and VIPs no longer lead to it. Its host stops it, unless
    /// it [may recover](crate::assignment::TaskAssignment::may_recover).
    Unhealthy,
    /// The task exited with code 0.
    Complete,
    /// The task ended because the managers shut it down.
    Shutdown,
    /// The task exited with another code, was unhealthy, or could not be started.
    Failed,
    /// The host refused the task, for example because its image does not exist or an option is invalid.
    Rejected,
    /// The task's node is down or gone, so nobody knows whether it still runs.
    Orphaned,
}

/// Who causes a transition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Actor {
    /// The orchestrator and the scheduler on the leader.
    Manager,
    /// The agent of the task's own node.
    Agent,
}

impl TaskState {
    pub const ALL: [TaskState; 11] = [
        Self::Pending,
        Self::Assigned,
        Self::Preparing,
        Self::Starting,
        Self::Running,
        Self::Unhealthy,
        Self::Complete,
        Self::Shutdown,
        Self::Failed,
        Self::Rejected,
        Self::Orphaned,
    ];

    /// Whether the task has ended, and so holds no addresses or ports.
    pub fn is_terminal(self) -> bool {
        match self {
            Self::Complete | Self::Shutdown | Self::Failed | Self::Rejected | Self::Orphaned => true,
            Self::Pending | Self::Assigned | Self::Preparing | Self::Starting | Self::Running | Self::Unhealthy => {
                false
            }
        }
    }

    /// The coarser state that the managers send back to the task's host. After a reboot, the host needs to know whether
    /// a task has run or was unhealthy. It does not need the steps of a start, each of which would cost a message and a
    /// disk write.
    #[must_use]
    pub fn for_host(self) -> Self {
        if matches!(self, Self::Preparing | Self::Starting) { Self::Assigned } else { self }
    }

    /// The table of allowed transitions. There is one more: an unhealthy task that
    /// [may recover](crate::assignment::TaskAssignment::may_recover) runs again when its host says so.
    pub fn may_become(self, next: TaskState, actor: Actor) -> bool {
        use TaskState::*;
        if self.is_terminal() {
            return false;
        }
        match actor {
            Actor::Manager => match next {
                Pending | Preparing | Starting | Running | Unhealthy | Complete | Failed => false,
                Assigned => self == Pending,
                // A task that never reached a host can be ended without asking one.
                Shutdown | Rejected => self == Pending,
                Orphaned => self != Pending,
            },
            Actor::Agent => match next {
                Pending | Assigned | Orphaned => false,
                Preparing | Starting | Running | Unhealthy => self != Pending && next > self,
                Complete | Shutdown | Failed | Rejected => self != Pending,
            },
        }
    }
}

/// What the managers want of a task. It only ever moves forward.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, strum_macros::Display)]
pub enum DesiredState {
    Running,
    /// End the task. It leaves names and VIPs at once, and keeps its addresses until the host reports that it has
    /// ended.
    Shutdown,
}

/// The last start of a task's container. A user's restart takes the task back to [`TaskState::Starting`] with a new start, and
/// its host then stops the container and starts it again.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Start {
    /// 0 for the first start, and otherwise the log index of the restart. Reports name it, so a late one cannot end a restart.
    pub number: u64,
    /// How long the process of the earlier start may take to stop. `None`: the container's own grace period.
    pub grace: Option<Duration>,
}

impl Start {
    pub fn is_first(&self) -> bool {
        self.number == 0
    }
}

/// The message of a running task whose sidecars have recovered. An empty message would not replace the previous one.
pub const SIDECARS_RUN_AGAIN: &str = "its sidecars run again";

/// Part of the message of a container that the kernel has killed at its memory limit. Hosts of all releases send it.
pub const OVER_MEMORY_LIMIT: &str = "it was over its memory limit";

/// How long a host keeps the output of a task after its end.
pub const LOGS_KEPT_FOR: Duration = Duration::from_secs(7 * 24 * 3600);

/// Begins the message with which a host tells what it has done to a task that runs again now.
pub const HOST_NOTE: &str = "its host has ";

/// The last known status of a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TaskStatus {
    pub state: TaskState,
    pub since: Timestamp,
    /// A complete, human-readable reason for the state. Empty when there is nothing to say.
    pub message: String,
    pub exit_code: Option<i32>,
}

impl TaskStatus {
    /// See [`HOST_NOTE`].
    pub fn host_note(&self) -> Option<&str> {
        Some(&*self.message).filter(|message| self.state == TaskState::Running && message.starts_with(HOST_NOTE))
    }
}

/// Which instance of its service a task is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Slot {
    /// Replica 1, 2, 3 … of a replicated service. A replacement takes the same slot.
    Replica(u32),
    /// The slot of a global service on this node.
    Node(crate::NodeId),
}

impl fmt::Display for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Slot::Replica(n) => n.fmt(f),
            Slot::Node(n) => n.fmt(f),
        }
    }
}

/// A task's name as one label, for example `web-1` for `web.1`. Small C libraries take what follows a dot in the
/// hostname as a search domain: in `web.1`, busybox's `nslookup db` asks for `db.1`. A long service name is cut, so
/// that the slot still fits into the label (RFC 1035 §2.3.4; `sethostname` takes 64 bytes).
pub fn default_hostname(task_name: &str) -> String {
    let (service, slot) = task_name.split_once('.').unwrap_or((task_name, ""));
    let slot = if slot.is_empty() { String::new() } else { format!("-{}", slot.replace('.', "-")) };
    let free_bytes = Name::MAX_BYTES.saturating_sub(slot.len());
    let service = service.get(..free_bytes).map_or(service, |cut| cut.trim_end_matches(['-', '_']));
    format!("{service}{slot}")
}

/// A task's attachment to one network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Endpoint {
    pub network: NetworkId,
    /// The number of its interface in the container: 0 is eth0.
    #[serde(default)]
    pub link: u8,
    pub mac: MacAddr,
    pub v4: Option<Ipv4Addr>,
    pub v6: Option<Ipv6Addr>,
}

impl Endpoint {
    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> + '_ {
        self.v4.map(IpAddr::V4).into_iter().chain(self.v6.map(IpAddr::V6))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_state_follows_a_terminal_one() {
        for from in TaskState::ALL {
            for to in TaskState::ALL {
                for actor in [Actor::Manager, Actor::Agent] {
                    if from.is_terminal() || to <= from {
                        assert!(!from.may_become(to, actor), "{actor:?} {from} -> {to}");
                    }
                }
            }
        }
    }

    #[test]
    fn only_an_agent_can_say_that_a_task_runs_and_only_a_manager_that_it_is_lost() {
        assert!(TaskState::Starting.may_become(TaskState::Running, Actor::Agent));
        assert!(!TaskState::Starting.may_become(TaskState::Running, Actor::Manager));
        assert!(TaskState::Running.may_become(TaskState::Orphaned, Actor::Manager));
        assert!(!TaskState::Running.may_become(TaskState::Orphaned, Actor::Agent));
    }
}
