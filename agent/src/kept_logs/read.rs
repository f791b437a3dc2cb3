//! Reads the output of ended tasks, from their containers or from the kept logs, as one stream in the order of time.

use futures::{StreamExt as _, TryStreamExt as _, stream, stream::BoxStream};
use shoal_common::{ServiceId, Timestamp, WorkloadId, chain};
use shoal_proto::pb;
use shoal_rt::clock::now;
use shoal_runtime::{LogLine, LogOptions, LogStream, read_kept_log};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, BinaryHeap},
    time::Duration,
};
use tonic::Status;

use super::{
    KeptLogs, key_of, log_of,
    plan::{Key, Loss, Slot, Slots, Why, is_expired},
};
use crate::containers;

pub(crate) type Lines = BoxStream<'static, Result<pb::TaskLogsReply, Status>>;

/// How many logs one call has open. If more tasks have run at the same time, the lines of the others come late.
const MAX_OPEN: usize = 128;
/// How long after the recorded end of a container its last lines may have been written.
const LAST_LINES: Duration = Duration::from_secs(2);

pub(crate) fn options(asked: &pb::TaskLogsRequest) -> LogOptions {
    LogOptions {
        tail: asked.tail.map(|n| usize::try_from(n).unwrap_or(usize::MAX)),
        follow: asked.follow,
        since_ms: (asked.since_ms > 0).then_some(asked.since_ms),
    }
}

pub(crate) fn reply(line: Result<LogLine, shoal_runtime::Error>) -> Result<pb::TaskLogsReply, Status> {
    let LogLine { time_ms, stream, text, partial, missed } = line.map_err(|error| Status::internal(chain(&error)))?;
    let stderr = stream == LogStream::Stderr;
    Ok(pb::TaskLogsReply { time_ms, stderr, line: text.into_bytes(), partial, missed, ..Default::default() })
}

impl KeptLogs {
    /// The kept log of one container.
    pub(crate) async fn of_task(&self, id: WorkloadId, options: LogOptions) -> Result<Option<Lines>, Status> {
        let dir = self.with(move |store| Ok(store.find(id))).await.map_err(|error| unreadable(&error))?;
        Ok(dir.map(|dir| read_kept_log(dir, options).map(reply).boxed()))
    }

    /// The lines of these tasks, with notices of what is missing. With a `tail`, each slot has at least its last lines.
    pub(crate) fn of_ended(&self, asked: pb::EndedTasks, options: LogOptions) -> Lines {
        let (this, options) = (self.clone(), LogOptions { follow: false, ..options });
        let lines = async move {
            let mut merge = Merge { logs: this.clone(), options, waiting: Vec::new(), open: BTreeMap::new() };
            for (key, slot) in this.slots(&asked).await? {
                for id in this.needed(&slot, options).await? {
                    merge.waiting.push((slot.logs[&id].from, key.name.clone(), Part::Log(id)));
                }
                let loss = slot.loss.filter(|loss| Some(loss.until.0) >= options.since_ms);
                merge.waiting.extend(loss.map(|loss| (loss.until, key.name, Part::Loss(loss))));
            }
            merge.waiting.sort_by_key(|(from, ..)| Reverse(*from));
            Ok::<_, Status>(stream::try_unfold(merge, Merge::next))
        };
        stream::once(lines).try_flatten().boxed()
    }

    /// What this host has and lacks of these tasks.
    async fn slots(&self, asked: &pb::EndedTasks) -> Result<Slots, Status> {
        // Containers are listed first, because a log is kept before its container goes.
        let runtime = &self.0.runtime;
        let own =
            runtime.pick(|id, _, labels| Some((key_of(labels).filter(|key| is_asked(asked, key))?, id.to_owned())));
        let own = own.into_iter().filter_map(|(key, id)| Some((key, id.parse().ok()?, runtime.status(&id).ok()?)));
        let own = Vec::from_iter(own.map(|(key, id, status)| (key, id, log_of(&status, false))));
        let wanted = asked.clone();
        let kept = self.with(move |store| {
            let slots = store.slots().iter().filter(|(key, _)| is_asked(&wanted, key));
            Ok(Slots::from_iter(slots.map(|(key, slot)| (key.clone(), slot.clone()))))
        });
        let mut slots = kept.await.map_err(|error| unreadable(&error))?;
        for (key, id, log) in own {
            slots.entry(key).or_default().logs.insert(id, log);
        }
        for task in asked.listed.iter().rev() {
            let key = Key { service: ServiceId(asked.service), name: task.name.clone() };
            let (slot, until, id) = (slots.entry(key).or_default(), Timestamp(task.ended_ms), WorkloadId(task.id));
            // A sidecar that an earlier release has started lacks the labels.
            if let Ok(status) = runtime.status(&containers::id(id)) {
                slot.logs.insert(id, log_of(&status, false));
            } else if !slot.logs.contains_key(&id) {
                let why = if is_expired(until, now()) { Why::Age } else { Why::Unwritten };
                slot.loss.get_or_insert(Loss { until, why });
            }
        }
        let except = BTreeSet::from_iter(&asked.except);
        for slot in slots.values_mut() {
            slot.logs.retain(|id, _| id.0 <= asked.last_id && !except.contains(&id.0));
        }
        Ok(slots)
    }

