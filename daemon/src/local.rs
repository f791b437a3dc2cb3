//! The local socket's API for this host itself: membership, status and images.

use futures::{StreamExt as _, TryFutureExt as _, TryStreamExt as _, stream};
use ipnet::Ipv4Net;
use shoal_common::{
    Invalid, UnlockKey, node::Availability, service::Placement, snapshot::Access, subnet::DEFAULT_POOL,
};
use shoal_image::{Credentials, Login};
use shoal_manager::access::KeepsImages;
use shoal_manager::{Encryption, membership::backup};
use shoal_proto::pb::{self, local_node_server::LocalNode, node_disk_server::NodeDisk as _};
use shoal_rt::{JoinToken, chunks, tasks};
use shoal_runtime::{ContainerState, Images};
use std::sync::Arc;
use tokio::{sync::oneshot, task::spawn_blocking};
use tonic::{Request, Response, Status, Streaming};

use crate::{
    disk::{refused, shown},
    membership::{Cluster, Init, Initialised},
};

pub(crate) struct Local {
    pub(crate) cluster: Arc<Cluster>,
}

impl Local {
    fn images(&self) -> &Images {
        self.cluster.host().runtime().images()
    }

    fn disk(&self) -> crate::disk::Service {
        crate::disk::Service(self.cluster.disk().clone())
    }
}

fn invalid(field: &'static str, value: impl std::fmt::Display, expected: &'static str) -> Status {
    Status::invalid_argument(Invalid::new(field, value, expected).to_string())
}

fn availability(text: &str) -> Result<Availability, Status> {
    if text.is_empty() {
        return Ok(Availability::Active);
    }
    text.parse().map_err(|e: Invalid| Status::invalid_argument(e.to_string()))
}

/// Runs a change to its end, even if the client disconnects.
pub(super) async fn whole<T: Send + 'static>(
    change: impl Future<Output = Result<T, Status>> + Send + 'static,
) -> Result<T, Status> {
    let (done, answer) = oneshot::channel();
    // The client may have gone, so an error is ignored.
    tasks::detached("a change that a user of this host has requested", async move { drop(done.send(change.await)) });
    answer.await.unwrap_or_else(|_| Err(Status::internal("internal error: see the daemon's log")))
}

#[tonic::async_trait]
impl LocalNode for Local {
    async fn init(&self, request: Request<pb::InitRequest>) -> Result<Response<pb::InitReply>, Status> {
        let r = request.into_inner();
        let mut address_pools = Vec::new();
        for pool in &r.default_addr_pools {
            let pool: Ipv4Net =
                pool.parse().map_err(|_| invalid("default-addr-pool", pool, "an IPv4 subnet, like 10.0.0.0/8"))?;
            address_pools.push(pool);
        }
        if address_pools.is_empty() {
            address_pools.push(DEFAULT_POOL);
        }
        let subnet_prefix_len = match r.default_addr_pool_mask_length {
            0 => 24,
            n => u8::try_from(n).map_err(|_| invalid("default-addr-pool-mask-length", n, "8 to 29"))?,
        };
        let data_path_port = match r.data_path_port {
            0 => None,
            n => Some(u16::try_from(n).map_err(|_| invalid("data-path-port", n, "1024 to 49151"))?),
        };
        let init = Init {
            encryption: Encryption::of(r.encrypted.unwrap_or(true)),
            advertise_addr: r.advertise_addr,
            address_pools,
            subnet_prefix_len,
            data_path_port,
            availability: availability(&r.availability)?,
        };
        let cluster = Arc::clone(&self.cluster);
        let done = whole(async move { cluster.init(init).await }).await?;
        Ok(Response::new(initialised(&done)))
    }

    async fn continue_alone(
        &self,
        request: Request<pb::ContinueAloneRequest>,
    ) -> Result<Response<pb::ContinueAloneReply>, Status> {
        let advertise_addr = request.into_inner().advertise_addr;
        let cluster = Arc::clone(&self.cluster);
        let done = whole(async move { cluster.continue_alone(&advertise_addr).await }).await?;
        let manager = Some(initialised(&done.manager));
        Ok(Response::new(pb::ContinueAloneReply { manager, workers: done.workers, removed: done.removed }))
    }

