//! Keeps the last lines of each slot, whichever tasks and hosts have written them.

use futures::{StreamExt, stream, stream::BoxStream};
use shoal_proto::pb::ServiceLogsReply;
use std::collections::{BTreeMap, VecDeque};

type Lines = BoxStream<'static, ServiceLogsReply>;

/// How much one call holds back. Beyond that it sends the oldest lines, so the reader may get more than it asked for.
const MAX_HELD_BYTES: usize = 32 << 20;

#[derive(Default)]
struct Tail {
    /// The lines, by the order of their arrival.
    held: BTreeMap<usize, ServiceLogsReply>,
    held_bytes: usize,
    slots: BTreeMap<String, Slot>,
}

/// Keys of [`Tail::held`].
#[derive(Default)]
struct Slot {
    lines: VecDeque<usize>,
    notices: VecDeque<usize>,
}

pub(super) fn of_each_slot(lines: Lines, count: usize) -> Lines {
    let all = stream::unfold((lines.enumerate().fuse(), Tail::default()), move |(mut lines, mut tail)| async move {
        while tail.held_bytes <= MAX_HELD_BYTES
            && let Some((key, line)) = lines.next().await
        {
            tail.push(key, line, count);
        }
        let (key, line) = tail.held.pop_first()?;
        tail.held_bytes -= bytes(&line);
        tail.slots.get_mut(&line.task).and_then(|slot| slot.lines.pop_front_if(|first| *first == key));
        Some((line, (lines, tail)))
    });
    all.boxed()
}

impl Tail {
    fn push(&mut self, key: usize, line: ServiceLogsReply, count: usize) {
        let slot = self.slots.entry(line.task.clone()).or_default();
        if line.notice {
            slot.notices.push_back(key);
        } else if line.gap.is_empty() {
            slot.lines.push_back(key);
        }
        self.held_bytes += bytes(&line);
        self.held.insert(key, line);
        let Some(surplus) = slot.lines.len().checked_sub(count) else { return };
        // What is missing before the first line of a full tail was not asked for.
        let first = slot.lines.get(surplus).copied().unwrap_or(usize::MAX);
        let earlier = slot.notices.partition_point(|key| *key < first);
        for key in slot.lines.drain(..surplus).chain(slot.notices.drain(..earlier)) {
            self.held_bytes -= self.held.remove(&key).as_ref().map_or(0, bytes);
        }
    }
}

fn bytes(line: &ServiceLogsReply) -> usize {
    size_of::<ServiceLogsReply>() + line.line.len() + line.task.len() + line.node.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first letter of a word is its slot, and `!` marks a notice.
    #[tokio::test]
    async fn each_slot_keeps_its_last_lines_and_the_notices_among_them() {
        let line = |word: &str| ServiceLogsReply {
            task: word.chars().take(1).collect(),
            notice: word.ends_with('!'),
            line: word.into(),
            ..Default::default()
        };
        let all = "a1 b! b1 a! a2 a3";
        for (count, expected) in [(0, ""), (1, "b1 a3"), (2, "b! b1 a2 a3"), (3, all)] {
            let kept = of_each_slot(stream::iter(Vec::from_iter(all.split(' ').map(line))).boxed(), count);
            let kept: Vec<String> = kept.map(|it| String::from_utf8(it.line).unwrap()).collect().await;
            assert_eq!(kept.join(" "), expected);
        }
    }
}
