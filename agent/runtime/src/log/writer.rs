//! Writes a container's log: splits its output into lines, appends them, and rotates the files.

use serde::Serialize;
use shoal_common::service::LogPolicy;
use std::{
    fs::{self, File, OpenOptions},
    io::{self, Read, Write},
    path::{Path, PathBuf},
};

use super::{FILES, FileHeader, LINE_MAX_BYTES, LogLine, LogStream, file, forward::Forwarder, lines, lost};

/// The size at which a file is rotated, unless the user has set another one.
const FILE_MAX_BYTES: u64 = 10 << 20;
/// The space that a file reserves for its [`FileHeader`].
const HEAD_BYTES: u64 = 40;

/// The limits of a log: the size of a file, and the number of files.
pub(crate) fn limits(policy: &LogPolicy) -> (u64, usize) {
    let bytes = if policy.file_bytes == 0 { FILE_MAX_BYTES } else { policy.file_bytes };
    (bytes, usize::try_from(policy.files).ok().filter(|n| *n > 0).unwrap_or(FILES))
}

/// The writing end of a container's log. The supervisor holds it.
#[derive(Debug)]
pub(crate) struct Log {
    dir: PathBuf,
    file: File,
    /// Bytes of complete lines in the file.
    bytes: u64,
    max_bytes: u64,
    files: usize,
    /// Lines written since the container was created, in all files.
    lines: u64,
    /// Lines lost since the last successful write.
    lost: u64,
    /// Whether the file may end with an incomplete line.
    ragged: bool,
    forwarder: Option<Forwarder>,
}

impl Log {
    pub(crate) fn open(dir: &Path, (max_bytes, files): (u64, usize)) -> io::Result<Self> {
        // An earlier start may have had a higher limit of files.
        for surplus in (files..).map(|n| self::file(dir, n)).take_while(|path| path.exists()) {
            fs::remove_file(surplus)?;
        }
        let file = OpenOptions::new().create(true).read(true).append(true).open(file(dir, 0))?;
        let mut log = Self {
            dir: dir.to_owned(),
            file,
            bytes: 0,
            max_bytes,
            files,
            lines: 0,
            lost: 0,
            ragged: false,
            forwarder: None,
        };
        log.count()?;
        Ok(log)
    }

    pub(crate) fn forwarding(self, forwarder: Option<Forwarder>) -> Self {
        Self { forwarder, ..self }
    }

    /// Counts the lines in the file. After a power cut, the last one may be incomplete.
    fn count(&mut self) -> io::Result<()> {
        let mut text = Vec::new();
        self.file.read_to_end(&mut text)?;
        let whole = text.iter().rposition(|b| *b == b'\n').map_or(0, |last| last + 1);
        let before = text.split_inclusive(|b| *b == b'\n').next().and_then(FileHeader::read);
        self.lines = lines(&text[..whole]) - u64::from(before.is_some()) + before.map_or(0, |b| b.lines_before);
        self.bytes = whole as u64;
        self.ragged = whole < text.len();
        Ok(())
    }

    /// Appends complete, encoded lines. If the disk has no space for them, they count as lost.
    pub(crate) fn append(&mut self, mut encoded: &[u8]) {
        if let Some(forwarder) = self.forwarder.as_mut().filter(|_| !encoded.is_empty()) {
            forwarder.send(encoded);
        }
        while !encoded.is_empty() {
            let (piece, rest) = encoded.split_at(self.fitting(encoded));
            self.append_piece(piece);
            encoded = rest;
        }
    }

    /// The length in bytes of the leading lines that fit into the current file, or into the next file if the current one is full.
    /// At least one line is included.
    fn fitting(&self, encoded: &[u8]) -> usize {
        let end = |at| at + 1;
        let first = encoded.iter().position(|b| *b == b'\n').map_or(encoded.len(), end);
        let left = |used: u64| usize::try_from(self.max_bytes.saturating_sub(used)).unwrap_or(usize::MAX);
        let room = if first <= left(self.bytes) { left(self.bytes.max(HEAD_BYTES)) } else { left(HEAD_BYTES) };
        match encoded.get(..room) {
            None => encoded.len(),
            Some(fits) => fits.iter().rposition(|b| *b == b'\n').map_or(first, end),
        }
    }

    fn append_piece(&mut self, encoded: &[u8]) {
        let count = lines(encoded);
        match self.try_append(encoded) {
            Ok(()) => {
                self.lines += count + u64::from(self.lost > 0);
                self.lost = 0;
            }
            Err(_) => self.lost += count,
        }
    }

