//! The disk of a simulated host: files that keep the promises of [`crate::files::Files`], and nothing more. At a power cut, unsynced
//! sectors and names may be lost one by one. Synced data stays, unless a run damages it on purpose.

mod files;

use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
    time::Duration,
};

use super::dice::Dice;
use crate::files::Failure;

/// A disk writes such a sector completely or not at all (`files.rs`).
const SECTOR: usize = 512;
/// The capacity of every host's disk, for all its files.
const CAPACITY: u64 = 64 << 20;

/// Clones share the disk.
#[derive(Debug, Clone)]
pub(crate) struct Disk(Arc<Mutex<DiskState>>);

#[derive(Debug)]
struct DiskState {
    dice: Dice,
    /// How often the host was started. Handles from an earlier start can write nothing.
    life: u64,
    /// The power was cut, and the host has not restarted.
    off: bool,
    next_inode: u64,
    files: BTreeMap<u64, Content>,
    names: BTreeMap<String, u64>,
    durable_names: BTreeMap<String, u64>,
    /// Changes of names since they were last synced, in order.
    renamed: Vec<Naming>,
    failure: Failure,
    /// The number of operations until a power cut.
    cut_in: Option<u64>,
    /// The number of syncs until one fails.
    fail_sync_in: Option<u64>,
    /// How long operations on the disk take.
    slowness: Slowness,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Slowness {
    pub(crate) usual: (Duration, Duration),
    /// The chance of a stall in percent, and its duration.
    pub(crate) stall: (u64, Duration),
}

#[derive(Debug, Clone)]
enum Naming {
    Create(String, u64),
    Rename(String, String),
    Remove(String),
}

/// A file's bytes as readers see them, and as they are durable. Copies of a disk share them.
#[derive(Debug, Default)]
struct Content {
    seen: Arc<Vec<u8>>,
    durable: Arc<Vec<u8>>,
    /// Sectors written since the last sync.
    dirty: BTreeSet<usize>,
}

/// What a power cut removes of the unsynced sectors and names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Loss {
    /// Everything: the disk had written none of it.
    All,
    /// A random part.
    Some,
    /// Nothing: only the process ended.
    Nothing,
}

impl Disk {
    pub(crate) fn new(dice: Dice) -> Self {
        Self(Arc::new(Mutex::new(DiskState {
            dice,
            life: 0,
            off: false,
            next_inode: 1,
            files: BTreeMap::new(),
            names: BTreeMap::new(),
            durable_names: BTreeMap::new(),
            renamed: Vec::new(),
            failure: Failure::default(),
            cut_in: None,
            fail_sync_in: None,
            slowness: Slowness::USUAL,
        })))
    }

