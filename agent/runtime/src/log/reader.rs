//! Reads a container's log, even while it grows.

use futures::{StreamExt, stream::BoxStream};
use std::{
    collections::VecDeque,
    fs::File,
    io::{self, BufRead, BufReader},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::sync::{mpsc, watch};

use super::{FILES, FileHeader, LogLine, file, join::Joiner, lost};
use crate::Error;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LogOptions {
    /// Return only this many of the existing lines, the last ones.
    pub tail: Option<usize>,
    /// Continue until the container has ended.
    pub follow: bool,
    /// Only lines not older than this, in milliseconds since the epoch.
    pub since_ms: Option<u64>,
}

/// How many lines are read ahead of a consumer that is slower than the disk.
const AHEAD: usize = 32;

/// The limits of one batch that is read from disk, in lines and in bytes.
const BATCH: usize = 1024;
const BATCH_BYTES: usize = 4 << 20;

/// How many file numbers in a row a rotation may leave unused for a moment. A longer gap means that the log has no
/// further file.
const GAP: usize = 2;

/// How often to check a followed log for new lines.
const LOOK_AGAIN: Duration = Duration::from_millis(100);

/// Streams the lines, oldest first. `ended` becomes true when nothing more will be written.
pub(crate) fn read(
    dir: PathBuf,
    options: LogOptions,
    ended: watch::Receiver<bool>,
) -> BoxStream<'static, Result<LogLine, Error>> {
    let (to, from) = mpsc::channel(AHEAD);
    tokio::spawn(feed(dir, options, ended, to));
    futures::stream::unfold(from, |mut from| async move { from.recv().await.map(|line| (line, from)) }).boxed()
}

/// Ends when there are no more lines, or the receiver is gone.
async fn feed(
    dir: PathBuf,
    options: LogOptions,
    mut ended: watch::Receiver<bool>,
    to: mpsc::Sender<Result<LogLine, Error>>,
) {
    // The end is checked before reading, so that everything written before the end is read.
    let mut last = !options.follow || *ended.borrow() || ended.has_changed().is_err();
    let mut opening = Some((dir, LogOptions { follow: !last, ..options }));
    let mut reader = None;
    loop {
        let (opened, kept) = (opening.take(), reader.take());
        let read = blocking(move || {
            let mut reader = match (opened, kept) {
                (Some((dir, options)), _) => Reader::open(&dir, options)?,
                (None, Some(reader)) => reader,
                (None, None) => return Ok(None),
            };
            reader.is_last = last;
            let batch = reader.batch()?;
            Ok(Some((reader, batch)))
        });
        let is_more = match read.await {
            Ok(Some((same, batch))) => {
                reader = Some(same);
                let is_more = batch.is_more;
                if send(&to, batch.lines).await.is_err() {
                    return;
                }
                is_more
            }
            Ok(None) => return,
            Err(e) => {
                let _ = to.send(Err(e)).await;
                return;
            }
        };
        if is_more {
            continue;
        }
        if last {
            return;
        }
        tokio::select! {
            () = tokio::time::sleep(LOOK_AGAIN) => {}
            _ = ended.wait_for(|ended| *ended) => {}
            () = to.closed() => return,
        }
        last = *ended.borrow() || ended.has_changed().is_err();
    }
}

async fn send(to: &mpsc::Sender<Result<LogLine, Error>>, lines: impl IntoIterator<Item = LogLine>) -> Result<(), ()> {
    for line in lines {
        to.send(Ok(line)).await.map_err(|_| ())?;
    }
    Ok(())
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T, Error> + Send + 'static) -> Result<T, Error> {
    tokio::task::spawn_blocking(work).await.map_err(|_| Error::Worker("read a log"))?
}

/// A position in the log.
struct Reader {
    dir: PathBuf,
    since_ms: u64,
    follow: bool,
    /// Whether this is the last pass over the log. Then an unfinished line is returned without waiting for its end.
    is_last: bool,
    joiner: Joiner,
    /// A pending notice of lost lines. It is returned after the unfinished lines that began before the loss.
    notice: Option<LogLine>,
    /// The files to read, in order; the first one is being read. They stay open, so that a rotation cannot remove them.
    /// Empty if the container has not written anything yet.
    files: VecDeque<Open>,
    /// The limit of open files.
    most: usize,
    /// The number of lines from the container's creation up to this position.
    lines: u64,
    /// The last lines, if `tail` was requested.
    tail: VecDeque<LogLine>,
}

