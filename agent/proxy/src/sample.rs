//! Counts the answers of each task while an update compares two versions of a service.
//!
//! Meanwhile requests go to tasks by chance alone. With the usual choice of the less busy task, a visitor could keep the
//! old tasks busy, and so lead failing requests to the new ones.

use serde::{Deserialize, Serialize};
use std::{
    net::SocketAddr,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

/// The requests of one route and service that all had the same tasks to go to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sample {
    pub id: u64,
    pub tasks: Vec<TaskAnswers>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskAnswers {
    pub addr: SocketAddr,
    pub requests: u64,
    pub failures: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Tally {
    passed: AtomicU64,
    failed: AtomicU64,
}

impl Tally {
    pub(crate) fn count(&self, has_failed: bool) {
        if has_failed { &self.failed } else { &self.passed }.fetch_add(1, Relaxed);
    }

    pub(crate) fn answers(&self, addr: SocketAddr) -> TaskAnswers {
        let failures = self.failed.load(Relaxed);
        TaskAnswers { addr, requests: self.passed.load(Relaxed) + failures, failures }
    }
}