    fn host(&self) -> MutexGuard<'_, DiskState> {
        self.0.lock()
    }

    /// Whether the power was cut, by [`Self::cut_at`] or by [`Self::stop`].
    pub(crate) fn is_off(&self) -> bool {
        self.host().off
    }

    /// Whether a sync has failed since the host started.
    pub(crate) fn has_failed(&self) -> bool {
        self.host().failure.get().is_some()
    }

    pub(crate) fn life(&self) -> u64 {
        self.host().life
    }

    /// Cuts the power before the given operation on the disk, counted from now.
    pub(crate) fn cut_at(&self, operation: u64) {
        self.host().cut_in = Some(operation);
    }

    /// Lets a sync fail with EIO, counted from now.
    pub(crate) fn fail_sync(&self, nth: u64) {
        self.host().fail_sync_in = Some(nth);
    }

    pub(crate) fn slow(&self, slowness: Slowness) {
        self.host().slowness = slowness;
    }

    /// Stops all writes until the host restarts.
    pub(crate) fn stop(&self) {
        self.host().off = true;
    }

    /// Restarts the host with the data that survived.
    pub(crate) fn start(&self, loss: Loss) {
        let mut host = self.host();
        host.lose(loss);
        host.life += 1;
        host.off = false;
        host.cut_in = None;
        host.fail_sync_in = None;
        host.failure = Failure::default();
    }

    /// Empties the directory.
    pub(crate) fn wipe(&self) {
        let mut host = self.host();
        host.names.clear();
        host.durable_names.clear();
        host.files.clear();
        host.renamed.clear();
    }

    /// A copy of the disk with only the durable data.
    pub(crate) fn certain(&self) -> Disk {
        let host = self.host();
        let copy = Disk::new(Dice::new(0));
        {
            let mut other = copy.host();
            other.next_inode = host.next_inode;
            other.names = host.durable_names.clone();
            other.durable_names = host.durable_names.clone();
            for inode in host.durable_names.values() {
                if let Some(content) = host.files.get(inode) {
                    let bytes = Arc::clone(&content.durable);
                    let content = Content { seen: Arc::clone(&bytes), durable: bytes, dirty: BTreeSet::new() };
                    other.files.insert(*inode, content);
                }
            }
            other.slowness.usual = (Duration::ZERO, Duration::ZERO);
        }
        copy
    }

    /// Durably removes the end of a file whose name has this prefix. Returns false if there is nothing to remove.
    pub(crate) fn cut_tail(&self, prefix: &str) -> bool {
        let mut host = self.host();
        let names: Vec<u64> = host.names.iter().filter(|(n, _)| n.starts_with(prefix)).map(|(_, i)| *i).collect();
        let Some(inode) = names.last().copied() else { return false };
        let len = host.files.get(&inode).map_or(0, Content::used);
        let from = usize::try_from(host.dice.below(len as u64)).unwrap_or(0);
        let Some(content) = host.files.get_mut(&inode) else { return false };
        for bytes in [&mut content.seen, &mut content.durable] {
            for byte in Arc::make_mut(bytes).iter_mut().skip(from) {
                *byte = 0;
            }
        }
        len > 0
    }

    /// Ends delays and planned faults.
    pub(crate) fn calm(&self) {
        let mut host = self.host();
        host.slowness = Slowness::USUAL;
        if !host.off {
            (host.cut_in, host.fail_sync_in) = (None, None);
        }
    }

    /// Durably flips one bit of a file whose name has this prefix. Returns false if the file has no data.
    pub(crate) fn flip(&self, prefix: &str) -> bool {
        let mut host = self.host();
        let names: Vec<u64> = host.names.iter().filter(|(n, _)| n.starts_with(prefix)).map(|(_, i)| *i).collect();
        let Some(inode) = host.dice.pick(&names).copied() else { return false };
        let len = host.files.get(&inode).map_or(0, Content::used);
        if len == 0 {
            return false;
        }
        let (at, bit) = (host.dice.below(len as u64), host.dice.below(8));
        let Some(content) = host.files.get_mut(&inode) else { return false };
        let at = usize::try_from(at).unwrap_or(0);
        for bytes in [&mut content.seen, &mut content.durable] {
            if let Some(byte) = Arc::make_mut(bytes).get_mut(at) {
                *byte ^= 1 << bit;
            }
        }
        true
    }
}

impl DiskState {
    /// Called before each operation.
    fn operate(&mut self, life: u64) -> io::Result<()> {
        if self.life == life && !self.off {
            match self.cut_in {
                Some(0) => {
                    self.cut_in = None;
                    self.off = true;
                }
                Some(left) => self.cut_in = Some(left - 1),
                None => {}
            }
        }
        if self.life != life || self.off { Err(io::Error::other("this host has no power")) } else { Ok(()) }
    }

    /// Called before each sync.
    fn may_sync(&mut self) -> io::Result<()> {
        match self.fail_sync_in {
            Some(0) => {
                self.fail_sync_in = None;
                Err(io::Error::from_raw_os_error(5))
            }
            Some(left) => {
                self.fail_sync_in = Some(left - 1);
                Ok(())
            }
            None => Ok(()),
        }
    }

