//! What has been read of the repositories for one choice. A choice says what it lacks, and the caller reads that and asks
//! again. So the choice is pure, and restic runs no more often than needed.

use shoal_common::{
    Name,
    data::SlotName,
    service::VolumeName,
    snapshot::{HistoryId, Listed, Listing, SnapshotId},
};
use shoal_state::State;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Clone, Default)]
pub struct Catalog {
    pub listings: BTreeMap<Name, Listing>,
    /// The top directories of snapshots that have no tags.
    pub directories: BTreeMap<SnapshotId, BTreeSet<VolumeName>>,
}

/// Why there is no choice yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Undecided {
    /// The catalog lacks the listing of this service.
    List(Name),
    /// It lacks the directories of this snapshot.
    Open(Name, SnapshotId),
    /// There will be none, for this reason.
    Refused(String),
}

/// A snapshot in the repository of a service.
#[derive(Debug, Clone, Copy)]
pub(super) struct Stored<'a> {
    pub(super) service: &'a Name,
    pub(super) listed: &'a Listed,
}

/// A volume in a snapshot.
#[derive(Debug, Clone)]
pub(super) struct Found<'a> {
    pub(super) stored: Stored<'a>,
    pub(super) name: VolumeName,
    /// `None` in a snapshot without tags.
    pub(super) history: Option<HistoryId>,
    pub(super) path: Option<String>,
    /// Whether the slot that took the snapshot only read it.
    pub(super) is_read_only: bool,
}

impl Catalog {
    pub(super) fn listing(&self, service: &Name) -> Result<&Listing, Undecided> {
        self.listings.get(service).ok_or_else(|| Undecided::List(service.clone()))
    }

    /// The newest comes first.
    pub(super) fn snapshots(&self, service: &Name) -> Result<impl Iterator<Item = Stored<'_>> + use<'_>, Undecided> {
        let (service, listing) =
            self.listings.get_key_value(service).ok_or_else(|| Undecided::List(service.clone()))?;
        Ok(listing.snapshots.iter().rev().map(move |listed| Stored { service, listed }))
    }

    /// A snapshot without tags does not say where its volumes were. Its slot may still have them.
    pub(super) fn volumes<'a>(&self, state: &State, stored: Stored<'a>) -> Result<Vec<Found<'a>>, Undecided> {
        let Listed { host, snapshot, tags, .. } = stored.listed;
        if let Some(tags) = tags {
            let found = tags.volumes.iter().map(|(name, it)| Found {
                stored,
                name: name.clone(),
                history: Some(it.history),
                path: Some(it.path.clone()).filter(|path| !path.is_empty()),
                is_read_only: it.is_read_only,
            });
            return Ok(found.collect());
        }
        let unopened = || Undecided::Open(stored.service.clone(), snapshot.id.clone());
        let path = |name| {
            let slot: SlotName = host.parse().ok()?;
            state.path_of(&slot, *state.snapshot_volumes(&slot).get(name)?).map(str::to_owned)
        };
        let names = self.directories.get(&snapshot.id).ok_or_else(unopened)?;
        Ok(names
            .iter()
            .map(|name| Found { stored, name: name.clone(), history: None, path: path(name), is_read_only: false })
            .collect())
    }
}
