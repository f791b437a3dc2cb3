//! Shows the progress of slow work on stderr: [`follow`] for a service, [`pull`] for an image, and [`ByteNotes`] for an archive.

pub(crate) mod follow;
pub(crate) mod pull;
mod show;

use std::time::{Duration, Instant};

use crate::out;

/// The time between two progress lines when they are appended instead of redrawn.
const NOTE_EVERY: Duration = Duration::from_secs(3);

/// Prints every few seconds how many bytes have been transferred.
pub(crate) struct ByteNotes(Instant);

impl ByteNotes {
    pub(crate) fn new() -> Self {
        Self(Instant::now())
    }

    pub(crate) fn note(&mut self, verb: &str, what: &str, bytes: u64) {
        if self.0.elapsed() >= NOTE_EVERY {
            out::note(format!("{verb} {what}: {} so far", shoal_docker::text::size(bytes)));
            self.0 = Instant::now();
        }
    }
}

/// Names the first of several tasks: `web.1 and 2 more`.
pub(crate) fn and_more(names: &[impl AsRef<str>]) -> String {
    match names {
        [] => String::new(),
        [name] => name.as_ref().to_owned(),
        [first, more @ ..] => format!("{} and {} more", first.as_ref(), more.len()),
    }
}
