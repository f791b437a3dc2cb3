//! Tells a member where a manager is, for `shoal join` after the addresses of both have changed. The host keeps its node. Only its
//! agent gets the address: Raft calls voters at the addresses in the log.

use shoal_agent::Agent;
use shoal_common::{Epoch, LogIndex, NodeId};
use shoal_proto::{
    lost_history,
    pb::{self, dispatcher_client::DispatcherClient},
};
use shoal_rt::{
    Credentials, Removed, clock,
    connect::{connect_at, manager_at, root_cause},
    introduction,
    tls::WrongPeer,
};
use std::net::SocketAddr;
use tokio::time::timeout;
use tonic::Status;

use super::{JOIN_TIMEOUT, SESSION_TIMEOUT};
use crate::dial::{Miss, resolve, try_each, understood};

/// Lets the agent call the manager at `remote`, and waits for a session if there can be one. Returns warnings.
pub(super) async fn find_manager(
    credentials: &Credentials,
    agent: &Agent,
    remote: &str,
    has_token: bool,
) -> Result<Vec<String>, Status> {
    // Leaving drops the node and its labels, so only somebody who brings a token is told how.
    let advice =
        if has_token { ". To join as a new node, run 'shoal leave' first, on a manager with --force" } else { "" };
    let refused = |why: Status| {
        Status::failed_precondition(format!(
            "this host is in a cluster already, as {}, and cannot use {}. Nothing was changed{advice}",
            credentials.current().node,
            why.message()
        ))
    };
    let attempt = |address| async move {
        let checked = if !agent.status().connected {
            let examined = timeout(JOIN_TIMEOUT, examine(credentials, agent, address)).await;
            examined.unwrap_or_else(|_| Err(format!("it did not answer within {JOIN_TIMEOUT:?}"))).map(Some)
        } else if agent.managers().values().any(|known| *known == address) {
            Ok(None)
        } else {
            Err("it has a session, and its managers have other addresses".to_owned())
        };
        let unusable = |why| Status::unavailable(format!("{} as its manager: {why}", understood(remote, address)));
        checked.map(|found| (address, found)).map_err(|why| Miss::OfAddress(unusable(why)))
    };
    let (address, found) = try_each(&resolve(remote).await?, attempt).await.map_err(refused)?;
    if let Some((manager, may_serve)) = found {
        agent.learn_manager(manager, address);
        if !may_serve {
            return Ok(vec![format!("{manager} has no quorum, so it cannot serve this host yet")]);
        }
    }
    timeout(SESSION_TIMEOUT, follows(credentials, agent)).await.map(|()| Vec::new()).map_err(|_| {
        let status = agent.status();
        let lacks = match status.connected {
            true => "not stored its assignment, or got no certificate for its role (see its daemon's log)".to_owned(),
            false => format!("no session ({})", status.unconnected),
        };
        Status::unavailable(format!(
            "this host keeps calling the manager at {address}, but after {} s it has {lacks}",
            SESSION_TIMEOUT.as_secs()
        ))
    })
}

/// Checks that a manager of this host's cluster and history answers at the address. Returns its node, and whether it is worth
/// waiting for a session.
async fn examine(credentials: &Credentials, agent: &Agent, address: SocketAddr) -> Result<(NodeId, bool), String> {
    let manager = manager_at(address, credentials).await.map_err(|error| match WrongPeer::in_error(&error) {
        Some(wrong) => wrong.to_string(),
        None => format!("no manager of this cluster answers there ({})", root_cause(&error)),
    })?;
    if let Some(known) = agent.managers().remove(&manager).filter(|known| *known != address)
        && connect_at(known, manager, credentials).await.is_ok()
    {
        return Err(format!("{manager} still answers at {known}, so this may be a copy of it"));
    }
    // An expired certificate is good only for its renewal. The session makes the same checks afterwards.
    if !credentials.current().is_valid(clock::now()) {
        return Ok((manager, true));
    }
    let channel = connect_at(address, manager, credentials).await.map_err(|error| root_cause(&error))?;
    let mut dispatcher = DispatcherClient::new(channel);
    let reply = dispatcher.get_epoch(pb::GetEpochRequest::default()).await;
    let reply = reply.map_err(|status| status.message().to_owned())?.into_inner();
    // An empty report changes nothing, and the manager checks its caller's timeline as it does for a session.
    let refusal = dispatcher.report_status(pb::ReportStatusRequest::default()).await.err();
    let own = LogIndex(agent.status().generation.0).epoch();
    judge(own, &reply, refusal.as_ref()).map(|may_serve| (manager, may_serve))
}

/// Fails if the manager will never serve this host. Otherwise returns whether it may do so now.
fn judge(own: Epoch, reply: &pb::GetEpochReply, refusal: Option<&Status>) -> Result<bool, String> {
    let lasts = |status: &&Status| {
        lost_history::is_in(status) || Removed::in_status(status).is_some() || introduction::copied_in(status).is_some()
    };
    if Epoch(reply.epoch) < own {
        return Err("the cluster has been continued or restored without that manager".to_owned());
    }
    match refusal.filter(lasts) {
        Some(status) => Err(status.message().to_owned()),
        // A manager that has just continued the cluster is about to elect itself.
        None => Ok(!reply.lacks_quorum || Epoch(reply.epoch) > own),
    }
}

/// Waits for a session, and for the certificate of the assigned role. If a former manager were promoted before that, it would
/// keep the log of an earlier epoch.
async fn follows(credentials: &Credentials, agent: &Agent) {
    agent.connected().await;
    let assigned = agent.node().borrow().as_ref().map(|node| node.role);
    drop(credentials.changes().wait_for(|identity| assigned.is_none_or(|role| role == identity.role)).await);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manager_of_another_history_is_refused_and_one_without_a_quorum_is_not() {
        let lost = lost_history::refusal("it has acted on entry 9");
        let copy = introduction::refuse_copy(1, "this machine is a copy".to_owned());
        let behind = Status::unavailable("this manager is behind, and has no leader");
        for (epoch, lacks_quorum, refusal, expected) in [
            (5, false, None, Some(true)),
            (5, true, Some(&behind), Some(false)),
            (6, true, None, Some(true)),
            (4, false, None, None),
            (4, true, Some(&behind), None),
            (5, false, Some(&lost), None),
            (6, false, Some(&copy), None),
        ] {
            let reply = pb::GetEpochReply { epoch, lacks_quorum, ..Default::default() };
            assert_eq!(judge(Epoch(5), &reply, refusal).ok(), expected, "{reply:?} {refusal:?}");
        }
    }
}
