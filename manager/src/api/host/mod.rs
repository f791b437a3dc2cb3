//! The `HostControl` service: the containers and networks of a host, for the host's users.
//!
//! A manager answers its own users and other hosts. A host that is not a manager passes the call on to one, with its own
//! rights and the name of the caller. A worker may only ask about its own containers and networks. If no manager answers, a host lists its own
//! containers itself.

mod container;
mod events;
mod guest;
mod lease;
mod own;
mod task;
mod wait;

use futures::{StreamExt as _, TryStreamExt as _, future::BoxFuture};
use shoal_common::node::Role;
use shoal_proto::{
    FOR_CALLER, MAX_MESSAGE_BYTES,
    pb::{
        self,
        host_control_client::HostControlClient,
        host_control_server::{self, HostControlServer},
    },
};
use shoal_rt::{Boxed, connect::root_cause};
use std::{
    error::Error as _,
    sync::{Arc, atomic::AtomicBool},
};
use tonic::{Request, Response, Status, transport::Channel};

use super::caller::Caller;
use crate::{Manager, ManagerHandle, access::Calling, peer};

pub use own::LocalContainers;

/// Connects to some manager, for a host that is not one.
pub type ManagerDialer = Arc<dyn Fn() -> BoxFuture<'static, Result<Channel, Status>> + Send + Sync>;

/// The service for the host's own users.
pub fn local(
    handle: ManagerHandle,
    beyond: ManagerDialer,
    own: LocalContainers,
) -> Boxed<HostControlServer<HostControl>> {
    sized(HostControl { handle, local: Some(Local { beyond, own, silent: AtomicBool::new(false) }) })
}

/// The service for other hosts, which are identified by their certificates.
pub fn for_hosts(handle: ManagerHandle) -> Boxed<HostControlServer<HostControl>> {
    sized(HostControl { handle, local: None })
}

fn sized(service: HostControl) -> Boxed<HostControlServer<HostControl>> {
    Boxed::new(
        HostControlServer::new(service)
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES),
    )
}

pub struct HostControl {
    handle: ManagerHandle,
    /// Set if this instance serves the host's own users.
    local: Option<Local>,
}

struct Local {
    beyond: ManagerDialer,
    own: LocalContainers,
    /// Whether the managers failed to answer the last request in time.
    silent: AtomicBool,
}

impl std::fmt::Debug for HostControl {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("HostControl").finish_non_exhaustive()
    }
}

/// Where a request is answered.
enum Responder {
    Here(Manager, Caller),
    Forwarded(HostControlClient<Channel>),
}

impl HostControl {
    async fn responder<T>(&self, request: &Request<T>) -> Result<Responder, Status> {
        let manager = match &self.local {
            Some(_) => self.handle.manager_once_known().await,
            None => self.handle.manager(),
        };
        match (manager, &self.local) {
            (Ok(manager), Some(_)) => {
                let caller = Caller::user(&manager, request);
                Ok(Responder::Here(manager, caller))
            }
            (Ok(manager), None) => {
                let identity = peer::node(request)?;
                let state = manager.consensus.state().borrow().clone();
                // The role may have changed since the certificate was issued.
                let role = if state.is_manager(identity.node) { identity.role } else { Role::Worker };
                let named =
                    request.metadata().get(FOR_CALLER).and_then(|it| serde_json::from_slice(it.as_bytes()).ok());
                Ok(Responder::Here(manager, Caller::of_host(identity.node, role, &state, named)))
            }
            (Err(_), Some(local)) => {
                let client = HostControlClient::new((local.beyond)().await?)
                    .max_decoding_message_size(MAX_MESSAGE_BYTES)
                    .max_encoding_message_size(MAX_MESSAGE_BYTES);
                Ok(Responder::Forwarded(client))
            }
            (Err(status), None) => Err(status),
        }
    }
}

macro_rules! answer {
    ($self:ident, $request:ident, $method:ident, $call:path) => {
        match $self.responder(&$request).await? {
            Responder::Here(manager, caller) => {
                Ok(Response::new($call(&manager, caller, $request.into_inner()).await?))
            }
            Responder::Forwarded(mut client) => client.$method(forwarded($request)).await.map_err(passed_on),
        }
    };
}

/// The request for a manager. Of the local one, it has only the message and the caller.
fn forwarded<T>(local: Request<T>) -> Request<T> {
    let calling = local.extensions().get::<Calling>().and_then(|it| serde_json::to_string(it).ok()?.parse().ok());
    let mut request = Request::new(local.into_inner());
    if let Some(calling) = calling {
        request.metadata_mut().insert(FOR_CALLER, calling);
    }
    request
}

