//! Which right a user needs for which call.
//!
//! [`Call::needs`] has no wildcard arm: a new call without a row does not compile. The layer before the router of each
//! listener for users enforces the table.

use shoal_common::user::Right;

use crate::Call;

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
    /// The right that a user needs for this call.
    pub const fn needs(self) -> Needs {
        match self {
            Call::CertificateAuthorityJoin
            | Call::CertificateAuthorityRenew
            | Call::DispatcherAssignments
            | Call::DispatcherHeartbeat
            | Call::DispatcherReportStatus
            | Call::DispatcherLeave
            | Call::DispatcherAwaitDeparture
            | Call::DispatcherAwaitDepartureHere
            | Call::DispatcherRelayHeartbeats
            | Call::DispatcherGetEpoch
            | Call::DispatcherGetFiles
            | Call::DispatcherGetCertificates
            | Call::DispatcherGetRepository
            | Call::DispatcherReportOrder
            | Call::DispatcherGetLogin
            | Call::DispatcherFindUpload
            | Call::BlobsGetBlob
            | Call::BlobsCopyBlobs
            | Call::DispatcherFindNeededImages
            | Call::DispatcherReportTalks
            | Call::DispatcherRenewLeases
            | Call::DispatcherAnnounceRestart
            | Call::DispatcherOfferedUnlockKey
            | Call::RaftAppendEntries
            | Call::RaftVote
            | Call::RaftPreVote
            | Call::RaftInstallSnapshot
            | Call::RaftTransferLeader
            | Call::RaftPropose
            | Call::RaftReadIndex
            | Call::NodeLogsTaskLogs
            | Call::NodeProbesResolve
            | Call::NodeProbesWitness
            | Call::NodeProbesProbe
            | Call::NodeProbesGetHostUsage
            | Call::NodeProbesCheckTask
            | Call::NodeProbesSampleAnswers
            | Call::DispatcherListCheckups
            | Call::CertificateAuthorityConfirmTrust => Needs::Host,

            Call::UsersGetCaller | Call::UsersAcceptInvitation => Needs::Key,

            // These show hosts and images, which all stacks share.
            Call::ControlGetCluster
            | Call::ControlListNodes
            | Call::ControlListAddresses
            | Call::LocalNodeStatus
            | Call::LocalNodeGetPullProgress
            | Call::LocalNodeListImages
            | Call::NodeDiskListImages
            | Call::NodeContainersInspectImage => Needs::Somewhere(Right::View),

            Call::ControlListNetworks
            | Call::ControlListServices
            | Call::ControlWatchService
            | Call::ControlListTasks
            | Call::ControlServiceLogs
            | Call::ControlListRoutes
            | Call::ControlRouteLogs
            | Call::ControlListFiles
            | Call::ControlListClaims
            | Call::ControlListMounts
            | Call::ControlSuggestPolicy
            | Call::ControlListStacks
            | Call::ControlListQuotas
            | Call::SnapshotsGetSnapshotProgress
            | Call::SnapshotsListSnapshots
            | Call::UploadsListUploads
            | Call::DiagnosisTrace
            | Call::DiagnosisListFindings
            | Call::DiagnosisGetOverview
            | Call::DiagnosisGetUsage
            | Call::HostControlListContainers
            | Call::HostControlWatchEvents
            | Call::HostControlListHostNetworks => Needs::Somewhere(Right::View),

            Call::HostControlAwaitContainer
            | Call::NodeContainersContainerLogs
            | Call::NodeContainersStats
            | Call::NodeContainersDescribeContainers
            | Call::NodeContainersCheckNetwork
            | Call::NodeContainersListVolumes => Needs::Named(Right::View),

            Call::HostControlListLeases | Call::NodeDiskGetDiskUsage | Call::ControlListRegistries => {
                Needs::Everywhere(Right::View)
            }

            Call::HostControlCreateContainer
            | Call::HostControlStartContainer
            | Call::HostControlStopContainer
            | Call::HostControlRemoveContainer
            | Call::HostControlRenameContainer
            | Call::HostControlConnectContainer
            | Call::HostControlDisconnectContainer
            | Call::HostControlReserveAddress
            | Call::HostControlReleaseAddress
            | Call::HostControlCreateHostNetwork
            | Call::HostControlRemoveHostNetwork
            | Call::ControlCreateNetwork
            | Call::ControlRemoveNetwork
            | Call::ControlUpdateNetwork
            | Call::ControlCreateService
            | Call::ControlUpdateService
            | Call::ControlRebalanceServices
            | Call::ControlRemoveService
            | Call::ControlCreateFile
            | Call::ControlUpdateFile
            | Call::ControlRemoveFiles
            | Call::ControlAbandonData
            | Call::ControlMoveData
            | Call::ControlDeployStack
            | Call::ControlRollBackStack
            | Call::ControlRemoveStack
            | Call::SnapshotsCreateSnapshot
            | Call::SnapshotsRestoreSnapshot
            | Call::SnapshotsUndoRestore
            | Call::UploadsFindMissingBlobs
            | Call::UploadsPutBlob
            | Call::UploadsAddUpload
            | Call::UploadsRemoveUpload
            | Call::LocalNodePullImage
            | Call::LocalNodePinImage => Needs::Somewhere(Right::Deploy),

            Call::NodeContainersExec
            | Call::NodeContainersAttach
            | Call::NodeContainersSignal
            | Call::NodeContainersPause
            | Call::NodeContainersCreateVolume
            | Call::NodeContainersRemoveVolume
            | Call::NodeDiskCopyFromContainer
            | Call::NodeDiskCopyToContainer
            | Call::NodeDiskCreateContainerFiles
            | Call::NodeDiskExportVolume
            | Call::NodeDiskImportVolume => Needs::Named(Right::Deploy),

            Call::NodeDiskPruneImages
            | Call::NodeDiskLoadImage
            | Call::NodeDiskRemoveImage
            | Call::NodeDiskTagImage
            | Call::NodeDiskSaveImages
            | Call::LocalNodeLoadImage
            | Call::LocalNodeImportImage
            | Call::LocalNodeRemoveImage => Needs::Everywhere(Right::Images),

            Call::HostControlTakeGuest
            | Call::HostControlReleaseGuests
            | Call::ControlUpdateCluster
            | Call::ControlGetJoinToken
            | Call::ControlBackup
            | Call::ControlUpdateNode
            | Call::ControlRemoveNode
            | Call::ControlGetUnlockKey
            | Call::ControlSetRegistry
            | Call::ControlRemoveRegistry
            | Call::ControlGrantLogin
            | Call::ControlSetQuota
            | Call::ControlCreateAddress
            | Call::ControlRemoveAddress
            | Call::SnapshotsSetUpSnapshots
            | Call::SnapshotsRecoverLostData
            | Call::SnapshotsCheckSnapshots
            | Call::GuestsAttach
            | Call::GuestsDetach
            | Call::GuestsCheck
            | Call::GuestsGetReadiness
            | Call::LocalNodeInit
            | Call::LocalNodeContinueAlone
            | Call::LocalNodeRestore
            | Call::LocalNodeRestoreFrom
            | Call::LocalNodeJoinCluster
            | Call::LocalNodeLeave
            | Call::LocalNodeUnlock
            | Call::LocalNodeCheckLogin
            | Call::ControlRotateCa
            | Call::UsersCreateUser
            | Call::UsersUpdateUser
            | Call::UsersRemoveUser
            | Call::UsersListUsers
            | Call::UsersAddKey
            | Call::UsersRemoveKey
            | Call::UsersListAudit => Needs::Everywhere(Right::Admin),
        }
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

    /// The name of the method without its service, such as `Exec`.
    pub fn method(self) -> &'static str {
        self.path().rsplit('/').next().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Who;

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
    fn every_call_has_a_caller_and_hosts_forward_only_reads() {
        for call in Call::ALL {
            assert!(call.who() != Who::Local || call.needs() != Needs::Host, "{call:?}");
            assert!(call.who() != Who::Forwarder || is_for_viewers(*call), "{call:?}");
        }
    }
}
