//! The messages to a page.

use serde::Serialize;
use tokio::sync::mpsc;

pub(super) struct Browser(pub(super) mpsc::Sender<String>);

impl Browser {
    /// Sends a JSON array of the kind and the data. It waits while the page reads nothing.
    pub(super) async fn send(&self, kind: &str, data: &(impl Serialize + Sync)) {
        // An error is ignored: the receiver is gone, and this future is dropped together with it.
        let _ = self.0.send(serde_json::to_string(&(kind, data)).unwrap_or_default()).await;
    }
}
