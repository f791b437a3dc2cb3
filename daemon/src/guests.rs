//! Containers of other runtimes: the service that their network plugins call, and the clean-up after a runtime deletes
//! a container without notice.

use shoal_agent::Guests;
use shoal_common::{
    Invalid, NetworkId, WorkloadId,
    guest::{GuestKey, Wiring},
};
use shoal_manager::api::HostControl;
use shoal_proto::pb::{
    self, guests_server, host_control_client::HostControlClient, host_control_server::HostControlServer,
};
use shoal_rt::Boxed;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{
    sync::Mutex,
    time::{sleep_until, timeout},
};
use tonic::{Code, Request, Response, Status};

use crate::{local::whole, membership::Cluster, plugin::journal::Journal};

/// How long the managers may take to allocate a guest's addresses, and then the host to connect it. Kubernetes waits
/// for minutes, and tries again.
const ATTACH_LIMIT: Duration = Duration::from_secs(10);
/// How long the managers may take to release a guest. After that, the release stays in the journal and is sent later.
const DETACH_LIMIT: Duration = Duration::from_secs(2);
/// How often to look for guests that are gone.
const LOOK: Duration = Duration::from_secs(1);
/// How long a guest must be gone before it is released, because a runtime may replace the file of a namespace.
const GONE_FOR: Duration = Duration::from_millis(500);
/// How long a runtime may take to move a link into a container that it starts.
const UNCLAIMED_FOR: Duration = Duration::from_secs(60);

/// The client through which this host's users call the managers.
type Managers = HostControlClient<Boxed<HostControlServer<HostControl>>>;

#[derive(Clone)]
pub(super) struct GuestService {
    cluster: Arc<Cluster>,
    managers: Managers,
    journal: Journal,
    /// This lock is held while the releases in the journal are sent to the managers.
    telling: Arc<Mutex<()>>,
}

impl GuestService {
    pub(super) fn new(cluster: Arc<Cluster>, managers: Boxed<HostControlServer<HostControl>>, socket: &Path) -> Self {
        let (managers, journal) = (HostControlClient::new(managers), Journal::beside(socket));
        Self { cluster, managers, journal, telling: Arc::default() }
    }

    /// Connects a container. It runs to the end even if the caller disconnects, so a failed attempt is always released.
    async fn place(&self, spec: pb::GuestSpec) -> Result<pb::AttachGuestReply, Status> {
        let key = key(&spec.container, &spec.link)?;
        // Send pending releases first: one may be for this container, or for another one with the same address.
        self.settle().await?;
        self.cluster.host().released().send_if_modified(|released| released.remove(&key));
        let spec = pb::GuestSpec { boot: self.cluster.host().boot().to_owned(), ..spec };
        let service = self.clone();
        whole(async move { service.connect(spec).await }).await
    }

    /// Disconnects a container. Succeeds if there is no such guest, and also if no manager can be reached now.
    async fn remove(&self, container: &str, link: &str) -> Result<(), Status> {
        let key = key(container, link)?;
        // Without a cluster there are no guests.
        let Ok(mut guests) = self.cluster.guests().await else { return Ok(()) };
        let id = guests.find(&key);
        match self.release(of(&key)).await {
            Ok(()) => {
                if let Some(id) = id {
                    // Wait until the link is gone, because the runtime may reuse its name at once.
                    let _ = timeout(DETACH_LIMIT, guests.wait_until_disconnected(id)).await;
                }
            }
            Err(status) if status.code() == Code::FailedPrecondition => {}
            Err(_) => {
                let noted = self.journal.add(&key);
                noted.map_err(|e| {
                    Status::unavailable(format!("cannot record in the journal that a container was released: {e}"))
                })?;
                self.cluster.host().released().send_if_modified(|released| released.insert(key));
            }
        }
        Ok(())
    }

    /// The subnets of a network, if containers can be connected to it now.
    async fn subnets(&self, network: &str) -> Result<Vec<pb::GuestAddress>, Status> {
        // Send pending releases first: the caller may want the address of a container that was just released.
        self.settle().await?;
        let asked = pb::ListNetworksRequest { networks: vec![network.to_owned()], node: String::new() };
        let found = timeout(DETACH_LIMIT, self.managers.clone().list_host_networks(asked)).await;
        let found = found.map_err(|_| Status::unavailable("no manager answers"))??.into_inner();
        let subnets = found.networks.into_iter().flat_map(|network| network.subnets).collect::<Vec<_>>();
        if let Some(full) = subnets.iter().find(|subnet| subnet.is_full) {
            return Err(Status::resource_exhausted(format!("no address is left in {}", full.subnet)));
        }
        Ok(subnets.into_iter().map(|s| pb::GuestAddress { net: s.subnet, gateway: s.gateway }).collect())
    }

