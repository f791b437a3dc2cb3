//! Which hosts and which users may make which call.
//!
//! [`Call`] is generated from the `.proto` files, and the table has no wildcard arm: a new call without a row does not
//! compile. The layer before the router of each listener enforces the table, so no handler can forget
//! it. Handlers check what the table cannot say: which node, container or network a request names.

use shoal_common::user::Right;

include!(concat!(env!("OUT_DIR"), "/calls.rs"));

/// The metadata key for [`Who::Forwarder`]. Its value is the number of the task.
pub const FOR_TASK: &str = "shoal-for-task";
/// The metadata key with which a worker says who has made the call that it forwards, for the audit.
pub const FOR_CALLER: &str = "shoal-for-caller";

/// Who may make a call from another host. For users, see [`Needs`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Who {
    /// No host may make the call, because it is for users.
    Local,
    /// A host without a certificate. The request contains a join token instead.
    Stranger,
    /// A host with a certificate of the cluster, even if its node was removed.
    Former,
    /// A node of the cluster, even if its certificate has expired.
    Holder,
    /// A node of the cluster. A worker only has access to what belongs to it.
    Node,
    /// A node of the cluster, for one of its tasks that reads Docker's API. The header [`FOR_TASK`] names the task.
    Forwarder,
    /// A node that is a manager now, by its certificate and by what this host knows.
    Manager,
    /// A node that has a manager's certificate and was not removed. Raft does any further checks, because a lagging member may
    /// not know its leader yet.
    Member,
}

/// What a user needs for a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Needs {
    /// Only hosts make this call.
    Host,
    /// Any valid key is enough.
    Key,
    /// The caller needs the right for some stack. A command is then checked when it is applied, and a list leaves out
    /// what its caller may not see.
    Somewhere(Right),
    /// The caller needs the right for the containers, volumes or network that the first message names. Their host knows no users,
    /// so the authorization layer reads that message itself.
    Named(Right),
    /// The caller needs the right for all stacks.
    Everywhere(Right),
}

impl Call {
    /// Which hosts may make this call.
    pub const fn who(self) -> Who {
        self.rights().0
    }

    /// The right that a user needs for this call.
    pub const fn needs(self) -> Needs {
        self.rights().1
    }