struct Open {
    inode: u64,
    file: BufReader<File>,
    /// Whether nothing has been read from this file yet.
    is_new: bool,
}

#[derive(Default)]
struct Batch {
    lines: VecDeque<LogLine>,
    is_more: bool,
}

impl Reader {
    fn open(dir: &Path, options: LogOptions) -> Result<Self, Error> {
        let mut reader = Self {
            dir: dir.to_owned(),
            since_ms: options.since_ms.unwrap_or(0),
            follow: options.follow,
            is_last: !options.follow,
            joiner: Joiner::default(),
            notice: None,
            files: VecDeque::new(),
            most: 0,
            lines: 0,
            tail: VecDeque::new(),
        };
        reader.open_newer()?;
        // Lines that were rotated away before this reader started do not count as missed.
        reader.lines = if reader.files.is_empty() { 0 } else { u64::MAX };
        if let Some(keep) = options.tail {
            while let Some(line) = reader.next()? {
                reader.tail.push_back(line);
                if reader.tail.len() > keep {
                    reader.tail.pop_front();
                }
            }
        }
        Ok(reader)
    }

    /// Reads the lines written since the last batch, up to the limits of a batch.
    fn batch(&mut self) -> Result<Batch, Error> {
        if self.follow {
            self.open_newer()?;
        }
        let mut lines = std::mem::take(&mut self.tail);
        let mut bytes = 0;
        while lines.len() < BATCH && bytes < BATCH_BYTES {
            let Some(line) = self.next()? else { return Ok(Batch { lines, is_more: false }) };
            bytes += line.text.len();
            lines.push_back(line);
        }
        Ok(Batch { lines, is_more: true })
    }

    /// Opens the files that were created since the last call. It starts with the newest, so that a concurrent rotation may show a
    /// file twice, but cannot hide one.
    fn open_newer(&mut self) -> Result<(), Error> {
        let known = self.files.back().map(|open| open.inode);
        let mut newer = VecDeque::new();
        let mut missing = 0;
        for n in 0.. {
            let Some(open) = open(&file(&self.dir, n))? else {
                missing += 1;
                if missing == GAP {
                    break;
                }
                continue;
            };
            missing = 0;
            if Some(open.inode) == known {
                break;
            }
            if newer.front().is_none_or(|later: &Open| later.inode != open.inode) {
                newer.push_front(open);
            }
        }
        self.files.extend(newer);
        // Open files keep their disk space after a rotation. So a slow reader keeps at most twice as many open as a log has. It
        // never closes the file that it is reading.
        if self.most == 0 {
            self.most = 2 * self.files.len().max(FILES);
        }
        while self.files.len() > self.most {
            self.files.remove(1);
        }
        Ok(())
    }

    /// Returns the next line that the options select, joined from its pieces.
    fn next(&mut self) -> Result<Option<LogLine>, Error> {
        loop {
            let line = if self.notice.is_some() {
                self.joiner.rest().or_else(|| self.notice.take())
            } else {
                match self.next_piece()? {
                    Some(piece) => self.joiner.push(piece),
                    None if self.notice.is_some() => None,
                    None => match self.is_last.then(|| self.joiner.rest()).flatten() {
                        None => return Ok(None),
                        rest => rest,
                    },
                }
            };
            if let Some(line) = line.filter(|line| line.time_ms >= self.since_ms) {
                return Ok(Some(line));
            }
        }
    }

    /// Reads the next stored line. Returns `None` at the end of the files, or after it has set `notice`.
    fn next_piece(&mut self) -> Result<Option<LogLine>, Error> {
        let mut line = Vec::new();
        while let Some(open) = self.files.front_mut() {
            line.clear();
            let n = open.file.read_until(b'\n', &mut line).map_err(Error::file("read the log in", &self.dir))?;
            if line.last() == Some(&b'\n') {
                let is_first = std::mem::replace(&mut open.is_new, false);
                self.notice = self.note(&line, is_first);
                if self.notice.is_some() {
                    return Ok(None);
                }
                // Skip a line that a power cut has damaged.
                match serde_json::from_slice::<LogLine>(&line) {
                    Ok(line) => return Ok(Some(line)),
                    Err(_) => continue,
                }
            }
            // The line may still be completed or removed, so return to its beginning.
            let back = i64::try_from(n).unwrap_or(0);
            open.file.seek_relative(-back).map_err(Error::file("read the log in", &self.dir))?;
            if self.files.len() == 1 {
                return Ok(None);
            }
            self.files.pop_front();
        }
        Ok(None)
    }

