//! Logs, in Docker's stream format.

use axum::{http::StatusCode, response::Response};
use futures::{Stream, StreamExt as _, future::ready, stream, stream::BoxStream};
use shoal_client::state::ContainerExt as _;
use shoal_common::{Invalid, NodeId, ServiceId, WorkloadId, container::Phase};
use shoal_docker::{id, text::rfc3339_nanos};
use shoal_proto::pb;
use shoal_rt::clock::now;
use std::time::Duration;
use tokio::time::sleep;
use tonic::{Status, codegen::Bytes};

use super::{Answer, Engine, query::Query, refusal::Refusal, version::Version};
use crate::http;

/// Which lines a client wants, and how.
#[derive(Debug, Clone, Copy)]
struct LogOptions {
    stdout: bool,
    stderr: bool,
    follow: bool,
    tail: Option<u32>,
    since_ms: u64,
    until_ms: u64,
    timestamps: bool,
    details: bool,
    /// With a terminal there is one stream only, which has no frames.
    tty: bool,
}

#[derive(Debug, Clone, Default)]
struct Line {
    time_ms: u64,
    stderr: bool,
    text: Vec<u8>,
    /// The line did not end with a newline.
    partial: bool,
    /// `KEY=VALUE,…`
    details: String,
    /// The line is a notice that says which lines are missing.
    is_loss: bool,
}

impl LogOptions {
    fn of(query: &Query, tty: bool) -> Answer<Self> {
        let bounds = bounds(query)?;
        let wanted = Self {
            stdout: query.is_set("stdout"),
            stderr: query.is_set("stderr"),
            follow: query.is_set("follow") && (bounds.1 == 0 || bounds.1 > now().0),
            tail: query.text("tail").parse().ok(),
            since_ms: bounds.0,
            until_ms: bounds.1,
            timestamps: query.is_set("timestamps"),
            details: query.is_set("details"),
            tty,
        };
        if !wanted.stdout && !wanted.stderr {
            let message = "choose at least one stream: stdout=1 or stderr=1";
            return Err(Refusal::new(StatusCode::BAD_REQUEST, message));
        }
        Ok(wanted)
    }

    fn reply(self, lines: BoxStream<'static, Line>, version: Version) -> Response {
        let lines = match self.until_ms {
            0 => lines,
            until_ms if self.follow => {
                lines.take_until(sleep(Duration::from_millis(until_ms.saturating_sub(now().0)))).boxed()
            }
            _ => lines,
        };
        let lines = lines.take_while(move |line| ready(self.until_ms == 0 || line.time_ms <= self.until_ms));
        http::streamed(content_type(self.tty, version), self.encoded(lines))
    }

    /// Encodes the lines. If some are missing, an error follows the last one, so that Docker's command fails.
    fn encoded(self, lines: impl Stream<Item = Line>) -> impl Stream<Item = Bytes> {
        let lines = lines.map(Some).chain(stream::iter([None]));
        let pieces = lines.scan(None, move |loss, line| {
            ready(Some(match line {
                Some(line) if line.is_loss => {
                    *loss = Some(format!("Error grabbing logs: {}\n", String::from_utf8_lossy(&line.text)));
                    self.framed(&line)
                }
                Some(line) => self.framed(&line),
                None => loss.take().filter(|_| !self.tty).map(|why| error_frame(&why).into()),
            }))
        });
        pieces.filter_map(ready)
    }

    /// Encodes a line. Returns `None` if the client has not asked for the line's stream.
    fn framed(self, line: &Line) -> Option<Bytes> {
        let is_wanted = self.tty || if line.stderr { self.stderr } else { self.stdout };
        if !is_wanted {
            return None;
        }
        let mut text = Vec::new();
        if self.timestamps {
            text.extend_from_slice(format!("{} ", rfc3339_nanos(line.time_ms)).as_bytes());
        }
        if self.details {
            text.extend_from_slice(format!("{} ", line.details).as_bytes());
        }
        text.extend_from_slice(&line.text);
        if !line.partial && !text.ends_with(b"\n") {
            text.push(b'\n');
        }
        Some(if self.tty { text } else { frame(line.stderr, &text) }.into())
    }
}

