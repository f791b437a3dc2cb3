//! The calls that give the hosts of a lost cluster up, and that undo a restore.

use shoal_common::Invalid;
use shoal_control::snapshots::check_undo;
use shoal_diagnosis::snapshots::recovery;
use shoal_proto::{
    Call,
    pb::{self, snapshot_request::Action},
};
use shoal_state::SnapshotChange;
use tonic::Status;

use super::Asking;
use crate::{
    api::write::{request, write},
    refused,
};

impl Asking {
    pub(super) async fn recover(self, asked: pb::RecoverLostDataRequest) -> Result<pb::SnapshotRequest, Status> {
        let id = request(&asked.request_id, self.caller, Call::SnapshotsRecoverLostData, &asked).map_err(refused)?;
        if self.state.whole().snapshots.setup.as_ref().is_none_or(|setup| setup.lost_below.is_none()) {
            return Err(Status::failed_precondition(
                "this cluster does not come from 'shoal restore --from'; for the tasks of one lost host, run 'shoal \
                 snapshot restore SERVICE.SLOT'",
            ));
        }
        let (slots, warnings) = recovery::plan(self.state.whole());
        let logged = self.log(id, Action::Recover, SnapshotChange::ConfirmLoss).await?;
        Ok(pb::SnapshotRequest { slots: slots.iter().map(ToString::to_string).collect(), warnings, ..logged })
    }

    pub(super) async fn undo(self, asked: pb::UndoRestoreRequest) -> Result<pb::SnapshotProgress, Status> {
        let id = request(&asked.request_id, self.caller, Call::SnapshotsUndoRestore, &asked).map_err(refused)?;
        let Ok([slot]) = <[_; 1]>::try_from(self.slots(&asked.slot)?) else {
            return Err(refused(Invalid::new(
                "service",
                &asked.slot,
                "SERVICE.SLOT, because it has several slots with volumes",
            )));
        };
        let Self { manager, caller, state } = self;
        if let Err(mut why) = check_undo(state.whole(), &slot) {
            state.redact([&mut why]);
            return Err(Status::failed_precondition(format!("cannot undo the restore of {slot}: {why}")));
        }
        drop(state);
        write(&manager, caller, id, SnapshotChange::Undo { slot: slot.clone() }.into()).await?;
        Ok(recovery::undone(caller.read(&manager).await?.whole(), &slot))
    }
}
