//! Separate tokio runtimes with their own threads. A runtime runs its tasks in the order in which they became ready. On
//! a shared runtime, an election or a user's command would wait behind the work for thousands of hosts.

use futures::FutureExt as _;
use std::{future::pending, panic::resume_unwind};
use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;

/// The runtimes of a daemon beside its main one.
#[derive(Debug, Clone)]
pub struct Threads {
    pub raft: Handle,
    /// The runtime for the calls of other hosts, and their streams of assignments.
    pub hosts: Handle,
    pub heartbeats: Handle,
}

/// Runs `work`, and everything that it spawns, on these threads. It ends if the returned future is dropped.
pub fn on<W>(threads: &Handle, work: W) -> impl Future<Output = W::Output> + Send + use<W>
where
    W: Future<Output: Send + 'static> + Send + 'static,
{
    let task = AbortOnDropHandle::new(threads.spawn(work.boxed()));
    async move {
        match task.await {
            Ok(output) => output,
            Err(error) => match error.try_into_panic() {
                Ok(panic) => resume_unwind(panic),
                // The runtime is shutting down.
                Err(_) => pending().await,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tasks::caught;
    use std::thread::current;
    use tokio::runtime::{Builder, Runtime};

    #[test]
    fn work_runs_on_its_own_threads_and_its_panic_is_not_lost() {
        let (apart, usual) =
            (Builder::new_multi_thread().thread_name("apart").build().unwrap(), Runtime::new().unwrap());
        usual.block_on(async {
            let name = on(apart.handle(), async { tokio::spawn(async { current().name().map(str::to_owned) }).await });
            let name = name.await.unwrap();
            assert_eq!(name.as_deref(), Some("apart"));
            let panicked = caught(on(apart.handle(), async move { assert_eq!(name, None, "a defect") })).await;
            assert!(panicked.unwrap_err().to_string().contains("a defect"));
        });
    }
}
