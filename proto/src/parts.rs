//! Large assignments travel in parts. For each open stream, tonic keeps a buffer at both ends that is as large as the
//! stream's largest message. Without parts, a manager had 52 MB of them for 333 hosts on a network of 2,000 endpoints.
//! And no assignment is too large for the limit of a message.

use prost::{DecodeError, Message as _, bytes::Bytes};

use crate::pb::{AssignmentsReply, EndpointsPart, assignments_reply::Kind};

/// Endpoints that take more bytes than this travel in parts of this size.
const PART_BYTES: usize = 16 << 10;
/// The piece size for the rest of a message, after its endpoints are taken out. Splitting the rest needs a copy.
const PIECE_BYTES: usize = 32 << 10;

fn endpoints(message: &mut AssignmentsReply) -> Option<&mut Vec<Bytes>> {
    match message.kind.as_mut()? {
        Kind::Complete(whole) => Some(&mut whole.endpoints),
        Kind::Incremental(delta) => Some(&mut delta.endpoints),
    }
}

/// Splits a large message into smaller ones. The parts share the bytes of the endpoints instead of copying them.
pub fn split(mut message: AssignmentsReply) -> Vec<AssignmentsReply> {
    let all = endpoints(&mut message).filter(|all| all.iter().map(Bytes::len).sum::<usize>() > PART_BYTES);
    let parts = all.map(std::mem::take).unwrap_or_default().into_iter().flat_map(|network| cut(network, PART_BYTES));
    let mut messages: Vec<_> = parts.map(|part| AssignmentsReply { part: Some(part), ..Default::default() }).collect();
    if message.encoded_len() > PIECE_BYTES {
        let pieces = cut(message.encode_to_vec().into(), PIECE_BYTES);
        messages.extend(pieces.map(|piece| AssignmentsReply { piece: Some(piece), ..Default::default() }));
    } else {
        messages.push(message);
    }
    messages
}

fn cut(whole: Bytes, bytes: usize) -> impl Iterator<Item = EndpointsPart> {
    (0..whole.len()).step_by(bytes).map(move |begin| {
        let end = whole.len().min(begin + bytes);
        EndpointsPart { content: whole.slice(begin..end), is_last: end == whole.len() }
    })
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
    use crate::{
        MAX_ASSIGNMENT_BYTES,
        pb::{Assignment, AssignmentDelta, ContainerSpec, TaskAssignment},
    };

    /// Tasks with a spec of 900 kB.
    fn large(tasks: u64) -> AssignmentsReply {
        let container = ContainerSpec { args: vec!["x".repeat(900_000)], ..Default::default() };
        let task = |id| TaskAssignment { id, container: Some(container.clone()), ..Default::default() };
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
        let message = large(80);
        assert!(message.encoded_len() > MAX_ASSIGNMENT_BYTES);
        let sent = split(message.clone());
        assert!(sent.iter().all(|message| message.encoded_len() < PIECE_BYTES + 64));
        assert!(received(sent) == [message]);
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
                let sent = split(message.clone());
                assert_eq!(sent.len(), messages, "{sizes:?}");
                assert!(sent.iter().all(|message| message.encoded_len() < PART_BYTES + 64));
                let received: Vec<_> = sent.into_iter().filter_map(|message| joined.add(message).unwrap()).collect();
                assert_eq!(received, [message]);
            }
        }
    }
}
