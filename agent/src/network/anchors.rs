//! Keeps the host's [`Anchor`] tables in the kernel. The resolver's process holds them, because it outlives the daemon.
//!
//! This loop runs beside the reconciler, so a resolver that does not answer delays no pass.

use shoal_common::chain;
use shoal_plan::nft::Anchor;
use std::{collections::BTreeSet, time::Duration};
use tokio::sync::watch;

use crate::resolver::Client;

/// The pause after a failure. A kernel without owned tables fails every time.
const RETRY: Duration = Duration::from_secs(2);

/// `wanted` is `None` until the reconciler has an assignment, so the anchors of an earlier daemon stay until then. Returns
/// only when its sender is gone.
pub(super) async fn keep(resolver: Client, mut wanted: watch::Receiver<Option<BTreeSet<Anchor>>>) {
    let (mut ended, mut last_failure) = (resolver.ended(), None);
    loop {
        let Ok(Some(these)) = wanted.wait_for(Option::is_some).await.map(|these| these.clone()) else { return };
        ended.mark_unchanged();
        let mut failure = None;
        for anchor in Anchor::ALL {
            let done =
                if these.contains(&anchor) { resolver.hold(anchor).await } else { resolver.release(anchor).await };
            failure = failure.or(done.err().map(|error| chain(&error)));
        }
        if let Some(why) = failure.as_ref().filter(|_| failure != last_failure) {
            tracing::info!(%why, "a reload of the firewall may reset the connections of containers");
        }
        last_failure = failure;
        tokio::select! {
            changed = wanted.changed() => if changed.is_err() { return },
            Ok(()) = ended.changed() => {}
            () = shoal_rt::clock::tick(RETRY), if last_failure.is_some() => {}
        }
    }
}
