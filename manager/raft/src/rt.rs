//! Time, tasks and random numbers for this crate: tokio's, or those of a simulation (feature `sim`).
//!
//! In a simulation, tokio's own timers panic, and its `watch` wakes in random order. So this crate uses only what is
//! defined here.

use openraft::async_runtime::{AsyncRuntime, Select2, Select3};
use std::time::Duration;

#[cfg(not(feature = "sim"))]
mod kind {
    pub(crate) type Runtime = openraft_rt_tokio::TokioRuntime;
    pub(crate) use tokio::sync::watch;

    use std::{cell::Cell, io, thread};

    thread_local! {
        static MAY_BLOCK: Cell<bool> = const { Cell::new(false) };
    }

    /// Returns a random number from 0 to 1.
    pub(crate) fn chance() -> f64 {
        rand::random()
    }

    /// Runs a task on a thread of its own, which it may block.
    pub(crate) fn spawn_apart(name: &str, task: impl Future<Output = ()> + Send + 'static) -> io::Result<()> {
        // The thread has its own timers, so the task can outlive the runtime of its caller.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
        let run = move || {
            MAY_BLOCK.set(true);
            runtime.block_on(task);
        };
        thread::Builder::new().name(name.to_owned()).spawn(run).map(drop)
    }

    /// Whether the current thread may block, because [`spawn_apart`] has started it for a single task.
    pub(crate) fn may_block() -> bool {
        MAY_BLOCK.get()
    }

    /// Runs work that may take long on another thread, so that Raft's thread goes on with heartbeats and votes.
    pub(crate) async fn compute<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
        tokio::task::spawn_blocking(work).await.map_err(io::Error::other)
    }
}

#[cfg(feature = "sim")]
mod kind {
    pub(crate) type Runtime = crate::sim::runtime::Runtime;
    pub(crate) use crate::sim::{dice::chance, watch};

    pub(crate) fn spawn_apart(_name: &str, task: impl Future<Output = ()> + Send + 'static) -> std::io::Result<()> {
        super::spawn(task);
        Ok(())
    }

    pub(crate) fn may_block() -> bool {
        false
    }

    pub(crate) async fn compute<T>(work: impl FnOnce() -> T) -> std::io::Result<T> {
        Ok(work())
    }
}

pub(crate) use kind::{Runtime, chance, compute, may_block, spawn_apart, watch};

pub(crate) type Instant = <Runtime as AsyncRuntime>::Instant;
type Elapsed = <Runtime as AsyncRuntime>::TimeoutError;

/// Starts a task that nobody awaits. It has to end by itself when its channels close.
pub(crate) fn spawn<F>(future: F)
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    drop(Runtime::spawn(future));
}

pub(crate) async fn sleep(duration: Duration) {
    Runtime::sleep(duration).await;
}

pub(crate) async fn sleep_until(deadline: Instant) {
    Runtime::sleep_until(deadline).await;
}

pub(crate) async fn timeout<F: Future + Send>(limit: Duration, future: F) -> Result<F::Output, Elapsed> {
    Runtime::timeout(limit, future).await
}

pub(crate) async fn timeout_at<F: Future + Send>(deadline: Instant, future: F) -> Result<F::Output, Elapsed> {
    Runtime::timeout_at(deadline, future).await
}

/// Returns the result of the future that finishes first. If both are ready, `a` wins.
pub(crate) async fn select2<A: Future + Send, B: Future + Send>(a: A, b: B) -> Select2<A::Output, B::Output> {
    Runtime::select2(a, b).await
}

/// Like [`select2`].
pub(crate) async fn select3<A, B, C>(a: A, b: B, c: C) -> Select3<A::Output, B::Output, C::Output>
where
    A: Future + Send,
    B: Future + Send,
    C: Future + Send,
{
    Runtime::select3(a, b, c).await
}