/// The content type of a process's output. `raw` means that the output has no frames.
pub(super) fn content_type(raw: bool, version: Version) -> &'static str {
    match raw || version < Version::NAMES_STREAMS {
        true => "application/vnd.docker.raw-stream",
        false => "application/vnd.docker.multiplexed-stream",
    }
}

/// Puts Docker's frame header, with the stream and the length, before a piece of output. A host's message is always short enough
/// for the 32-bit length.
pub(super) fn frame(stderr: bool, bytes: &[u8]) -> Vec<u8> {
    frame_of(if stderr { 2 } else { 1 }, bytes)
}

/// A frame that Docker's clients report as an error of the daemon. They read nothing after it.
pub(super) fn error_frame(why: &str) -> Vec<u8> {
    frame_of(3, why.as_bytes())
}

fn frame_of(stream: u8, bytes: &[u8]) -> Vec<u8> {
    let length = u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_be_bytes();
    [&[stream, 0, 0, 0], &length, bytes].concat()
}

/// The first and the last millisecond from `since` to `until`. 0 means no bound.
pub(super) fn bounds(query: &Query) -> Result<(u64, u64), Invalid> {
    let (since, until) = (time("since", query.text("since"))?, time("until", query.text("until"))?);
    let ms = |ms: u128| u64::try_from(ms).unwrap_or(u64::MAX);
    Ok((ms(since.as_nanos().div_ceil(1_000_000)), ms(until.as_millis())))
}

/// Docker's clients send seconds since 1970, with a fraction.
fn time(name: &str, text: &str) -> Result<Duration, Invalid> {
    let refused = |_| Invalid::new(name, text, "seconds since 1970, such as 1767225600.5");
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    if text.is_empty() {
        return Ok(Duration::ZERO);
    }
    Ok(Duration::new(seconds.parse().map_err(refused)?, format!("{fraction:0<9.9}").parse().map_err(refused)?))
}

/// Converts a host's messages to lines. An error in the middle of the stream becomes a notice.
fn lines<T: Send + 'static>(
    of: impl Stream<Item = Result<T, Status>> + Send + 'static,
    line: impl Fn(T) -> Line + Send + 'static,
) -> BoxStream<'static, Line> {
    let failed = |status: Status| Line {
        stderr: true,
        text: format!("shoal: {}", status.message()).into_bytes(),
        is_loss: true,
        ..Line::default()
    };
    of.map(move |next| next.map_or_else(failed, &line)).boxed()
}

impl Engine {
    pub(super) async fn container_logs(&self, name: &str, query: &Query, version: Version) -> Answer<Response> {
        let found = self.one_container(name).await?;
        let tty = found.spec.as_ref().and_then(|spec| spec.container.as_ref()).is_some_and(|c| c.tty);
        let wanted = LogOptions::of(query, tty)?;
        let has_run = found.phase() != Some(Phase::Created);
        if !has_run && !wanted.follow {
            return Ok(wanted.reply(stream::empty().boxed(), version));
        }
        let LogOptions { follow, tail, since_ms, .. } = wanted;
        let request = pb::TaskLogsRequest { task: found.id, follow, tail, since_ms, ..Default::default() };
        let replies = self.client.containers(Some(found.node)).container_logs(request).await?.into_inner();
        let line = |reply: pb::TaskLogsReply| Line {
            time_ms: reply.time_ms,
            stderr: reply.stderr,
            text: reply.line,
            partial: reply.partial,
            details: String::new(),
            is_loss: reply.missed,
        };
        Ok(wanted.reply(lines(replies, line), version))
    }

    pub(super) async fn task_logs(&self, name: &str, query: &Query, version: Version) -> Answer<Response> {
        self.service_logs(&ServiceId(self.one_task(name).await?.service).to_string(), name, query, version).await
    }

