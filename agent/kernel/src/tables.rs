//! What we remember about the nftables tables that we wrote.

use shoal_plan::{Backend, Set};
use std::{collections::BTreeMap, fs, path::PathBuf, time::Instant};

/// A table: NFPROTO_* family and name.
pub(crate) type Key = (u8, String);

/// Our tables in one namespace, as they were right after we wrote them. Also stored in the run directory, for the next
/// daemon. A reboot empties that directory, as it empties the kernel.
#[derive(Debug, Default)]
pub(crate) struct TableRecords {
    file: PathBuf,
    pub(crate) made: BTreeMap<Key, Made>,
    /// The generation of the rule set at which all tables in `made` were unchanged.
    pub(crate) generation: Option<u32>,
}

impl TableRecords {
    /// Loads the stored records. An unreadable one is skipped, and its table is written again.
    pub(crate) fn load(file: PathBuf) -> Self {
        let text = fs::read_to_string(&file).unwrap_or_default();
        let made = text.lines().filter_map(|line| {
            let mut words = line.split(' ');
            let (family, name, print, digest) = (words.next()?, words.next()?, words.next()?, words.next()?);
            let print = Some(u64::from_str_radix(print, 16).ok()?);
            let (digest, changed) = (digest.to_owned(), Instant::now());
            Some(((family.parse().ok()?, name.to_owned()), Made { digest, print, changed, leads: None }))
        });
        Self { made: made.collect(), file, generation: None }
    }

    pub(crate) fn store(&self) {
        let line = |((family, name), made): (&Key, &Made)| {
            made.print.map(|print| format!("{family} {name} {print:x} {}\n", made.digest))
        };
        if let Err(error) = fs::write(&self.file, self.made.iter().filter_map(line).collect::<String>()) {
            // This is harmless: without the file, each table is replaced once after a restart.
            tracing::warn!(%error, file = %self.file.display(), "cannot write the record of our nftables tables");
        }
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Made {
    /// The digest of the chains from which the table was built.
    pub(crate) digest: String,
    /// The table's fingerprint in the kernel. `None` right after a small change, because reading the whole table would
    /// cost more than the change.
    pub(crate) print: Option<u64>,
    pub(crate) changed: Instant,
    /// The backends to which the table translates connections. `None` if an earlier process wrote the table.
    pub(crate) leads: Option<Set<Backend>>,
}

impl Made {
    pub(crate) fn now(digest: &str, leads: Set<Backend>) -> Self {
        Self { digest: digest.to_owned(), print: None, changed: Instant::now(), leads: Some(leads) }
    }
}
