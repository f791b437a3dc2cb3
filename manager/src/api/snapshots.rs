//! The `Snapshots` service. It logs what users ask for; the leader and the hosts do the work.

mod recovery;
mod restore;

use futures::{StreamExt as _, stream};
use shoal_common::{
    Invalid, Name,
    data::SlotName,
    file::Content,
    snapshot::{Access, Listing, RepositoryName},
    user::Right,
};
use shoal_control::snapshots::{coverage, succession};
use shoal_diagnosis::snapshots::{empty, progress, warnings};
use shoal_proto::{
    Call, MAX_MESSAGE_BYTES,
    pb::{self, snapshot_request::Action, snapshots_server},
};
use shoal_restic::Restic;
use shoal_rt::Boxed;
use shoal_state::{Object, Rejection, Reply, RequestId, Service, SnapshotChange, SnapshotOwner, State};
use tonic::{Request, Response, Status};

use super::{
    Answer,
    caller::{Caller, CallerState},
    diagnosis::Diagnosis,
    find,
    write::{request, reused, write},
};
use crate::{
    Manager,
    refusal::Refusal,
    refused,
    snapshots::{Reader, cluster_of},
};

/// How many repositories one listing reads at a time. Each restic takes a core, and 60 MB to derive its key.
const LISTED_AT_ONCE: usize = 4;

pub fn service(diagnosis: Diagnosis, restic: Restic) -> Boxed<snapshots_server::SnapshotsServer<Snapshots>> {
    let listings = tokio::sync::Semaphore::new(LISTED_AT_ONCE);
    let server = snapshots_server::SnapshotsServer::new(Snapshots { diagnosis, restic, listings });
    Boxed::new(server.max_encoding_message_size(MAX_MESSAGE_BYTES))
}

#[derive(Debug)]
pub struct Snapshots {
    diagnosis: Diagnosis,
    restic: Restic,
    /// All listings share the limit.
    listings: tokio::sync::Semaphore,
}

/// A call of a user, with the newest state.
struct Asking {
    manager: Manager,
    caller: Caller,
    state: CallerState,
}

impl Snapshots {
    async fn asking<T>(&self, asked: &Request<T>) -> Result<Asking, Status> {
        let manager = self.diagnosis.handle().manager_once_known().await?;
        let caller = Caller::user(&manager, asked);
        Ok(Asking { state: caller.read(&manager).await?, manager, caller })
    }

    /// Fails unless this manager can use the location, and no other cluster does. Returns its saved states.
    async fn prepare(&self, access: &Access, cluster: &str) -> Result<Listing, Status> {
        let repository = self.restic.repository(access.of(&RepositoryName::Cluster));
        let unusable = |error| Status::failed_precondition(format!("cannot use {access}: {error}"));
        repository.create().await.map_err(unusable)?;
        let saved = repository.list().await.map_err(unusable)?;
        if let Some(other) = saved.snapshots.iter().map(cluster_of).find(|id| *id != cluster) {
            return Err(Status::failed_precondition(format!(
                "{access} has the snapshots of another cluster ({other}): choose another location, or bring that cluster \
                 back with 'shoal restore --from'"
            )));
        }
        Ok(saved)
    }

    /// The snapshots of a service that the caller may see. Nothing tells a team of another team's repository.
    async fn list(&self, reader: &Reader, state: &CallerState, service: Name) -> (Name, Result<Listing, String>) {
        let _turn = self.listings.acquire().await;
        let (mut listing, whole) = (reader.list(&service).await, state.whole());
        let sees = |owner: SnapshotOwner| state.rights().sees(whole.object_of_snapshots(&owner));
        if let Ok(listing) = &mut listing {
            listing.snapshots.retain(|it| sees(whole.snapshot_owner(&service, it)));
        }
        let is_foreign = !sees(SnapshotOwner::Service(service.clone()));
        if is_foreign && !listing.as_ref().is_ok_and(|it| !it.snapshots.is_empty()) {
            listing = Ok(Listing::default());
        }
        (service, listing)
    }
}

impl Asking {
    async fn log(self, id: RequestId, action: Action, change: SnapshotChange) -> Result<pb::SnapshotRequest, Refusal> {
        let Self { manager, caller, state } = self;
        drop(state);
        let Reply::Logged(entry) = write(&manager, caller, id, change.into()).await? else { return Err(reused(id)) };
        Ok(pb::SnapshotRequest { action: action.into(), entry: entry.0, ..Default::default() })
    }

