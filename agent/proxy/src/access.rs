//! The access log: a line of JSON for each request that had a route. It has no queries, because they often hold secrets.
//!
//! The lines go into two files in turn, so a process needs no right to create or rename one. A file is emptied when the
//! other one is full. Requests never wait for the disk: lines are dropped instead, and counted.

use parking_lot::{Condvar, Mutex};
use serde::{Deserialize, Serialize};
use std::{
    borrow::Cow,
    fs::{self, File},
    io::{self, Write as _},
    os::unix::fs::{DirBuilderExt as _, FileExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    thread,
    time::Duration,
};

const FILE_BYTES: u64 = if cfg!(test) { 4 << 10 } else { 16 << 20 };
/// How much may wait for the disk.
const PENDING_BYTES: usize = 4 << 20;
/// The pause between two writes.
pub const WRITE_EVERY: Duration = Duration::from_millis(50);
const PATH_MAX_BYTES: usize = 1024;
const ERROR_MAX_BYTES: usize = 300;
const METHOD_MAX_BYTES: usize = 32;
/// How much a reader takes at a time. It is more than the longest line.
const READ_BYTES: usize = 256 << 10;

#[derive(Debug, Clone, Copy, Serialize)]
pub(crate) struct Line<'a> {
    pub(crate) time_ms: u64,
    pub(crate) client: &'a str,
    pub(crate) method: &'a str,
    pub(crate) route: &'a str,
    pub(crate) path: &'a str,
    pub(crate) status: u16,
    /// The size of the answer's body.
    pub(crate) bytes: u64,
    pub(crate) micros: u64,
    pub(crate) service: &'a str,
    pub(crate) task: &'a str,
    /// Why the client has not got a task's whole answer.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(crate) error: &'a str,
}

/// The fields by which lines are selected.
#[derive(Debug, Deserialize)]
pub struct Keys<'a> {
    pub time_ms: u64,
    #[serde(borrow)]
    pub route: Cow<'a, str>,
    #[serde(borrow)]
    pub service: Cow<'a, str>,
}

/// The default writes nothing.
#[derive(Debug, Default)]
pub struct AccessLog(Option<Arc<Pending>>);

#[derive(Debug, Default)]
struct Pending {
    lines: Mutex<Vec<u8>>,
    has_lines: Condvar,
    dropped: AtomicU64,
}

fn paths(dir: &Path) -> [PathBuf; 2] {
    ["a.log", "b.log"].map(|name| dir.join(name))
}

/// Opens the two files for writing.
pub fn open(dir: &Path) -> io::Result<[File; 2]> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    let [a, b] = paths(dir).map(|path| File::options().create(true).append(true).mode(0o600).open(path));
    Ok([a?, b?])
}

impl AccessLog {
    /// Starts the thread that writes.
    pub fn start(files: [File; 2]) -> io::Result<Self> {
        let pending = Arc::<Pending>::default();
        let own = Arc::clone(&pending);
        thread::Builder::new().name("access log".to_owned()).spawn(move || own.run(&files))?;
        Ok(Self(Some(pending)))
    }

    pub(crate) fn write(&self, line: &Line<'_>) {
        let Some(pending) = &self.0 else { return };
        let cut = |text: &str, most| text.floor_char_boundary(most);
        let path = &line.path[..cut(line.path, PATH_MAX_BYTES)];
        let error = &line.error[..cut(line.error, ERROR_MAX_BYTES)];
        let line = Line { path, error, method: &line.method[..cut(line.method, METHOD_MAX_BYTES)], ..*line };
        let mut lines = pending.lines.lock();
        let is_first = lines.is_empty();
        if lines.len() >= PENDING_BYTES || serde_json::to_writer(&mut *lines, &line).is_err() {
            pending.dropped.fetch_add(1, Relaxed);
            return;
        }
        lines.push(b'\n');
        if is_first {
            pending.has_lines.notify_one();
        }
    }

    pub(crate) fn dropped(&self) -> u64 {
        self.0.as_ref().map_or(0, |pending| pending.dropped.load(Relaxed))
    }
}

impl Pending {
    fn run(&self, files: &[File; 2]) {
        let (mut current, mut batch) = (newest(files), Vec::new());
        loop {
            let mut lines = self.lines.lock();
            self.has_lines.wait_while(&mut lines, |lines| lines.is_empty());
            std::mem::swap(&mut *lines, &mut batch);
            drop(lines);
            if append(files, &mut current, &batch).is_err() {
                self.dropped.fetch_add(batch.iter().filter(|b| **b == b'\n').count() as u64, Relaxed);
            }
            batch.clear();
            thread::sleep(WRITE_EVERY);
        }
    }
}

