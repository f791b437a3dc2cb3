//! Pulls an image and shows how many bytes have arrived. Writes to stderr.

use futures::TryStreamExt as _;
use indicatif::{ProgressBar, ProgressStyle};
use shoal_client::{
    Client,
    images::{self, Pull},
};
use shoal_common::Platform;
use shoal_proto::pb;
use std::{
    io::{IsTerminal as _, stderr},
    pin::pin,
    time::Duration,
};
use tokio::time::{Instant, interval_at};

use super::NOTE_EVERY;
use crate::{
    failure::{Exit, Failure},
    inert, out,
};

const REDRAW_EVERY: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PullDisplay {
    Nothing,
    /// A new line is printed every few seconds.
    Notes,
    /// On a terminal, one line is redrawn. Elsewhere this is the same as `Notes`.
    InPlace,
}

pub(crate) async fn pull(
    client: &Client,
    reference: &str,
    platform: Option<&Platform>,
    shown: PullDisplay,
) -> Result<pb::InspectImageReply, Failure> {
    let style = ProgressStyle::with_template("{wide_msg}").expect("the template is valid");
    // Dropping the bar clears its line.
    let bar =
        (shown == PullDisplay::InPlace && stderr().is_terminal()).then(|| ProgressBar::new_spinner().with_style(style));
    let (begun, period) = (Instant::now(), if bar.is_some() { REDRAW_EVERY } else { NOTE_EVERY });
    let (mut ticks, mut progress) = (interval_at(begun + period, period), pb::PullProgress::default());
    let mut steps = pin!(images::pull(client, reference, &platform.map(ToString::to_string).unwrap_or_default(), None));
    loop {
        tokio::select! {
            step = steps.try_next() => match step? {
                Some(Pull::Going(bytes)) => progress = bytes,
                Some(Pull::Done(image)) => return Ok(*image),
                None => return Err(Failure::new(Exit::General, format!("the pull of {reference} ended without an image"))),
            },
            _ = ticks.tick(), if shown != PullDisplay::Nothing => match (&bar, line(reference, progress, begun.elapsed())) {
                (Some(bar), text) => bar.set_message(inert::text(&text)),
                (None, text) => out::note(text),
            },
        }
    }
}

fn line(reference: &str, progress: pb::PullProgress, elapsed: Duration) -> String {
    let (done, total) = (shoal_docker::text::size(progress.done_bytes), shoal_docker::text::size(progress.total_bytes));
    let bytes = match progress.total_bytes {
        0 => String::new(),
        all if progress.done_bytes < all => format!("{done} of {total}, "),
        _ => format!("unpacking {total}, "),
    };
    format!("pulling {reference}: {bytes}{} s so far", elapsed.as_secs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_line_shows_bytes_once_the_size_is_known() {
        for (done_bytes, total_bytes, shown) in [
            (0, 0, "pulling web: 4 s so far"),
            (1_500_000, 200_000_000, "pulling web: 1.5MB of 200MB, 4 s so far"),
            (200_000_000, 200_000_000, "pulling web: unpacking 200MB, 4 s so far"),
        ] {
            assert_eq!(line("web", pb::PullProgress { done_bytes, total_bytes }, Duration::from_secs(4)), shown);
        }
    }
}