    const fn rights(self) -> (Who, Needs) {
        use Needs::{Everywhere, Host, Key, Named, Somewhere};
        use Right::{Admin, Deploy, Images, View};
        use Who::{Former, Forwarder, Holder, Local, Manager, Member, Node, Stranger};
        match self {
            Call::CertificateAuthorityJoin => (Stranger, Host),
            Call::CertificateAuthorityRenew => (Holder, Host),
            Call::CertificateAuthorityConfirmTrust => (Node, Host),

            Call::DispatcherAssignments => (Node, Host),
            Call::DispatcherHeartbeat => (Node, Host),
            Call::DispatcherHeartbeats => (Node, Host),
            Call::DispatcherReportStatus => (Node, Host),
            Call::DispatcherLeave => (Node, Host),
            Call::DispatcherAwaitDeparture => (Node, Host),
            Call::DispatcherAwaitDepartureHere => (Manager, Host),
            Call::DispatcherRelayHeartbeats => (Manager, Host),
            Call::DispatcherGetEpoch => (Former, Host),
            Call::DispatcherGetFiles => (Node, Host),
            Call::DispatcherGetCertificates => (Node, Host),
            Call::DispatcherGetRouteFile => (Node, Host),
            Call::DispatcherGetRepository => (Node, Host),
            Call::DispatcherReportOrder => (Node, Host),
            Call::DispatcherGetLogin => (Node, Host),
            Call::DispatcherFindUpload => (Node, Host),
            Call::DispatcherFindNeededImages => (Node, Host),
            Call::DispatcherReportTalks => (Node, Host),
            Call::DispatcherRenewLeases => (Node, Host),
            Call::DispatcherAnnounceRestart => (Node, Host),
            Call::DispatcherOfferedUnlockKey => (Manager, Host),
            Call::DispatcherListCheckups => (Manager, Host),

            // A reverted manager may take its leader for a removed node. Raft refuses those that really are.
            Call::RaftAppendEntries => (Former, Host),
            Call::RaftVote => (Member, Host),
            Call::RaftPreVote => (Member, Host),
            Call::RaftInstallSnapshot => (Member, Host),
            Call::RaftTransferLeader => (Member, Host),
            Call::RaftPropose => (Member, Host),
            Call::RaftReadIndex => (Member, Host),

            Call::HostControlCreateContainer => (Node, Somewhere(Deploy)),
            Call::HostControlStartContainer => (Node, Somewhere(Deploy)),
            Call::HostControlStopContainer => (Node, Somewhere(Deploy)),
            Call::HostControlRemoveContainer => (Node, Somewhere(Deploy)),
            Call::HostControlRenameContainer => (Node, Somewhere(Deploy)),
            Call::HostControlConnectContainer => (Node, Somewhere(Deploy)),
            Call::HostControlDisconnectContainer => (Node, Somewhere(Deploy)),
            Call::HostControlListContainers => (Node, Somewhere(View)),
            Call::HostControlAwaitContainer => (Node, Named(View)),
            Call::HostControlWatchEvents => (Node, Somewhere(View)),
            Call::HostControlTakeGuest => (Node, Everywhere(Admin)),
            Call::HostControlReleaseGuests => (Node, Everywhere(Admin)),
            Call::HostControlReserveAddress => (Node, Somewhere(Deploy)),
            Call::HostControlReleaseAddress => (Node, Somewhere(Deploy)),
            Call::HostControlListLeases => (Node, Everywhere(View)),
            Call::HostControlCreateHostNetwork => (Node, Somewhere(Deploy)),
            Call::HostControlListHostNetworks => (Node, Somewhere(View)),
            Call::HostControlRemoveHostNetwork => (Node, Somewhere(Deploy)),

            Call::NodeContainersExec => (Manager, Named(Deploy)),
            Call::NodeContainersAttach => (Manager, Named(Deploy)),
            Call::NodeContainersForwardPort => (Manager, Named(Deploy)),
            Call::NodeContainersContainerLogs => (Manager, Named(View)),
            Call::NodeContainersSignal => (Manager, Named(Deploy)),
            Call::NodeContainersPause => (Manager, Named(Deploy)),
            Call::NodeContainersStats => (Manager, Named(View)),
            Call::NodeContainersDescribeContainers => (Manager, Named(View)),
            Call::NodeContainersInspectImage => (Manager, Somewhere(View)),
            Call::NodeContainersCheckNetwork => (Manager, Named(View)),
            Call::NodeContainersListVolumes => (Manager, Named(View)),
            Call::NodeContainersCreateVolume => (Manager, Named(Deploy)),
            Call::NodeContainersRemoveVolume => (Manager, Named(Deploy)),
            Call::NodeContainersMergeFiles => (Manager, Named(View)),
            Call::NodeContainersTryMerge => (Manager, Named(Deploy)),
            Call::NodeContainersExamineVolume => (Manager, Named(View)),
            Call::NodeContainersFileVersions => (Manager, Named(Deploy)),
            Call::NodeLogsTaskLogs => (Manager, Host),

            // The host may have been off when the caller was promoted. It listens only while it has no session.
            Call::NodePeersAnnounceManager => (Member, Host),
            Call::NodePeersReportServing => (Node, Host),
            Call::NodePeersIdentify => (Member, Host),

            Call::NodeLinesAwaitLineOrders => (Node, Host),
            Call::NodeLinesOrderLine => (Manager, Host),

            Call::NodeProbesResolve => (Manager, Host),
            Call::NodeProbesWitness => (Manager, Host),
            Call::NodeProbesProbe => (Manager, Host),
            Call::NodeProbesGetHostUsage => (Manager, Host),
            Call::NodeProbesCheckTask => (Manager, Host),
            Call::NodeProbesSampleAnswers => (Manager, Host),
            Call::NodeProbesTryHostPorts => (Manager, Host),

            Call::DiagnosisTrace => (Local, Somewhere(View)),
            Call::DiagnosisListFindings => (Local, Somewhere(View)),
            Call::DiagnosisGetOverview => (Local, Somewhere(View)),
            Call::DiagnosisGetUsage => (Local, Somewhere(View)),

            Call::NodeDiskGetDiskUsage => (Manager, Everywhere(View)),
            Call::NodeDiskPruneImages => (Manager, Everywhere(Images)),
            Call::NodeDiskLoadImage => (Manager, Everywhere(Images)),
            Call::NodeDiskListImages => (Manager, Somewhere(View)),
            Call::NodeDiskRemoveImage => (Manager, Everywhere(Images)),
            Call::NodeDiskExportVolume => (Manager, Named(Deploy)),
            Call::NodeDiskImportVolume => (Manager, Named(Deploy)),
            Call::NodeDiskTagImage => (Manager, Everywhere(Images)),
            Call::NodeDiskSaveImages => (Manager, Everywhere(Images)),
            Call::NodeDiskCopyFromContainer => (Manager, Named(Deploy)),
            Call::NodeDiskCopyToContainer => (Manager, Named(Deploy)),
            Call::NodeDiskCreateContainerFiles => (Manager, Named(Deploy)),

            Call::ControlGetCluster => (Forwarder, Somewhere(View)),
            Call::ControlUpdateCluster => (Local, Everywhere(Admin)),
            Call::ControlGetJoinToken => (Local, Everywhere(Admin)),
            Call::ControlBackup => (Local, Everywhere(Admin)),
            Call::ControlRotateCa => (Local, Everywhere(Admin)),
            Call::ControlListNodes => (Forwarder, Somewhere(View)),
            Call::ControlUpdateNode => (Local, Everywhere(Admin)),
            Call::ControlRemoveNode => (Local, Everywhere(Admin)),
            Call::ControlCreateNetwork => (Local, Somewhere(Deploy)),
            Call::ControlListNetworks => (Forwarder, Somewhere(View)),
            Call::ControlRemoveNetwork => (Local, Somewhere(Deploy)),
            Call::ControlUpdateNetwork => (Local, Somewhere(Deploy)),
            Call::ControlSuggestPolicy => (Local, Somewhere(View)),
            Call::ControlCreateAddress => (Local, Everywhere(Admin)),
            Call::ControlListAddresses => (Local, Somewhere(View)),
            Call::ControlRemoveAddress => (Local, Everywhere(Admin)),
            Call::ControlListRoutes => (Local, Somewhere(View)),
            Call::ControlRenewCertificate => (Local, Somewhere(Deploy)),
            Call::ControlRouteLogs => (Local, Somewhere(View)),
            Call::ControlCreateService => (Local, Somewhere(Deploy)),
            Call::ControlUpdateService => (Local, Somewhere(Deploy)),
            Call::ControlRebalanceServices => (Local, Somewhere(Deploy)),
            Call::ControlGetUnlockKey => (Local, Everywhere(Admin)),
            Call::ControlListServices => (Forwarder, Somewhere(View)),
            Call::ControlRemoveService => (Local, Somewhere(Deploy)),
            Call::ControlWatchService => (Forwarder, Somewhere(View)),
            Call::ControlListTasks => (Forwarder, Somewhere(View)),
            Call::ControlRestartTask => (Local, Somewhere(Deploy)),
            Call::ControlTryPorts => (Local, Somewhere(Deploy)),
            Call::ControlServiceLogs => (Forwarder, Somewhere(View)),
            Call::ControlCreateFile => (Local, Somewhere(Deploy)),
            Call::ControlUpdateFile => (Local, Somewhere(Deploy)),
            Call::ControlListFiles => (Forwarder, Somewhere(View)),
            Call::ControlRemoveFiles => (Local, Somewhere(Deploy)),
            Call::ControlSetRegistry => (Local, Everywhere(Admin)),
            Call::ControlListRegistries => (Local, Everywhere(View)),
            Call::ControlRemoveRegistry => (Local, Everywhere(Admin)),
            Call::ControlGrantLogin => (Local, Everywhere(Admin)),
            Call::ControlSetQuota => (Local, Everywhere(Admin)),
            Call::ControlListQuotas => (Local, Somewhere(View)),
            Call::ControlListClaims => (Local, Somewhere(View)),
            Call::ControlListMounts => (Local, Somewhere(View)),
            Call::ControlAbandonData => (Local, Somewhere(Deploy)),
            Call::ControlMoveData => (Local, Somewhere(Deploy)),
            Call::ControlDeployStack => (Local, Somewhere(Deploy)),
            Call::ControlRollBackStack => (Local, Somewhere(Deploy)),
            Call::ControlFailRelease => (Local, Somewhere(Deploy)),
            Call::ControlRemoveStack => (Local, Somewhere(Deploy)),
            Call::ControlListStacks => (Forwarder, Somewhere(View)),

            Call::BlobsGetBlob => (Node, Host),
            Call::BlobsCopyBlobs => (Manager, Host),

            Call::UploadsFindMissingBlobs => (Local, Somewhere(Deploy)),
            Call::UploadsPutBlob => (Local, Somewhere(Deploy)),
            Call::UploadsAddUpload => (Local, Somewhere(Deploy)),
            Call::UploadsListUploads => (Local, Somewhere(View)),
            Call::UploadsRemoveUpload => (Local, Somewhere(Deploy)),

            Call::SnapshotsSetUpSnapshots => (Local, Everywhere(Admin)),
            Call::SnapshotsCreateSnapshot => (Local, Somewhere(Deploy)),
            Call::SnapshotsRestoreSnapshot => (Local, Somewhere(Deploy)),
            Call::SnapshotsRecoverLostData => (Local, Everywhere(Admin)),
            Call::SnapshotsUndoRestore => (Local, Somewhere(Deploy)),
            Call::SnapshotsCheckSnapshots => (Local, Everywhere(Admin)),
            Call::SnapshotsGetSnapshotProgress => (Local, Somewhere(View)),
            Call::SnapshotsListSnapshots => (Local, Somewhere(View)),

            Call::UsersCreateUser => (Local, Everywhere(Admin)),
            Call::UsersUpdateUser => (Local, Everywhere(Admin)),
            Call::UsersRemoveUser => (Local, Everywhere(Admin)),
            Call::UsersListUsers => (Local, Everywhere(Admin)),
            Call::UsersAddKey => (Local, Everywhere(Admin)),
            Call::UsersRemoveKey => (Local, Everywhere(Admin)),
            Call::UsersAcceptInvitation => (Local, Key),
            Call::UsersGetCaller => (Local, Key),
            Call::UsersListAudit => (Local, Everywhere(Admin)),

            Call::GuestsAttach => (Local, Everywhere(Admin)),
            Call::GuestsDetach => (Local, Everywhere(Admin)),
            Call::GuestsCheck => (Local, Everywhere(Admin)),
            Call::GuestsGetReadiness => (Local, Everywhere(Admin)),

            Call::LocalNodeInit => (Local, Everywhere(Admin)),
            Call::LocalNodeContinueAlone => (Local, Everywhere(Admin)),
            Call::LocalNodeRestore => (Local, Everywhere(Admin)),
            Call::LocalNodeRestoreFrom => (Local, Everywhere(Admin)),
            Call::LocalNodeJoinCluster => (Local, Everywhere(Admin)),
            Call::LocalNodeLeave => (Local, Everywhere(Admin)),
            Call::LocalNodeDescribeLeave => (Local, Everywhere(Admin)),
            Call::LocalNodeUndoLeave => (Local, Everywhere(Admin)),
            Call::LocalNodeUnlock => (Local, Everywhere(Admin)),
            Call::LocalNodeStatus => (Local, Somewhere(View)),
            Call::LocalNodePullImage => (Local, Somewhere(Deploy)),
            Call::LocalNodeGetPullProgress => (Local, Somewhere(View)),
            Call::LocalNodeLoadImage => (Local, Everywhere(Images)),
            Call::LocalNodeImportImage => (Local, Everywhere(Images)),
            Call::LocalNodeListImages => (Local, Somewhere(View)),
            Call::LocalNodeRemoveImage => (Local, Everywhere(Images)),
            Call::LocalNodePinImage => (Local, Somewhere(Deploy)),
            Call::LocalNodeCheckLogin => (Local, Everywhere(Admin)),
        }
    }

