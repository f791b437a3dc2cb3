//! Runs work only once if several callers want it at the same time (single flight). All get its result, even a failure.
//!
//! The callers poll the work together. It continues while any of them waits, and is cancelled when the last one leaves.

use futures::{
    FutureExt as _,
    future::{BoxFuture, Shared, WeakShared},
};
use parking_lot::Mutex;
use std::{collections::BTreeMap, fmt, sync::Arc};

/// The running work, by name. `S` is the state that a piece of work shows while it runs, and `T` is its result.
pub(crate) struct Flights<S, T>(Mutex<BTreeMap<String, Flight<S, T>>>);

struct Flight<S, T> {
    state: Arc<S>,
    work: WeakShared<BoxFuture<'static, T>>,
}

impl<S, T: Clone> Flights<S, T> {
    /// Joins the work of this name. If there is none, `start` creates it from `state`.
    pub(crate) fn join<F: Future<Output = T> + Send + 'static>(
        &self,
        name: &str,
        state: S,
        start: impl FnOnce(Arc<S>) -> F,
    ) -> (Arc<S>, Shared<BoxFuture<'static, T>>) {
        let mut flights = self.0.lock();
        flights.retain(|_, flight| flight.running().is_some());
        if let Some(joined) = flights.get(name).and_then(Flight::running) {
            return joined;
        }
        let state = Arc::new(state);
        let work = start(Arc::clone(&state)).boxed().shared();
        let weak = work.downgrade().expect("work that was never polled has not ended");
        flights.insert(name.to_owned(), Flight { state: Arc::clone(&state), work: weak });
        (state, work)
    }

    pub(crate) fn state(&self, name: &str) -> Option<Arc<S>> {
        self.0.lock().get(name).and_then(Flight::running).map(|(state, _)| state)
    }
}

impl<S, T: Clone> Flight<S, T> {
    fn running(&self) -> Option<(Arc<S>, Shared<BoxFuture<'static, T>>)> {
        let work = self.work.upgrade().filter(|work| work.peek().is_none())?;
        Some((Arc::clone(&self.state), work))
    }
}

impl<S, T> Default for Flights<S, T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<S, T> fmt::Debug for Flights<S, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.lock().keys()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::channel::oneshot;

    #[test]
    fn work_goes_on_while_anybody_waits_and_ends_with_the_last() {
        let flights = Flights::<&str, Option<u8>>::default();
        let join = |caller| {
            let (finish, finished) = oneshot::channel();
            let (state, work) = flights.join("image", caller, |_| finished.map(Result::ok));
            (*state, work, finish)
        };
        let ((_, mut first, finish), (started_by, second, _), (_, _late, _)) = (join("a"), join("b"), join("c"));
        assert_eq!((started_by, (&mut first).now_or_never()), ("a", None));
        drop(first);
        finish.send(7).unwrap();
        assert_eq!(second.now_or_never(), Some(Some(7)));

        let (started_by, alone, finish) = join("d");
        assert_eq!((started_by, flights.state("image").as_deref()), ("d", Some(&"d")), "a result is not kept");
        drop(alone);
        assert!(finish.is_canceled() && flights.state("image").is_none());
    }
}
