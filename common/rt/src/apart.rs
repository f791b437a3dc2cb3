//! Runtimes with threads of their own. A runtime runs its tasks in the order in which they became ready. So on a common
//! one, each step of a vote or of a user's command would wait for the work for thousands of hosts.

use std::{future::pending, io, panic::resume_unwind, thread::available_parallelism};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio_util::task::AbortOnDropHandle;

/// The runtimes of a daemon beside its main one.
#[derive(Debug, Clone)]
pub struct Threads {
    pub raft: Handle,
    /// For the calls of other hosts, and their streams of assignments.
    pub hosts: Handle,
}

/// `name`: what the kernel calls the threads.
pub fn runtime(name: &str) -> io::Result<Runtime> {
    // Two, so that a long step on one of them delays nothing on the other. With one, a single client writes faster, but
    // its writes take three times as long while thousands of tasks start.
    let threads = available_parallelism().map_or(2, usize::from).clamp(2, 4);
    Builder::new_multi_thread().thread_name(name).worker_threads(threads).enable_all().build()
}

/// Runs `work`, and everything that it spawns, on these threads. It ends if the returned future is dropped.
pub fn on<W>(threads: &Handle, work: W) -> impl Future<Output = W::Output> + Send + use<W>
where
    W: Future<Output: Send + 'static> + Send + 'static,
{
    let task = AbortOnDropHandle::new(threads.spawn(work));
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

    #[test]
    fn work_runs_on_its_own_threads_and_its_panic_is_not_lost() {
        let (apart, usual) = (runtime("apart").unwrap(), Runtime::new().unwrap());
        usual.block_on(async {
            let name = on(apart.handle(), async { tokio::spawn(async { current().name().map(str::to_owned) }).await });
            let name = name.await.unwrap();
            assert_eq!(name.as_deref(), Some("apart"));
            let panicked = caught(on(apart.handle(), async move { assert_eq!(name, None, "a defect") })).await;
            assert!(panicked.unwrap_err().to_string().contains("a defect"));
        });
    }
}
