//! Repairs indentation that Docker accepts and YAML does not.
//!
//! YAML requires the continuation lines of `[…]`, `{…}` and quoted text to be indented more than their key. Docker's
//! parsers do not, so many files close a bracket in the column of its key. Leading spaces mean nothing in such lines,
//! so this module adds some.

use saphyr_parser::{Parser, ScanError};
use std::{borrow::Cow, ops::Range};

/// The limit on the bytes that all repairs together may scan. Each repair parses the text again.
const SCANNED_MAX_BYTES: usize = 32 << 20;

/// Indents the continuation lines that YAML rejects. Returns the original text if that does not make it valid YAML.
pub(crate) fn mended(text: &str) -> Cow<'_, str> {
    let margin = |line: &str| line.len() - line.trim_start_matches([' ', '-']).len();
    let blanks = " ".repeat(1 + text.lines().map(margin).max().unwrap_or_default());
    let (mut now, mut scanned, mut done) = (Cow::Borrowed(text), 0, 0);
    while let Some(wrong) = Parser::new_from_str(&now).find_map(Result::err) {
        let lines = underindented_lines(&now, &wrong).filter(|lines| lines.start >= done && !lines.is_empty());
        let Some(lines) = lines else { return Cow::Borrowed(text) };
        scanned += now.len() + lines.len() * blanks.len();
        if scanned > SCANNED_MAX_BYTES {
            return Cow::Borrowed(text);
        }
        done = lines.end;
        let all = now.split_inclusive('\n').enumerate();
        now = Cow::Owned(all.flat_map(|(n, line)| [if lines.contains(&n) { &blanks } else { "" }, line]).collect());
    }
    now
}

/// Returns the lines, counted from 0, that need more indentation. Returns `None` for any other error. The parser's
/// errors have no kind, so only their text tells them apart.
fn underindented_lines(text: &str, wrong: &ScanError) -> Option<Range<usize>> {
    let line = wrong.marker().line().checked_sub(1)?;
    match wrong.info() {
        "invalid indentation" | "invalid indentation in flow construct" => Some(line..line + 1),
        "invalid indentation in quoted scalar" => {
            let from_quote = text.split_inclusive('\n').skip(line).flat_map(str::chars).skip(wrong.marker().col());
            Some(line + 1..line + 1 + line_breaks(from_quote)?)
        }
        _ => None,
    }
}

/// Counts the line breaks in the quoted string with which `chars` begins.
fn line_breaks(chars: impl Iterator<Item = char>) -> Option<usize> {
    let mut chars = chars.peekable();
    let (quote, mut breaks) = (chars.next()?, 0);
    loop {
        match chars.next()? {
            '\\' if quote == '"' => breaks += usize::from(chars.next()? == '\n'),
            '\'' if quote == '\'' && chars.next_if_eq(&quote).is_some() => {}
            c if c == quote => return Some(breaks),
            c => breaks += usize::from(c == '\n'),
        }
    }
}
