//! Lets a command clean up when its user or a pipeline ends it. Commands listen for signals only through this module.
//!
//! tokio never removes its handler of a signal. So a command would ignore Ctrl-C and SIGTERM in every step after the first
//! that has listened for them. Here a signal has its default action again while nothing listens.

use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, btree_map::Entry},
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::failure::{Exit, Failure};

/// By the number of the signal.
static HANDLERS: Mutex<BTreeMap<i32, Handler>> = Mutex::new(BTreeMap::new());

struct Handler {
    listeners: usize,
    has_default_action: Arc<AtomicBool>,
}

/// While it exists, its signal does not end the process. If it has received the signal, no later one does either: the
/// command is cleaning up, and programs such as `timeout` send their signal twice.
#[derive(Debug)]
pub(crate) struct Listener {
    signal: Signal,
    number: i32,
    has_received: bool,
}

impl Listener {
    pub(crate) fn of(kind: SignalKind) -> io::Result<Self> {
        let (signal, number) = (signal(kind)?, kind.as_raw_value());
        let mut handlers = HANDLERS.lock();
        let handler = match handlers.entry(number) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let has_default_action = Arc::new(AtomicBool::new(false));
                signal_hook::flag::register_conditional_default(number, has_default_action.clone())?;
                new.insert(Handler { listeners: 0, has_default_action })
            }
        };
        handler.listeners += 1;
        handler.has_default_action.store(false, Ordering::SeqCst);
        Ok(Self { signal, number, has_received: false })
    }

    pub(crate) async fn recv(&mut self) {
        self.signal.recv().await;
        self.has_received = true;
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        if let Some(handler) = HANDLERS.lock().get_mut(&self.number).filter(|_| !self.has_received) {
            handler.listeners -= 1;
            handler.has_default_action.store(handler.listeners == 0, Ordering::SeqCst);
        }
    }
}

/// While it exists, SIGINT and SIGTERM do not end the process.
#[derive(Debug)]
pub(crate) struct Hold {
    interrupt: Listener,
    terminate: Listener,
}

impl Hold {
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self {
            interrupt: Listener::of(SignalKind::interrupt())?,
            terminate: Listener::of(SignalKind::terminate())?,
        })
    }

    /// Cancels `work` at SIGINT or SIGTERM, also at one that has been held back until now.
    pub(crate) async fn unless_interrupted<T>(
        &mut self,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        tokio::select! {
            done = work => return done,
            () = self.interrupt.recv() => {}
            () = self.terminate.recv() => {}
        }
        Err(Failure::new(Exit::General, "interrupted"))
    }
}

pub(crate) async fn ctrl_c() -> io::Result<()> {
    Listener::of(SignalKind::interrupt())?.recv().await;
    Ok(())
}

/// Cancels `work` at SIGINT or SIGTERM.
pub(crate) async fn unless_interrupted<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    Hold::new()?.unless_interrupted(work).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::sys::signal::{Signal::SIGTERM, raise};
    use std::{env, os::unix::process::ExitStatusExt as _, process::Command};

    /// The steps of a command that gets SIGTERM.
    async fn command(case: &str) {
        let signalled = || {
            unless_interrupted(async {
                raise(SIGTERM).unwrap();
                std::future::pending::<Result<(), _>>().await
            })
        };
        unless_interrupted(async { Ok(()) }).await.unwrap();
        match case {
            "after a step" => raise(SIGTERM).unwrap(),
            "in a later step" => drop(signalled().await.unwrap_err()),
            "beside a step that has ended" => {
                let mut other = Listener::of(SignalKind::terminate()).unwrap();
                unless_interrupted(async { Ok(()) }).await.unwrap();
                raise(SIGTERM).unwrap();
                other.recv().await;
            }
            "held back" => {
                let mut hold = Hold::new().unwrap();
                raise(SIGTERM).unwrap();
                tokio::task::yield_now().await;
                hold.unless_interrupted(std::future::pending::<Result<(), _>>()).await.unwrap_err();
            }
            "twice" => {
                signalled().await.unwrap_err();
                raise(SIGTERM).unwrap();
            }
            other => panic!("there is no case {other}"),
        }
    }

    /// Each case needs a process of its own, so the test starts itself again.
    #[tokio::test]
    async fn a_signal_ends_the_process_only_if_nothing_listens_or_cleans_up() {
        if let Ok(case) = env::var("SHOAL_TEST_SIGNAL") {
            return command(&case).await;
        }
        let (killed, ended) = ((Some(SIGTERM as i32), None), (None, Some(0)));
        for (case, expected) in [
            ("after a step", killed),
            ("in a later step", ended),
            ("beside a step that has ended", ended),
            ("held back", ended),
            ("twice", ended),
        ] {
            let mut test = Command::new(env::current_exe().unwrap());
            let status = test.arg("interrupt::tests::").env("SHOAL_TEST_SIGNAL", case).output().unwrap().status;
            assert_eq!((status.signal(), status.code()), expected, "{case}");
        }
    }
}
