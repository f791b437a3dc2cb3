//! The states and ids in a daemon's answers, as types.
//!
//! On the wire, many states are words and all ids are numbers. Only this module reads those words, so a misspelt state
//! does not compile anywhere else. A state is `None` if a newer daemon sent a word that this version does not know.

use shoal_common::{
    NetworkId, NodeId, ServiceId, WorkloadId,
    container::{Kind, Phase, Wanted},
    data::Storage,
    task::TaskState,
};
use shoal_proto::{convert::enumerated, pb};

pub trait ContainerExt {
    fn id(&self) -> WorkloadId;
    fn node(&self) -> NodeId;
    fn name(&self) -> &str;
    /// The service, if this is the container of a task.
    fn service(&self) -> Option<ServiceId>;
    fn kind(&self) -> Option<Kind>;
    fn phase(&self) -> Option<Phase>;
    fn wanted(&self) -> Option<Wanted>;
    /// Whether it was created with `--rm`.
    fn is_auto_removed(&self) -> bool;
    /// Whether it is a standalone container that does not run, and is not about to start.
    fn is_stopped(&self) -> bool;

    fn is_pod(&self) -> bool {
        self.kind() == Some(Kind::Pod)
    }

    /// Whether it has a process, or its restart policy is about to start one.
    fn runs(&self) -> bool {
        matches!(self.phase(), Some(Phase::Running | Phase::Restarting))
    }

    /// Whether it runs, or was asked to start and its host has not reported that yet.
    fn is_up(&self) -> bool {
        self.runs() || self.wanted() == Some(Wanted::Running)
    }
}

impl ContainerExt for pb::Container {
    fn id(&self) -> WorkloadId {
        WorkloadId(self.id)
    }

    fn node(&self) -> NodeId {
        NodeId(self.node)
    }

    fn name(&self) -> &str {
        self.spec.as_ref().map_or("", |spec| &spec.name)
    }

    fn service(&self) -> Option<ServiceId> {
        (self.service != 0).then_some(ServiceId(self.service))
    }

    fn kind(&self) -> Option<Kind> {
        self.spec.as_ref()?.kind.parse().ok()
    }

    fn phase(&self) -> Option<Phase> {
        self.status.as_ref()?.phase.parse().ok()
    }

    fn wanted(&self) -> Option<Wanted> {
        self.wanted.parse().ok()
    }

    fn is_auto_removed(&self) -> bool {
        self.spec.as_ref().is_some_and(|spec| spec.auto_remove)
    }

    fn is_stopped(&self) -> bool {
        let is_current = self.status.as_ref().is_some_and(|status| status.start == self.start);
        let has_ended = is_current && self.phase() == Some(Phase::Exited);
        self.service().is_none() && !self.is_pod() && (has_ended || self.wanted() == Some(Wanted::Created))
    }
}

pub trait TaskExt {
    fn id(&self) -> WorkloadId;
    fn state(&self) -> Option<TaskState>;
    /// Whether the managers want it to run.
    fn is_wanted(&self) -> bool;

    /// Its number, unless it belongs to a global service.
    fn replica(&self) -> Option<u32>;
    /// Whether it is known to run, and is meant to.
    fn serves(&self) -> bool;
    /// Like [`Self::serves`], but it need not be healthy. A user can enter such a task.
    fn runs(&self) -> bool;

    /// Whether it may have a container on its host.
    fn is_up(&self) -> bool {
        self.state().is_some_and(|state| state != TaskState::Pending && !state.is_terminal())
    }
}

impl TaskExt for pb::Task {
    fn id(&self) -> WorkloadId {
        WorkloadId(self.id)
    }

    fn state(&self) -> Option<TaskState> {
        enumerated::<pb::TaskState, _>("state", self.status.as_ref()?.state).ok()
    }

    fn is_wanted(&self) -> bool {
        self.desired() == pb::DesiredState::Running
    }

    fn replica(&self) -> Option<u32> {
        match self.slot?.slot? {
            pb::slot::Slot::Replica(n) => Some(n),
            pb::slot::Slot::Node(_) => None,
        }
    }

    fn serves(&self) -> bool {
        self.is_wanted() && !self.is_unknown && self.state() == Some(TaskState::Running)
    }

    fn runs(&self) -> bool {
        let has_process = matches!(self.state(), Some(TaskState::Starting | TaskState::Running | TaskState::Unhealthy));
        self.is_wanted() && !self.is_unknown && has_process
    }
}

pub trait NetworkExt {
    fn id(&self) -> NetworkId;
    /// Whether it belongs to one host, and not to the cluster.
    fn is_local(&self) -> bool;
}