    fn inode(&self, name: &str) -> io::Result<u64> {
        self.names
            .get(name)
            .copied()
            .ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, format!("{name} is missing")))
    }

    fn content(&mut self, inode: u64) -> io::Result<&mut Content> {
        self.files.get_mut(&inode).ok_or_else(|| io::Error::other("the file is gone"))
    }

    fn used(&self) -> u64 {
        self.names.values().filter_map(|i| self.files.get(i)).map(|c| c.seen.len() as u64).sum()
    }

    fn lose(&mut self, loss: Loss) {
        match loss {
            Loss::Nothing => {}
            Loss::All => {
                self.names = self.durable_names.clone();
                for content in self.files.values_mut() {
                    content.seen.clone_from(&content.durable);
                    content.dirty.clear();
                }
            }
            Loss::Some => {
                self.lose_some_names();
                self.lose_some_sectors();
            }
        }
        if loss != Loss::Nothing {
            self.durable_names = self.names.clone();
            self.renamed.clear();
            let named: BTreeSet<u64> = self.names.values().copied().collect();
            self.files.retain(|inode, _| named.contains(inode));
        }
    }

    /// A file system with a journal keeps the first changes; others keep any of them.
    fn lose_some_names(&mut self) {
        let mut names = self.durable_names.clone();
        let ordered = self.dice.percent(50);
        let first = self.dice.below(self.renamed.len() as u64 + 1);
        for (nth, naming) in (0..).zip(std::mem::take(&mut self.renamed)) {
            if if ordered { nth < first } else { self.dice.percent(50) } {
                match naming {
                    Naming::Create(name, inode) => drop(names.insert(name, inode)),
                    Naming::Rename(from, to) => {
                        if let Some(inode) = names.remove(&from) {
                            names.insert(to, inode);
                        }
                    }
                    Naming::Remove(name) => drop(names.remove(&name)),
                }
            }
        }
        self.names = names;
    }

    fn lose_some_sectors(&mut self) {
        let chance = *self.dice.pick(&[0, 10, 50, 90, 100]).unwrap_or(&50);
        for content in self.files.values_mut() {
            let mut kept = content.durable.to_vec();
            for sector in std::mem::take(&mut content.dirty) {
                if self.dice.percent(chance) {
                    copy_sector(&content.seen, &mut kept, sector);
                }
            }
            // The length is metadata, so it may survive without the bytes.
            if kept.len() < content.seen.len() && self.dice.percent(50) {
                kept.resize(content.seen.len(), 0);
            }
            content.seen = Arc::new(kept.clone());
            content.durable = Arc::new(kept);
        }
    }
}

/// Copies a sector from one version of a file to another.
fn copy_sector(from: &[u8], to: &mut Vec<u8>, sector: usize) {
    let begin = sector * SECTOR;
    let end = (begin + SECTOR).min(from.len());
    if begin >= end {
        return;
    }
    if to.len() < end {
        to.resize(end, 0);
    }
    to[begin..end].copy_from_slice(&from[begin..end]);
}

impl Slowness {
    const USUAL: Slowness =
        Slowness { usual: (Duration::from_micros(100), Duration::from_millis(3)), stall: (0, Duration::ZERO) };
}

impl Content {
    /// The length without the zeros at the end.
    fn used(&self) -> usize {
        self.durable.iter().rposition(|b| *b != 0).map_or(0, |at| at + 1)
    }

    fn write(&mut self, bytes: &[u8], offset: usize) {
        let end = offset + bytes.len();
        let seen = Arc::make_mut(&mut self.seen);
        if seen.len() < end {
            seen.resize(end, 0);
        }
        seen[offset..end].copy_from_slice(bytes);
        if !bytes.is_empty() {
            self.dirty.extend(offset / SECTOR..=(end - 1) / SECTOR);
        }
    }

    fn sync(&mut self) {
        let durable = Arc::make_mut(&mut self.durable);
        for sector in std::mem::take(&mut self.dirty) {
            copy_sector(&self.seen, durable, sector);
        }
        durable.resize(self.seen.len(), 0);
    }
}

impl DiskState {
    fn takes(&mut self) -> Duration {
        let Slowness { usual: (least, most), stall: (chance, long) } = self.slowness;
        if self.dice.percent(chance) {
            return long;
        }
        let span = u64::try_from((most - least).as_micros()).unwrap_or(0);
        least + Duration::from_micros(self.dice.below(span + 1))
    }
}
