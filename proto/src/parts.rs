//! Large assignments travel in parts. For each open stream, tonic keeps a buffer at both ends that is as large as the
//! stream's largest message. Without parts, a manager had 52 MB of them for 333 hosts on a network of 2,000 endpoints.
//! And no assignment is too large for the limit of a message.

use prost::{DecodeError, Message as _, bytes::Bytes};
use shoal_common::Level;
use std::collections::BTreeMap;

use crate::{
    MAX_ASSIGNMENT_BYTES,
    pb::{AssignmentsReply, EndpointsPart, TaskAssignment, assignments_reply::Kind},
};

/// Endpoints that take more bytes than this travel in parts of this size.
const PART_BYTES: usize = 16 << 10;
/// The piece size for the rest of a message, after its endpoints are taken out. Splitting the rest needs a copy.
const PIECE_BYTES: usize = 256 << 10;

fn endpoints(message: &mut AssignmentsReply) -> Option<&mut Vec<Bytes>> {
    match message.kind.as_mut()? {
        Kind::Complete(whole) => Some(&mut whole.endpoints),
        Kind::Incremental(delta) => Some(&mut delta.endpoints),
    }
}

/// The host's version is too old for an assignment of this size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TooLarge;

/// Splits a large message into smaller ones that a host at feature level `host` can read. The parts share the bytes of the
/// endpoints instead of copying them.
pub fn split(mut message: AssignmentsReply, host: Level) -> Result<Vec<AssignmentsReply>, TooLarge> {
    let all = endpoints(&mut message).filter(|all| all.iter().map(Bytes::len).sum::<usize>() > PART_BYTES);
    let parts = all.map(std::mem::take).unwrap_or_default().into_iter().flat_map(|network| cut(network, PART_BYTES));
    let mut messages: Vec<_> = parts.map(|part| AssignmentsReply { part: Some(part), ..Default::default() }).collect();
    if host < Level::SHARES_SPECS {
        match &mut message.kind {
            Some(Kind::Complete(whole)) => repeat_specs(&mut whole.tasks)?,
            Some(Kind::Incremental(delta)) => repeat_specs(&mut delta.tasks)?,
            None => {}
        }
    } else if message.encoded_len() > PIECE_BYTES {
        let pieces = cut(message.encode_to_vec().into(), PIECE_BYTES);
        messages.extend(pieces.map(|piece| AssignmentsReply { piece: Some(piece), ..Default::default() }));
        return Ok(messages);
    }
    messages.push(message);
    Ok(messages)
}

fn cut(whole: Bytes, bytes: usize) -> impl Iterator<Item = EndpointsPart> {
    (0..whole.len()).step_by(bytes).map(move |begin| {
        let end = whole.len().min(begin + bytes);
        EndpointsPart { content: whole.slice(begin..end), is_last: end == whole.len() }
    })
}

/// Gives each task its own copy of the container's spec. Fails before the copies can exhaust the manager's memory.
fn repeat_specs(tasks: &mut [TaskAssignment]) -> Result<(), TooLarge> {
    let places: BTreeMap<u64, usize> = tasks.iter().enumerate().map(|(nth, task)| (task.id, nth)).collect();
    let mut bytes = 0;
    for nth in 0..tasks.len() {
        if let Some(other) = places.get(&std::mem::take(&mut tasks[nth].container_of)) {
            tasks[nth].container = tasks[*other].container.clone();
        }
        bytes += tasks[nth].encoded_len();
        if bytes > MAX_ASSIGNMENT_BYTES {
            return Err(TooLarge);
        }
    }
    Ok(())
}

/// Puts the parts of a stream together again.
#[derive(Debug, Default)]
pub struct Joined {
    complete: Vec<Bytes>,
    begun: Vec<u8>,
}

