//! Commands that run on several hosts. A failure on one host does not stop the others.

use futures::{StreamExt as _, stream};
use shoal_client::{Client, nodes};
use shoal_flags::args::system::Nodes;
use shoal_proto::pb;

use super::report_all;
use crate::{
    failure::{Exit, Failure},
    out,
};

/// How many hosts work at the same time. Archives for all of them pass through one daemon.
const AT_ONCE: usize = 8;

/// A host that a command runs on.
#[derive(Debug, Clone, Default)]
pub(super) struct Target {
    /// `None` means the daemon's own host, which answers even without managers.
    pub(super) id: Option<u64>,
    /// The name is empty if there is no id.
    pub(super) name: String,
    is_down: bool,
}

impl Target {
    /// Puts the host's name before the text, if the user has named hosts.
    pub(super) fn says(&self, text: impl std::fmt::Display) -> String {
        if self.id.is_some() { format!("{}: {text}", self.name) } else { text.to_string() }
    }

    /// Prints all of this host's failures except the first, which it returns for [`on_each`] to print.
    pub(super) fn report_all(&self, failures: impl IntoIterator<Item = Failure>) -> Result<(), Failure> {
        let mut failures = failures.into_iter();
        let first = failures.next();
        failures.for_each(|other| out::error(&self.says(other)));
        first.map_or(Ok(()), Err)
    }
}

pub(super) async fn targets(client: &Client, wanted: &Nodes) -> Result<Vec<Target>, Failure> {
    if !wanted.all_nodes && wanted.node.is_empty() {
        return Ok(vec![Target::default()]);
    }
    let target = |node: pb::Node| Target {
        id: Some(node.id),
        is_down: node.liveness() == pb::Liveness::Down,
        name: node.description.unwrap_or_default().hostname,
    };
    let mut targets: Vec<Target> = nodes::list(client, &wanted.node).await?.into_iter().map(target).collect();
    targets.sort_by(|a, b| (&a.name, a.id).cmp(&(&b.name, b.id)));
    targets.dedup_by_key(|target| target.id);
    Ok(targets)
}

/// Runs `act` on all hosts, and passes each result to `take` in their order. Prints all errors and returns the first.
pub(super) async fn on_each<'a, T>(
    targets: &'a [Target],
    act: impl AsyncFn(&Target) -> Result<T, Failure>,
    mut take: impl FnMut(&'a Target, T) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let act = &act;
    let attempt = |target: &'a Target| async move {
        (target, if target.is_down { Err(Failure::new(Exit::NoManager, "it is down")) } else { act(target).await })
    };
    let mut results = stream::iter(targets).map(attempt).buffered(AT_ONCE);
    let mut failures = Vec::new();
    while let Some((target, result)) = results.next().await {
        if let Err(failure) = result.and_then(|result| take(target, result)) {
            failures.push(Failure { message: target.says(&failure), ..failure });
        }
    }
    report_all(failures)
}
