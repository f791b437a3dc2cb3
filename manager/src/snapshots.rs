//! What managers do with restic: they create, prune and check the repositories, save the cluster, and read it back.
//!
//! The cluster's repository has two of restic's hosts. The one with the cluster's id has the file of `shoal backup`, and
//! the other has the layers of uploaded images.

mod reader;

use shoal_common::{
    chain,
    service::SnapshotPolicy,
    snapshot::{Access, Listed, Listing, PASSWORD, RepositoryName},
};
use shoal_control::snapshots::{catalog::Catalog, protection, prune, succession};
use shoal_restic::{Directory, Repository, Restic};
use shoal_rt::clock;
use shoal_state::{SnapshotChange, State, Upkeep};
use std::{fs, io, path::Path, sync::Arc, time::Duration};
use tokio::task::spawn_blocking;

use crate::{
    blobs::Blobs,
    membership::backup::{self, Backup},
};

pub(crate) use reader::Reader;

/// For this long all saved states are kept, and then one of each hour.
const ALL_STATES_FOR: Duration = Duration::from_secs(24 * 3600);
const STATE_FILE: &str = "cluster.backup";
const IMAGES_SUFFIX: &str = ".images";
/// How many saved states a restore tries, from the newest on.
const STATES_TRIED: usize = 3;

/// What a manager has on its own disk for the work on repositories.
#[derive(Debug, Clone)]
pub struct Storage {
    pub restic: Restic,
    pub blobs: Blobs,
}

/// The cluster to which a snapshot in a cluster's repository belongs.
pub(crate) fn cluster_of(listed: &Listed) -> &str {
    listed.host.trim_end_matches(IMAGES_SUFFIX)
}

impl Storage {
    /// Runs one step for the leader. `found` gets what else the log has to know, also if the step fails.
    pub(crate) async fn run(
        &self,
        state: Arc<State>,
        (name, step): (&RepositoryName, Upkeep),
        found: &mut Vec<SnapshotChange>,
    ) -> Result<(), String> {
        let (reader, text) = (Reader::new(&self.restic, &state)?, |error: shoal_restic::Error| error.to_string());
        let repository = reader.repository(name);
        // Some steps may take hours, and a state that is kept makes `apply` copy the rows that it changes.
        match (step, name) {
            (Upkeep::Save, _) => self.save(&repository, state).await,
            (Upkeep::Create, RepositoryName::Cluster) => Ok(()),
            (Upkeep::Create, RepositoryName::Service(service)) => {
                let for_hosts = state.snapshots.setup.as_ref().map(|setup| setup.access_for_hosts(service));
                self.create(&repository, for_hosts.ok_or("the cluster has no repository")?).await.map_err(text)?;
                let has_some =
                    state.snapshots.slots.iter().any(|(slot, it)| slot.service == *service && it.newest.is_some());
                if has_some {
                    found.extend(protection::missing(&state, service, &repository.list().await.map_err(text)?));
                }
                Ok(())
            }
            (Upkeep::Prune, RepositoryName::Cluster) => {
                drop(state);
                repository.prune(ALL_STATES_FOR, SnapshotPolicy::DEFAULT_KEEP).await.map_err(text)
            }
            (Upkeep::Prune, RepositoryName::Service(service)) => {
                let listing = repository.list().await.map_err(text)?;
                let expired = prune::expired(&state, service, &listing, clock::now());
                drop(state);
                repository.delete(&expired).await.map_err(text)
            }
            (Upkeep::Check, _) => {
                let (listing, mut parts) = (repository.list().await.map_err(text)?, Vec::new());
                if let RepositoryName::Service(service) = name {
                    // Without a schedule nothing would replace them, so their loss has to stay a finding.
                    if state.services.named(service.as_str()).is_some_and(|it| it.spec.snapshots.interval().is_some()) {
                        found.extend(protection::missing(&state, service, &listing));
                    }
                    let mut catalog =
                        Catalog { listings: [(service.clone(), listing.clone())].into(), ..Catalog::default() };
                    parts =
                        reader.decide(&mut catalog, |catalog| protection::dry_run(&state, service, catalog)).await?;
                }
                let is_saved = |it: &&Arc<shoal_state::Repository>| it.attempt(Upkeep::Save).succeeded.is_some();
                let saved = state.snapshots.repositories.get(name).filter(is_saved);
                let root = saved.and(state.snapshots.setup.as_ref()).map(|setup| setup.access.clone());
                drop(state);
                reader.check(name, &listing, &parts).await?;
                let Some(root) = root else { return Ok(()) };
                let mut skipped = Vec::new();
                self.read_state(&root, &mut skipped).await?;
                skipped.pop().map_or(Ok(()), Err)
            }
        }
    }