    /// The slots with volumes of a service, which a user names by itself or with one of its slots.
    fn slots(&self, named: &str) -> Result<Vec<SlotName>, Refusal> {
        self.slots_in(self.state.whole(), named)
    }

    fn slots_in(&self, state: &State, named: &str) -> Result<Vec<SlotName>, Refusal> {
        let (service, slot) = self.service_of(named)?;
        state.snapshots.setup.as_ref().ok_or(Rejection::SnapshotsNotSetUp)?;
        let all = state.snapshot_slots(service).into_iter();
        let slots = Vec::from_iter(all.filter(|it| slot.as_ref().is_none_or(|slot| slot == it)));
        if slots.is_empty() {
            let why = "no such task has data in a volume on its host's own disk; see 'shoal volume claims'";
            return Err(Invalid::because("service", named, why).into());
        }
        Ok(slots)
    }

    fn service_of(&self, named: &str) -> Result<(&Service, Option<SlotName>), Refusal> {
        let slot = named.parse::<SlotName>().ok().filter(|_| self.state.find_service(named).is_none());
        Ok((self.state.service_to_change(slot.as_ref().map_or(named, |slot| slot.service.as_str()))?, slot))
    }
}

#[tonic::async_trait]
impl snapshots_server::Snapshots for Snapshots {
    async fn set_up_snapshots(&self, asked: Request<pb::SetUpSnapshotsRequest>) -> Answer<pb::SnapshotRequest> {
        let (asking, (facts, _)) = tokio::try_join!(self.asking(&asked), self.diagnosis.snapshot(&asked))?;
        let asked = asked.into_inner();
        let id = request(&asked.request_id, asking.caller, Call::SnapshotsSetUpSnapshots, &asked).map_err(refused)?;
        let access: Access = asked.access.unwrap_or_default().try_into().map_err(refused)?;
        let cluster = asking.state.cluster_id().to_owned();
        if asked.must_exist {
            let opened = self.restic.repository(access.of(&RepositoryName::Cluster)).open().await;
            opened.map_err(|error| Status::failed_precondition(format!("cannot use {access}: {error}")))?;
        }
        let saved = self.prepare(&access, &cluster).await?;
        let location = succession::judge_setup(asking.state.whole(), &access, &saved, asked.take_over);
        let location = location.map_err(Status::failed_precondition)?;
        let moved = warnings::of_move(&facts.state, &access).filter(|_| location.is_none());
        let warnings = warnings::of_setup(&facts).into_iter().chain(moved).collect();
        let change = SnapshotChange::SetUp { access, seed: Content(rand::random::<[u8; 32]>().into()), location };
        let logged = asking.log(id, Action::SetUp, change).await?;
        Ok(Response::new(pb::SnapshotRequest { warnings, ..logged }))
    }

    async fn create_snapshot(&self, asked: Request<pb::CreateSnapshotRequest>) -> Answer<pb::SnapshotRequest> {
        let (asking, asked) = (self.asking(&asked).await?, asked.into_inner());
        let id = request(&asked.request_id, asking.caller, Call::SnapshotsCreateSnapshot, &asked).map_err(refused)?;
        let slots = asking.slots(&asked.service)?;
        let service = asking.state.find_service(slots[0].service.as_str());
        // A gap is the error of the request.
        let covered = service.filter(|service| coverage::gap(asking.state.whole(), &service.spec).is_none());
        let warnings =
            covered.and_then(|service| shoal_diagnosis::mounts::not_in_snapshots(asking.state.whole(), &service.spec));
        let disposable = service.and_then(|service| shoal_diagnosis::mounts::disposable(asking.state.whole(), service));
        let damage = warnings::of_damage(asking.state.whole(), &slots[0].service);
        let warnings = warnings.into_iter().chain(disposable).chain(damage).collect();
        let names = slots.iter().map(ToString::to_string).collect();
        let logged = asking.log(id, Action::Create, SnapshotChange::RequestSnapshot { slots }).await?;
        Ok(Response::new(pb::SnapshotRequest { slots: names, warnings, ..logged }))
    }

    async fn restore_snapshot(&self, asked: Request<pb::RestoreSnapshotRequest>) -> Answer<pb::SnapshotRequest> {
        self.restore(self.asking(&asked).await?, asked.into_inner()).await.map(Response::new)
    }

