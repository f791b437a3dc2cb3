//! One queue for each image that is being pulled, so that fifty tasks pull it only once.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use crate::locked::lock;

type Queue = Arc<tokio::sync::Mutex<()>>;

/// By the name of the image.
#[derive(Debug, Default)]
pub(super) struct Turns(Mutex<BTreeMap<String, Queue>>);

/// A place in the queue of one image. The last caller removes the queue, also if it is cancelled.
struct Place<'a> {
    of: &'a Turns,
    name: String,
    queue: Queue,
}

impl Turns {
    /// Runs `work` when no other work for this image runs.
    pub(super) async fn take<T>(&self, name: String, work: impl Future<Output = T>) -> T {
        let queue = Arc::clone(lock(&self.0).entry(name.clone()).or_default());
        let place = Place { of: self, name, queue };
        let _turn = place.queue.lock().await;
        work.await
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let mut all = lock(&self.of.0);
        // The map's own and this one. Others are only cloned from the map, which is locked here.
        if Arc::strong_count(&self.queue) <= 2 {
            all.remove(&self.name);
        }
    }
}
