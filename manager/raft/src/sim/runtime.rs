//! The runtime that openraft gets in a simulation. It has one thread, and polls tasks in the order in which they were woken.

use futures::{
    FutureExt as _,
    channel::oneshot::{self, Canceled},
    executor::{LocalPool, LocalSpawner},
    task::LocalSpawnExt as _,
};
use openraft::async_runtime::{AsyncRuntime, Instant as _};
use openraft_rt_tokio::{TokioMpsc, TokioMutex, TokioOneshot};
use rand::{SeedableRng as _, rngs::SmallRng};
use std::{
    cell::RefCell,
    future::poll_fn,
    io,
    panic::AssertUnwindSafe,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
    time::Duration,
};

use super::{
    clock::{self, Elapsed, Instant, Sleep, Timeout},
    dice::Dice,
    watch::Watch,
};

thread_local! {
    /// The way to start a task, and the source of openraft's random numbers.
    static CURRENT: RefCell<Option<(LocalSpawner, Dice)>> = const { RefCell::new(None) };
}

fn with<T>(work: impl FnOnce(&mut (LocalSpawner, Dice)) -> T) -> T {
    CURRENT.with_borrow_mut(|current| current.as_mut().map(work)).expect("a simulation runs on this thread")
}

/// A thread has at most one at a time.
#[derive(Debug)]
pub(crate) struct Runtime(LocalPool);

impl Runtime {
    pub(super) fn with_seed(seed: u64) -> Self {
        let tasks = LocalPool::new();
        CURRENT.set(Some((tasks.spawner(), Dice::new(seed))));
        clock::start();
        Self(tasks)
    }
}

impl Drop for Runtime {
    fn drop(&mut self) {
        // A task may read the clock while it is dropped.
        drop(std::mem::take(&mut self.0));
        clock::stop();
        CURRENT.set(None);
    }
}

struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl AsyncRuntime for Runtime {
    type JoinError = Canceled;
    type JoinHandle<T: Send + 'static> = oneshot::Receiver<T>;
    type Sleep = Sleep;
    type Instant = Instant;
    type TimeoutError = Elapsed;
    type Timeout<R, F: Future<Output = R> + Send> = Timeout<F>;
    type ThreadLocalRng = SmallRng;
    // These three of tokio's need no runtime, and wake their tasks in order.
    type Mpsc = TokioMpsc;
    type Oneshot = TokioOneshot;
    type Mutex<T: Send + 'static> = TokioMutex<T>;
    type Watch = Watch;

    fn spawn<F>(future: F) -> oneshot::Receiver<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        let ((done, result), mut future) = (oneshot::channel(), Box::pin(future));
        let counted = poll_fn(move |cx| {
            clock::count_poll();
            future.as_mut().poll(cx)
        });
        let task = AssertUnwindSafe(counted).catch_unwind().map(|ended| drop(ended.map(|output| done.send(output))));
        // This fails only while the runtime is dropped.
        let _ = with(|(spawner, _)| spawner.clone()).spawn_local(task);
        result
    }

    fn spawn_blocking<F, T>(work: F) -> impl Future<Output = io::Result<T>> + Send
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        std::future::ready(Ok(work()))
    }

    fn sleep(time: Duration) -> Sleep {
        Sleep::until(Instant::now() + time)
    }

    fn sleep_until(deadline: Instant) -> Sleep {
        Sleep::until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + Send>(time: Duration, future: F) -> Timeout<F> {
        Self::timeout_at(Instant::now() + time, future)
    }

    fn timeout_at<R, F: Future<Output = R> + Send>(deadline: Instant, future: F) -> Timeout<F> {
        Timeout { work: Box::pin(future), limit: Sleep::until(deadline) }
    }

    /// No task is cancelled while another runs.
    fn is_panic(_: &Canceled) -> bool {
        true
    }

    fn thread_rng() -> SmallRng {
        SmallRng::seed_from_u64(with(|(_, dice)| dice.next()))
    }

    fn new(_threads: usize) -> Self {
        Self::with_seed(0)
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        let (mut future, woken) = (pin!(future), Arc::new(Woken(AtomicBool::new(true))));
        let waker = Waker::from(Arc::clone(&woken));
        loop {
            if !woken.0.swap(false, Ordering::Relaxed) {
                assert!(clock::advance(), "all tasks wait, and no timer is left");
            } else if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
                return output;
            }
            clock::count_poll();
            self.0.run_until_stalled();
        }
    }
}
