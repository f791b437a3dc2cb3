//! Pulls an image and shows how many bytes have arrived. Writes to stderr.

use indicatif::{ProgressBar, ProgressStyle};
use shoal_client::Client;
use shoal_common::Platform;
use shoal_proto::pb;
use std::{
    convert::Infallible,
    io::{IsTerminal as _, stderr},
    time::{Duration, Instant},
};
use tokio::time::sleep;

use crate::{failure::Failure, inert, out};

const REDRAW_EVERY: Duration = Duration::from_millis(200);
const NOTE_EVERY: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shown {
    Nothing,
    /// A line every few seconds.
    Notes,
    /// One line that changes, if there is a terminal. Otherwise notes.
    InPlace,
}

pub(crate) async fn pull(
    client: &Client,
    reference: &str,
    platform: Option<&Platform>,
    shown: Shown,
) -> Result<pb::Image, Failure> {
    let mut local = client.local();
    let platform = platform.map(ToString::to_string).unwrap_or_default();
    let pulled = local.pull_image(pb::PullImageRequest { reference: reference.to_owned(), platform });
    tokio::select! {
        pulled = pulled => Ok(pulled?.into_inner().image.unwrap_or_default()),
        never = show(client, reference, shown), if shown != Shown::Nothing => match never {},
    }
}

async fn show(client: &Client, reference: &str, shown: Shown) -> Infallible {
    let style = ProgressStyle::with_template("{wide_msg}").expect("the template is valid");
    // Dropping it clears the line.
    let bar = (shown == Shown::InPlace && stderr().is_terminal()).then(|| ProgressBar::new_spinner().with_style(style));
    let begun = Instant::now();
    loop {
        sleep(if bar.is_some() { REDRAW_EVERY } else { NOTE_EVERY }).await;
        let asked = client
            .local()
            .get_pull_progress(pb::PullImageRequest { reference: reference.to_owned(), ..Default::default() })
            .await;
        // An older daemon does not know the call.
        let progress = asked.map(tonic::Response::into_inner).unwrap_or_default();
        let text = line(reference, progress, begun.elapsed());
        match &bar {
            Some(bar) => bar.set_message(inert::text(&text)),
            None => out::note(text),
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
