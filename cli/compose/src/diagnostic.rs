//! Errors and notes about a file, with their positions.

use shoal_common::{Invalid, text};
use std::{collections::BTreeSet, fmt, ops::Deref, sync::Arc};

/// Where something is in a file. Lines and columns count from 1.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    pub file: Arc<str>,
    pub line: usize,
    pub column: usize,
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.file, self.line, self.column)
    }
}

/// A value with its position in a file, so that a later error can point to it. Comparisons ignore the position.
#[derive(Clone)]
pub struct Spanned<T> {
    pub value: T,
    pub at: Position,
}

impl<T> Deref for Spanned<T> {
    type Target = T;
    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T: PartialEq> PartialEq for Spanned<T> {
    fn eq(&self, other: &Self) -> bool {
        self.value == other.value
    }
}

impl<T: Eq> Eq for Spanned<T> {}

impl<T: fmt::Debug> fmt::Debug for Spanned<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.value.fmt(f)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// The project can be deployed, but something in it works differently than the file says.
    Note,
    Error,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Diagnostic {
    pub at: Position,
    pub severity: Severity,
    pub problem: String,
    /// What to do, or what happens instead.
    pub advice: String,
    /// The number of other positions that have the same note.
    pub more: usize,
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}: {}", self.at, self.problem, self.advice)?;
        match self.more {
            0 => Ok(()),
            1 => write!(f, " (also in 1 other place)"),
            n => write!(f, " (also in {n} other places)"),
        }
    }
}

/// One load reports at most this many errors, and as many notes. The rest are dropped.
const MAX_DIAGNOSTICS: usize = 1_000;
/// The maximum length of a diagnostic's `problem` or `advice`. Both quote names and values, which may have any length.
const MAX_SENTENCE_BYTES: usize = 1_000;
/// An error quotes at most this much of a value.
const MAX_SHOWN_BYTES: usize = 100;

/// Collects diagnostics, so that one run reports all mistakes.
#[derive(Debug, Default)]
pub(crate) struct Report {
    errors: BTreeSet<Diagnostic>,
    /// Notes are kept apart from errors, so that many notes cannot push out an error.
    notes: BTreeSet<Diagnostic>,
}

impl Report {
    pub(crate) fn add(&mut self, diagnostic: Diagnostic) {
        let all = match diagnostic.severity {
            Severity::Error => &mut self.errors,
            Severity::Note => &mut self.notes,
        };
        if all.len() < MAX_DIAGNOSTICS {
            all.insert(diagnostic);
        }
    }

    pub(crate) fn error(&mut self, at: &Position, problem: impl Into<String>, advice: impl Into<String>) {
        self.add(error(at, problem, advice));
    }

    pub(crate) fn note(&mut self, at: &Position, problem: impl Into<String>, advice: impl Into<String>) {
        self.add(Diagnostic { severity: Severity::Note, ..error(at, problem, advice) });
    }

    pub(crate) fn invalid(&mut self, at: &Position, invalid: Invalid) {
        self.add(refusal(at, invalid));
    }

    pub(crate) fn has_errors(&self) -> bool {
        !self.errors.is_empty()
    }

    /// Returns the diagnostics, sorted by position. A note that applies to several positions appears once.
    pub(crate) fn finish(&mut self) -> Vec<Diagnostic> {
        let mut out: Vec<Diagnostic> = Vec::new();
        let Self { mut errors, mut notes } = std::mem::take(self);
        errors.append(&mut notes);
        for next in errors {
            let same = |d: &&mut Diagnostic| {
                next.severity == Severity::Note && (&d.problem, &d.advice) == (&next.problem, &next.advice)
            };
            match out.iter_mut().find(same) {
                Some(first) => first.more += 1,
                None => out.push(next),
            }
        }
        out
    }
}

pub(crate) fn error(at: &Position, problem: impl Into<String>, advice: impl Into<String>) -> Diagnostic {
    let [problem, advice] = [problem.into(), advice.into()].map(|sentence| text::cut(sentence, MAX_SENTENCE_BYTES));
    Diagnostic { at: at.clone(), severity: Severity::Error, problem, advice, more: 0 }
}

pub(crate) fn refusal(at: &Position, invalid: Invalid) -> Diagnostic {
    let value = text::cut(invalid.value, MAX_SHOWN_BYTES);
    error(at, format!("{}: {value:?} is invalid", invalid.field), invalid.reason)
}