    /// Releases guests whose runtimes have deleted them, or have released them while no manager answered. Never ends.
    pub(super) async fn tidy(self) {
        let (mut gone, mut unclaimed) = (Lasting::default(), Lasting::default());
        loop {
            shoal_rt::clock::tick(LOOK).await;
            let Ok(guests) = self.cluster.guests().await else { continue };
            let now = Instant::now();
            let mut over = gone.see(&guests.gone(), now, GONE_FOR);
            over.extend(unclaimed.see(&guests.unmoved(), now, UNCLAIMED_FOR));
            if !over.is_empty() {
                let ids: Vec<u64> = over.iter().map(|id| id.0).collect();
                match self.release(pb::ReleaseGuestsRequest { ids: ids.clone(), ..Default::default() }).await {
                    Ok(()) => tracing::info!(guests = ?ids, "released containers that their runtimes have deleted"),
                    Err(status) => tracing::debug!(%status, "cannot release containers of other runtimes yet"),
                }
            }
            if let Err(status) = self.settle().await {
                tracing::debug!(%status, "the journal has releases that the managers have not confirmed");
            }
        }
    }

    /// Sends the releases in the journal to the managers.
    async fn settle(&self) -> Result<(), Status> {
        let keys = self.journal.all();
        let keys = keys.map_err(|e| Status::unavailable(format!("cannot read which containers were released: {e}")))?;
        self.cluster.host().released().send_if_modified(|before| std::mem::replace(before, keys.clone()) != keys);
        for key in keys {
            self.tell(&key).await?;
        }
        Ok(())
    }

    /// Sends the release of a container to the managers, if the journal has it. Only one is sent at a time: a request
    /// that is still under way when the container is connected again would release the new guest.
    async fn tell(&self, key: &GuestKey) -> Result<(), Status> {
        let _alone = self.telling.lock().await;
        if !self.journal.has(key) {
            return Ok(());
        }
        self.release(of(key)).await?;
        self.journal
            .remove(key)
            .map_err(|e| Status::unavailable(format!("cannot delete an old record of a released container: {e}")))
    }

    async fn release(&self, request: pb::ReleaseGuestsRequest) -> Result<(), Status> {
        let released = timeout(DETACH_LIMIT, self.managers.clone().release_guests(request)).await;
        released.map_err(|_| Status::unavailable("no manager answers"))?.map(drop)
    }

    /// Tries other addresses for as long as other machines of a LAN answer for them.
    async fn connect(&self, spec: pb::GuestSpec) -> Result<pb::AttachGuestReply, Status> {
        let mut guests = self.cluster.guests().await?;
        let (mut tried, mut end) = (BTreeSet::new(), None);
        loop {
            let request = pb::TakeGuestRequest { spec: Some(spec.clone()), only_ports: false };
            let taken = timeout(ATTACH_LIMIT, self.managers.clone().take_guest(request)).await;
            let taken = taken.map_err(|_| Status::unavailable("no manager answers"))??.into_inner();
            let (id, mut watcher) = (WorkloadId(taken.id), guests.clone());
            let end = *end.get_or_insert_with(|| Instant::now() + ATTACH_LIMIT);
            let answered = tokio::select! {
                Some(()) = guests.wait_until_connected(id) => match guests.describe(id) {
                    Some(guest) => match guests.answered_for_theirs(self.cluster.host(), id).await {
                        None => return Ok(pb::AttachGuestReply { mtu: taken.mtu, ..guest }),
                        answered => answered,
                    },
                    None => None,
                },
                Some(ip) = watcher.wait_until_answered(id) => Some(ip),
                () = sleep_until(end.into()) => None,
            };
            let why = guests.obstacle(id).or_else(|| answered.map(|ip| format!("another machine of the LAN has {ip}")));
            let why = why.unwrap_or_else(|| "this host receives no assignments from the managers".to_owned());
            // Release the guest here, because not every runtime releases a container that it could not connect.
            let released = self.release(pb::ReleaseGuestsRequest { ids: vec![id.0], ..Default::default() }).await;
            match answered {
                Some(ip) if tried.insert(ip) && released.is_ok() => {
                    let _ = timeout(DETACH_LIMIT, guests.wait_until_disconnected(id)).await;
                }
                Some(_) => return Err(Status::unavailable(format!("the container could not be connected: {why}"))),
                None => {
                    let why = format!("the container could not be connected within {ATTACH_LIMIT:?}: {why}");
                    return Err(Status::unavailable(why));
                }
            }
        }
    }
}