/// Prepares a manager's error for the local caller: drops its metadata, and reports a broken connection as no answer.
fn passed_on(status: Status) -> Status {
    match status.source() {
        None if shoal_rt::not_a_manager::is_in(&status) => shoal_rt::not_a_manager::status(status.message()),
        None => Status::new(status.code(), status.message()),
        Some(cause) => Status::unavailable(format!("lost the connection to the manager: {}", root_cause(cause))),
    }
}

type Answer<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl host_control_server::HostControl for HostControl {
    type WatchEventsStream = events::Events;

    async fn create_container(&self, r: Request<pb::CreateContainerRequest>) -> Answer<pb::ContainerReply> {
        answer!(self, r, create_container, container::create)
    }

    async fn start_container(&self, r: Request<pb::StartContainerRequest>) -> Answer<pb::ContainerReply> {
        answer!(self, r, start_container, container::start)
    }

    async fn stop_container(&self, r: Request<pb::StopContainerRequest>) -> Answer<pb::ContainerReply> {
        answer!(self, r, stop_container, container::stop)
    }

    async fn remove_container(&self, r: Request<pb::RemoveContainerRequest>) -> Answer<pb::ContainerReply> {
        answer!(self, r, remove_container, container::remove)
    }

    async fn rename_container(&self, r: Request<pb::RenameContainerRequest>) -> Answer<pb::ContainerReply> {
        answer!(self, r, rename_container, container::rename)
    }

    async fn connect_container(&self, r: Request<pb::ConnectContainerRequest>) -> Answer<pb::ContainerReply> {
        answer!(self, r, connect_container, container::connect)
    }

    async fn disconnect_container(&self, r: Request<pb::DisconnectContainerRequest>) -> Answer<pb::ContainerReply> {
        answer!(self, r, disconnect_container, container::disconnect)
    }

    async fn list_containers(&self, r: Request<pb::ListContainersRequest>) -> Answer<pb::ListContainersReply> {
        let asked = r.get_ref().clone();
        let answer = async { answer!(self, r, list_containers, container::list) };
        match &self.local {
            Some(local) => own::unless_answered(answer, &asked, &local.own, &local.silent).await,
            None => answer.await,
        }
    }

    async fn await_container(&self, r: Request<pb::AwaitContainerRequest>) -> Answer<pb::AwaitContainerReply> {
        answer!(self, r, await_container, wait::until)
    }

    async fn watch_events(&self, r: Request<pb::WatchEventsRequest>) -> Answer<events::Events> {
        let events = match self.responder(&r).await? {
            Responder::Here(manager, caller) => events::watch(&manager, caller, r.into_inner()).await?,
            Responder::Forwarded(mut client) => {
                let events = client.watch_events(forwarded(r)).await.map_err(passed_on)?.into_inner();
                events.map_err(passed_on).boxed()
            }
        };
        Ok(Response::new(events))
    }

    async fn take_guest(&self, r: Request<pb::TakeGuestRequest>) -> Answer<pb::TakeGuestReply> {
        answer!(self, r, take_guest, guest::take)
    }

    async fn release_guests(&self, r: Request<pb::ReleaseGuestsRequest>) -> Answer<pb::ReleaseGuestsReply> {
        answer!(self, r, release_guests, guest::release)
    }

    async fn reserve_address(&self, r: Request<pb::ReserveAddressRequest>) -> Answer<pb::Lease> {
        answer!(self, r, reserve_address, lease::reserve)
    }

    async fn release_address(&self, r: Request<pb::ReleaseAddressRequest>) -> Answer<pb::ReleaseAddressReply> {
        answer!(self, r, release_address, lease::release)
    }

    async fn list_leases(&self, r: Request<pb::ListLeasesRequest>) -> Answer<pb::ListLeasesReply> {
        answer!(self, r, list_leases, lease::list)
    }

    async fn create_host_network(&self, r: Request<pb::CreateNetworkRequest>) -> Answer<pb::CreateNetworkReply> {
        answer!(self, r, create_host_network, super::network::create)
    }

    async fn list_host_networks(&self, r: Request<pb::ListNetworksRequest>) -> Answer<pb::ListNetworksReply> {
        answer!(self, r, list_host_networks, super::network::list)
    }

    async fn remove_host_network(&self, r: Request<pb::RemoveNetworkRequest>) -> Answer<pb::RemoveNetworkReply> {
        answer!(self, r, remove_host_network, super::network::remove)
    }
}