    fn try_append(&mut self, encoded: &[u8]) -> io::Result<()> {
        self.mend()?;
        let mut out = Vec::new();
        if self.lost > 0 {
            let notice = lost(self.lost, "this host could not write them, probably because its disk was full");
            encode(&notice, &mut out);
        }
        if self.bytes > 0 && self.bytes + (out.len() + encoded.len()) as u64 > self.max_bytes {
            self.rotate()?;
        }
        if self.bytes == 0 && self.lines > 0 {
            let mut first = Vec::new();
            encode(&FileHeader { lines_before: self.lines }, &mut first);
            out.splice(..0, first);
        }
        out.extend_from_slice(encoded);
        self.ragged = true;
        self.file.write_all(&out)?;
        self.ragged = false;
        self.bytes += out.len() as u64;
        Ok(())
    }

    /// Removes an incomplete line at the end.
    fn mend(&mut self) -> io::Result<()> {
        if self.ragged {
            self.file.set_len(self.bytes)?;
            self.ragged = false;
        }
        Ok(())
    }

    fn rotate(&mut self) -> io::Result<()> {
        if self.files == 1 {
            // A reader that has the file open can still read it to its end.
            fs::remove_file(file(&self.dir, 0))?;
        }
        for n in (1..self.files).rev() {
            match fs::rename(file(&self.dir, n - 1), file(&self.dir, n)) {
                Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(e),
                Ok(()) | Err(_) => {}
            }
        }
        self.file = OpenOptions::new().create(true).read(true).append(true).open(file(&self.dir, 0))?;
        self.bytes = 0;
        Ok(())
    }
}

fn encode(line: &impl Serialize, out: &mut Vec<u8>) {
    serde_json::to_writer(&mut *out, line).expect("a line of text can be put into JSON in memory");
    out.push(b'\n');
}

/// Splits one stream of output into lines.
#[derive(Debug)]
pub(crate) struct Lines {
    stream: LogStream,
    rest: Vec<u8>,
}

impl Lines {
    pub(crate) fn new(stream: LogStream) -> Self {
        Self { stream, rest: Vec::new() }
    }

    /// Encodes the lines that `bytes` completes, and appends them to `out`.
    pub(crate) fn push(&mut self, bytes: &[u8], time_ms: u64, out: &mut Vec<u8>) {
        for part in bytes.split_inclusive(|b| *b == b'\n') {
            let text = part.strip_suffix(b"\n");
            self.rest.extend_from_slice(text.unwrap_or(part));
            while self.rest.len() > LINE_MAX_BYTES {
                let longer = self.rest.split_off(piece_bytes(&self.rest));
                let line = std::mem::replace(&mut self.rest, longer);
                self.encode(&line, true, time_ms, out);
            }
            if text.is_some() {
                let line = std::mem::take(&mut self.rest);
                self.encode(&line, false, time_ms, out);
            }
        }
    }

    /// Encodes the rest of the output, which has no newline.
    pub(crate) fn finish(&mut self, time_ms: u64, out: &mut Vec<u8>) {
        if !self.rest.is_empty() {
            let line = std::mem::take(&mut self.rest);
            self.encode(&line, true, time_ms, out);
        }
    }

    fn encode(&self, line: &[u8], partial: bool, time_ms: u64, out: &mut Vec<u8>) {
        let text = String::from_utf8_lossy(line).into_owned();
        encode(&LogLine { time_ms, stream: self.stream, text, partial, missed: false }, out);
    }
}

