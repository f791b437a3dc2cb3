//! Which hosts may make which call.
//!
//! [`Call`] is generated from the `.proto` files, and [`Call::who`] has no wildcard arm: a new call without a row does
//! not compile. The layer before the router of the server for other hosts enforces the table, so no handler can forget
//! it. Handlers check what the table cannot say: which node, container or network a request names.

include!(concat!(env!("OUT_DIR"), "/calls.rs"));

/// The metadata key for [`Who::Forwarder`]. Its value is the number of the task.
pub const FOR_TASK: &str = "shoal-for-task";
/// The metadata key with which a worker says who has made the call that it forwards, for the audit.
pub const FOR_CALLER: &str = "shoal-for-caller";

/// Who may make a call from another host. For users, see [`crate::Needs`].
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

impl Call {
    /// Who may make this call.
    pub const fn who(self) -> Who {
        match self {
            Call::CertificateAuthorityJoin => Who::Stranger,
            Call::CertificateAuthorityRenew => Who::Holder,
            Call::CertificateAuthorityConfirmTrust => Who::Node,

            Call::DispatcherAssignments => Who::Node,
            Call::DispatcherHeartbeat => Who::Node,
            Call::DispatcherReportStatus => Who::Node,
            Call::DispatcherLeave => Who::Node,
            Call::DispatcherAwaitDeparture => Who::Node,
            Call::DispatcherAwaitDepartureHere => Who::Manager,
            Call::DispatcherRelayHeartbeats => Who::Manager,
            Call::DispatcherGetEpoch => Who::Former,
            Call::DispatcherGetFiles => Who::Node,
            Call::DispatcherGetCertificates => Who::Node,
            Call::DispatcherGetRepository => Who::Node,
            Call::DispatcherReportOrder => Who::Node,
            Call::DispatcherGetLogin => Who::Node,
            Call::DispatcherFindUpload => Who::Node,
            Call::DispatcherFindNeededImages => Who::Node,
            Call::DispatcherReportTalks => Who::Node,
            Call::DispatcherRenewLeases => Who::Node,
            Call::DispatcherAnnounceRestart => Who::Node,
            Call::DispatcherOfferedUnlockKey => Who::Manager,
            Call::DispatcherListCheckups => Who::Manager,

            Call::RaftAppendEntries => Who::Member,
            Call::RaftVote => Who::Member,
            Call::RaftPreVote => Who::Member,
            Call::RaftInstallSnapshot => Who::Member,
            Call::RaftTransferLeader => Who::Member,
            Call::RaftPropose => Who::Member,
            Call::RaftReadIndex => Who::Member,

            Call::HostControlCreateContainer => Who::Node,
            Call::HostControlStartContainer => Who::Node,
            Call::HostControlStopContainer => Who::Node,
            Call::HostControlRemoveContainer => Who::Node,
            Call::HostControlRenameContainer => Who::Node,
            Call::HostControlConnectContainer => Who::Node,
            Call::HostControlDisconnectContainer => Who::Node,
            Call::HostControlListContainers => Who::Node,
            Call::HostControlAwaitContainer => Who::Node,
            Call::HostControlWatchEvents => Who::Node,
            Call::HostControlTakeGuest => Who::Node,
            Call::HostControlReleaseGuests => Who::Node,
            Call::HostControlReserveAddress => Who::Node,
            Call::HostControlReleaseAddress => Who::Node,
            Call::HostControlListLeases => Who::Node,
            Call::HostControlCreateHostNetwork => Who::Node,
            Call::HostControlListHostNetworks => Who::Node,
            Call::HostControlRemoveHostNetwork => Who::Node,

            Call::NodeContainersExec => Who::Manager,
            Call::NodeContainersAttach => Who::Manager,
            Call::NodeContainersContainerLogs => Who::Manager,
            Call::NodeContainersSignal => Who::Manager,
            Call::NodeContainersPause => Who::Manager,
            Call::NodeContainersStats => Who::Manager,
            Call::NodeContainersDescribeContainers => Who::Manager,
            Call::NodeContainersInspectImage => Who::Manager,
            Call::NodeContainersCheckNetwork => Who::Manager,
            Call::NodeContainersListVolumes => Who::Manager,
            Call::NodeContainersCreateVolume => Who::Manager,
            Call::NodeContainersRemoveVolume => Who::Manager,
            Call::NodeLogsTaskLogs => Who::Manager,

            Call::NodeProbesResolve => Who::Manager,
            Call::NodeProbesWitness => Who::Manager,
            Call::NodeProbesProbe => Who::Manager,
            Call::NodeProbesGetHostUsage => Who::Manager,
            Call::NodeProbesCheckTask => Who::Manager,
            Call::NodeProbesSampleAnswers => Who::Manager,

            Call::DiagnosisTrace => Who::Local,
            Call::DiagnosisListFindings => Who::Local,
            Call::DiagnosisGetOverview => Who::Local,
            Call::DiagnosisGetUsage => Who::Local,

            Call::NodeDiskGetDiskUsage => Who::Manager,
            Call::NodeDiskPruneImages => Who::Manager,
            Call::NodeDiskLoadImage => Who::Manager,
            Call::NodeDiskListImages => Who::Manager,
            Call::NodeDiskRemoveImage => Who::Manager,
            Call::NodeDiskExportVolume => Who::Manager,
            Call::NodeDiskImportVolume => Who::Manager,
            Call::NodeDiskTagImage => Who::Manager,
            Call::NodeDiskSaveImages => Who::Manager,
            Call::NodeDiskCopyFromContainer => Who::Manager,
            Call::NodeDiskCopyToContainer => Who::Manager,
            Call::NodeDiskCreateContainerFiles => Who::Manager,

            Call::ControlGetCluster => Who::Forwarder,
            Call::ControlUpdateCluster => Who::Local,
            Call::ControlGetJoinToken => Who::Local,
            Call::ControlBackup => Who::Local,
            Call::ControlRotateCa => Who::Local,
            Call::ControlListNodes => Who::Forwarder,
            Call::ControlUpdateNode => Who::Local,
            Call::ControlRemoveNode => Who::Local,
            Call::ControlCreateNetwork => Who::Local,
            Call::ControlListNetworks => Who::Forwarder,
            Call::ControlRemoveNetwork => Who::Local,
            Call::ControlUpdateNetwork => Who::Local,
            Call::ControlSuggestPolicy => Who::Local,
            Call::ControlCreateAddress => Who::Local,
            Call::ControlListAddresses => Who::Local,
            Call::ControlRemoveAddress => Who::Local,
            Call::ControlListRoutes => Who::Local,
            Call::ControlRouteLogs => Who::Local,
            Call::ControlCreateService => Who::Local,
            Call::ControlUpdateService => Who::Local,
            Call::ControlRebalanceServices => Who::Local,
            Call::ControlGetUnlockKey => Who::Local,
            Call::ControlListServices => Who::Forwarder,
            Call::ControlRemoveService => Who::Local,
            Call::ControlWatchService => Who::Forwarder,
            Call::ControlListTasks => Who::Forwarder,
            Call::ControlServiceLogs => Who::Forwarder,
            Call::ControlCreateFile => Who::Local,
            Call::ControlUpdateFile => Who::Local,
            Call::ControlListFiles => Who::Forwarder,
            Call::ControlRemoveFiles => Who::Local,
            Call::ControlSetRegistry => Who::Local,
            Call::ControlListRegistries => Who::Local,
            Call::ControlRemoveRegistry => Who::Local,
            Call::ControlGrantLogin => Who::Local,
            Call::ControlSetQuota => Who::Local,
            Call::ControlListQuotas => Who::Local,
            Call::ControlListClaims => Who::Local,
            Call::ControlListMounts => Who::Local,
            Call::ControlAbandonData => Who::Local,
            Call::ControlMoveData => Who::Local,
            Call::ControlDeployStack => Who::Local,
            Call::ControlRollBackStack => Who::Local,
            Call::ControlRemoveStack => Who::Local,
            Call::ControlListStacks => Who::Forwarder,

            Call::BlobsGetBlob => Who::Node,
            Call::BlobsCopyBlobs => Who::Manager,

            Call::UploadsFindMissingBlobs => Who::Local,
            Call::UploadsPutBlob => Who::Local,
            Call::UploadsAddUpload => Who::Local,
            Call::UploadsListUploads => Who::Local,
            Call::UploadsRemoveUpload => Who::Local,

            Call::SnapshotsSetUpSnapshots => Who::Local,
            Call::SnapshotsCreateSnapshot => Who::Local,
            Call::SnapshotsRestoreSnapshot => Who::Local,
            Call::SnapshotsRecoverLostData => Who::Local,
            Call::SnapshotsUndoRestore => Who::Local,
            Call::SnapshotsCheckSnapshots => Who::Local,
            Call::SnapshotsGetSnapshotProgress => Who::Local,
            Call::SnapshotsListSnapshots => Who::Local,

            Call::UsersCreateUser => Who::Local,
            Call::UsersUpdateUser => Who::Local,
            Call::UsersRemoveUser => Who::Local,
            Call::UsersListUsers => Who::Local,
            Call::UsersAddKey => Who::Local,
            Call::UsersRemoveKey => Who::Local,
            Call::UsersAcceptInvitation => Who::Local,
            Call::UsersGetCaller => Who::Local,
            Call::UsersListAudit => Who::Local,

            Call::GuestsAttach => Who::Local,
            Call::GuestsDetach => Who::Local,
            Call::GuestsCheck => Who::Local,
            Call::GuestsGetReadiness => Who::Local,

            Call::LocalNodeInit => Who::Local,
            Call::LocalNodeContinueAlone => Who::Local,
            Call::LocalNodeRestore => Who::Local,
            Call::LocalNodeRestoreFrom => Who::Local,
            Call::LocalNodeJoinCluster => Who::Local,
            Call::LocalNodeLeave => Who::Local,
            Call::LocalNodeUnlock => Who::Local,
            Call::LocalNodeStatus => Who::Local,
            Call::LocalNodePullImage => Who::Local,
            Call::LocalNodeGetPullProgress => Who::Local,
            Call::LocalNodeLoadImage => Who::Local,
            Call::LocalNodeImportImage => Who::Local,
            Call::LocalNodeListImages => Who::Local,
            Call::LocalNodeRemoveImage => Who::Local,
            Call::LocalNodePinImage => Who::Local,
            Call::LocalNodeCheckLogin => Who::Local,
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
}
