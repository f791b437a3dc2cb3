//! Services.

use axum::http::HeaderMap;
use futures::future::try_join_all;
use parking_lot::Mutex;
use serde_json::Value;
use shoal_client::{request_id, services};
use shoal_common::{Invalid, ServiceId};
use shoal_docker::{
    filters::Filters,
    id,
    service::{Service, ServiceStatus},
    swarm::{Refused, Written, check_version, service},
    text::host,
};
use shoal_proto::pb;
use std::{collections::BTreeMap, sync::Arc};
use tonic::Code;

use super::{Answer, Engine, query::Query, refusal::Refusal, version::Version};

/// If a filter has more names than this, one call lists all objects. Otherwise there is a call for each name.
pub(super) const MAX_LOOKUPS: usize = 32;

/// The services whose last update through this socket has changed nothing, each with its version. The managers keep
/// no earlier spec for such an update. But Swarm sets `PreviousSpec` at every update, and clients compare it with `Spec`.
#[derive(Clone, Default)]
pub(super) struct IdleUpdates(Arc<Mutex<BTreeMap<u64, u64>>>);

impl IdleUpdates {
    const MAX: usize = 4096;

    fn note(&self, service: u64, version: u64) {
        let mut all = self.0.lock();
        if all.len() >= Self::MAX {
            all.pop_first();
        }
        all.insert(service, version);
    }

    fn was_last(&self, service: u64, version: u64) -> bool {
        self.0.lock().get(&service) == Some(&version)
    }
}

impl Engine {
    pub(super) async fn services(&self, query: &Query) -> Answer<Vec<Service<Value>>> {
        let filters = Filters::parse(query.text("filters"))?;
        // Docker's command tries each name as an id first.
        let ids: Vec<&str> = filters.values("id").filter(|text| id::may_begin("svc-", text)).collect();
        let are_whole = ids.len() <= MAX_LOOKUPS && ids.iter().all(|text| id::own(text) != *text);
        let mut found = match filters.values("id").next() {
            Some(_) if are_whole => self.some_services(ids).await?,
            Some(_) | None => {
                let name_prefixes = filters.values("name").map(str::to_owned).collect();
                let request = pb::ListServicesRequest { name_prefixes, ..Default::default() };
                self.client.control().list_services(request).await?.into_inner().services
            }
        };
        filters.services(&mut found)?;
        let mut shown = self.shown(&found, false).await?;
        for (shown, found) in shown.iter_mut().zip(&found).filter(|_| query.is_set("status")) {
            shown.service_status = Some(ServiceStatus {
                running_tasks: found.running,
                desired_tasks: found.wanted,
                completed_tasks: found.completed,
            });
        }
        Ok(shown)
    }

    pub(super) async fn service(&self, name: &str, query: &Query) -> Answer<Service<Value>> {
        let found = [self.one_service(name).await?];
        self.shown(&found, query.is_set("insertDefaults")).await?.pop().ok_or_else(|| Refusal::missing("service", name))
    }

    pub(super) async fn create_service(&self, headers: &HeaderMap, body: &[u8]) -> Answer<Written> {
        let request_id = request_id();
        let spec = service::parse_create(body, &format!("service-{}", &request_id[..8]))?;
        let login = self.keep_login(headers, &spec).await;
        let reply = self
            .client
            .control()
            .create_service(pb::CreateServiceRequest {
                spec: Some(spec),
                request_id,
                revision: shoal_proto::SPEC_REVISION,
            })
            .await;
        let pb::CreateServiceReply { id, mut warnings, .. } = reply?.into_inner();
        warnings.extend(login);
        Ok(Written { id: id::long(&ServiceId(id).to_string()), warnings })
    }

    pub(super) async fn update_service(
        &self,
        name: &str,
        query: &Query,
        Version(_, minor): Version,
        headers: &HeaderMap,
        body: &[u8],
    ) -> Answer<Written> {
        let present = self.one_service(name).await?;
        check_version(query.text("version"), present.version)?;
        let mut spec = present.spec.clone().unwrap_or_default();
        let rollback = query.text("rollback") == "previous";
        match query.text("rollback") {
            "" | "none" => spec = service::parse_update(body, &spec, minor)?,
            "previous" => services::roll_back(&mut spec, &present.earlier, None)?,
            other => return Err(Invalid::new("rollback", other, "previous or none").into()),
        }
        let login = self.keep_login(headers, &spec).await;
        let request = pb::UpdateServiceRequest {
            service: ServiceId(present.id).to_string(),
            version: present.version,
            spec: Some(spec),
            request_id: request_id(),
            rollback,
            revision: shoal_proto::SPEC_REVISION,
            ..Default::default()
        };
        match self.client.control().update_service(request).await {
            Ok(reply) => {
                let pb::UpdateServiceReply { version, warnings, .. } = reply.into_inner();
                let is_idle = |now: pb::Service| service::is_same(now.spec.as_ref(), present.spec.as_ref());
                if self.one_service(name).await.is_ok_and(|now| now.version == version && is_idle(now)) {
                    self.idle_updates.note(present.id, version);
                }
                Ok(Written { id: String::new(), warnings: warnings.into_iter().chain(login).collect() })
            }
            Err(status) if status.code() == Code::Aborted => Err(Refused::OutOfSequence.into()),
            Err(status) => Err(status.into()),
        }
    }

    pub(super) async fn remove_service(&self, name: &str) -> Answer<()> {
        let request = pb::RemoveServiceRequest { service: id::own(name), request_id: request_id() };
        let removed = self.client.control().remove_service(request).await;
        removed.map(drop).map_err(|status| Refusal::from(status).about("service", name))
    }

    pub(super) async fn one_service(&self, name: &str) -> Answer<pb::Service> {
        self.some_services([name]).await?.pop().ok_or_else(|| Refusal::missing("service", name))
    }

    /// Returns the named services with their earlier specs. Unknown names are skipped, and no service appears twice.
    pub(super) async fn some_services(&self, names: impl IntoIterator<Item: AsRef<str>>) -> Answer<Vec<pb::Service>> {
        let names: Vec<String> = names.into_iter().map(|name| id::own(name.as_ref())).collect();
        let each = names.chunks(1).map(|name| async move { or_none(services::list(&self.client, name).await) });
        let mut found = try_join_all(each).await?.concat();
        found.sort_by_key(|service| service.id);
        found.dedup_by_key(|service| service.id);
        Ok(found)
    }

    async fn shown(&self, found: &[pb::Service], with_defaults: bool) -> Answer<Vec<Service<Value>>> {
        let networks = found.iter().flat_map(|service| &service.vips).map(|vip| vip.network).collect();
        let networks = self.networks_of(networks).await?;
        let host = match found.iter().any(|service| service.vips.is_empty() && !service.ports.is_empty()) {
            true => host(&self.status().await?.advertise_addr).parse().ok(),
            false => None,
        };
        let shown = |found: &pb::Service| {
            let mut shown = service::shown(found, &networks, host, with_defaults);
            if self.idle_updates.was_last(found.id, found.version) {
                shown.previous_spec = Some(shown.spec.clone());
            }
            shown
        };
        Ok(found.iter().map(shown).collect())
    }
}

/// Turns a "not found" error into an empty list.
pub(super) fn or_none<T>(found: Result<Vec<T>, tonic::Status>) -> Answer<Vec<T>> {
    match found {
        Err(status) if status.code() == Code::NotFound => Ok(Vec::new()),
        found => Ok(found?),
    }
}