impl Joined {
    /// Returns the whole message if this was its last part.
    pub fn add(&mut self, mut message: AssignmentsReply) -> Result<Option<AssignmentsReply>, DecodeError> {
        if let Some(part) = message.part {
            let network = self.append(&part);
            self.complete.extend(network);
            return Ok(None);
        }
        if let Some(piece) = &message.piece {
            let Some(encoded) = self.append(piece) else { return Ok(None) };
            message = AssignmentsReply::decode(encoded)?;
        }
        if let Some(rest) = endpoints(&mut message) {
            rest.splice(0..0, self.complete.drain(..));
        }
        Ok(Some(message))
    }

    fn append(&mut self, part: &EndpointsPart) -> Option<Bytes> {
        self.begun.extend_from_slice(&part.content);
        part.is_last.then(|| std::mem::take(&mut self.begun).into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pb::{Assignment, AssignmentDelta, ContainerSpec};

    /// Tasks with a spec of 900 kB. With `shared`, only the first one spells it out.
    fn large(tasks: u64, shared: bool) -> AssignmentsReply {
        let container = ContainerSpec { args: vec!["x".repeat(900_000)], ..Default::default() };
        let task = |id| match id > 1 && shared {
            true => TaskAssignment { id, container_of: 1, ..Default::default() },
            false => TaskAssignment { id, container: Some(container.clone()), ..Default::default() },
        };
        let endpoints = vec![vec![7; PART_BYTES + 1].into()];
        let whole = Assignment { tasks: (1..=tasks).map(task).collect(), endpoints, ..Default::default() };
        AssignmentsReply { kind: Some(Kind::Complete(whole)), acknowledge: true, ..Default::default() }
    }

    fn received(sent: Vec<AssignmentsReply>) -> Vec<AssignmentsReply> {
        let mut joined = Joined::default();
        sent.into_iter().filter_map(|message| joined.add(message).unwrap()).collect()
    }

    #[test]
    fn an_assignment_above_the_limit_of_a_message_arrives() {
        let message = large(80, false);
        assert!(message.encoded_len() > MAX_ASSIGNMENT_BYTES);
        let sent = split(message.clone(), Level::KNOWN).unwrap();
        assert!(sent.iter().all(|message| message.encoded_len() < PIECE_BYTES + 64));
        assert!(received(sent) == [message]);
    }

    #[test]
    fn a_host_of_an_earlier_release_gets_a_spec_with_each_task_as_far_as_they_fit() {
        let sent = split(large(3, true), Level::STARTS_QUIETLY).unwrap();
        assert!(sent.iter().all(|message| message.piece.is_none()));
        assert!(received(sent) == [large(3, false)]);
        assert_eq!(split(large(50_000, true), Level::STARTS_QUIETLY).err(), Some(TooLarge));
    }

    #[test]
    fn what_is_split_arrives_whole_and_no_message_is_large() {
        let network = |bytes: usize| Bytes::from((0..bytes).map(|byte| byte as u8).collect::<Vec<_>>());
        let mut joined = Joined::default();
        for (sizes, messages) in [
            (&[][..], 1),
            (&[PART_BYTES], 1),
            (&[PART_BYTES + 1], 3),
            (&[1, PART_BYTES], 3),
            (&[2 * PART_BYTES, 5, 2 * PART_BYTES + 1], 7),
        ] {
            let endpoints: Vec<Bytes> = sizes.iter().map(|bytes| network(*bytes)).collect();
            let whole = Assignment { generation: 7, endpoints: endpoints.clone(), ..Default::default() };
            let delta = AssignmentDelta { from: 7, to: 8, endpoints, ..Default::default() };
            for kind in [Kind::Complete(whole), Kind::Incremental(delta)] {
                let message = AssignmentsReply { kind: Some(kind), acknowledge: true, ..Default::default() };
                let sent = split(message.clone(), Level::KNOWN).unwrap();
                assert_eq!(sent.len(), messages, "{sizes:?}");
                assert!(sent.iter().all(|message| message.encoded_len() < PART_BYTES + 64));
                let received: Vec<_> = sent.into_iter().filter_map(|message| joined.add(message).unwrap()).collect();
                assert_eq!(received, [message]);
            }
        }
    }
}
