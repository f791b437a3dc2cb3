//! A TCP connection to an echo server that stays open, and carries canaries both ways.

use anyhow::{Context as _, anyhow, ensure};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use shoal_tests::{canary, eventually};
use std::{
    fs::File,
    io::{self, Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    os::fd::AsFd as _,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// A connection that is silent for this long has failed.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(30);
const BETWEEN_ROUNDS: Duration = Duration::from_millis(50);
/// Each round fills a packet of the largest size.
const CANARIES_PER_ROUND: usize = 150;

#[derive(Default)]
struct Progress {
    rounds: AtomicU64,
    is_ending: AtomicBool,
}

pub(super) struct Held {
    path: &'static str,
    progress: Arc<Progress>,
    /// Returns the longest time of a round.
    thread: Option<JoinHandle<io::Result<Duration>>>,
}

impl Held {
    /// Connects from the network namespace that this file stands for.
    pub(super) fn open(path: &'static str, netns: &str, to: SocketAddr) -> anyhow::Result<Self> {
        let netns = File::open(netns).with_context(|| format!("open {netns}"))?;
        let connect = move || -> io::Result<TcpStream> {
            move_into_link_name_space(netns.as_fd(), Some(LinkNameSpaceType::Network))?;
            TcpStream::connect_timeout(&to, CONNECT_TIMEOUT)
        };
        let stream = thread::spawn(connect).join().expect("it does not panic");
        let stream = stream.with_context(|| format!("{path}: connect to {to}"))?;
        let progress = Arc::new(Progress::default());
        let shared = Arc::clone(&progress);
        let thread = thread::spawn(move || echo(stream, &canary(path).repeat(CANARIES_PER_ROUND), &shared));
        Ok(Self { path, progress, thread: Some(thread) })
    }

    /// Waits for a round that begins after this call.
    pub(super) fn goes_on(&mut self) -> anyhow::Result<()> {
        let rounds = || self.progress.rounds.load(Ordering::Relaxed);
        let (before, has_failed) = (rounds(), || self.thread.as_ref().is_none_or(JoinHandle::is_finished));
        eventually(&format!("{} carries data", self.path), SILENCE_TIMEOUT, || {
            ensure!(rounds() > before + 1 || has_failed(), "it is silent");
            Ok(())
        })?;
        if has_failed() { self.end().map(drop) } else { Ok(()) }
    }

    /// Returns the longest pause. Fails if the connection was reset.
    pub(super) fn end(&mut self) -> anyhow::Result<Duration> {
        self.progress.is_ending.store(true, Ordering::Relaxed);
        let thread = self.thread.take().ok_or_else(|| anyhow!("{} has ended before", self.path))?;
        let longest = thread.join().expect("it does not panic").with_context(|| format!("{} is lost", self.path))?;
        eprintln!("{}: the longest pause took {longest:.1?}", self.path);
        Ok(longest)
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.progress.is_ending.store(true, Ordering::Relaxed);
    }
}

fn echo(mut stream: TcpStream, text: &str, progress: &Progress) -> io::Result<Duration> {
    stream.set_read_timeout(Some(SILENCE_TIMEOUT))?;
    let (mut longest, mut answer) = (Duration::ZERO, vec![0; text.len()]);
    while !progress.is_ending.load(Ordering::Relaxed) {
        let begun = Instant::now();
        stream.write_all(text.as_bytes())?;
        stream.read_exact(&mut answer)?;
        longest = longest.max(begun.elapsed());
        progress.rounds.fetch_add(1, Ordering::Relaxed);
        thread::sleep(BETWEEN_ROUNDS);
    }
    Ok(longest)
}