    /// The change to propose if a later cluster has taken the repositories over.
    pub(crate) async fn find_take_over(&self, state: &State) -> Result<Option<SnapshotChange>, String> {
        if state.snapshots.writable().is_none() {
            return Ok(None);
        }
        let saved = Reader::new(&self.restic, state)?.repository(&RepositoryName::Cluster).list().await;
        let is_taken_over = succession::is_taken_over(state, &saved.map_err(|error| error.to_string())?);
        Ok(is_taken_over.then_some(SnapshotChange::NoteTakeOver { begun: state.applied }))
    }

    /// A leader that has died may have done any part of this.
    async fn create(&self, repository: &Repository, for_hosts: Access) -> Result<(), shoal_restic::Error> {
        repository.create().await?;
        let password = &for_hosts.variables()[PASSWORD];
        match repository.with_password(password).open().await {
            Ok(()) => Ok(()),
            Err(_) => repository.add_password(password).await,
        }
    }

    /// The images come first, so that a saved state names none that the repository lacks. The state is saved even if they fail.
    async fn save(&self, repository: &Repository, state: Arc<State>) -> Result<(), String> {
        repository.open().await.map_err(|error| error.to_string())?;
        let id = state.cluster_id().to_owned();
        let tags = succession::tags(&state).encode();
        let images = match state.uploads.is_empty() || !self.blobs.dir().exists() {
            true => Ok(()),
            false => {
                let from =
                    Directory { path: self.blobs.dir(), excluded: &["*.part", "*.sent"], lock: None, tags: &tags };
                repository.back_up(&format!("{id}{IMAGES_SUFFIX}"), clock::now(), from, |_, _| {}).await.map(drop)
            }
        };
        let encoded = spawn_blocking(move || {
            let mut bytes = Vec::new();
            backup::write(&state, clock::now(), &mut bytes).map(|()| bytes)
        });
        let bytes = encoded.await.map_err(io::Error::other).flatten().map_err(|error| error.to_string())?;
        repository.back_up_bytes(&id, &tags, STATE_FILE, &bytes).await.map_err(|error| error.to_string())?;
        images.map_err(|error| format!("cannot save the uploaded images: {error}"))
    }

    /// Reads the newest saved state that is whole. `warnings` gets a sentence for each newer one that is not.
    pub async fn read_state(&self, root: &Access, warnings: &mut Vec<String>) -> Result<Backup, String> {
        let repository = self.restic.repository(root.of(&RepositoryName::Cluster));
        let Listing { snapshots: all, unreadable } = repository.list().await.map_err(|error| error.to_string())?;
        warnings
            .extend(unreadable.iter().map(|id| format!("snapshot {id} cannot be read, and may have a newer state")));
        for Listed { snapshot, .. } in all.iter().rev().filter(|it| it.host == cluster_of(it)).take(STATES_TRIED) {
            // Only a damaged state is skipped. After a failure of the network, the next attempt must get the newest.
            let bytes = repository
                .read(&snapshot.id, STATE_FILE, backup::MAX_BYTES)
                .await
                .map_err(|error| error.to_string())?;
            match spawn_blocking(move || backup::read(&bytes[..])).await.map_err(|error| error.to_string())? {
                Ok(backup) => return Ok(backup),
                Err(error @ backup::Error::Format(_)) => return Err(format!("cannot use the saved state: {error}")),
                Err(error) => warnings.push(format!("the state in snapshot {} was skipped: {error}", snapshot.id)),
            }
        }
        Err([format!("{root} has no saved state of a cluster")]
            .iter()
            .chain(&*warnings)
            .cloned()
            .collect::<Vec<_>>()
            .join("; "))
    }

    /// Puts the newest saved images of this cluster among this host's blobs.
    pub async fn read_images(&self, root: &Access, cluster: &str) -> Result<(), String> {
        let repository = self.restic.repository(root.of(&RepositoryName::Cluster));
        let (all, host) =
            (repository.list().await.map_err(|error| error.to_string())?, format!("{cluster}{IMAGES_SUFFIX}"));
        let Some(newest) = all.snapshots.iter().rfind(|it| it.host == host) else { return Ok(()) };
        // A file among the blobs must be whole, so they arrive in a directory beside it.
        let (blobs, part) = (self.blobs.dir().to_owned(), self.blobs.dir().with_extension("part"));
        let failed = |error: io::Error| format!("cannot write in {}: {}", blobs.display(), chain(&error));
        tokio::fs::create_dir_all(&part).await.map_err(failed)?;
        let restored = repository.restore(&newest.snapshot.id, &[], &part, |_| {}).await;
        let (is_whole, to) = (restored.is_ok(), blobs.clone());
        let moved = spawn_blocking(move || {
            if is_whole { move_files(&part, &to) } else { Ok(()) }.and(fs::remove_dir_all(&part))
        });
        let moved = moved.await.map_err(io::Error::other).flatten();
        restored.map_err(|error| error.to_string()).and(moved.map_err(failed))
    }
}

fn move_files(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    rustix::fs::syncfs(fs::File::open(to)?)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        fs::rename(entry.path(), to.join(entry.file_name()))?;
    }
    fs::File::open(to)?.sync_all()
}
