//! The `Control` service, for the users of managers. There is one file for each noun.

mod address;
mod backup;
mod caller;
mod certificates;
mod cluster;
mod consequences;
mod data;
pub mod diagnosis;
mod file;
mod find;
mod guards;
pub(crate) mod host;
mod limits;
mod logs;
mod network;
mod node;
mod placement;
mod plan;
mod policy;
mod ports;
mod quota;
mod reasons;
mod registry;
mod route;
mod service;
pub mod snapshots;
mod stack;
mod task;
#[cfg(test)]
mod tests;
pub mod uploads;
pub mod users;
pub(crate) mod view;
mod volume;
mod watch;
mod write;

use shoal_proto::{
    MAX_MESSAGE_BYTES,
    pb::{self, control_server},
};
use shoal_rt::Boxed;
use tonic::{Request, Response, Status};

use crate::ManagerHandle;
use caller::Caller;

pub use host::{HostControl, LocalContainers, ManagerDialer, for_hosts, local};

/// The service for the users of every host, and for hosts that forward the calls of a task. A host that is not a
/// manager refuses all calls.
pub fn service(handle: ManagerHandle) -> Boxed<control_server::ControlServer<Control>> {
    Boxed::new(
        control_server::ControlServer::new(Control { handle })
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES),
    )
}

#[derive(Debug)]
pub struct Control {
    handle: ManagerHandle,
}

macro_rules! answer {
    ($self:ident, $call:path) => {
        Ok(Response::new($call(&$self.handle.manager_once_known().await?).await?))
    };
    ($self:ident, $call:path, for caller of $request:ident) => {{
        let manager = $self.handle.manager_once_known().await?;
        let caller = Caller::user(&manager, &$request);
        Ok(Response::new($call(&manager, caller, $request.into_inner()).await?))
    }};
    ($self:ident, $call:path, $request:ident) => {
        Ok(Response::new($call(&$self.handle.manager_once_known().await?, $request.into_inner()).await?))
    };
}

