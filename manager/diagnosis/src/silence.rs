//! Why a host sends no heartbeats: it is off, its daemon is stopped, or its port is blocked.

use shoal_common::{
    finding::Code,
    node::{Availability, Liveness},
};
use shoal_proto::pb;
use shoal_state::Node;

use crate::{Answer, ClusterSnapshot};

/// `HostDown` says what the managers know in any case. If the host answers, a second finding is its cause.
pub(crate) fn findings(it: &ClusterSnapshot, node: &Node) -> Vec<pb::Finding> {
    // A host that was drained or has left is expected to be down.
    let is_down = node.liveness == Liveness::Down && !node.is_gone() && node.availability != Availability::Drain;
    // Without a quorum, the log cannot say that a manager is down.
    let is_missing = !it.has_quorum && it.missing.contains_key(&node.id);
    if !is_down && !is_missing {
        return Vec::new();
    }
    let (answer, at) = (it.silent.get(&node.id), node.description.control_addr);
    let finding = |code: Code, message| pb::Finding::new(code.as_str(), &node.description.hostname, "", message);
    let cause = match answer {
        None | Some(Answer::Nothing) => None,
        Some(Answer::Refusal) => Some((
            Code::DaemonStopped,
            format!("{at} refuses connections: its daemon does not run, or a firewall rejects them"),
        )),
        Some(Answer::NoHandshake) => {
            Some((Code::DaemonStopped, format!("it is on, but its daemon hangs: what listens at {at} does not answer")))
        }
        Some(Answer::OtherAuthority) => Some((
            Code::HostSilent,
            format!(
                "the daemon at {at} trusts another CA: it is in another cluster, or the managers were reverted to a time before \
                 'shoal ca rotate'. Restore a newer backup, or run 'shoal leave --force' there and join it again"
            ),
        )),
        Some(Answer::OtherHistory(other)) => {
            Some((Code::ClusterSplit, format!("it follows the manager at {}, which has another history", other.ip())))
        }
        Some(Answer::OnlyElsewhere) => Some((
            Code::ControlPortBlocked,
            format!(
                "it is on, but has no session, and packets to {at} are dropped: its daemon is stopped, or reaches no manager"
            ),
        )),
        Some(Answer::Handshake) => {
            let why = it.without_session.get(&node.id).map(|why| format!(" ({why})")).unwrap_or_default();
            is_down.then(|| (Code::ControlPortBlocked, format!("its daemon runs, and reaches no manager{why}")))
        }
    };
    let since = if node.restarts.is_some() { " since its daemon has announced a restart" } else { "" };
    let off = if answer == Some(&Answer::Nothing) {
        ", and answers no ping: it is off, cut off from the network, or at a new address"
    } else {
        ""
    };
    let down = is_down.then(|| finding(Code::HostDown, format!("it sends no heartbeats{since}{off}")));
    cause.map(|(code, message)| finding(code, message)).into_iter().chain(down).collect()
}
