//! The garbage collection of images: automatic above a high-water mark, and on request when a user prunes.
//!
//! A host does not know the earlier versions of services, so it asks a manager before it removes an image. Without an answer, it
//! removes only images that have no name.

mod plan;
mod usage;

use parking_lot::Mutex;
use shoal_common::{assignment::Assignment, chain};
use shoal_image::StoredImage;
use shoal_proto::pb;
use shoal_runtime::Reference;
use std::{convert::identity, sync::Arc, time::Duration};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tonic::Status;

use crate::{Agent, Host, files::ManagerClient};
pub use plan::Marks;
use plan::{Kept, Needed};

/// How often to check the disk if no image arrives. Containers fill it too.
const CHECK_EVERY: Duration = Duration::from_secs(60);
/// How long a manager may take to answer. A pull may be waiting.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// The most images in one request to a manager, which accepts at most 1 MiB.
const IMAGES_PER_REQUEST: usize = 256;

/// Handle on the disk of a host. Cheap to clone.
#[derive(Clone)]
pub struct Disk(Arc<Inner>);

struct Inner {
    host: Host,
    marks: Marks,
    is_member: Box<dyn Fn() -> bool + Send + Sync>,
    manager: Mutex<watch::Receiver<ManagerClient>>,
}

impl std::fmt::Debug for Disk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Disk").field("marks", &self.0.marks).finish_non_exhaustive()
    }
}

impl Disk {
    /// `is_member` says whether the host is in a cluster, even while no agent runs.
    pub fn new(host: Host, marks: Marks, is_member: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        let manager = Mutex::new(watch::channel(None).1);
        Self(Arc::new(Inner { host, marks, is_member: Box::new(is_member), manager }))
    }

    pub fn host(&self) -> &Host {
        &self.0.host
    }

    /// Asks the managers through this agent's session from now on. Must be called for each agent that starts.
    pub fn follow(&self, agent: &Agent) {
        *self.0.manager.lock() = agent.manager();
    }

    /// Collects unused images whenever the disk is too full, and then old logs. Never returns.
    pub async fn run(self) {
        let mut requests = self.0.host.runtime().images().space_requests();
        let mut last_problem = None;
        loop {
            let mut waiting = Vec::new();
            tokio::select! {
                Some(request) = requests.recv() => waiting.push(request),
                () = sleep(CHECK_EVERY) => {}
            }
            waiting.extend(std::iter::from_fn(|| requests.try_recv().ok()));
            let incoming = waiting.iter().fold(0_u64, |bytes, request| bytes.saturating_add(request.bytes));
            let problem = self.collect(incoming).await.err().map(|status| status.message().to_owned());
            if let Some(why) = problem.as_ref().filter(|_| problem != last_problem) {
                tracing::warn!("cannot collect unused images: {why}");
            }
            last_problem = problem;
            self.0.host.kept_logs().trim(incoming).await;
        }
    }

    async fn collect(&self, incoming_bytes: u64) -> Result<(), Status> {
        let runtime = self.0.host.runtime();
        let excess = self.0.marks.excess_bytes(runtime.images().space().map_err(failed)?, incoming_bytes);
        if excess == 0 {
            return Ok(());
        }
        let images = runtime.stored_images().await.map_err(failed)?;
        let answer = self.needed(&images).await;
        let needed = answer.clone().unwrap_or_else(|_| all_of(&images));
        let removed = self.remove(plan::collect(&images, &needed, excess)).await?;
        if !removed.is_empty() {
            let freed_bytes = plan::freed_bytes(&images, removed.iter().copied());
            let names: Vec<&String> = removed.iter().map(|i| i.references.first().unwrap_or(&i.id)).collect();
            tracing::info!(images = ?names, freed_bytes, "collected unused images");
        }
        answer.map(drop)
    }