    async fn restore(
        &self,
        request: Request<Streaming<pb::RestoreRequest>>,
    ) -> Result<Response<pb::InitReply>, Status> {
        let mut rest = request.into_inner();
        let first = rest.message().await?.unwrap_or_default();
        let availability = availability(&first.availability)?;
        let all = stream::iter([Ok(first.data)]).chain(rest.map_ok(|chunk| chunk.data));
        let read = |from| async move {
            let read = spawn_blocking(move || backup::read(from)).await.map_err(|e| Status::internal(e.to_string()))?;
            read.map_err(|e| Status::invalid_argument(format!("cannot restore the backup: {e}")))
        };
        let backup = chunks::into_reader(all, read).await?;
        let cluster = Arc::clone(&self.cluster);
        let restoring = async move { cluster.restore(backup, None, &first.advertise_addr, availability).await };
        Ok(Response::new(initialised(&whole(restoring).await?)))
    }

    async fn restore_from(
        &self,
        request: Request<pb::RestoreFromRequest>,
    ) -> Result<Response<pb::RestoreFromReply>, Status> {
        let r = request.into_inner();
        let access =
            Access::try_from(r.access.unwrap_or_default()).map_err(|e| Status::invalid_argument(e.to_string()))?;
        let (availability, storage, mut warnings) =
            (availability(&r.availability)?, self.cluster.storage(), Vec::new());
        if !r.dry_run {
            self.cluster.may_restore().await?;
        }
        let unread = |why| Status::failed_precondition(format!("cannot restore from {access}: {why}"));
        let backup = storage.read_state(&access, &mut warnings).await.map_err(unread)?;
        let (contents, head) = (backup.contents(), backup.head.clone());
        let (taken, uploads) = (shoal_docker::text::rfc3339(head.taken.0), backup.uploads());
        let age = shoal_docker::text::ago(head.taken.0, shoal_rt::clock::now().0).to_lowercase();
        let summary = format!("Cluster: {}\nTaken: {taken} ({age})\n{contents}\nUploads: {uploads}", head.cluster);
        if r.dry_run {
            return Ok(Response::new(pb::RestoreFromReply { manager: None, summary, warnings }));
        }
        if let Err(why) = storage.read_images(&access, &head.cluster).await {
            warnings.push(format!("the uploaded images are not restored, and 'shoal doctor' lists them: {why}"));
        }
        let cluster = Arc::clone(&self.cluster);
        let done =
            whole(async move { cluster.restore(backup, Some(access), &r.advertise_addr, availability).await }).await?;
        Ok(Response::new(pb::RestoreFromReply { manager: Some(initialised(&done)), summary, warnings }))
    }

    async fn join_cluster(
        &self,
        request: Request<pb::JoinClusterRequest>,
    ) -> Result<Response<pb::JoinClusterReply>, Status> {
        let r = request.into_inner();
        let token = (!r.token.is_empty()).then(|| r.token.parse::<JoinToken>()).transpose();
        let token = token.map_err(|e| Status::invalid_argument(e.to_string()))?;
        let wanted = availability(&r.availability)?;
        let cluster = Arc::clone(&self.cluster);
        let joined = whole(async move { cluster.join(token.as_ref(), &r.remote, &r.advertise_addr, wanted).await });
        Ok(Response::new(joined.await?))
    }

    async fn leave(&self, request: Request<pb::LeaveRequest>) -> Result<Response<pb::LeaveReply>, Status> {
        let cluster = Arc::clone(&self.cluster);
        let warnings = whole(async move { cluster.leave(request.into_inner().force).await }).await?;
        Ok(Response::new(pb::LeaveReply { warnings }))
    }

    async fn describe_leave(&self, request: Request<pb::LeaveRequest>) -> Result<Response<pb::LeaveReply>, Status> {
        Ok(Response::new(pb::LeaveReply { warnings: self.cluster.describe_leave(request.get_ref().force).await }))
    }

