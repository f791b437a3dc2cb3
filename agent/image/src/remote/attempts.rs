//! Chooses the server for each attempt of one request, among the mirrors and the registry.

use std::sync::atomic::{AtomicBool, Ordering};
use tokio::time::{Instant, sleep};

use super::{
    endpoint::Endpoint,
    failure::{Failure, Kind},
    retry,
};

pub(super) struct Server {
    endpoint: Endpoint,
    /// Whether the server could not be reached. Later requests ask it last, so that they do not all wait for its timeout.
    is_unreachable: AtomicBool,
}

/// The attempts at one request: which server is next, and when to give up.
pub(super) struct Attempts<'a> {
    /// The servers in the order in which they are asked, each with its last failure.
    servers: Vec<(&'a Server, Option<Failure>)>,
    registry: &'a Server,
    at: usize,
    /// How many rounds through all servers have failed in a row, and when the first failure was.
    rounds: u32,
    failing_since: Option<Instant>,
    repeats: bool,
}

impl Server {
    pub(super) fn new(endpoint: Endpoint) -> Self {
        Self { endpoint, is_unreachable: AtomicBool::new(false) }
    }
}

impl<'a> Attempts<'a> {
    /// The last of `servers` is the registry. Servers that are unreachable or have asked for a pause are tried last.
    pub(super) fn new(servers: &'a [Server]) -> Self {
        let registry = servers.last().expect("the registry is among the servers");
        let (away, near): (Vec<_>, Vec<_>) =
            servers.iter().partition(|s| s.is_unreachable.load(Ordering::Relaxed) || s.endpoint.is_backing_off());
        let servers = near.into_iter().chain(away).map(|server| (server, None)).collect();
        Self { servers, registry, at: 0, rounds: 0, failing_since: None, repeats: true }
    }

    /// Asks each server only once.
    pub(super) fn once(self) -> Self {
        Self { repeats: false, ..self }
    }

    pub(super) fn endpoint(&self) -> &'a Endpoint {
        &self.servers[self.at].0.endpoint
    }

    /// Resets the count of failures, so that a download that advances is never given up.
    pub(super) fn progressed(&mut self) {
        (self.rounds, self.failing_since) = (0, None);
    }

    /// Turns to the next server, after a pause if all have failed. Fails if none is left.
    pub(super) async fn failed(&mut self, failure: Failure) -> Result<(), Failure> {
        let (server, last) = &mut self.servers[self.at];
        tracing::info!(server = server.endpoint.name(), %failure, "a request to a registry failed");
        server.is_unreachable.store(failure.kind == Kind::Unreachable, Ordering::Relaxed);
        *last = Some(failure);
        let elapsed = self.failing_since.get_or_insert_with(Instant::now).elapsed();
        let next = |from: usize, rounds: u32| {
            (from..self.servers.len()).find(|at| {
                let (server, last) = &self.servers[*at];
                let is_worth = |kind| retry::is_worth_repeating(kind, server.endpoint.has_answered(), rounds, elapsed);
                last.as_ref().is_none_or(|last| self.repeats && is_worth(last.kind))
            })
        };
        if let Some(at) = next(self.at + 1, self.rounds) {
            self.at = at;
            return Ok(());
        }
        self.at = next(0, self.rounds + 1).ok_or_else(|| self.verdict())?;
        self.rounds += 1;
        sleep(retry::pause(self.rounds, rand::random())).await;
        Ok(())
    }

    /// The registry's failure, with those of its mirrors.
    fn verdict(&self) -> Failure {
        let failures = self.servers.iter().filter_map(|(server, last)| Some((*server, last.as_ref()?)));
        let (own, mirrors): (Vec<_>, Vec<_>) = failures.partition(|(server, _)| std::ptr::eq(*server, self.registry));
        let (_, own) = own.first().expect("every server was asked");
        mirrors.iter().fold((*own).clone(), |all, (_, mirror)| all.after_mirror(mirror))
    }
}
