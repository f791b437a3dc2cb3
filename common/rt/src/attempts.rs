//! A host's attempts to connect to its managers. A slow attempt goes on beside the next one: a busy manager would otherwise
//! do its part of each handshake for nothing, and become busier.

use shoal_common::NodeId;
use std::{collections::BTreeSet, time::Duration};
use tokio::{task::JoinSet, time::timeout};

#[derive(Debug)]
pub struct Attempts<T> {
    running: JoinSet<(NodeId, Result<T, String>)>,
    asked: BTreeSet<NodeId>,
}

impl<T> Default for Attempts<T> {
    fn default() -> Self {
        Self { running: JoinSet::new(), asked: BTreeSet::new() }
    }
}

impl<T: Send + 'static> Attempts<T> {
    /// Begins an attempt at this manager, unless one is under way. Returns the first connection to any manager, and ends all
    /// other attempts. Fails if this manager's attempt does, or if there is no connection after `patience`.
    pub async fn next(
        &mut self,
        manager: NodeId,
        patience: Duration,
        connect: impl Future<Output = Result<T, String>> + Send + 'static,
    ) -> Result<(NodeId, T), String> {
        // An attempt may have ended since the last call. Its failure is out of date by now.
        while let Some(Ok((node, ended))) = self.running.try_join_next() {
            if let Ok(connected) = self.end(node, ended) {
                return Ok(connected);
            }
        }
        if self.asked.insert(manager) {
            self.running.spawn(async move { (manager, connect.await) });
        }
        let first = async {
            while let Some(Ok((node, ended))) = self.running.join_next().await {
                let ended = self.end(node, ended);
                if ended.is_ok() || node == manager {
                    return ended;
                }
            }
            *self = Self::default();
            Err("an attempt to connect has ended without a result".to_owned())
        };
        timeout(patience, first).await.unwrap_or_else(|_| Err(format!("no answer within {} s", patience.as_secs())))
    }

    fn end(&mut self, node: NodeId, ended: Result<T, String>) -> Result<(NodeId, T), String> {
        self.asked.remove(&node);
        ended.inspect(|_| *self = Self::default()).map(|connection| (node, connection))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    };

    #[tokio::test(start_paused = true)]
    async fn a_slow_manager_is_asked_once_and_a_dead_one_again() {
        let (mut attempts, begun) = (Attempts::default(), Arc::new([0, 0, 0].map(AtomicU32::new)));
        for manager in (0..3).cycle() {
            let counts = Arc::clone(&begun);
            let connect = async move {
                counts[manager].fetch_add(1, Ordering::Relaxed);
                let seconds = [None, Some(20), Some(5)][manager].ok_or("refused")?;
                tokio::time::sleep(Duration::from_secs(seconds)).await;
                Ok(())
            };
            if let Ok((first, ())) = attempts.next(NodeId(manager as u64), Duration::from_secs(1), connect).await {
                assert_eq!(first, NodeId(2));
                break;
            }
        }
        let [dead, slow, slower] = [0, 2, 1].map(|manager| begun[manager].load(Ordering::Relaxed));
        assert!(dead > 1 && (slow, slower) == (1, 1));
    }
}