    async fn recover_lost_data(&self, asked: Request<pb::RecoverLostDataRequest>) -> Answer<pb::SnapshotRequest> {
        self.asking(&asked).await?.recover(asked.into_inner()).await.map(Response::new)
    }

    async fn undo_restore(&self, asked: Request<pb::UndoRestoreRequest>) -> Answer<pb::SnapshotProgress> {
        self.asking(&asked).await?.undo(asked.into_inner()).await.map(Response::new)
    }

    async fn check_snapshots(&self, asked: Request<pb::CheckSnapshotsRequest>) -> Answer<pb::SnapshotRequest> {
        let (asking, asked) = (self.asking(&asked).await?, asked.into_inner());
        let id = request(&asked.request_id, asking.caller, Call::SnapshotsCheckSnapshots, &asked).map_err(refused)?;
        let warnings = warnings::of_check(asking.state.whole());
        let logged = asking.log(id, Action::Check, SnapshotChange::RequestCheck).await?;
        Ok(Response::new(pb::SnapshotRequest { warnings, ..logged }))
    }

    async fn get_snapshot_progress(&self, asked: Request<pb::SnapshotRequest>) -> Answer<pb::SnapshotProgress> {
        let (Asking { manager, state, .. }, asked) = (self.asking(&asked).await?, asked.into_inner());
        let slots =
            asked.slots.iter().map(|slot| slot.parse()).collect::<Result<Vec<SlotName>, _>>().map_err(refused)?;
        for slot in &slots {
            find::service(&state, slot.service.as_str()).map_err(refused)?;
        }
        if slots.is_empty() || matches!(asked.action(), Action::SetUp | Action::Check) {
            state.rights().need(Right::View, Object::All, &"the snapshots of the cluster").map_err(refused)?;
        }
        let mut found = progress::of(state.whole(), &asked, &slots);
        if asked.action() == Action::Create && found.is_done {
            found.warnings.extend(empty::warnings(&self.diagnosis.examine(&manager).await, &found.snapshots));
        }
        found
            .restarted
            .retain(|slot| slot.parse().is_ok_and(|it: SlotName| state.find_service(it.service.as_str()).is_some()));
        for text in found.warnings.iter_mut().chain([&mut found.error]) {
            slots.iter().for_each(|slot| state.narrow_quote(slot.service.as_str(), text));
        }
        state.redact(found.notes.iter_mut().chain(&mut found.warnings).chain([&mut found.error]));
        Ok(Response::new(found))
    }

    async fn list_snapshots(&self, asked: Request<pb::ListSnapshotsRequest>) -> Answer<pb::ListSnapshotsReply> {
        let (Asking { state, .. }, named) = (self.asking(&asked).await?, asked.into_inner().service);
        state.whole().snapshots.setup.as_ref().ok_or(Rejection::SnapshotsNotSetUp).map_err(refused)?;
        let reader = Reader::new(&self.restic, state.whole()).map_err(Status::failed_precondition)?;
        let (found, unknown) = (state.find_service(&named), || refused(find::unknown("service", &named)));
        let may_have_some = |name: &Name| {
            state.whole().snapshots.repository_of(name).is_some()
                || state.whole().claims_of_service(name).next().is_some()
        };
        let services: Vec<Name> = match found {
            _ if named.is_empty() => {
                state.services.values().map(|it| it.spec.name.clone()).filter(may_have_some).collect()
            }
            Some(service) => vec![service.spec.name.clone()],
            // The repository of a removed service stays.
            None => vec![named.parse().map_err(|_| unknown())?],
        };
        let mut reply = pb::ListSnapshotsReply::default();
        let mut lists = stream::iter(services).map(|it| self.list(&reader, &state, it)).buffered(LISTED_AT_ONCE);
        while let Some((service, listing)) = lists.next().await {
            match listing {
                Ok(Listing { mut snapshots, unreadable }) => {
                    snapshots.sort_by_cached_key(|it| it.host.parse::<SlotName>().ok());
                    reply.snapshots.extend(snapshots.iter().map(Into::into));
                    reply
                        .errors
                        .extend(unreadable.iter().map(|id| format!("snapshot {id} of {service} cannot be read")));
                }
                Err(why) => reply.errors.push(why),
            }
        }
        if found.is_none() && !named.is_empty() && reply.snapshots.is_empty() && reply.errors.is_empty() {
            return Err(unknown());
        }
        Ok(Response::new(reply))
    }
}
