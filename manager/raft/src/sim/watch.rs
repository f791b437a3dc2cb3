//! Like `tokio::sync::watch`, as far as this crate and openraft use it, but it wakes waiting tasks in order. Tokio wakes them
//! in random order, so one seed would give different runs.

use openraft::async_runtime::{
    self as of_raft,
    watch::{RecvError, SendError},
};
use parking_lot::{RwLock, RwLockReadGuard};
use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};
use tokio::sync::Notify;

struct Shared<T> {
    value: RwLock<T>,
    version: AtomicU64,
    senders: AtomicU64,
    receivers: AtomicU64,
    changes: Notify,
}

impl<T> Shared<T> {
    fn read(&self) -> RwLockReadGuard<'_, T> {
        self.value.read()
    }

    fn receiver(self: &Arc<Self>, seen: u64) -> Receiver<T> {
        self.receivers.fetch_add(1, Relaxed);
        Receiver { shared: Arc::clone(self), seen }
    }
}

pub struct Sender<T>(Arc<Shared<T>>);

pub struct Receiver<T> {
    shared: Arc<Shared<T>>,
    seen: u64,
}

pub(crate) fn channel<T>(value: T) -> (Sender<T>, Receiver<T>) {
    let sender = Sender::new(value);
    let receiver = sender.subscribe();
    (sender, receiver)
}

impl<T> Sender<T> {
    pub(crate) fn new(value: T) -> Self {
        let (version, receivers, changes) = Default::default();
        Self(Arc::new(Shared { value: RwLock::new(value), version, senders: AtomicU64::new(1), receivers, changes }))
    }

    pub(crate) fn subscribe(&self) -> Receiver<T> {
        self.0.receiver(self.0.version.load(Relaxed))
    }

    pub(crate) fn send_if_modified(&self, modify: impl FnOnce(&mut T) -> bool) -> bool {
        let is_modified = modify(&mut self.0.value.write());
        if is_modified {
            self.0.version.fetch_add(1, Relaxed);
            self.0.changes.notify_waiters();
        }
        is_modified
    }

    pub(crate) fn send_modify(&self, modify: impl FnOnce(&mut T)) {
        self.send_if_modified(|shown| {
            modify(shown);
            true
        });
    }

    pub(crate) fn send_replace(&self, mut value: T) -> T {
        self.send_modify(|shown| std::mem::swap(shown, &mut value));
        value
    }

    pub(crate) fn borrow(&self) -> RwLockReadGuard<'_, T> {
        self.0.read()
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.0.receivers.load(Relaxed) == 0
    }

    /// Never resolves: everything in this crate that waits for it also ends when Raft ends.
    pub(crate) async fn closed(&self) {
        std::future::pending().await
    }
}

impl<T> Receiver<T> {
    pub fn borrow(&self) -> RwLockReadGuard<'_, T> {
        self.shared.read()
    }

    pub fn borrow_and_update(&mut self) -> RwLockReadGuard<'_, T> {
        self.seen = self.shared.version.load(Relaxed);
        self.shared.read()
    }

    pub async fn changed(&mut self) -> Result<(), RecvError> {
        while self.seen == self.shared.version.load(Relaxed) {
            if self.shared.senders.load(Relaxed) == 0 {
                return Err(RecvError(()));
            }
            // There is one thread, so nothing changes between the checks and this.
            self.shared.changes.notified().await;
        }
        self.seen = self.shared.version.load(Relaxed);
        Ok(())
    }

    pub async fn wait_for(&mut self, mut holds: impl FnMut(&T) -> bool + Send) -> Result<(), RecvError> {
        while !holds(&self.borrow_and_update()) {
            self.changed().await?;
        }
        Ok(())
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        self.0.senders.fetch_add(1, Relaxed);
        Self(Arc::clone(&self.0))
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        if self.0.senders.fetch_sub(1, Relaxed) == 1 {
            self.0.changes.notify_waiters();
        }
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        self.shared.receiver(self.seen)
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        self.shared.receivers.fetch_sub(1, Relaxed);
    }
}

impl<T> fmt::Debug for Sender<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sender").finish_non_exhaustive()
    }
}

impl<T> fmt::Debug for Receiver<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Receiver").finish_non_exhaustive()
    }
}

/// These channels, as openraft names them.
pub(crate) struct Watch;

impl of_raft::Watch for Watch {
    type Sender<T: Send + Sync> = Sender<T>;
    type Receiver<T: Send + Sync> = Receiver<T>;
    type Ref<'a, T: Send + 'a> = RwLockReadGuard<'a, T>;

    fn channel<T: Send + Sync>(value: T) -> (Sender<T>, Receiver<T>) {
        channel(value)
    }
}

impl<T: Send + Sync> of_raft::WatchSender<Watch, T> for Sender<T> {
    fn send(&self, value: T) -> Result<(), SendError<T>> {
        if self.is_closed() {
            return Err(SendError(value));
        }
        self.send_replace(value);
        Ok(())
    }

    fn send_if_modified<F: FnOnce(&mut T) -> bool>(&self, modify: F) -> bool {
        Sender::send_if_modified(self, modify)
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.borrow()
    }

    fn subscribe(&self) -> Receiver<T> {
        Sender::subscribe(self)
    }
}

impl<T: Send + Sync> of_raft::WatchReceiver<Watch, T> for Receiver<T> {
    async fn changed(&mut self) -> Result<(), RecvError> {
        Receiver::changed(self).await
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.borrow()
    }

    fn borrow_and_update(&mut self) -> RwLockReadGuard<'_, T> {
        Receiver::borrow_and_update(self)
    }
}
