//! The HTTP proxy of a host: serves the cluster's routes at ports 80 and 443, and passes each request to a task.
//!
//! It knows nothing of clusters or kernels. It is given listening sockets, a [`Config`] and certificates, and any of
//! them may be replaced at any time without closing a connection.
//!
//! - `connection` accepts clients. `activity` limits their time, and `limits` and `budget` their memory.
//! - `answer` takes one request through its steps. `head`, `table` and `visitor` only compute what it needs.
//! - `guard`, `passwords`, `compress` and `sticky` are the options of a route.
//! - `forward` carries a request to a task, over the connections of `task`. Its bodies are `upload` and `download`.
//! - [`spool`] keeps the answers for slow clients.
//! - [`access`], `exchange`, `meter` and `sample` record what has happened.
//! - [`check`] sends a task the request that proves it.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod access;
mod activity;
mod answer;
mod batch;
mod budget;
mod certificates;
pub mod check;
mod config;
mod connection;
mod download;
mod exchange;
mod files;
mod flow;
mod forward;
#[cfg(test)]
mod fuzz;
mod guard;
mod head;
mod limits;
mod meter;
mod own;
mod passwords;
mod refusal;
mod sample;
mod shared;
mod socket;
pub mod spool;
mod sticky;
mod table;
mod task;
mod tunnel;
mod upload;
mod upstream;
mod visitor;

use std::{
    collections::BTreeMap,
    io,
    net::TcpListener,
    sync::{Arc, atomic::Ordering},
    thread,
};
use tokio::runtime::{Builder, Handle};

use shoal_common::{assignment::RouteFile, file::Content, route::HostName};

pub use certificates::KeyPair;
pub use config::{Backend, Config, Share, Site};
pub use meter::{BUCKETS_SECONDS, Counts, RedirectLoop, RouteCounts};
pub use sample::{Sample, TaskAnswers};

use access::AccessLog;
use shared::Shared;
use spool::Spool;
use table::Table;

#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Of clients. The process needs a third as many file descriptors again.
    pub connections: usize,
    /// What the whole process may use, with its sockets.
    pub memory_bytes: u64,
}

/// Clones are handles of the same proxy.
#[derive(Debug, Clone)]
pub struct Proxy {
    shared: Arc<Shared>,
    workers: Arc<[Handle]>,
}

impl Proxy {
    /// Starts the threads that serve connections. Each has its own connections to tasks, so a request never changes its
    /// thread. They run until the process ends.
    pub fn start(threads: usize, limits: Limits, log: AccessLog, spool: Option<Spool>) -> io::Result<Self> {
        let worker = |_| {
            let runtime = Builder::new_current_thread().enable_all().build()?;
            let handle = runtime.handle().clone();
            thread::Builder::new()
                .name("proxy".to_owned())
                .spawn(move || runtime.block_on(std::future::pending::<()>()))?;
            Ok(handle)
        };
        let workers = (0..threads.max(1)).map(worker).collect::<io::Result<_>>()?;
        Ok(Self { shared: Arc::new(Shared::new(limits, log, spool)?), workers })
    }

    pub fn configure(&self, config: Config) {
        self.shared.table.send_modify(|table| *table = Arc::new(Table::after(table, config, self.workers.len())));
    }

    /// Replaces all certificates. One that cannot be used is left out, and logged.
    pub fn set_certificates(&self, all: &BTreeMap<HostName, KeyPair>) {
        self.shared.certificates.replace(all);
    }

    /// Replaces all password files and pages. A route refuses its visitors while its password file is missing.
    pub fn set_files(&self, all: &[(RouteFile, Content)]) {
        self.shared.files.replace(all);
    }

    /// Accepts connections until the future is dropped. Accepted ones go on after that.
    pub async fn serve(self, listener: TcpListener, is_tls: bool) -> io::Result<()> {
        connection::accept(&self.shared, &self.workers, listener, is_tls).await
    }

    /// Whether a task that has just stopped serving still has a request from here.
    pub fn is_draining(&self) -> bool {
        self.shared.table.borrow().is_draining()
    }

    /// Asks clients to connect again, because another process serves now. Requests and WebSockets go on.
    pub fn retire(&self) {
        self.shared.is_retiring.store(true, Ordering::Relaxed);
    }

    /// Counts the answers of each task of the service for the next few seconds, and returns the counts so far.
    pub fn sample(&self, service: &str) -> Vec<Sample> {
        self.shared.table.borrow().sample(service)
    }

    pub fn counts(&self) -> Counts {
        Counts {
            connections: self.shared.budget.connections(),
            budget_bytes: self.shared.budget.used_bytes(),
            has_lacked_memory: self.shared.budget.has_lacked_memory(),
            redirect_loops: self.shared.table.borrow().redirect_loops(),
            dropped_lines: self.shared.log.dropped(),
            routes: self.shared.table.borrow().counts(),
        }
    }
}
