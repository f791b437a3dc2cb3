//! Joins the pieces into which the log has cut a long line.

use super::{LogLine, LogStream};

/// The longest line that a reader gets whole. A longer one comes in several parts of about this size.
const JOINED_MAX_BYTES: usize = 1 << 20;

/// Keeps the unfinished line of each stream. Lines of the other stream may come between its pieces.
#[derive(Debug, Default)]
pub(super) struct Joiner {
    stdout: Option<LogLine>,
    stderr: Option<LogLine>,
}

impl Joiner {
    /// Returns the line that this piece completes, if any. The line has the time of its last piece, so times never go
    /// back.
    pub(super) fn push(&mut self, mut piece: LogLine) -> Option<LogLine> {
        let begun = match piece.stream {
            LogStream::Stdout => &mut self.stdout,
            LogStream::Stderr => &mut self.stderr,
        };
        if let Some(LogLine { text, .. }) = begun.take() {
            piece.text = text + &piece.text;
        }
        if piece.partial && piece.text.len() <= JOINED_MAX_BYTES {
            *begun = Some(piece);
            return None;
        }
        Some(piece)
    }

    /// Takes the oldest unfinished line.
    pub(super) fn rest(&mut self) -> Option<LogLine> {
        let begun = [&mut self.stdout, &mut self.stderr].into_iter().filter(|line| line.is_some());
        begun.min_by_key(|line| line.as_ref().map(|line| line.time_ms))?.take()
    }
}
