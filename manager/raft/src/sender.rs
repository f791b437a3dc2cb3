//! Checks the sender of a Raft message. A manager's certificate names one node, and the message names a leader or
//! candidate. They must be the same, or else one manager could speak for all.
//!
//! Refusing a message is always safe, just like losing one. But a member must not refuse its true leader: after an
//! absence, it may not know it yet. So a node outside of the known group is refused only while another leader sends
//! messages.

use openraft::vote::RaftLeaderId as _;
use shoal_common::NodeId;
use std::time::Duration;
use tonic::Status;

use crate::types::Vote;

/// How far the term of a message may exceed this member's own. Real elections would take a century to get that far.
/// Without the limit, a single message with the highest term would prevent all further elections.
const TERM_JUMP: u64 = 1 << 32;

/// What a member knows about the sender of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Sender {
    pub(crate) node: NodeId,
    /// Whether the sender is a voter or learner in the newest membership that this member has.
    pub(crate) in_group: bool,
    /// Whether the cluster's state says that the sender is not a manager.
    pub(crate) is_worker: bool,
    /// The time since this member last led with a majority or heard a leader other than the sender. `None` if it has
    /// done neither since it was opened. The sender's own messages do not count: it may be the current leader, promoted
    /// again in entries that this member does not have yet.
    pub(crate) led_since: Option<Duration>,
}

impl Sender {
    /// Checks that the sender's messages are accepted at all. `lease` is how long after its last message a leader
    /// counts as leading.
    pub(crate) fn is_heard(self, lease: Duration) -> Result<(), Status> {
        let led = self.led_since.is_some_and(|since| since < lease);
        if self.is_worker && !self.in_group && led {
            return Err(Status::permission_denied(format!("{} is not a manager any more", self.node)));
        }
        Ok(())
    }

    /// Checks that the sender may use this vote: it must be the sender's own, as a leader or candidate.
    pub(crate) fn may_claim(self, vote: &Vote, own_term: u64) -> Result<(), Status> {
        let claimed = NodeId(*vote.leader_id().node_id());
        if claimed != self.node {
            return Err(Status::permission_denied(format!("{} sent a message in the name of {claimed}", self.node)));
        }
        let term = vote.leader_id().term();
        if term.saturating_sub(own_term) > TERM_JUMP {
            let told = format!("term {term} of {} is far too high: this member is at term {own_term}", self.node);
            return Err(Status::invalid_argument(told));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tonic::Code;

    const LEASE: Duration = Duration::from_millis(750);

    #[test]
    fn a_demoted_manager_is_not_heard_while_another_leads() {
        let now = Some(Duration::ZERO);
        for (in_group, is_worker, led_since, heard) in [
            (true, false, now, true),
            // It may lead and vote until it has left the group.
            (true, true, now, true),
            // A manager that is not yet in the group as this member knows it.
            (false, false, now, true),
            (false, true, now, false),
            // No leader is heard: this member may be behind, and the node may have been promoted again.
            (false, true, None, true),
            (false, true, Some(LEASE), true),
        ] {
            let sender = Sender { node: NodeId(3), in_group, is_worker, led_since };
            assert_eq!(sender.is_heard(LEASE).is_ok(), heard, "{sender:?}");
        }
    }

    #[test]
    fn a_message_needs_the_vote_of_its_sender_and_a_plausible_term() {
        let sender = Sender { node: NodeId(3), in_group: true, is_worker: false, led_since: None };
        let code = |term, node, own| sender.may_claim(&Vote::new(term, node), own).map_err(|s| s.code());
        assert_eq!(code(7, 3, 5), Ok(()));
        assert_eq!(code(4, 3, 5), Ok(()), "Raft itself answers an old term");
        assert_eq!(code(7, 2, 5), Err(Code::PermissionDenied));
        assert_eq!(code(u64::MAX, 3, 5), Err(Code::InvalidArgument));
        assert_eq!(code(5 + TERM_JUMP, 3, 5), Ok(()));
    }
}