    /// The largest request from another host, in bytes. `None`: a stream, whose messages have the limit of their
    /// service.
    pub const fn request_bytes(self) -> Option<usize> {
        if self.is_stream() {
            return None;
        }
        // The content of these requests stays in the state of every manager for as long as the container exists.
        match self {
            Call::HostControlCreateContainer | Call::HostControlTakeGuest => return Some(256 << 10),
            _ => {}
        }
        Some(match self.who() {
            Who::Local => 0,
            // A signing request, a secret and a description are about 2 KiB. The caller has no certificate yet.
            Who::Stranger | Who::Former | Who::Holder | Who::Forwarder => 64 << 10,
            // A worker's request becomes one entry of the log, which has 1 MiB at most.
            Who::Node | Who::Manager => 1 << 20,
            // A Raft message may be a batch of entries.
            Who::Member => 64 << 20,
        })
    }

    /// Whether the audit records the call itself, because it changes a host or hands out a secret without a command.
    pub const fn is_noted(self) -> bool {
        match self.needs() {
            // This call is part of `create`, which is recorded already.
            _ if matches!(self, Call::NodeDiskCreateContainerFiles) => false,
            Needs::Named(Right::Deploy) | Needs::Everywhere(Right::Images) => true,
            _ => matches!(
                self,
                Call::ControlBackup
                    | Call::ControlGetJoinToken
                    | Call::ControlGetUnlockKey
                    | Call::LocalNodePullImage
                    | Call::LocalNodeLeave
            ),
        }
    }