/// For each guest, the time since which a condition has been true without interruption.
#[derive(Debug, Default)]
struct Lasting(BTreeMap<WorkloadId, Instant>);

impl Lasting {
    /// Records the guests for which the condition holds now, and returns those for which it has held for `lasts`.
    fn see(&mut self, guests: &BTreeSet<WorkloadId>, now: Instant, lasts: Duration) -> BTreeSet<WorkloadId> {
        self.0.retain(|id, _| guests.contains(id));
        guests.iter().filter(|id| now - *self.0.entry(**id).or_insert(now) >= lasts).copied().collect()
    }
}

fn of(key: &GuestKey) -> pb::ReleaseGuestsRequest {
    pb::ReleaseGuestsRequest { ids: vec![], container: key.container.as_str().to_owned(), link: key.link.to_string() }
}

fn key(container: &str, link: &str) -> Result<GuestKey, Status> {
    let refused = |invalid: Invalid| Status::invalid_argument(invalid.to_string());
    Ok(GuestKey { container: container.parse().map_err(refused)?, link: link.parse().map_err(refused)? })
}

#[tonic::async_trait]
impl guests_server::Guests for GuestService {
    async fn attach(&self, r: Request<pb::AttachGuestRequest>) -> Result<Response<pb::AttachGuestReply>, Status> {
        let spec = r.into_inner().spec.ok_or_else(|| Status::invalid_argument("spec: it is missing"))?;
        if spec.wiring == Wiring::Moved.to_string() {
            // The runtime does not say where it will move the link.
            return self.place(spec).await.map(Response::new);
        }
        let refused =
            |expected: String| Status::invalid_argument(Invalid::new("netns", &spec.netns, expected).to_string());
        let found = self.cluster.host().kernel().foreign_netns(Path::new(&spec.netns));
        let found = found.map_err(|error| refused(format!("a file that can be read ({error})")))?;
        let inode = found.ok_or_else(|| refused("the network namespace of a container".to_owned()))?;
        self.place(pb::GuestSpec { inode, ..spec }).await.map(Response::new)
    }

    async fn detach(&self, r: Request<pb::DetachGuestRequest>) -> Result<Response<pb::DetachGuestReply>, Status> {
        let r = r.into_inner();
        self.remove(&r.container, &r.link).await?;
        Ok(Response::new(pb::DetachGuestReply {}))
    }

    async fn check(&self, r: Request<pb::CheckGuestRequest>) -> Result<Response<pb::CheckGuestReply>, Status> {
        let r = r.into_inner();
        let key = key(&r.container, &r.link)?;
        let guests: Guests = self.cluster.guests().await?;
        let found = guests.find(&key).filter(|id| !guests.gone().contains(id));
        let found = found.and_then(|id| Some((id, guests.describe(id)?)));
        let Some((id, guest)) = found else { return Ok(Response::new(pb::CheckGuestReply::default())) };
        let netns = format!("guest-{}", id.0);
        let differences = self.cluster.host().check_network(NetworkId(guest.network)).await;
        let mut differences = differences.map_err(Status::unavailable)?;
        // Ignore differences that concern other containers of the network, or other hosts.
        differences.retain(|command| command.split(' ').any(|word| word == netns || word == guest.host_link));
        let closed_port = guests.closed_port(id).unwrap_or_default();
        Ok(Response::new(pb::CheckGuestReply { guest: Some(guest), differences, closed_port }))
    }

    async fn get_readiness(
        &self,
        r: Request<pb::GetReadinessRequest>,
    ) -> Result<Response<pb::GetReadinessReply>, Status> {
        Ok(Response::new(pb::GetReadinessReply { subnets: self.subnets(&r.into_inner().network).await? }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_lasts_counts() {
        let (start, limit) = (Instant::now(), Duration::from_secs(60));
        let mut unclaimed = Lasting::default();
        let mut see = |seconds, ids: &[u64]| {
            let ids = ids.iter().copied().map(WorkloadId).collect();
            unclaimed.see(&ids, start + Duration::from_secs(seconds), limit)
        };
        assert!(see(0, &[1, 2]).is_empty());
        assert!(see(30, &[2]).is_empty());
        assert_eq!(see(60, &[1, 2]), [WorkloadId(2)].into(), "1 was claimed meanwhile");
        assert_eq!(see(120, &[1]), [WorkloadId(1)].into());
    }
}
