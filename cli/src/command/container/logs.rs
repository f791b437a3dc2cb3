//! `logs`, and `pod logs`.

use futures::{StreamExt as _, TryStreamExt as _, stream, stream::BoxStream};
use shoal_client::{Client, state::ContainerExt as _};
use shoal_common::container::{Kind, Phase};
use shoal_docker::text::rfc3339;
use shoal_flags::{args::container::Logs, units::Since};
use shoal_proto::pb;
use shoal_rt::clock::now;
use std::{future::ready, time::Duration};
use tokio::time::sleep;
use tonic::Status;

use super::{of_type, part};
use crate::{
    command::log_output::{Line, LogOutput},
    failure::{Exit, Failure},
};

/// Which lines to show, and how.
pub(in crate::command) struct LogOptions {
    follow: bool,
    tail: Option<u32>,
    since_ms: u64,
    timestamps: bool,
}

/// A stream of log lines, each with the id of its container.
type Lines = BoxStream<'static, Result<(u64, pb::TaskLogsReply), Status>>;

impl LogOptions {
    pub(in crate::command) fn new(follow: bool, tail: Option<u32>, since: Option<Since>, timestamps: bool) -> Self {
        let since_ms = since.map_or(0, |since| since.first_ms(now()));
        Self { follow, tail, since_ms, timestamps }
    }

    async fn lines(&self, client: &Client, of: &pb::Container) -> Result<Lines, Failure> {
        if of.phase() == Some(Phase::Created) && !self.follow {
            // The container has never run, so there is no output.
            return Ok(stream::empty().boxed());
        }
        let request = pb::TaskLogsRequest {
            task: of.id,
            follow: self.follow,
            tail: self.tail,
            since_ms: self.since_ms,
            ..Default::default()
        };
        let is_unstarted = of.status.as_ref().is_some_and(|status| status.unstarted);
        let lines = match client.containers(Some(of.node)).container_logs(request).await {
            // The container's first start has failed, so it has no log.
            Err(status) if status.code() == tonic::Code::NotFound && is_unstarted => return Ok(stream::empty().boxed()),
            lines => lines?.into_inner(),
        };
        let id = of.id;
        Ok(lines.map_ok(move |line| (id, line)).boxed())
    }

    fn show(&self, output: &mut LogOutput, source: u64, who: &str, line: &pb::TaskLogsReply) -> Result<(), Failure> {
        let prefix = if self.timestamps { &format!("{} {who}", rfc3339(line.time_ms)) } else { who };
        output.is_incomplete |= line.missed;
        output.print(Line { source, prefix, text: &line.line, stderr: line.stderr, partial: line.partial })
    }
}

pub(super) async fn run(client: &Client, a: &Logs) -> Result<(), Failure> {
    let until_ms = a.until.map(|until| until.epoch_ms(now()));
    let follow = a.follow && until_ms.is_none_or(|until_ms| until_ms > now().0);
    let wanted = LogOptions::new(follow, a.tail.0, a.since, a.timestamps);
    let found = of_type(client, &a.container, &a.on.node, Kind::Container).await?;
    // A sidecar may already run while its task is still starting.
    let status = found.status.clone().filter(|_| a.sidecar.is_none());
    let of = pb::Container { id: part(&found, a.sidecar.as_ref())?, status, ..found };
    let mut lines = wanted.lines(client, &of).await?;
    if let Some(until_ms) = until_ms {
        lines = lines.try_take_while(move |(_, line)| ready(Ok(line.time_ms <= until_ms))).boxed();
        if follow {
            lines = lines.take_until(sleep(Duration::from_millis(until_ms.saturating_sub(now().0)))).boxed();
        }
    }
    let mut output = LogOutput::default();
    while let Some((id, line)) = unless_interrupted(lines.try_next()).await? {
        wanted.show(&mut output, id, "", &line)?;
    }
    output.finish()
}

/// Prints the lines of several containers in the order in which they were written, each with the name of its container.
pub(in crate::command) async fn merged(
    client: &Client,
    of: &[pb::Container],
    wanted: &LogOptions,
) -> Result<(), Failure> {
    let width = of.iter().filter_map(|c| c.spec.as_ref()).map(|spec| spec.name.len()).max().unwrap_or(0);
    let mut all = Vec::new();
    for container in of {
        match wanted.lines(client, container).await {
            Ok(lines) => all.push(lines),
            // The container has never been started.
            Err(failure) if failure.exit == Exit::NotFound => {}
            Err(failure) => return Err(failure),
        }
    }
    let mut lines = if wanted.follow { stream::select_all(all).boxed() } else { by_time(all) };
    let mut output = LogOutput::default();
    while let Some((id, line)) = unless_interrupted(lines.try_next()).await? {
        let name = of.iter().find(|c| c.id == id).and_then(|c| c.spec.as_ref()).map_or("", |spec| &spec.name);
        wanted.show(&mut output, id, &format!("{name:<width$} | "), &line)?;
    }
    output.finish()
}

/// Returns `None` after Ctrl-C.
async fn unless_interrupted<T>(next: impl Future<Output = Result<Option<T>, Status>>) -> Result<Option<T>, Failure> {
    tokio::select! {
        next = next => Ok(next?),
        signal = crate::interrupt::ctrl_c() => Ok(signal.map(|()| None)?),
    }
}

/// Merges streams whose lines are in order.
fn by_time(all: Vec<Lines>) -> Lines {
    let heads = all.into_iter().map(|lines| Box::pin(lines.peekable())).collect::<Vec<_>>();
    let next = |mut heads: Vec<std::pin::Pin<Box<stream::Peekable<Lines>>>>| async move {
        let mut first: Option<(u64, usize)> = None;
        for (n, lines) in heads.iter_mut().enumerate() {
            let time = match lines.as_mut().peek().await {
                None => continue,
                // Report an error at once.
                Some(Err(_)) => 0,
                Some(Ok((_, line))) => line.time_ms,
            };
            if first.is_none_or(|(earliest, _)| time < earliest) {
                first = Some((time, n));
            }
        }
        let line = heads.get_mut(first?.1)?.next().await?;
        Some((line, heads))
    };
    stream::unfold(heads, next).boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn lines_of_several_containers_are_shown_in_the_order_of_their_times() {
        let lines = |id: u64, times: &[u64]| {
            let line = move |time_ms| Ok((id, pb::TaskLogsReply { time_ms, ..Default::default() }));
            stream::iter(times.iter().copied().map(line).collect::<Vec<_>>()).boxed()
        };
        let merged = by_time(vec![lines(1, &[1, 4, 4]), lines(2, &[]), lines(3, &[2, 3, 9])]);
        let shown: Vec<(u64, u64)> = merged.map_ok(|(id, line)| (id, line.time_ms)).try_collect().await.unwrap();
        assert_eq!(shown, [(1, 1), (3, 2), (3, 3), (1, 4), (1, 4), (3, 9)]);
    }
}
