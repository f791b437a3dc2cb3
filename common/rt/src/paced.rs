//! Follows a value that can change thousands of times a second.

use tokio::{
    sync::watch::{Receiver, Ref, error::RecvError},
    time::{Duration, Instant, sleep_until},
};

/// A receiver whose task is woken at most once per pause, with the newest value. After a quiet time, it is woken at once.
///
/// Waking a task costs more than most tasks do, and each write of the cluster changes the state.
#[derive(Debug)]
pub struct Paced<T> {
    values: Receiver<T>,
    pause: Duration,
    next: Instant,
}

impl<T> Paced<T> {
    pub fn new(values: Receiver<T>, pause: Duration) -> Self {
        Self { values, pause, next: Instant::now() }
    }

    /// Waits for a value that [`Self::borrow_and_update`] has not returned yet. Fails if the sender is gone.
    pub async fn changed(&mut self) -> Result<(), RecvError> {
        if self.next > Instant::now() {
            sleep_until(self.next).await;
        }
        self.values.changed().await?;
        self.next = Instant::now() + self.pause;
        Ok(())
    }

    pub fn borrow_and_update(&mut self) -> Ref<'_, T> {
        self.values.borrow_and_update()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::{sync::watch, time::sleep};

    #[tokio::test(start_paused = true)]
    async fn the_first_change_wakes_at_once_and_a_burst_once_per_pause() {
        let (sender, values) = watch::channel(0);
        let pause = Duration::from_millis(100);
        let mut values = Paced::new(values, pause);
        let begun = Instant::now();
        tokio::spawn(async move {
            for value in 1..=200 {
                sleep(Duration::from_millis(1)).await;
                sender.send_replace(value);
            }
        });
        let mut seen = Vec::new();
        while values.changed().await.is_ok() {
            let value = *values.borrow_and_update();
            seen.push((value, begun.elapsed().as_millis()));
        }
        assert_eq!(seen.first(), Some(&(1, 1)));
        assert_eq!(seen.last().map(|(value, _)| *value), Some(200));
        assert!((3..=4).contains(&seen.len()), "{seen:?}");
    }
}