    async fn undo_leave(&self, _: Request<pb::UndoLeaveRequest>) -> Result<Response<pb::UndoLeaveReply>, Status> {
        let cluster = Arc::clone(&self.cluster);
        whole(async move { cluster.undo_leave().await }).await?;
        Ok(Response::new(pb::UndoLeaveReply {}))
    }

    async fn unlock(&self, request: Request<pb::UnlockRequest>) -> Result<Response<pb::UnlockReply>, Status> {
        let key: UnlockKey =
            request.into_inner().key.parse().map_err(|e: Invalid| Status::invalid_argument(e.to_string()))?;
        self.cluster.unlock(key).await?;
        Ok(Response::new(pb::UnlockReply {}))
    }

    async fn status(&self, _: Request<pb::StatusRequest>) -> Result<Response<pb::StatusReply>, Status> {
        let containers = self.cluster.host().runtime().list();
        let running = containers.iter().filter(|c| matches!(c.state, ContainerState::Running { .. })).count();
        let images = self.images().ls().await.map_err(refused)?.len();
        let hostname = nix::unistd::gethostname().map_or_else(|_| String::new(), |h| h.to_string_lossy().into_owned());
        let count = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
        let mut reply = pb::StatusReply {
            version: shoal_common::VERSION.to_owned(),
            build: self.cluster.build.digest.to_owned(),
            commit: self.cluster.build.commit.to_owned(),
            level: shoal_common::Level::KNOWN.0,
            hostname,
            state: "inactive".to_owned(),
            data_dir: self.cluster.config().data_dir.display().to_string(),
            containers_running: count(running),
            containers: count(containers.len()),
            images: count(images),
            ..pb::StatusReply::default()
        };
        if let Some(standing) = self.cluster.standing().await {
            let agent = standing.agent;
            let fault = self.cluster.handle().fault();
            (reply.state, reply.message) = if let Some(fault) = fault {
                ("active".to_owned(), fault.why)
            } else if self.cluster.host().standing().copied_in().is_some() {
                ("error".to_owned(), crate::membership::copy_message())
            } else if agent.removed {
                ("error".to_owned(), crate::membership::REMOVED.to_owned())
            } else {
                ("active".to_owned(), agent.memory.unwrap_or_default())
            };
            reply.node = standing.node.0;
            reply.role = pb::Role::from(standing.role).into();
            reply.advertise_addr = standing.control_addr.to_string();
            reply.generation = agent.generation.0;
            reply.converged_generation = agent.converged_generation.0;
            reply.connected = agent.connected;
            reply.waiting_tasks = agent.waiting_tasks;
            reply.unconnected = agent.unconnected;
            reply.failed_operations = agent.failed_operations;
            reply.certificate_expires_ms = standing.expires.0;
            reply.conditions = agent.conditions.into_iter().map(Into::into).collect();
            reply.warning = self.cluster.warning();
        } else if let Some(fault) = self.cluster.handle().fault() {
            (reply.state, reply.message) = ("error".to_owned(), fault.why);
        }
        Ok(Response::new(reply))
    }

    async fn pull_image(&self, request: Request<pb::PullImageRequest>) -> Result<Response<pb::ImageReply>, Status> {
        let keeps_images = request.extensions().get::<KeepsImages>().is_some();
        let pb::PullImageRequest { reference, platform, login } = request.into_inner();
        let platform =
            Some(platform).filter(|platform| !platform.is_empty()).map(|platform| platform.parse()).transpose();
        let platform = platform.map_err(|e: Invalid| Status::invalid_argument(e.to_string()))?;
        if keeps_images
            && let Some(why) = self.images().replaced_by_pull(&reference, platform.as_ref()).map_err(refused)?
        {
            return Err(Status::permission_denied(format!("this pull needs the grant images, because {why}")));
        }
        let image = with_login(login, |login| self.images().pull_as(&reference, platform.clone(), login)).await?;
        Ok(Response::new(pb::ImageReply { image: Some(shown(&image, vec![reference])) }))
    }