impl NetworkExt for pb::Network {
    fn id(&self) -> NetworkId {
        NetworkId(self.id)
    }

    fn is_local(&self) -> bool {
        self.scope == "local"
    }
}

pub trait NodeExt {
    fn is_leader(&self) -> bool;
    /// Whether it votes in the Raft group. The leader does.
    fn is_voter(&self) -> bool;
}

impl NodeExt for pb::Node {
    fn is_leader(&self) -> bool {
        self.raft == "leader"
    }

    fn is_voter(&self) -> bool {
        self.is_leader() || self.raft == "voter"
    }
}

pub trait ClaimExt {
    /// The name of the service whose slot has the data.
    fn service(&self) -> &str;
    /// Whether no host reports the claimed volume instance.
    fn is_missing(&self) -> bool;
    /// Whether the data is a directory of the host, and not a volume.
    fn is_directory(&self) -> bool;
    /// The data's name for messages: `volume data`, or `directory /srv/db`.
    fn described(&self) -> String;
}

impl ClaimExt for pb::Claim {
    fn service(&self) -> &str {
        self.slot.rsplit_once('.').map_or("", |(service, _)| service)
    }

    fn is_missing(&self) -> bool {
        self.state == "missing"
    }

    fn is_directory(&self) -> bool {
        matches!(self.volume.parse(), Ok(Storage::Directory(_)))
    }

    fn described(&self) -> String {
        self.volume.parse().map_or_else(|_| self.volume.clone(), |storage: Storage| storage.described())
    }
}

/// Whether a host is a member of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Membership {
    Inactive,
    Joining,
    Active,
    Failed,
}

impl Membership {
    pub fn of(host: &pb::StatusReply) -> Option<Self> {
        match host.state.as_str() {
            "inactive" => Some(Self::Inactive),
            "joining" => Some(Self::Joining),
            "active" => Some(Self::Active),
            "error" => Some(Self::Failed),
            _ => None,
        }
    }
}

/// What a deploy did to one object of a stack.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Created,
    Changed,
    Kept,
    Removed,
    /// The object is removed once the other services run.
    Leaving,
    /// The object is no longer in the stack file, and stays because the deploy does not prune.
    Left,
}

pub fn has_failed(release: &pb::Release) -> bool {
    release.outcome == "failed"
}

impl Outcome {
    pub fn of(change: &pb::StackChange) -> Option<Self> {
        match change.did.as_str() {
            "created" => Some(Self::Created),
            "changed" => Some(Self::Changed),
            "kept" => Some(Self::Kept),
            "removed" => Some(Self::Removed),
            "leaving" => Some(Self::Leaving),
            "left" => Some(Self::Left),
            _ => None,
        }
    }
}

/// What a trace has found at one hop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HopState {
    Ok,
    Broken,
    /// The hop's host has not answered, or nothing can be observed there.
    Unknown,
    /// The packet has not come as far as this hop.
    Unreached,
}

impl HopState {
    pub fn of(hop: &pb::Hop) -> Option<Self> {
        match hop.state.as_str() {
            "ok" => Some(Self::Ok),
            "broken" => Some(Self::Broken),
            "unknown" => Some(Self::Unknown),
            "unreached" => Some(Self::Unreached),
            _ => None,
        }
    }
}

/// The step that a rotation of the cluster's CA has reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rotation {
    /// No rotation is in progress.
    Idle,
    /// Hosts learn to trust the new CA.
    Trusting,
    /// Hosts get certificates from the new CA.
    Issuing,
}

impl Rotation {
    pub(crate) fn parse(word: &str) -> Option<Self> {
        match word {
            "" => Some(Self::Idle),
            "trusting" => Some(Self::Trusting),
            "issuing" => Some(Self::Issuing),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_that_starts_or_belongs_to_a_service_is_not_stopped() {
        for (wanted, start, phase, service, is) in [
            ("created", 0, "created", 0, true),
            ("stopped", 1, "exited", 0, true),
            ("running", 1, "exited", 0, true),
            ("running", 2, "exited", 0, false),
            ("running", 1, "created", 0, false),
            ("running", 1, "restarting", 0, false),
            ("stopped", 1, "exited", 7, false),
            ("stopped", 1, "of a later version", 0, false),
        ] {
            let status = Some(pb::RunStatus { phase: phase.into(), start: start.min(1), ..Default::default() });
            let container = pb::Container { wanted: wanted.into(), start, status, service, ..Default::default() };
            assert_eq!(container.is_stopped(), is, "{wanted} {start} {phase} {service}");
        }
    }
}