/// The file that is being filled. If both are full, it is the one that was written last.
fn newest(files: &[File; 2]) -> usize {
    let rank = |file: &File| file.metadata().ok().map(|it| (it.len() > 0, it.len() < FILE_BYTES, it.modified().ok()));
    usize::from(rank(&files[1]) > rank(&files[0]) && files[1].metadata().is_ok_and(|it| it.len() > 0))
}

/// The sizes come from the files, because a retiring process writes there too.
fn append(files: &[File; 2], current: &mut usize, lines: &[u8]) -> io::Result<()> {
    if files[*current].metadata()?.len() >= FILE_BYTES {
        *current = 1 - *current;
        if files[*current].metadata()?.len() >= FILE_BYTES {
            files[*current].set_len(0)?;
        }
    }
    (&files[*current]).write_all(lines)
}

/// Reads the lines of the log, oldest first, and later those that were added.
#[derive(Debug)]
pub struct Reader {
    files: [File; 2],
    current: usize,
    offset: u64,
    /// How the current file began, which shows whether it has been emptied since.
    beginning: Vec<u8>,
}

impl Reader {
    pub fn open(dir: &Path) -> io::Result<Self> {
        let [a, b] = paths(dir).map(File::open);
        let files = [a?, b?];
        let newest = newest(&files);
        let current = if files[1 - newest].metadata()?.len() > 0 { 1 - newest } else { newest };
        Ok(Self { files, current, offset: 0, beginning: Vec::new() })
    }

    /// Calls `each` for some more lines. Returns `None` at the present end, and else whether lines were overwritten before
    /// they were read. This call blocks.
    pub fn read(&mut self, mut each: impl FnMut(Keys<'_>, &[u8])) -> io::Result<Option<bool>> {
        let mut bytes = vec![0; READ_BYTES];
        let file = &self.files[self.current];
        let count = file.read_at(&mut bytes, self.offset)?;
        let mut beginning = vec![0; self.beginning.len()];
        let is_overwritten = file.read_exact_at(&mut beginning, 0).is_err() || beginning != self.beginning;
        let whole = bytes[..count].iter().rposition(|b| *b == b'\n').map_or(0, |last| last + 1);
        if is_overwritten || (whole == 0 && self.offset >= FILE_BYTES && newest(&self.files) != self.current) {
            (self.current, self.offset, self.beginning) = (1 - self.current, 0, Vec::new());
            return Ok(Some(is_overwritten));
        }
        if self.offset == 0 {
            self.beginning = bytes[..whole.min(256)].to_vec();
        }
        self.offset += whole as u64;
        for line in bytes[..whole].split(|b| *b == b'\n') {
            // A full disk may have cut a line.
            if let Ok(keys) = serde_json::from_slice(line) {
                each(keys, line);
            }
        }
        Ok((whole > 0).then_some(false))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_gets_each_line_once_in_order_or_is_told_of_the_gap() {
        let dir = tempfile::tempdir().unwrap();
        let (files, mut current, mut next) = (open(dir.path()).unwrap(), 0, 0);
        let mut write = |count: u64| {
            for time in next..next + count {
                let line = format!("{{\"time_ms\":{time},\"route\":\"a\",\"service\":\"{:50}\"}}\n", "");
                append(&files, &mut current, line.as_bytes()).unwrap();
            }
            next += count;
        };
        let read = |reader: &mut Reader| {
            let (mut times, mut has_gap) = (Vec::new(), false);
            while let Some(gap) = reader.read(|keys, _| times.push(keys.time_ms)).unwrap() {
                has_gap |= gap;
            }
            (times, has_gap)
        };
        let mut reader = Reader::open(dir.path()).unwrap();
        for round in 0..20 {
            write(25);
            assert_eq!(read(&mut reader), (Vec::from_iter(round * 25..round * 25 + 25), false));
        }
        write(300);
        let ((late, has_gap), (kept, _)) = (read(&mut reader), read(&mut Reader::open(dir.path()).unwrap()));
        assert!(has_gap && late.is_sorted() && late.last() == Some(&799), "{late:?}");
        assert!((45..100).contains(&kept.len()) && kept.iter().copied().eq(800 - kept.len() as u64..800), "{kept:?}");
    }
}
