//! Gets the images of tasks and of preparations. Only a pull takes a turn, and all who need one image share it.

use parking_lot::Mutex;
use shoal_common::assignment::TaskAssignment;
use shoal_image::{Error, Images};
use shoal_runtime::Reference;
use std::{
    collections::BTreeMap,
    pin::pin,
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::{
    sync::{OnceCell, OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout},
};

/// The most pulls at once. More would only share the same disk and network.
const AT_ONCE: usize = 4;
/// The shortest and the longest time between two reports of progress. Each report costs an entry of the Raft log.
const PROGRESS_EVERY: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(20));

/// The turn of one image. It ends when nobody needs the image any more.
type Turn = OnceCell<OwnedSemaphorePermit>;

/// Clones share the turns.
#[derive(Debug, Clone)]
pub(crate) struct Pulls {
    images: Images,
    free: Arc<Semaphore>,
    /// By the canonical name of the image.
    turns: Arc<Mutex<BTreeMap<String, Weak<Turn>>>>,
}

impl Pulls {
    pub(crate) fn new(images: Images) -> Self {
        Self { images, free: Arc::new(Semaphore::new(AT_ONCE)), turns: Arc::default() }
    }

    /// Pulls the image unless it is here. Reports the progress at growing intervals.
    pub(crate) async fn ensure(&self, image: &str, say: impl Fn(String)) -> Result<(), Error> {
        self.ensure_for(None, image, say).await
    }

    /// Like [`Self::ensure`], and obeys the pull policy of the task that needs the image.
    pub(crate) async fn ensure_for(
        &self,
        task: Option<&TaskAssignment>,
        image: &str,
        say: impl Fn(String),
    ) -> Result<(), Error> {
        let (turn, name) = (self.turn(image), image.split_once('@').map_or(image, |(name, _)| name));
        let mut waiting = pin!(turn.get_or_init(|| async {
            Arc::clone(&self.free).acquire_owned().await.expect("the semaphore is never closed")
        }));
        // A user may load the image in the meantime.
        while self.images.resolve(image)?.is_none() && timeout(PROGRESS_EVERY.0, &mut waiting).await.is_err() {
            say(format!("waiting to fetch the image {name}: {AT_ONCE} others are being fetched"));
        }
        let pull = async {
            match task.is_some_and(|task| task.never_pulls && task.container.image == image) {
                true => self.images.ensure_without_registry(image).await,
                false => self.images.ensure(image).await,
            }
        };
        let (begun, mut pull) = (Instant::now(), pin!(pull));
        loop {
            let pause = (begun.elapsed() / 4).clamp(PROGRESS_EVERY.0, PROGRESS_EVERY.1);
            if let Ok(pulled) = timeout(pause, &mut pull).await {
                return pulled.map(drop);
            }
            let megabytes = |bytes: u64| bytes as f64 / 1e6;
            say(match self.images.progress(image).filter(|progress| progress.total_bytes > 0) {
                Some(p) => {
                    format!("pulling {name}: {:.1} of {:.1} MB", megabytes(p.done_bytes), megabytes(p.total_bytes))
                }
                None => format!("pulling {name}: waiting for its registry"),
            });
        }
    }

    fn turn(&self, image: &str) -> Arc<Turn> {
        let name = image.parse::<Reference>().map_or_else(|_| image.to_owned(), |name| name.canonical());
        let mut turns = self.turns.lock();
        turns.retain(|_, turn| turn.strong_count() > 0);
        let turn = turns.get(&name).and_then(Weak::upgrade).unwrap_or_default();
        turns.insert(name, Arc::downgrade(&turn));
        turn
    }
}