    /// Streams the logs of `name`, which is either the service itself or one of its tasks.
    pub(super) async fn service_logs(
        &self,
        service: &str,
        name: &str,
        query: &Query,
        version: Version,
    ) -> Answer<Response> {
        let service = self.one_service(service).await?;
        let tty = service.spec.as_ref().and_then(|spec| spec.container.as_ref()).is_some_and(|c| c.tty);
        let wanted = LogOptions::of(query, tty)?;
        let LogOptions { follow, tail, since_ms, .. } = wanted;
        // Without the history, because Docker's command fails at the line of a task that it cannot inspect.
        let request = pb::ServiceLogsRequest { service: id::own(name), follow, tail, since_ms, ..Default::default() };
        let replies = self.client.control().service_logs(request).await?.into_inner();
        let line = move |reply: pb::ServiceLogsReply| {
            let is_gap = !reply.gap.is_empty();
            let are = if reply.delayed { "delayed" } else { "missing" };
            let gap = || format!("shoal: lines of node {} are {are}: {}", reply.node, reply.gap).into_bytes();
            Line {
                // Docker's command asks for these ids, and replaces them by names.
                details: format!(
                    "com.docker.swarm.node.id={},com.docker.swarm.service.id={},com.docker.swarm.task.id={}",
                    id::long(&NodeId(reply.node_id).to_string()),
                    id::long(&ServiceId(service.id).to_string()),
                    id::long(&WorkloadId(reply.task_id).to_string())
                ),
                time_ms: reply.time_ms,
                stderr: reply.stderr || is_gap,
                partial: reply.partial,
                // A followed host that returns sends the lines of its gap.
                is_loss: reply.missed || is_gap && !follow,
                text: if is_gap { gap() } else { reply.line },
            }
        };
        Ok(wanted.reply(lines(replies, line), version))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wanted(query: &str, tty: bool) -> Answer<LogOptions> {
        LogOptions::of(&Query::of(&format!("/x?{query}").parse().unwrap()), tty)
    }

    #[test]
    fn lines_are_framed_as_dockers_clients_read_them() {
        let line = |stderr, text: &str| Line {
            stderr,
            text: text.into(),
            details: "a=1".into(),
            time_ms: 1,
            ..Line::default()
        };
        for (query, tty, line, frame) in [
            ("stdout=1", false, line(false, "hi\n"), Some("\x01\0\0\0\0\0\0\x03hi\n")),
            ("stdout=1&stderr=1", false, line(true, "hi"), Some("\x02\0\0\0\0\0\0\x03hi\n")),
            ("stdout=1", false, Line { partial: true, ..line(false, "hi") }, Some("\x01\0\0\0\0\0\0\x02hi")),
            ("stdout=1", false, line(true, "hi"), None),
            ("stdout=1", true, line(true, "hi"), Some("hi\n")),
            (
                "stdout=1&timestamps=1&details=true",
                true,
                line(false, "hi"),
                Some("1970-01-01T00:00:00.001000000Z a=1 hi\n"),
            ),
        ] {
            assert_eq!(wanted(query, tty).unwrap().framed(&line).as_deref(), frame.map(str::as_bytes), "{query}");
        }
        assert_eq!(wanted("follow=1", false).unwrap_err().status, StatusCode::BAD_REQUEST);
        assert_eq!(wanted("stdout=1&tail=all", false).unwrap().tail, None);
        assert_eq!(wanted("stdout=1&tail=5", false).unwrap().tail, Some(5));
    }

    #[test]
    fn a_lower_bound_is_rounded_up_and_an_upper_bound_down() {
        let of = |text| bounds(&Query::of(&format!("/x?since={text}&until={text}").parse().unwrap()));
        for (text, ms) in
            [("", (0, 0)), ("12", (12_000, 12_000)), ("12.5", (12_500, 12_500)), ("1.000000001", (1001, 1000))]
        {
            assert_eq!(of(text), Ok(ms), "{text}");
        }
        for bad in ["yesterday", "-1", "1.x"] {
            assert!(of(bad).is_err(), "{bad}");
        }
        assert!(!wanted("stdout=1&follow=1&until=1", false).unwrap().follow);
    }

    #[tokio::test]
    async fn an_error_follows_the_last_line_if_lines_are_missing() {
        let lines = [(true, "lost"), (false, "hi")].map(|(is_loss, text)| Line {
            text: text.into(),
            stderr: is_loss,
            is_loss,
            ..Line::default()
        });
        let pieces: Vec<Bytes> = wanted("stdout=1", false).unwrap().encoded(stream::iter(lines)).collect().await;
        assert_eq!(pieces, [frame(false, b"hi\n"), error_frame("Error grabbing logs: lost\n")]);
    }
}