    /// Counts a line. If lines are missing before it, returns a notice about them.
    fn note(&mut self, line: &[u8], is_first: bool) -> Option<LogLine> {
        let Some(FileHeader { lines_before }) = FileHeader::read(line).filter(|_| is_first) else {
            if is_first && self.lines == u64::MAX {
                self.lines = 0;
            }
            self.lines = self.lines.saturating_add(1);
            return None;
        };
        let missed = lines_before.saturating_sub(self.lines);
        self.lines = lines_before;
        let why = "the log was rotated before they were read";
        (missed > 0).then(|| LogLine { missed: true, ..lost(missed, why) })
    }
}

fn open(path: &Path) -> Result<Option<Open>, Error> {
    let opened = File::open(path).and_then(|file| Ok((file.metadata()?.ino(), file)));
    match opened {
        Ok((inode, file)) => Ok(Some(Open { inode, file: BufReader::new(file), is_new: true })),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(Error::File { doing: "open", path: path.to_owned(), source }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::{
        LINE_MAX_BYTES, LogStream,
        writer::{Lines, Log},
    };

    fn write(log: &mut Log, text: &str) {
        let mut out = Vec::new();
        Lines::new(LogStream::Stdout).push(format!("{text}\n").as_bytes(), 5, &mut out);
        log.append(&out);
    }

    #[tokio::test]
    async fn a_follower_sees_every_line_over_a_rotation_and_ends_with_the_container() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = Log::open(dir.path(), (200, FILES)).unwrap();
        write(&mut log, "0");
        let (end, ended) = watch::channel(false);
        let mut lines = read(dir.path().into(), LogOptions { follow: true, ..LogOptions::default() }, ended);
        for n in 1..10 {
            assert_eq!(lines.next().await.unwrap().unwrap().text, (n - 1).to_string());
            write(&mut log, &n.to_string());
        }
        end.send(true).unwrap();
        assert_eq!(lines.next().await.unwrap().unwrap().text, "9");
        assert!(lines.next().await.is_none());
        assert!(file(dir.path(), 1).exists(), "the log was rotated meanwhile");
    }

    /// The numbers in the lines, and how many lines are reported as lost.
    fn seen(lines: &[LogLine]) -> (Vec<u64>, u64) {
        let lost = |text: &str| text.strip_prefix("[shoal: ")?.split(' ').next()?.parse::<u64>().ok();
        let numbers = lines.iter().filter_map(|line| line.text.parse().ok()).collect();
        (numbers, lines.iter().filter_map(|line| lost(&line.text)).sum())
    }

    fn everything(reader: &mut Reader) -> Vec<LogLine> {
        let mut out = Vec::new();
        loop {
            let batch = reader.batch().unwrap();
            out.extend(batch.lines);
            if !batch.is_more {
                return out;
            }
        }
    }

    #[test]
    fn a_follower_gets_all_kept_lines_and_the_number_of_lost_ones() {
        // The number of rotations between two reads determines how many files are gone.
        for rotations in 0..=12 {
            let dir = tempfile::tempdir().unwrap();
            let mut log = Log::open(dir.path(), (200, FILES)).unwrap();
            write(&mut log, "0");
            let mut reader = Reader::open(dir.path(), LogOptions { follow: true, ..LogOptions::default() }).unwrap();
            let mut lines = everything(&mut reader);
            let mut n = 0;
            let inode = || std::fs::metadata(file(dir.path(), 0)).unwrap().ino();
            for _ in 0..rotations {
                let before = inode();
                while inode() == before {
                    n += 1;
                    write(&mut log, &n.to_string());
                }
            }
            lines.extend(everything(&mut reader));
            let (numbers, lost) = seen(&lines);
            assert!(numbers.is_sorted(), "{numbers:?}");
            assert_eq!(numbers.last(), Some(&n));
            assert_eq!(numbers.len() as u64 + lost, n + 1, "{rotations}: {numbers:?}, {lost} are said to be lost");
            assert_eq!(lost > 0, rotations > FILES, "{rotations}: {lost}");
        }
    }

    #[test]
    fn a_line_that_was_removed_again_is_not_read_partly() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = Log::open(dir.path(), (1000, FILES)).unwrap();
        write(&mut log, "0");
        let mut reader = Reader::open(dir.path(), LogOptions { follow: true, ..LogOptions::default() }).unwrap();
        let path = file(dir.path(), 0);
        let whole = std::fs::metadata(&path).unwrap().len();
        // A full disk leaves an incomplete line like this one, until the writer removes it.
        let mut text = std::fs::read(&path).unwrap();
        text.extend_from_slice(b"{\"time\":5,\"stream\":\"stdout\",\"te");
        std::fs::write(&path, &text).unwrap();
        assert_eq!(seen(&everything(&mut reader)).0, [0]);
        File::options().write(true).open(&path).unwrap().set_len(whole).unwrap();
        write(&mut log, "1");
        assert_eq!(seen(&everything(&mut reader)).0, [1]);
    }

    fn read_all(dir: &Path, options: LogOptions) -> Vec<(String, bool)> {
        let lines = everything(&mut Reader::open(dir, options).unwrap());
        lines.into_iter().map(|line| (line.text, line.partial)).collect()
    }

    #[test]
    fn lines_come_back_as_they_were_written() {
        let dir = tempfile::tempdir().unwrap();
        // The pieces of a line are in several files.
        let mut log = Log::open(dir.path(), (50_000, 99)).unwrap();
        let (mut stdout, mut stderr) = (Lines::new(LogStream::Stdout), Lines::new(LogStream::Stderr));
        let (long, exact) = ("\u{20ac}".repeat(40_000), "x".repeat(LINE_MAX_BYTES));
        let mut out = Vec::new();
        stdout.push(long.as_bytes(), 1, &mut out);
        stderr.push(b"between\n", 2, &mut out);
        stdout.push(format!("\n{exact}\n\nno newline").as_bytes(), 3, &mut out);
        stdout.finish(4, &mut out);
        log.append(&out);
        let all = [("between", false), (&long, false), (&exact, false), ("", false), ("no newline", true)];
        let all = all.map(|(text, partial)| (text.to_owned(), partial));
        assert!(read_all(dir.path(), LogOptions::default()) == all);
        assert!(read_all(dir.path(), LogOptions { tail: Some(4), ..LogOptions::default() }) == all[1..]);
        assert!(read_all(dir.path(), LogOptions { since_ms: Some(3), ..LogOptions::default() }) == all[1..]);
        assert!(read_all(dir.path(), LogOptions { follow: true, ..LogOptions::default() }) == all[..4], "it may go on");
    }

    #[test]
    fn a_line_above_the_limit_comes_in_parts_and_an_earlier_release_wrote_whole_lines() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(file(dir.path(), 0), "{\"time\":1,\"stream\":\"stdout\",\"text\":\"old\"}\n").unwrap();
        let mut log = Log::open(dir.path(), (10 << 20, FILES)).unwrap();
        write(&mut log, &"x".repeat(1 << 20));
        write(&mut log, &"x".repeat(3 << 19));
        let lines = read_all(dir.path(), LogOptions::default());
        let first = (1 << 20) + LINE_MAX_BYTES;
        let lengths: Vec<_> = lines.iter().map(|(text, partial)| (text.len(), *partial)).collect();
        assert_eq!(lengths, [(3, false), (1 << 20, false), (first, true), ((3 << 19) - first, false)]);
    }

    #[tokio::test]
    async fn tail_and_since_choose_lines() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = Log::open(dir.path(), (200, FILES)).unwrap();
        for n in 0..8 {
            write(&mut log, &n.to_string());
        }
        let (_keep, ended) = watch::channel(false);
        let get =
            |options| read(dir.path().into(), options, ended.clone()).map(|l| l.unwrap().text).collect::<Vec<_>>();
        assert_eq!(get(LogOptions { tail: Some(2), ..LogOptions::default() }).await, ["6", "7"]);
        assert!(get(LogOptions { since_ms: Some(6), ..LogOptions::default() }).await.is_empty());
    }
}
