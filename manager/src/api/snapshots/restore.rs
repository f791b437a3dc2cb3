//! The call that restores a slot: it chooses the snapshots, and logs the request.

use shoal_common::{Invalid, Name, NodeId, data::SlotName, snapshot::SnapshotId, unnamed::TaskPath};
use shoal_control::snapshots::{
    catalog::Catalog,
    choice::{self, Choice, Occasion},
    restore_target,
};
use shoal_proto::{
    Call,
    pb::{self, snapshot_request::Action},
};
use shoal_state::{RestorePlan, SnapshotChange, State};
use std::{collections::BTreeSet, time::Duration};
use tonic::Status;

use super::{Asking, Snapshots};
use crate::{
    api::{
        caller::CallerState,
        find,
        write::{new_request, request, write},
    },
    refused,
    snapshots::Reader,
};

/// How long a host may take to give a name to a volume that its task has not changed.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(20);

/// What a user has asked for.
struct Restore {
    slot: SlotName,
    snapshot: Option<SnapshotId>,
    /// The service whose snapshot it is, and perhaps one of its slots.
    from: Option<(Name, Option<SlotName>)>,
    to: Option<NodeId>,
}

impl Snapshots {
    pub(super) async fn restore(
        &self,
        mut asking: Asking,
        asked: pb::RestoreSnapshotRequest,
    ) -> Result<pb::SnapshotRequest, Status> {
        let id = request(&asked.request_id, asking.caller, Call::SnapshotsRestoreSnapshot, &asked).map_err(refused)?;
        let (service, _) = asking.service_of(&asked.slot)?;
        let (unwritten, assumed) =
            (asking.state.whole().unwritten(service), asking.state.whole().with_unwritten(service));
        let restore = Restore::read(&asking, &assumed, &asked)?;
        let (mut plan, mut warnings) = self.plan(&asking.state, &assumed, &restore).await?;
        drop(assumed);
        if unwritten.iter().any(|(slot, ..)| *slot == restore.slot) {
            // Only the volumes that get data are claimed, so that the others go on following their image.
            let gets_data = |at: &TaskPath| plan.volumes.contains_key(&at.volume(&restore.slot));
            let paths = unwritten.into_iter().filter(|(slot, at, _)| *slot == restore.slot && gets_data(at));
            asking = asking.prepare(&restore.slot, paths.map(|(_, at, _)| at).collect()).await?;
            (plan, warnings) = self.plan(&asking.state, asking.state.whole(), &restore).await?;
        }
        let Restore { slot, snapshot, to, from: _ } = restore;
        let slots = vec![slot.to_string()];
        let logged = asking
            .log(id, Action::Restore, SnapshotChange::RequestRestore { slot, snapshot, to, plan: Some(plan) })
            .await?;
        Ok(pb::SnapshotRequest { slots, warnings, ..logged })
    }

    /// The plan and its warnings.
    async fn plan(
        &self,
        seen: &CallerState,
        state: &State,
        restore: &Restore,
    ) -> Result<(RestorePlan, Vec<String>), Status> {
        let slot = &restore.slot;
        let refusal = |mut why: String| {
            seen.redact([&mut why]);
            Status::failed_precondition(why)
        };
        restore_target(state, slot, restore.to).map_err(|why| refusal(format!("cannot restore {slot}: {why}")))?;
        let chosen = self.choose(seen, state, restore).await;
        let Choice { plan, mut notes } =
            chosen.map_err(|why| refusal(format!("cannot restore {slot}, and its data is unchanged: {why}")))?;
        seen.redact(&mut notes);
        Ok((plan, notes))
    }

    async fn choose(&self, seen: &CallerState, state: &State, restore: &Restore) -> Result<Choice, String> {
        let (reader, mut catalog) = (Reader::new(&self.restic, state)?, Catalog::default());
        if let Some((service, _)) = &restore.from {
            let (service, listing) = self.list(&reader, seen, service.clone()).await;
            catalog.listings.insert(service, listing?);
        }
        let from = restore.from.as_ref().map(|(service, slot)| (service, slot.as_ref()));
        let request = choice::Request { rights: seen.rights(), snapshot: restore.snapshot.as_ref(), from };
        let _turn = self.listings.acquire().await;
        reader.decide(&mut catalog, |it| choice::choose(state, &restore.slot, Occasion::Request(request), it)).await
    }
}

impl Restore {
    fn read(asking: &Asking, state: &State, asked: &pb::RestoreSnapshotRequest) -> Result<Self, Status> {
        // Replicas that have written nothing do not make the name of their service ambiguous.
        let slot = match &asking.slots(&asked.slot).or_else(|_| asking.slots_in(state, &asked.slot))?[..] {
            [only] => only.clone(),
            several => {
                let expected =
                    format!("{}.SLOT, because it has {} slots with volumes", several[0].service, several.len());
                return Err(refused(Invalid::new("service", &asked.slot, expected)));
            }
        };
        let snapshot = Some(asked.snapshot.clone()).filter(|id| !id.is_empty()).map(TryInto::try_into).transpose();
        let to = (!asked.to.is_empty()).then(|| find::node(&asking.state, &asked.to).map(|node| node.id)).transpose();
        let from = (!asked.from.is_empty()).then(|| source(&asking.state, &asked.from)).transpose();
        Ok(Self {
            slot,
            snapshot: snapshot.map_err(refused::<Invalid>)?,
            to: to.map_err(refused)?,
            from: from.map_err(refused)?,
        })
    }
}

/// Reads `SERVICE[.SLOT]`. The service may have been removed.
fn source(state: &CallerState, named: &str) -> Result<(Name, Option<SlotName>), Invalid> {
    match (state.find_service(named), named.parse::<SlotName>()) {
        (Some(service), _) => Ok((service.spec.name.clone(), None)),
        (None, Ok(slot)) => Ok((slot.service.clone(), Some(slot))),
        (None, Err(_)) => Ok((named.parse()?, None)),
    }
}

impl Asking {
    /// Returns once the slot has claimed its unchanged volumes at these paths.
    async fn prepare(self, slot: &SlotName, paths: BTreeSet<TaskPath>) -> Result<Self, Status> {
        if paths.is_empty() {
            return Ok(self);
        }
        let Self { manager, caller, state } = self;
        drop(state);
        let change = SnapshotChange::PrepareRestore { slot: slot.clone(), paths: paths.clone() };
        write(&manager, caller, new_request(), change.into()).await?;
        let has_all =
            |state: &State| paths.iter().all(|path| state.unnamed_claims(slot.clone()).any(|(at, ..)| at == *path));
        let mut states = manager.consensus.state();
        let is_claimed = async { states.wait_for(|state| has_all(state)).await.is_ok() };
        if tokio::time::timeout(PREPARE_TIMEOUT, is_claimed).await != Ok(true) {
            return Err(Status::failed_precondition(format!(
                "cannot restore {slot}, and its data is unchanged: its host has not reported its volumes; try again \
                 once its task runs"
            )));
        }
        Ok(Self { state: caller.read(&manager).await?, manager, caller })
    }
}