    /// Removes the unused images that a user asks for, however full the disk is.
    pub async fn prune(&self, asked: &pb::PruneImagesRequest) -> Result<pb::PruneImagesReply, Status> {
        let images = self.0.host.runtime().stored_images().await.map_err(failed)?;
        let needed = self.needed(&images).await?;
        // Filters do not apply to images without a name, because the store drops them all whenever it removes an image.
        let matching = images.iter().filter(|image| {
            image.references.is_empty() || plan::is_asked_for(asked, image, created_ms(image.created.as_deref()))
        });
        let with = |kept: Option<Kept>| matching.clone().filter(|i| Kept::of(i, &needed) == kept).collect::<Vec<_>>();
        let count = |kept| u32::try_from(with(Some(kept)).len()).unwrap_or(u32::MAX);
        let removed = if asked.dry_run { with(None) } else { self.remove(with(None)).await? };
        Ok(pb::PruneImagesReply {
            freed_bytes: plan::freed_bytes(&images, removed.iter().copied()),
            images: removed.into_iter().map(shown).collect(),
            kept_loaded: count(Kept::Loaded),
            kept_needed: count(Kept::Needed),
        })
    }

    /// The images that must stay. A manager is asked only about those that this host would otherwise remove.
    async fn needed(&self, images: &[StoredImage]) -> Result<Needed, Status> {
        let store = self.0.host.runtime().images();
        let assigned = assigned(&self.0.host.assignment());
        let mut needed: Needed = assigned.iter().filter_map(|name| Some(store.resolve(name).ok()??.id)).collect();
        if !(self.0.is_member)() {
            return Ok(needed);
        }
        let open = images.iter().filter(|image| !image.references.is_empty() && Kept::of(image, &needed).is_none());
        let held: Vec<_> = open.map(|i| pb::HeldImage { id: i.id.clone(), references: i.references.clone() }).collect();
        for images in held.chunks(IMAGES_PER_REQUEST) {
            let silent = || "no manager answers".to_owned();
            let answer = timeout(ANSWER_TIMEOUT, self.ask(images.to_vec())).await.map_err(|_| silent());
            needed.extend(
                answer
                    .and_then(identity)
                    .map_err(|why| Status::unavailable(format!("cannot find out which images services need: {why}")))?,
            );
        }
        Ok(needed)
    }

    async fn ask(&self, images: Vec<pb::HeldImage>) -> Result<Vec<String>, String> {
        let mut manager = self.0.manager.lock().clone();
        let client = manager.wait_for(Option::is_some).await.ok().and_then(|client| client.clone());
        let mut client = client.ok_or("this host has no session with a manager")?;
        match client.find_needed_images(pb::FindNeededImagesRequest { images }).await {
            Ok(reply) => Ok(reply.into_inner().ids),
            Err(status) => Err(format!("no manager answers: {}", status.message())),
        }
    }

    /// Removes the images, and the layers that failed pulls have left. Returns the images that are gone; the others
    /// have become needed since they were chosen.
    async fn remove<'a>(&self, mut images: Vec<&'a StoredImage>) -> Result<Vec<&'a StoredImage>, Status> {
        let (host, chosen) = (self.0.host.clone(), images.iter().copied().cloned().collect());
        let removing = self.0.host.runtime().remove_unused_images(chosen, move || assigned(&host.assignment()));
        let removed = removing.await.map_err(failed)?;
        images.retain(|image| removed.contains(&image.id));
        Ok(images)
    }
}

/// The images of all assigned tasks, sidecars and containers, even those not created yet, and the images that are pulled ahead of
/// updates.
fn assigned(assignment: &Assignment) -> Vec<String> {
    let tasks = assignment.tasks.values().map(|task| &*task.container);
    let containers = assignment.containers.values().map(|container| &container.spec.container);
    let mut images: Vec<String> = tasks.chain(containers).map(|container| container.image.clone()).collect();
    images.extend(assignment.preparations.values().flat_map(|pull| pull.images.iter().cloned()));
    images.sort();
    images.dedup();
    images
}

/// All images, which count as needed while no manager answers.
fn all_of(images: &[StoredImage]) -> Needed {
    images.iter().map(|image| image.id.clone()).collect()
}

fn shown(image: &StoredImage) -> pb::Image {
    let short = |name: &String| name.parse::<Reference>().map_or_else(|_| name.clone(), |name| name.to_string());
    pb::Image {
        id: image.id.clone(),
        references: image.references.iter().map(short).collect(),
        size_bytes: image.layer_bytes.values().sum(),
        created_ms: created_ms(image.created.as_deref()),
    }
}

/// Parses an image's creation time (RFC 3339); 0 if there is none.
pub fn created_ms(created: Option<&str>) -> u64 {
    created.and_then(shoal_common::Timestamp::parse).map_or(0, |time| time.0)
}

fn failed(error: impl std::error::Error) -> Status {
    Status::failed_precondition(chain(&error))
}