/// Where to cut a line that is too long: before a character, because half of one would be replaced.
fn piece_bytes(line: &[u8]) -> usize {
    // In UTF-8, a character has up to three bytes after its first, which all begin with the bits 10.
    let begins_character = |at: &usize| line.get(*at).is_some_and(|byte| byte & 0xc0 != 0x80);
    (LINE_MAX_BYTES - 3..=LINE_MAX_BYTES).rev().find(begins_character).unwrap_or(LINE_MAX_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(encoded: &[u8]) -> Vec<String> {
        encoded
            .split(|b| *b == b'\n')
            .filter(|l| !l.is_empty())
            .map(|l| serde_json::from_slice::<LogLine>(l).unwrap().text)
            .collect()
    }

    #[test]
    fn output_is_cut_into_lines_however_it_arrives() {
        let (mut cut, mut out) = (Lines::new(LogStream::Stdout), Vec::new());
        for piece in ["on", "e\ntwo\n", "\n", "thr", "ee"] {
            cut.push(piece.as_bytes(), 1, &mut out);
        }
        assert_eq!(lines(&out), ["one", "two", ""]);
        cut.finish(2, &mut out);
        assert_eq!(lines(&out), ["one", "two", "", "three"]);
    }

    #[test]
    fn a_line_without_end_is_cut_at_the_limit() {
        let (mut cut, mut out) = (Lines::new(LogStream::Stderr), Vec::new());
        cut.push(&vec![b'x'; 2 * LINE_MAX_BYTES + 1], 1, &mut out);
        cut.push(b"\n", 1, &mut out);
        let lengths: Vec<usize> = lines(&out).iter().map(String::len).collect();
        assert_eq!(lengths, [LINE_MAX_BYTES, LINE_MAX_BYTES, 1]);
    }

    #[test]
    fn a_log_keeps_its_size_and_each_file_counts_the_lines_before_it() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = Log::open(dir.path(), (130, FILES)).unwrap();
        for n in 0..50 {
            log.append(format!("{n:>39}\n").as_bytes());
            if n == 24 {
                // Another supervisor continues the log, whatever a power cut has left of the last line.
                OpenOptions::new().append(true).open(file(dir.path(), 0)).unwrap().write_all(b"{\"half").unwrap();
                log = Log::open(dir.path(), (130, FILES)).unwrap();
            }
        }
        let files: Vec<_> = (0..=FILES).filter_map(|n| fs::read_to_string(file(dir.path(), n)).ok()).collect();
        assert_eq!(files.len(), FILES);
        for text in &files {
            assert!(text.len() <= 130, "{text}");
            let lines: Vec<&str> = text.lines().collect();
            let before = FileHeader::read(lines[0].as_bytes()).unwrap();
            assert_eq!(lines[1].trim().parse::<u64>().ok(), Some(before.lines_before), "{text}");
        }
        assert!(files[0].trim_end().ends_with("49"), "the newest line is in the file being written");
    }

    #[test]
    fn the_user_chooses_how_many_files_are_kept() {
        let dir = tempfile::tempdir().unwrap();
        let there = || (0..9).filter(|n| file(dir.path(), *n).exists()).count();
        for files in [5, 1, 2] {
            let mut log = Log::open(dir.path(), (100, files)).unwrap();
            assert!(there() <= files);
            let lines: String = (0..30).map(|n| format!("{n:>29}\n")).collect();
            log.append(lines.as_bytes());
            assert_eq!(there(), files);
            assert!(fs::metadata(file(dir.path(), 0)).unwrap().len() <= 100);
            assert!(fs::read_to_string(file(dir.path(), 0)).unwrap().ends_with("29\n"));
        }
    }

    #[test]
    fn a_full_disk_loses_whole_lines_and_reports_their_number() {
        let disk = tempfile::tempdir().unwrap();
        let size = std::ffi::CString::new("size=64k").unwrap();
        rustix::mount::mount("tmpfs", disk.path(), "tmpfs", rustix::mount::MountFlags::empty(), size.as_c_str())
            .unwrap();
        let mut log = Log::open(disk.path(), limits(&LogPolicy::default())).unwrap();
        let mut cut = Lines::new(LogStream::Stdout);
        let mut write = |log: &mut Log, text: &str| {
            let mut out = Vec::new();
            cut.push(format!("{text}\n").as_bytes(), 1, &mut out);
            log.append(&out);
        };
        let long = "x".repeat(5000);
        for n in 0..100 {
            write(&mut log, &format!("{n} {long}"));
        }
        let whole =
            |text: &str| text.lines().map(|line| serde_json::from_str::<LogLine>(line).unwrap()).collect::<Vec<_>>();
        let text = fs::read_to_string(file(disk.path(), 0)).unwrap();
        let kept = whole(&text[..=text.rfind('\n').unwrap()]).len();
        assert!((5..20).contains(&kept), "{kept}");

        rustix::mount::mount_remount(disk.path(), rustix::mount::MountFlags::empty(), c"size=1m").unwrap();
        write(&mut log, "there is room again");
        let lines = whole(&fs::read_to_string(file(disk.path(), 0)).unwrap());
        assert_eq!(lines.len(), kept + 2);
        assert!(
            lines[kept].text.contains(&format!("{} lines of output are lost here", 100 - kept)),
            "{:?}",
            lines[kept]
        );
        assert_eq!(lines[kept + 1].text, "there is room again");
        rustix::mount::unmount(disk.path(), rustix::mount::UnmountFlags::DETACH).unwrap();
    }
}
