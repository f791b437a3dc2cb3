//! Remembers which files equal their copies, so that a pass need not read them.
//!
//! A note is a hash of the inodes, sizes and change times of a file and of its copy. Any write to either, and any rename,
//! makes it miss. The modification time counts for nothing, because programs can set it.

use std::{
    collections::BTreeMap,
    fs::{self, File, Metadata},
    hash::{DefaultHasher, Hash as _, Hasher as _},
    io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use crate::process::boot_id;

const FILE: &str = "notes";
/// A file gets a note only if its change time is this old. A second write within one tick of the clock would not show.
const SETTLED: Duration = if cfg!(test) { Duration::from_millis(50) } else { Duration::from_secs(2) };
/// ext4, XFS and Btrfs (statfs(2)). After a flush, they update the change time at the next write through a mapping. tmpfs,
/// for one, does not.
const TRUSTED: [u32; 3] = [0xef53, 0x5846_5342, 0x9123_683e];

#[derive(Debug)]
pub(super) struct Notes {
    path: PathBuf,
    /// The copies are never flushed, so their notes must not outlive a power cut.
    boot: String,
    /// The devices whose files may get notes, each with one of its directories. Other files are compared in every pass.
    devices: BTreeMap<u64, File>,
    known: Vec<u64>,
    /// The notes of the present pass, and the change time up to which it takes any.
    next: Option<(Vec<u64>, Duration)>,
}

impl Notes {
    pub(super) fn read(dir: &Path, volumes: &[File]) -> io::Result<Self> {
        let (path, mut devices) = (dir.join(FILE), BTreeMap::new());
        for volume in volumes {
            if u32::try_from(rustix::fs::fstatfs(volume)?.f_type).is_ok_and(|kind| TRUSTED.contains(&kind)) {
                devices.insert(volume.metadata()?.dev(), volume.try_clone()?);
            }
        }
        let stored = fs::read(&path).unwrap_or_default();
        let known = stored.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect();
        Ok(Self { path, boot: boot_id()?, devices, known, next: None })
    }

    /// Begins a pass that takes notes. A write to a dirty page of a mapping changes no time, so all pages are flushed first.
    pub(super) fn begin(&mut self) -> io::Result<()> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        self.devices.values().try_for_each(rustix::fs::syncfs)?;
        self.next = Some((Vec::new(), now.saturating_sub(SETTLED)));
        Ok(())
    }

    pub(super) fn end(&mut self) {
        if let Some((next, _)) = self.next.take() {
            self.known = next;
            self.known.sort_unstable();
        }
    }

    pub(super) fn has(&self, file: &Metadata, copy: &Metadata) -> bool {
        self.known.binary_search(&self.note(file, copy)).is_ok()
    }

    /// Notes that the copy was made equal to the file after `file` was read.
    pub(super) fn add(&mut self, file: &Metadata, copy: &Metadata) {
        let note = self.note(file, copy);
        let changed = Duration::new(file.ctime().unsigned_abs(), u32::try_from(file.ctime_nsec()).unwrap_or(0));
        if let Some((next, _)) =
            self.next.as_mut().filter(|(_, until)| changed < *until && self.devices.contains_key(&file.dev()))
        {
            next.push(note);
        }
    }

    /// A file that is cut off or lost only makes the next pass slower.
    pub(super) fn write(&self) -> io::Result<()> {
        fs::write(&self.path, Vec::from_iter(self.known.iter().flat_map(|note| note.to_le_bytes())))
    }

    fn note(&self, file: &Metadata, copy: &Metadata) -> u64 {
        let mut hasher = DefaultHasher::new();
        (&self.boot, [file, copy].map(|it| (it.ino(), it.size(), it.ctime(), it.ctime_nsec()))).hash(&mut hasher);
        hasher.finish()
    }
}
