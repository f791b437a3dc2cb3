//! Pulls the images that an update is about to need on this host, and reports when they are here.

use shoal_common::{WorkloadId, assignment::Assignment, chain, pull::PullStatus};
use shoal_image::Error;
use shoal_image::Images;
use shoal_proto::convert::{PullReport, Report};
use shoal_rt::tasks::caught;
use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::{Semaphore, watch},
    task::{AbortHandle, JoinSet},
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::session::report::Reports;

/// The most pulls at once. More would only share the same disk and network.
const AT_ONCE: usize = 4;
/// The pauses before the retries of a pull that failed with a transient error. Each pull also retries its own requests.
const PAUSES: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(8)];
/// The shortest and the longest time between two reports of progress. Each report costs an entry of the Raft log.
const PROGRESS_EVERY: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(20));

/// Runs until `shutdown`. A pull that is no longer assigned is abandoned.
pub(crate) async fn run(
    images: Images,
    mut assignment: watch::Receiver<Arc<Assignment>>,
    reports: Reports,
    shutdown: CancellationToken,
) {
    let turns = Arc::new(Semaphore::new(AT_ONCE));
    let (mut work, mut begun) = (JoinSet::new(), BTreeMap::<WorkloadId, AbortHandle>::new());
    loop {
        let assigned = assignment.borrow_and_update().pulls.clone();
        begun.extract_if(.., |id, _| !assigned.contains_key(id)).for_each(|(_, pull)| pull.abort());
        while work.try_join_next().is_some() {}
        for (id, pull) in assigned {
            let (images, reports, turns) = (images.clone(), reports.clone(), turns.clone());
            begun.entry(id).or_insert_with(|| {
                work.spawn(async move {
                    let _turn = turns.acquire().await;
                    let say = |status| reports.record(Report::Pull(PullReport { pull: id, status }));
                    say(
                        match caught(all(&images, &pull.images, |progress| say(PullStatus::UnderWay(progress)))).await {
                            Ok(Ok(())) => PullStatus::Done,
                            Ok(Err(error)) => PullStatus::Failed(chain(&error)),
                            Err(panic) => PullStatus::Failed(format!("a defect of shoal: {panic}")),
                        },
                    );
                })
            });
        }
        if !matches!(shutdown.run_until_cancelled(assignment.changed()).await, Some(Ok(()))) {
            return;
        }
    }
}

async fn all(images: &Images, wanted: &BTreeSet<String>, say: impl Fn(String)) -> Result<(), Error> {
    for image in wanted {
        let mut pauses = PAUSES.into_iter();
        while let Err(error) = ensure(images, image, &say).await {
            let Some(pause) = pauses.next().filter(|_| error.is_transient()) else { return Err(error) };
            say(format!("about to pull again: {}", chain(&error)));
            sleep(pause).await;
        }
    }
    Ok(())
}

/// Pulls the image unless it is here. Reports the progress at growing intervals.
pub(crate) async fn ensure(images: &Images, image: &str, say: impl Fn(String)) -> Result<(), Error> {
    let (begun, mut pull) = (Instant::now(), pin!(images.ensure(image)));
    let name = image.split_once('@').map_or(image, |(name, _)| name);
    loop {
        let pause = (begun.elapsed() / 4).clamp(PROGRESS_EVERY.0, PROGRESS_EVERY.1);
        if let Ok(pulled) = timeout(pause, &mut pull).await {
            return pulled.map(drop);
        }
        let megabytes = |bytes: u64| bytes as f64 / 1e6;
        say(match images.progress(image).filter(|progress| progress.total_bytes > 0) {
            Some(p) => format!("pulling {name}: {:.1} of {:.1} MB", megabytes(p.done_bytes), megabytes(p.total_bytes)),
            None => format!("pulling {name}: waiting for its registry"),
        });
    }
}
