//! Pulls ask for disk space. The store does not know which images its cluster needs, so somebody else frees it.

use shoal_rt::mutex::lock;
use std::sync::Mutex;
use tokio::sync::{mpsc, oneshot};

use super::Images;

/// Requests that wait for the collector. Further pulls wait to send theirs.
const REQUESTS: usize = 16;

/// Disk space for each byte that is downloaded: the byte itself, and the three that it usually unpacks to.
const BYTES_PER_PACKED: u64 = 4;

/// Dropping it lets the pull go on.
#[derive(Debug)]
pub struct SpaceRequest {
    /// What should be free beside the reserve.
    pub bytes: u64,
    _done: oneshot::Sender<()>,
}

#[derive(Debug, Default)]
pub(crate) struct SpaceRequests(Mutex<Option<mpsc::Sender<SpaceRequest>>>);

impl SpaceRequests {
    fn collector(&self) -> Option<mpsc::Sender<SpaceRequest>> {
        lock(&self.0).clone()
    }

    /// Tells the collector that the disk is fuller than it was.
    pub(crate) fn note_taken(&self) {
        if let Some(collector) = self.collector() {
            // If its queue is full, it looks at the disk soon anyway.
            let _ = collector.try_send(SpaceRequest { bytes: 0, _done: oneshot::channel().0 });
        }
    }
}

impl Images {
    /// From now on, pulls send their requests here.
    pub fn space_requests(&self) -> mpsc::Receiver<SpaceRequest> {
        let (collector, requests) = mpsc::channel(REQUESTS);
        *lock(&self.space_queue().0) = Some(collector);
        requests
    }

    /// Lets the collector free space for layers with this size in their registry, if there is too little. Look the
    /// image's other layers up first, so that they stay.
    pub(crate) async fn request_space(&self, packed_bytes: u64) {
        let bytes = packed_bytes.saturating_mul(BYTES_PER_PACKED);
        let fits = self.space().is_ok_and(|space| space.free_bytes >= space.reserve_bytes().saturating_add(bytes));
        let Some(collector) = self.space_queue().collector().filter(|_| !fits) else { return };
        let (_done, dropped) = oneshot::channel();
        // Whatever the collector achieves, the pull tries: the estimate may be too high.
        let _ = collector.send(SpaceRequest { bytes, _done }).await;
        let _ = dropped.await;
    }
}
