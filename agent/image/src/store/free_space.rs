//! Lets pulls ask for disk space. The store does not know which images the cluster needs, so the agent's garbage
//! collector frees the space.

use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use super::Images;

/// The limit of requests that wait for the collector. Further pulls wait until they can send theirs.
const REQUESTS: usize = 16;

/// The disk space that each downloaded byte needs: the byte itself, and the three that it usually unpacks to.
const BYTES_PER_PACKED: u64 = 4;

/// A pull's request for disk space. The pull continues when this is dropped.
#[derive(Debug)]
pub struct SpaceRequest {
    /// The space that should be free in addition to the reserve.
    pub bytes: u64,
    _done: oneshot::Sender<()>,
}

#[derive(Debug, Default)]
pub(crate) struct SpaceRequests(Mutex<Option<mpsc::Sender<SpaceRequest>>>);

impl SpaceRequests {
    fn collector(&self) -> Option<mpsc::Sender<SpaceRequest>> {
        self.0.lock().clone()
    }

    /// Tells the collector that the disk is fuller than it was.
    pub(crate) fn note_taken(&self) {
        if let Some(collector) = self.collector() {
            // If the collector's queue is full, it will check the disk soon anyway.
            let _ = collector.try_send(SpaceRequest { bytes: 0, _done: oneshot::channel().0 });
        }
    }
}

impl Images {
    /// From now on, pulls send their requests here.
    pub fn space_requests(&self) -> mpsc::Receiver<SpaceRequest> {
        let (collector, requests) = mpsc::channel(REQUESTS);
        *self.space_queue().0.lock() = Some(collector);
        requests
    }

    /// If space is short, asks the collector to free enough for layers of this compressed size. The caller must look up
    /// the image's other layers first, so that they are pinned.
    pub(crate) async fn request_space(&self, packed_bytes: u64) {
        let bytes = packed_bytes.saturating_mul(BYTES_PER_PACKED);
        let fits = self.space().is_ok_and(|space| space.free_bytes >= space.reserve_bytes().saturating_add(bytes));
        let Some(collector) = self.space_queue().collector().filter(|_| !fits) else { return };
        let (_done, dropped) = oneshot::channel();
        // The pull continues even if the collector frees too little, because the estimate may be too high.
        let _ = collector.send(SpaceRequest { bytes, _done }).await;
        let _ = dropped.await;
    }
}
