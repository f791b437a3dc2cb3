//! Reads the host's access log for `shoal route logs`.

use futures::{StreamExt as _, TryStreamExt as _, stream, stream::BoxStream};
use shoal_common::route::is_below;
use shoal_proto::pb;
use shoal_proxy::access::{Keys, Reader};
use std::{collections::VecDeque, io, path::PathBuf, time::Duration};
use tokio::{task::spawn_blocking, time::sleep};
use tonic::Status;

const FOLLOW_EVERY: Duration = Duration::from_millis(100);

struct Selection {
    dir: PathBuf,
    asked: pb::TaskLogsRequest,
    filter: pb::AccessFilter,
    reader: Option<Reader>,
}

pub(crate) fn lines(
    dir: PathBuf,
    asked: pb::TaskLogsRequest,
    filter: pb::AccessFilter,
) -> BoxStream<'static, Result<pb::TaskLogsReply, Status>> {
    let batches = stream::try_unfold(Selection { dir, asked, filter, reader: None }, |mut selection| async move {
        let (batch, selection) = spawn_blocking(move || (selection.read(), selection)).await?;
        let batch = batch?;
        if batch.is_none() && !selection.asked.follow {
            return io::Result::Ok(None);
        } else if batch.is_none() {
            sleep(FOLLOW_EVERY).await;
        }
        Ok(Some((stream::iter(batch.unwrap_or_default()).map(io::Result::Ok), selection)))
    });
    batches.try_flatten().map_err(|error| Status::internal(format!("cannot read the access log: {error}"))).boxed()
}

impl Selection {
    /// The next lines, or `None` at the present end. This call blocks.
    fn read(&mut self) -> io::Result<Option<VecDeque<pb::TaskLogsReply>>> {
        let Self { dir, asked, filter, reader } = self;
        let tail = asked.tail.take().map(|lines| usize::try_from(lines).unwrap_or(usize::MAX));
        let reader = match reader {
            Some(reader) => reader,
            none => match Reader::open(dir) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
                opened => none.insert(opened?),
            },
        };
        let mut batch = VecDeque::new();
        loop {
            let read = reader.read(|keys, line| {
                if keys.time_ms >= asked.since_ms && passes(filter, &keys) {
                    batch.push_back(pb::TaskLogsReply {
                        time_ms: keys.time_ms,
                        line: line.to_vec(),
                        ..Default::default()
                    });
                }
            })?;
            match (read, tail) {
                (None, _) => return Ok(Some(batch).filter(|batch| !batch.is_empty())),
                (Some(_), Some(tail)) => drop(batch.drain(..batch.len().saturating_sub(tail))),
                (Some(true), None) => return Err(io::Error::other("lines were overwritten before they were read")),
                (Some(false), None) => return Ok(Some(batch)),
            }
        }
    }
}

fn passes(filter: &pb::AccessFilter, keys: &Keys<'_>) -> bool {
    (filter.services.is_empty() || filter.services.iter().any(|service| *service == keys.service))
        && (filter.route.is_empty() || is_below(keys.route.as_bytes(), &filter.route))
}
