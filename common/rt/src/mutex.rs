//! Locks a mutex even if an earlier holder panicked.
//!
//! This suits data in which every change replaces whole values, so that a panic leaves either the old or the new state.
//! If later callers panicked too, one bug would fail all their calls.

use std::sync::{Mutex, MutexGuard, PoisonError};

pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_stays_usable_after_a_panic() {
        let shared = std::sync::Arc::new(Mutex::new(1));
        let theirs = std::sync::Arc::clone(&shared);
        let ended = std::thread::spawn(move || {
            let _held = lock(&theirs);
            panic!("a fault while the lock is held");
        });
        assert!(ended.join().is_err() && shared.is_poisoned());
        *lock(&shared) += 1;
        assert_eq!(*lock(&shared), 2);
    }
}