    /// Whether a manager answers the call from the cluster's state. Raft, and what a host does by itself, need no state.
    pub fn needs_state(self) -> bool {
        let service = self.path().trim_start_matches("/shoal.v1.");
        !["Raft", "LocalNode", "Node", "Guests"].iter().any(|own| service.starts_with(own))
    }

    /// Whether a user changes the cluster with this call. Those that hand out a secret are the same in every release.
    pub fn changes_cluster(self) -> bool {
        let (Needs::Somewhere(right) | Needs::Named(right) | Needs::Everywhere(right)) = self.needs() else {
            return false;
        };
        right != Right::View && self.needs_state() && !self.is_noted()
    }

    /// The name of the method without its service, such as `Exec`.
    pub fn method(self) -> &'static str {
        self.path().rsplit('/').next().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_call_is_found_by_its_path() {
        for call in Call::ALL {
            assert_eq!(Call::of_path(call.path()), Some(*call));
        }
        for other in ["", "/", "/shoal.v1.Raft/", "/shoal.v1.Raft/Vote/", "shoal.v1.Raft/Vote"] {
            assert_eq!(Call::of_path(other), None, "{other:?}");
        }
    }

    #[test]
    fn a_host_without_a_certificate_may_join_and_nothing_else() {
        let open: Vec<_> = Call::ALL.iter().filter(|call| call.who() == Who::Stranger).collect();
        assert_eq!(open, [&Call::CertificateAuthorityJoin]);
        assert_eq!(Call::CertificateAuthorityJoin.request_bytes(), Some(64 << 10));
    }