    /// The logs that may have lines for these options. A tail reads from the newest on, and only as far as it must.
    async fn needed(&self, slot: &Slot, options: LogOptions) -> Result<Vec<WorkloadId>, Status> {
        let logs = slot.logs.iter().map(|(id, log)| ((log.until + LAST_LINES).0, *id));
        let logs = BTreeSet::from_iter(logs.filter(|(until_ms, _)| Some(*until_ms) >= options.since_ms));
        let Some(tail) = options.tail else { return Ok(logs.into_iter().map(|(_, id)| id).collect()) };
        let (mut needed, mut times) = (Vec::new(), BinaryHeap::new());
        for (until_ms, id) in logs.into_iter().rev() {
            if times.len() == tail && times.peek().is_none_or(|Reverse(first_ms)| until_ms < *first_ms) {
                break;
            }
            needed.push(id);
            let Some(mut lines) = self.open(id, options).await? else { continue };
            while let Some(line) = lines.try_next().await? {
                times.push(Reverse(line.time_ms));
                if times.len() > tail {
                    times.pop();
                }
            }
        }
        Ok(needed)
    }

    /// `None` if the log has been deleted.
    async fn open(&self, id: WorkloadId, options: LogOptions) -> Result<Option<Lines>, Status> {
        let Ok(mut lines) = self.0.runtime.logs(&containers::id(id), options).map(|lines| lines.fuse()) else {
            return self.of_task(id, options).await;
        };
        // After the first line, the files are open. If the log is not kept by then, its container still had all of them.
        let first = lines.next().await;
        let kept = self.of_task(id, options).await?;
        Ok(kept.or_else(|| Some(stream::iter(first).chain(lines).map(reply).boxed())))
    }
}

/// The name has to match too, because managers that have lost their history may give an id to another service.
fn is_asked(asked: &pb::EndedTasks, key: &Key) -> bool {
    let (task, sidecar) = key.name.split_once('/').unwrap_or((&key.name, ""));
    let is_named = task == asked.name || task.rsplit_once('.').is_some_and(|(service, _)| service == asked.name);
    key.service.0 == asked.service && is_named && sidecar == asked.sidecar
}

fn unreadable(error: &std::io::Error) -> Status {
    Status::internal(format!("cannot read the logs of ended tasks: {error}"))
}

enum Part {
    Log(WorkloadId),
    Loss(Loss),
}

/// Opens each log only when its time has come, because a slot may have thousands.
struct Merge {
    logs: KeptLogs,
    options: LogOptions,
    /// Each part with its beginning and the name of its slot. The earliest is the last.
    waiting: Vec<(Timestamp, String, Part)>,
    /// The next line of each open log and the rest of it, by the time and the container of that line.
    open: BTreeMap<(u64, u64), (pb::TaskLogsReply, Lines)>,
}

impl Merge {
    async fn next(mut self) -> Result<Option<(pb::TaskLogsReply, Self)>, Status> {
        while self.open.len() < MAX_OPEN
            && let Some((from, task, part)) = self.due()
        {
            let (time, text) = match part {
                Part::Loss(Loss { until, why }) => {
                    let time = (until + Duration::from_millis(999)).rfc3339_seconds();
                    (until, format!("some output from before {time} is missing: {why}"))
                }
                Part::Log(id) => match self.logs.open(id, self.options).await? {
                    None => (from, format!("the output of {id} was deleted before it could be read")),
                    Some(lines) => {
                        let named = move |line| pb::TaskLogsReply { task_id: id.0, task: task.clone(), ..line };
                        self.advance(lines.map_ok(named).boxed()).await?;
                        continue;
                    }
                },
            };
            let notice =
                pb::TaskLogsReply { time_ms: time.0, task, line: text.into(), notice: true, ..Default::default() };
            return Ok(Some((notice, self)));
        }
        let Some((_, (line, rest))) = self.open.pop_first() else { return Ok(None) };
        self.advance(rest).await?;
        Ok(Some((line, self)))
    }

    fn due(&mut self) -> Option<(Timestamp, String, Part)> {
        let next_ms = self.open.keys().next().map_or(u64::MAX, |(time_ms, _)| *time_ms);
        self.waiting.pop_if(|(from, ..)| from.0 <= next_ms)
    }

    async fn advance(&mut self, mut lines: Lines) -> Result<(), Status> {
        if let Some(line) = lines.try_next().await? {
            self.open.insert((line.time_ms, line.task_id), (line, lines));
        }
        Ok(())
    }
}
