//! Keeps calls that block off tokio's workers.

use tokio::task;

/// Runs `f` on a thread that may block. A panic there continues here.
pub(crate) async fn blocking<T: Send + 'static>(f: impl FnOnce() -> T + Send + 'static) -> T {
    // Boxed, so that the code of the task is compiled once for each type of result, and not for each caller.
    match task::spawn_blocking::<Box<dyn FnOnce() -> T + Send>, T>(Box::new(f)).await {
        Ok(result) => result,
        Err(error) => match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            // The runtime is shutting down, so nobody awaits this any more.
            Err(_) => std::future::pending().await,
        },
    }
}
