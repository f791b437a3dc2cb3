//! Reads what a pure choice of snapshots asks for, and checks repositories with the same choice.

use shoal_common::{
    Name,
    snapshot::{Access, Listing, Part, RepositoryName},
};
use shoal_control::snapshots::catalog::{Catalog, Undecided};
use shoal_restic::{Repository, Restic};
use shoal_state::State;
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::OnceCell;

/// The repositories of a cluster, for one request.
#[derive(Debug)]
pub(crate) struct Reader {
    restic: Restic,
    root: Access,
    /// The services whose repositories must exist.
    created: BTreeSet<Name>,
    /// Whether the location answers.
    answers: OnceCell<bool>,
}

impl Reader {
    pub(crate) fn new(restic: &Restic, state: &State) -> Result<Self, String> {
        let root = state.snapshots.setup.as_ref().ok_or("the cluster has no repository")?.access.clone();
        let created = state.snapshots.repositories.iter().filter_map(|(name, it)| match name {
            RepositoryName::Service(service) => it.created().map(|_| service.clone()),
            RepositoryName::Cluster => None,
        });
        Ok(Self { restic: restic.clone(), root, created: created.collect(), answers: OnceCell::new() })
    }

    pub(crate) fn repository(&self, name: &RepositoryName) -> Repository {
        self.restic.repository(self.root.of(name))
    }

    fn of(&self, service: &Name) -> Repository {
        self.repository(&RepositoryName::Service(service.clone()))
    }

    /// A repository that the log does not know may exist all the same: that of a removed service, or one that was created
    /// after the state was saved. restic fails alike if it is missing and if its server is down.
    pub(crate) async fn list(&self, service: &Name) -> Result<Listing, String> {
        let error = match self.of(service).list().await {
            Ok(listing) => return Ok(listing),
            Err(error) => error,
        };
        let answers = async || self.repository(&RepositoryName::Cluster).open().await.is_ok();
        let may_be_missing =
            !self.created.contains(service) && error.to_string().contains("unable to open config file");
        match may_be_missing && *self.answers.get_or_init(answers).await {
            true => Ok(Listing::default()),
            false => Err(format!("cannot list the snapshots of {service}: {error}")),
        }
    }

    /// Fills the catalog until `decide` has all that it needs.
    pub(crate) async fn decide<T>(
        &self,
        catalog: &mut Catalog,
        decide: impl Fn(&Catalog) -> Result<T, Undecided>,
    ) -> Result<T, String> {
        loop {
            let lacking = match decide(catalog) {
                Ok(decided) => return Ok(decided),
                Err(lacking) => lacking,
            };
            match lacking {
                Undecided::Refused(why) => return Err(why),
                Undecided::List(service) => {
                    let listing = self.list(&service).await?;
                    catalog.listings.insert(service, listing);
                }
                Undecided::Open(service, id) => {
                    let directories = self.of(&service).directories(&id).await;
                    let directories = directories.map_err(|error| format!("cannot open snapshot {id}: {error}"))?;
                    catalog.directories.insert(id, directories);
                }
            }
        }
    }

    /// Checks a repository, and reads these parts back. Of each of restic's hosts that has none of them, it reads the
    /// newest snapshot.
    pub(super) async fn check(&self, name: &RepositoryName, listing: &Listing, parts: &[Part]) -> Result<(), String> {
        let own = self.repository(name);
        own.check().await.map_err(|error| error.to_string())?;
        if let Some(damaged) = listing.unreadable.first() {
            return Err(format!("snapshot {damaged} cannot be read"));
        }
        let mut read = BTreeSet::new();
        for Part { service, snapshot, directories } in parts {
            let (repository, id) = (self.of(service), &snapshot.id);
            let failed = |error| format!("cannot read snapshot {id}: {error}");
            let present = repository.directories(id).await.map_err(failed)?;
            if let Some(lacking) = directories.values().find(|name| !present.contains(*name)) {
                return Err(format!("snapshot {id} has no directory for volume {lacking}"));
            }
            if read.insert(id) {
                repository.read_back(id).await.map_err(failed)?;
            }
        }
        let mut newest = BTreeMap::from_iter(listing.snapshots.iter().map(|it| (&it.host, &it.snapshot.id)));
        for listed in listing.snapshots.iter().filter(|it| read.contains(&it.snapshot.id)) {
            newest.remove(&listed.host);
        }
        for id in newest.into_values() {
            own.read_back(id).await.map_err(|error| format!("cannot read snapshot {id}: {error}"))?;
        }
        Ok(())
    }
}
