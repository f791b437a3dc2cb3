//! The log of a container: one JSON line for each line of output, in files that are rotated by size.
//!
//! A file starts with the number of lines before it, so that a reader that missed a file knows how many lines it has
//! missed. Only complete lines are written. If the disk is full, lines are lost, and a notice with their number
//! precedes the next line that fits.

pub(crate) mod forward;
mod join;
pub(crate) mod keep;
pub(crate) mod reader;
pub(crate) mod writer;

use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

/// The default number of files of a log, including the current one. A log takes at most this many times the size of one
/// file.
pub(crate) const FILES: usize = 3;
/// A longer line is stored in pieces, so that an endless line does not need endless memory. Readers join them.
pub(crate) const LINE_MAX_BYTES: usize = 16 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogStream {
    Stdout,
    Stderr,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogLine {
    #[serde(rename = "time")]
    pub time_ms: u64,
    pub stream: LogStream,
    /// The line without its newline. Invalid UTF-8 is replaced.
    pub text: String,
    /// Whether no newline followed: the line continues, or the output has ended. Earlier releases did not record this.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub partial: bool,
    /// This is no line of the container, but a notice that this reader has missed lines.
    #[serde(skip)]
    pub missed: bool,
}

/// The n-th file of a log. 0 is the one being written.
pub(crate) fn file(dir: &Path, n: usize) -> PathBuf {
    dir.join(format!("log.{n}"))
}

/// The first line of a file, except in the first file of a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct FileHeader {
    pub(crate) lines_before: u64,
}

impl FileHeader {
    /// Parses a line of the file. `None` for a line of output.
    pub(crate) fn read(line: &[u8]) -> Option<Self> {
        // Most lines are output. Checking the beginning is faster than parsing them.
        line.starts_with(b"{\"lines_before\"").then(|| serde_json::from_slice(line).ok())?
    }
}

pub(crate) fn lines(encoded: &[u8]) -> u64 {
    encoded.iter().filter(|b| **b == b'\n').count() as u64
}

/// The notice that replaces lost lines.
pub(crate) fn lost(lines: u64, why: &str) -> LogLine {
    let text = format!(
        "[shoal: {lines} {} of output {} lost here: {why}]",
        if lines == 1 { "line" } else { "lines" },
        if lines == 1 { "is" } else { "are" }
    );
    LogLine {
        time_ms: crate::container::record::now_ms(),
        stream: LogStream::Stderr,
        text,
        partial: false,
        missed: false,
    }
}
