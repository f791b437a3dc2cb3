//! The turns in which orders use the disk. No order has a turn while it waits for a user's command or for a registry, so
//! no team can hold up another's orders that way.

use shoal_runtime::Runtime;
use std::time::Duration;
use tokio::{
    sync::{Mutex, MutexGuard},
    time::sleep,
};

/// How often the free space is measured while an order writes.
const MEASURE_EVERY: Duration = Duration::from_millis(100);

/// A host takes one snapshot at a time, and beside it fetches one.
#[derive(Debug, Default)]
pub(super) struct Turns {
    mirrors: Mutex<()>,
    fetches: Mutex<()>,
}

pub(super) type Turn<'a> = MutexGuard<'a, ()>;

impl Turns {
    /// The turn to write or read a mirror. A fetch takes it too if it needs the mirrors' space.
    pub(super) async fn of_mirrors(&self, say: impl Fn(String)) -> Turn<'_> {
        wait(&self.mirrors, "waiting while the host works on another snapshot", say).await
    }

    pub(super) async fn of_fetches(&self, say: impl Fn(String)) -> Turn<'_> {
        wait(&self.fetches, "waiting while the host fetches another snapshot", say).await
    }
}

async fn wait<'a>(turn: &'a Mutex<()>, why: &str, say: impl Fn(String)) -> Turn<'a> {
    say(why.to_owned());
    turn.lock().await
}

/// Ends the work once the disk of the volumes is down to its reserve, which is left to the tasks.
pub(super) async fn while_there_is_room<T>(
    runtime: &Runtime,
    work: impl Future<Output = Result<T, String>>,
) -> Result<T, String> {
    let exhausted = async {
        while !runtime.space_of_volumes().is_ok_and(|space| space.is_exhausted() || space.lacks_inodes()) {
            sleep(MEASURE_EVERY).await;
        }
    };
    tokio::select! {
        done = work => done,
        () = exhausted => Err("the disk is down to its reserve, which is left to the tasks".to_owned()),
    }
}
