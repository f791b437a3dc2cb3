//! The answers to recent requests, so that a repeated request changes nothing.

use crate::{
    command::RequestId,
    migration,
    reply::{Outcome, Reply},
    state::State,
};

/// The limit of all answers that list objects. The others have a fixed size, or quote one value of their request.
const LISTED_BYTES: usize = 2 << 20;
/// About what one object of such a list takes besides its name. It is a constant, because all managers must count alike.
const OBJECT_BYTES: usize = 80;

fn listed_bytes(outcome: &Outcome) -> usize {
    match outcome {
        Ok(Reply::Stack(changes)) => changes.iter().map(|change| OBJECT_BYTES + change.name.len()).sum(),
        Ok(Reply::File { services, .. }) => services.iter().map(|name| OBJECT_BYTES + name.as_str().len()).sum(),
        _ => 0,
    }
}

impl State {
    pub(super) fn remember(&mut self, id: RequestId, outcome: Outcome) {
        if self.level >= migration::LIMITS_ANSWERS && listed_bytes(&outcome) > 0 {
            self.forget_lists_beyond(LISTED_BYTES.saturating_sub(listed_bytes(&outcome)));
        }
        self.answers.insert(id, outcome.into());
        self.answer_order.push_back(id);
        if self.answer_order.len() > RequestId::REMEMBERED
            && let Some(oldest) = self.answer_order.pop_front()
        {
            self.answers.remove(&oldest);
        }
    }

    /// The oldest go first.
    fn forget_lists_beyond(&mut self, limit: usize) {
        let mut bytes: usize = self.answers.values().map(|outcome| listed_bytes(outcome)).sum();
        let mut at = 0;
        while bytes > limit
            && let Some(id) = self.answer_order.get(at).copied()
        {
            match self.answers.get(&id).map_or(0, |outcome| listed_bytes(outcome)) {
                0 => at += 1,
                own => {
                    bytes -= own;
                    self.answers.remove(&id);
                    self.answer_order.remove(at);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reply::{Did, StackChange};

    #[test]
    fn large_answers_make_room_for_each_other_from_their_level_on() {
        let change = StackChange { kind: "service".to_owned(), name: "x".repeat(48), did: Did::Created };
        let quarter = Reply::Stack(vec![change; LISTED_BYTES / 4 / (OBJECT_BYTES + 48)]);
        for (level, kept) in
            [(shoal_common::Level(6), &[0, 1, 2, 3, 4, 5, 6][..]), (migration::LIMITS_ANSWERS, &[0, 3, 4, 5, 6])]
        {
            let mut state = State { level, ..State::default() };
            state.remember(RequestId(0), Ok(Reply::Done));
            (1..=6).for_each(|id| state.remember(RequestId(id), Ok(quarter.clone())));
            assert_eq!(Vec::from_iter(state.answer_order.iter().map(|id| id.0)), kept);
            assert_eq!(state.answers.len(), kept.len());
        }
    }
}