type Answer<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl control_server::Control for Control {
    type WatchServiceStream = watch::Changes;
    type ServiceLogsStream = logs::Lines;
    type RouteLogsStream = logs::Lines;
    type BackupStream = backup::Pieces;

    async fn get_cluster(&self, _: Request<pb::GetClusterRequest>) -> Answer<pb::GetClusterReply> {
        answer!(self, cluster::get)
    }

    async fn get_join_token(&self, r: Request<pb::GetJoinTokenRequest>) -> Answer<pb::GetJoinTokenReply> {
        answer!(self, cluster::join_token, for caller of r)
    }

    async fn backup(&self, _: Request<pb::BackupRequest>) -> Answer<backup::Pieces> {
        answer!(self, backup::take)
    }

    async fn rotate_ca(&self, r: Request<pb::RotateCaRequest>) -> Answer<pb::RotateCaReply> {
        answer!(self, cluster::rotate_ca, for caller of r)
    }

    async fn list_nodes(&self, r: Request<pb::ListNodesRequest>) -> Answer<pb::ListNodesReply> {
        answer!(self, node::list, r)
    }

    async fn update_cluster(&self, r: Request<pb::UpdateClusterRequest>) -> Answer<pb::UpdateClusterReply> {
        answer!(self, cluster::update, for caller of r)
    }

    async fn get_unlock_key(&self, r: Request<pb::GetUnlockKeyRequest>) -> Answer<pb::GetUnlockKeyReply> {
        answer!(self, cluster::get_unlock_key, for caller of r)
    }

    async fn update_node(&self, r: Request<pb::UpdateNodeRequest>) -> Answer<pb::UpdateNodeReply> {
        answer!(self, node::update, for caller of r)
    }

    async fn remove_node(&self, r: Request<pb::RemoveNodeRequest>) -> Answer<pb::RemoveNodeReply> {
        answer!(self, node::remove, for caller of r)
    }

    async fn create_network(&self, r: Request<pb::CreateNetworkRequest>) -> Answer<pb::CreateNetworkReply> {
        answer!(self, network::create, for caller of r)
    }

    async fn list_networks(&self, r: Request<pb::ListNetworksRequest>) -> Answer<pb::ListNetworksReply> {
        answer!(self, network::list, for caller of r)
    }

    async fn remove_network(&self, r: Request<pb::RemoveNetworkRequest>) -> Answer<pb::RemoveNetworkReply> {
        answer!(self, network::remove, for caller of r)
    }

    async fn create_service(&self, r: Request<pb::CreateServiceRequest>) -> Answer<pb::CreateServiceReply> {
        answer!(self, service::create, for caller of r)
    }

    async fn update_service(&self, r: Request<pb::UpdateServiceRequest>) -> Answer<pb::UpdateServiceReply> {
        answer!(self, service::update, for caller of r)
    }

    async fn list_services(&self, r: Request<pb::ListServicesRequest>) -> Answer<pb::ListServicesReply> {
        answer!(self, service::list, for caller of r)
    }

    async fn remove_service(&self, r: Request<pb::RemoveServiceRequest>) -> Answer<pb::RemoveServiceReply> {
        answer!(self, service::remove, for caller of r)
    }

    async fn rebalance_services(&self, r: Request<pb::RebalanceServicesRequest>) -> Answer<pb::RebalanceServicesReply> {
        answer!(self, service::rebalance, for caller of r)
    }

    async fn watch_service(&self, r: Request<pb::WatchServiceRequest>) -> Answer<watch::Changes> {
        answer!(self, watch::service, for caller of r)
    }

    async fn list_tasks(&self, r: Request<pb::ListTasksRequest>) -> Answer<pb::ListTasksReply> {
        answer!(self, task::list, for caller of r)
    }

    async fn restart_task(&self, r: Request<pb::RestartTaskRequest>) -> Answer<pb::RestartTaskReply> {
        answer!(self, task::restart, for caller of r)
    }

    async fn try_ports(&self, r: Request<pb::TryPortsRequest>) -> Answer<pb::TryPortsReply> {
        let manager = self.handle.manager_once_known().await?;
        let caller = Caller::user(&manager, &r);
        Ok(Response::new(ports::try_ports(&self.handle, &manager, caller, r.into_inner()).await?))
    }

    async fn service_logs(&self, r: Request<pb::ServiceLogsRequest>) -> Answer<logs::Lines> {
        answer!(self, logs::service, for caller of r)
    }

    async fn deploy_stack(&self, r: Request<pb::DeployStackRequest>) -> Answer<pb::StackReply> {
        answer!(self, stack::deploy, for caller of r)
    }

    async fn roll_back_stack(&self, r: Request<pb::RollBackStackRequest>) -> Answer<pb::StackReply> {
        answer!(self, stack::roll_back, for caller of r)
    }

    async fn fail_release(&self, r: Request<pb::FailReleaseRequest>) -> Answer<pb::FailReleaseReply> {
        answer!(self, stack::fail_release, for caller of r)
    }

    async fn remove_stack(&self, r: Request<pb::RemoveStackRequest>) -> Answer<pb::StackReply> {
        answer!(self, stack::remove, for caller of r)
    }

    async fn list_stacks(&self, r: Request<pb::ListStacksRequest>) -> Answer<pb::ListStacksReply> {
        answer!(self, stack::list, for caller of r)
    }

    async fn set_quota(&self, r: Request<pb::SetQuotaRequest>) -> Answer<pb::SetQuotaReply> {
        answer!(self, quota::set, for caller of r)
    }

    async fn list_quotas(&self, r: Request<pb::ListQuotasRequest>) -> Answer<pb::ListQuotasReply> {
        answer!(self, quota::list, for caller of r)
    }

    async fn grant_login(&self, r: Request<pb::GrantLoginRequest>) -> Answer<pb::GrantLoginReply> {
        answer!(self, registry::grant, for caller of r)
    }

    async fn set_registry(&self, r: Request<pb::SetRegistryRequest>) -> Answer<pb::SetRegistryReply> {
        answer!(self, registry::set, for caller of r)
    }

    async fn list_registries(&self, _: Request<pb::ListRegistriesRequest>) -> Answer<pb::ListRegistriesReply> {
        answer!(self, registry::list)
    }

    async fn remove_registry(&self, r: Request<pb::RemoveRegistryRequest>) -> Answer<pb::RemoveRegistryReply> {
        answer!(self, registry::remove, for caller of r)
    }

    async fn update_network(&self, r: Request<pb::UpdateNetworkRequest>) -> Answer<pb::UpdateNetworkReply> {
        answer!(self, network::update, for caller of r)
    }

    async fn suggest_policy(&self, r: Request<pb::SuggestPolicyRequest>) -> Answer<pb::SuggestPolicyReply> {
        answer!(self, policy::suggest, for caller of r)
    }

    async fn create_address(&self, r: Request<pb::CreateAddressRequest>) -> Answer<pb::CreateAddressReply> {
        answer!(self, address::create, for caller of r)
    }

    async fn list_addresses(&self, r: Request<pb::ListAddressesRequest>) -> Answer<pb::ListAddressesReply> {
        answer!(self, address::list, for caller of r)
    }

    async fn remove_address(&self, r: Request<pb::RemoveAddressRequest>) -> Answer<pb::RemoveAddressReply> {
        answer!(self, address::remove, for caller of r)
    }

    async fn list_routes(&self, r: Request<pb::ListRoutesRequest>) -> Answer<pb::ListRoutesReply> {
        answer!(self, route::list, for caller of r)
    }

    async fn renew_certificate(&self, r: Request<pb::RenewCertificateRequest>) -> Answer<pb::RenewCertificateReply> {
        answer!(self, certificates::renew, for caller of r)
    }

    async fn route_logs(&self, r: Request<pb::RouteLogsRequest>) -> Answer<logs::Lines> {
        answer!(self, route::logs, for caller of r)
    }

    async fn list_claims(&self, r: Request<pb::ListClaimsRequest>) -> Answer<pb::ListClaimsReply> {
        answer!(self, data::list, for caller of r)
    }

    async fn list_mounts(&self, r: Request<pb::ListMountsRequest>) -> Answer<pb::ListMountsReply> {
        answer!(self, data::list_mounts, for caller of r)
    }

    async fn abandon_data(&self, r: Request<pb::AbandonDataRequest>) -> Answer<pb::AbandonDataReply> {
        answer!(self, data::abandon, for caller of r)
    }

    async fn move_data(&self, r: Request<pb::MoveDataRequest>) -> Answer<pb::MoveDataReply> {
        answer!(self, data::step, for caller of r)
    }

    async fn create_file(&self, r: Request<pb::CreateFileRequest>) -> Answer<pb::CreateFileReply> {
        answer!(self, file::create, for caller of r)
    }

    async fn update_file(&self, r: Request<pb::UpdateFileRequest>) -> Answer<pb::UpdateFileReply> {
        answer!(self, file::update, for caller of r)
    }

    async fn list_files(&self, r: Request<pb::ListFilesRequest>) -> Answer<pb::ListFilesReply> {
        answer!(self, file::list, for caller of r)
    }

    async fn remove_files(&self, r: Request<pb::RemoveFilesRequest>) -> Answer<pb::RemoveFilesReply> {
        answer!(self, file::remove, for caller of r)
    }
}