    fn is_for_viewers(call: Call) -> bool {
        matches!(call.needs(), Needs::Somewhere(right) | Needs::Named(right) | Needs::Everywhere(right) if right == Right::View)
    }

    #[test]
    fn a_viewer_changes_nothing_and_gets_no_key() {
        let changes =
            ["Create", "Update", "Remove", "Set", "Start", "Stop", "Exec", "Attach", "Import", "Export", "Add"];
        for call in Call::ALL.iter().filter(|call| is_for_viewers(**call)) {
            assert!(!changes.iter().any(|verb| call.method().starts_with(verb)), "{call:?}");
        }
        for call in
            [Call::ControlBackup, Call::ControlGetJoinToken, Call::ControlGetUnlockKey, Call::DispatcherGetFiles]
        {
            assert!(!is_for_viewers(call), "{call:?}");
        }
    }

    #[test]
    fn a_cluster_that_is_too_old_can_be_shown_saved_and_repaired_but_not_changed() {
        use Call::*;
        for call in [ControlDeployStack, ControlRemoveNode, HostControlCreateContainer, UsersAddKey, UploadsAddUpload] {
            assert!(call.changes_cluster() && call.needs_state(), "{call:?}");
        }
        for call in [ControlGetCluster, ControlListTasks, ControlBackup, ControlGetUnlockKey, DispatcherAssignments] {
            assert!(!call.changes_cluster() && call.needs_state(), "{call:?}");
        }
        for call in [RaftVote, LocalNodeUnlock, LocalNodeContinueAlone, NodeContainersExec, NodePeersReportServing] {
            assert!(!call.changes_cluster() && !call.needs_state(), "{call:?}");
        }
    }

    #[test]
    fn every_call_has_a_caller_and_hosts_forward_only_reads() {
        for call in Call::ALL {
            assert!(call.who() != Who::Local || call.needs() != Needs::Host, "{call:?}");
            assert!(call.who() != Who::Forwarder || is_for_viewers(*call), "{call:?}");
        }
    }
}