    async fn get_pull_progress(
        &self,
        request: Request<pb::PullImageRequest>,
    ) -> Result<Response<pb::PullProgress>, Status> {
        let progress = self.images().progress(&request.into_inner().reference).unwrap_or_default();
        Ok(Response::new(pb::PullProgress { done_bytes: progress.done_bytes, total_bytes: progress.total_bytes }))
    }

    async fn load_image(
        &self,
        request: Request<Streaming<pb::ImageChunk>>,
    ) -> Result<Response<pb::ListImagesReply>, Status> {
        self.disk().load_image(request).await
    }

    async fn import_image(
        &self,
        request: Request<Streaming<pb::ImageChunk>>,
    ) -> Result<Response<pb::ImageReply>, Status> {
        let mut rest = request.into_inner();
        let first = rest.message().await?.unwrap_or_default();
        let options = first.import.ok_or_else(|| invalid("import", "nothing", "options in the first piece"))?;
        let all = stream::iter([Ok(first.data)]).chain(rest.map_ok(|chunk| chunk.data));
        let reference = options.reference;
        let import = |archive| self.images().import(archive, &reference, options.changes).map_err(refused);
        let image = chunks::into_reader(all, import).await?;
        Ok(Response::new(pb::ImageReply { image: Some(shown(&image, vec![reference])) }))
    }

    async fn list_images(
        &self,
        request: Request<pb::ListImagesRequest>,
    ) -> Result<Response<pb::ListImagesReply>, Status> {
        self.disk().list_images(request).await
    }

    async fn pin_image(&self, request: Request<pb::PinImageRequest>) -> Result<Response<pb::PinImageReply>, Status> {
        let pb::PinImageRequest { reference, login } = request.into_inner();
        let pinned = with_login(login, |login| self.images().pinned_as(&reference, login)).await?;
        // An image without a digest was loaded, not pulled. Other hosts may have loaded it for their own platforms.
        let platforms = pinned.platforms.iter().filter(|_| pinned.reference.contains('@'));
        let platforms = platforms.take(Placement::MAX_PLATFORMS).map(ToString::to_string).collect();
        Ok(Response::new(pb::PinImageReply { reference: pinned.reference, platforms }))
    }

    async fn check_login(
        &self,
        request: Request<pb::CheckLoginRequest>,
    ) -> Result<Response<pb::CheckLoginReply>, Status> {
        let pb::CheckLoginRequest { registry, username, password, helper } = request.into_inner();
        let credentials = match helper.is_empty() {
            true => Credentials::Login(Login { username, password }),
            false => Credentials::Helper { helper },
        };
        let login = credentials.login(&registry).await.map_err(refused)?;
        self.images().check_login(&registry, login).await.map_err(refused)?;
        Ok(Response::new(pb::CheckLoginReply {}))
    }

    async fn remove_image(
        &self,
        request: Request<pb::RemoveImageRequest>,
    ) -> Result<Response<pb::RemoveImageReply>, Status> {
        self.disk().remove_image(request).await
    }
}

/// Asks a registry with the client's login. Without one, or after a refusal, it asks with the cluster's.
async fn with_login<T, F>(login: Option<pb::ClientLogin>, ask: impl Fn(Option<Login>) -> F) -> Result<T, Status>
where
    F: Future<Output = Result<T, shoal_image::Error>>,
{
    let Some(pb::ClientLogin { username, password }) = login else { return ask(None).await.map_err(refused) };
    match ask(Some(Login { username, password })).await {
        Err(first) if !first.is_transient() => ask(None).await.map_err(|_| refused(first)),
        answer => answer.map_err(refused),
    }
}

fn initialised(done: &Initialised) -> pb::InitReply {
    pb::InitReply {
        node: done.node.0,
        worker_token: done.worker_token.to_string(),
        manager_token: done.manager_token.to_string(),
        manager_addr: done.control_addr.to_string(),
        warnings: done.warnings.clone(),
    }
}
