//! Turns a user's request into a log entry.

use sha2::{Digest as _, Sha256};
use shoal_common::{
    Invalid,
    node::Role,
    user::{Principal, Right},
};
use shoal_proto::Call;
use shoal_rt::clock;
use shoal_state::{Command, Object, Proposal, Rejection, Reply, RequestId};

use super::caller::{Caller, CallerState};
use crate::{
    Manager,
    refusal::{Denial, Refusal},
};

/// Returns once the change is committed and applied.
pub(super) async fn write(
    manager: &Manager,
    caller: Caller,
    request: RequestId,
    command: Command,
) -> Result<Reply, Refusal> {
    let here = caller.read_here(manager);
    // Only a user can be refused for lack of a grant, so only a user's command is described in advance.
    let deed = (!here.rights().has(Right::Admin, Object::All)).then(|| here.whole().deed(&command)).flatten();
    let deed = deed.map(|(action, target)| (action.to_owned(), target));
    // Holding on to a state would make `apply` copy the rows that it changes.
    drop(here);
    let proposal = Proposal { by: Some(caller.actor), at: clock::now(), request: Some(request), command };
    match manager.consensus.propose(proposal).await?.1 {
        Ok(reply) => Ok(reply),
        Err(why) if why.is_denial() => Err(Refusal::Denied(Box::new(Denial { why, deed }))),
        Err(why) => Err(caller.read_here(manager).redact_rejection(why).into()),
    }
}

/// Writes the command that `make` derives from a state, and also returns what else `make` returned.
///
/// The first attempt uses the state `first`, which may be stale and saves a round trip to the other managers.
/// If `make` fails or the command is rejected, the next
/// attempt reads the newest state. So `make` may resolve names of networks and services in `first`, because these never
/// change. It must not resolve hostnames in `first`, because hostnames can change.
pub(super) async fn write_on<T>(
    manager: &Manager,
    caller: Caller,
    request: RequestId,
    first: Option<CallerState>,
    tries: u32,
    make: impl Fn(&CallerState) -> Result<(Command, T), Refusal>,
) -> Result<(Reply, T), Refusal> {
    let mut made = first.and_then(|state| make(&state).ok());
    let mut tried = 0;
    loop {
        let is_newest = made.is_none();
        let (command, also) = match made.take() {
            Some(made) => made,
            None => make(&caller.read(manager).await?)?,
        };
        let answer = write(manager, caller, nth_try(request, tried), command).await;
        tried += 1;
        match answer {
            Ok(reply) => return Ok((reply, also)),
            // Do not retry: a second attempt would add a second refusal to the audit log.
            Err(denied @ Refusal::Denied(_)) => return Err(denied),
            Err(Refusal::Rejected(_)) if !is_newest => {}
            Err(Refusal::Rejected(Rejection::VersionConflict { .. })) if tried < tries => {}
            Err(refusal) => return Err(refusal),
        }
    }
}

/// The request id of attempt `n`. A rejection is remembered under its request id, so each attempt needs its own. A
/// client that repeats the call goes through the same ids, and reaches the same final answer.
fn nth_try(first: RequestId, n: u32) -> RequestId {
    RequestId(first.0.wrapping_add(n.into()))
}

/// A new request id. Our own proposals need one too, because they are repeated when their result is unknown.
pub(super) fn new_request() -> RequestId {
    RequestId(rand::random())
}

/// The client's request id, or a new one if it sent none. Its hash also covers the caller and the request, so that a
/// reused id with another request does not get the old answer.
pub(super) fn request(
    text: &str,
    caller: Caller,
    call: Call,
    asked: &impl prost::Message,
) -> Result<RequestId, Invalid> {
    tracing::debug!(?call, node = %caller.node, user = ?caller.actor.principal, "a change is requested");
    if text.is_empty() {
        return Ok(new_request());
    }
    let bad = || {
        Invalid::new(
            "request_id",
            text,
            "32 hexadecimal digits, chosen at random for each request and reused for its retries",
        )
    };
    if text.len() != 32 || !text.bytes().all(|b| b.is_ascii_hexdigit()) {
        return Err(bad());
    }
    let id = u128::from_str_radix(text, 16).map_err(|_| bad())?;
    let mut sum = Sha256::new_with_prefix(id.to_be_bytes());
    // The hash leaves out which manager was called, so that a retry may go to another manager.
    sum.update(if caller.role == Role::Manager { 0 } else { caller.node.0 }.to_be_bytes());
    sum.update(call.path());
    if let Principal::User(user) = caller.actor.principal {
        sum.update(user.0.to_be_bytes());
    }
    sum.update(asked.encode_to_vec());
    let id = sum.finalize().iter().take(16).fold(0, |id, byte| id << 8 | u128::from(*byte));
    Ok(RequestId(id))
}

/// The error for a request id whose remembered answer belongs to another kind of request.
pub(super) fn reused(request: RequestId) -> Refusal {
    let id = format!("{:032x}", request.0);
    Invalid::new("request_id", id, "an id that no other request has used").into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_common::NodeId;
    use shoal_proto::pb;

    #[test]
    fn a_request_id_is_32_hex_digits_and_drawn_if_there_is_none() {
        let request = |text: &str| {
            request(
                text,
                Caller::host(NodeId(1), Role::Manager),
                Call::ControlRemoveNode,
                &pb::RemoveNodeRequest::default(),
            )
        };
        assert_eq!(request("000000000000000000000000000000fF"), request("000000000000000000000000000000Ff"));
        assert_ne!(request("").unwrap(), request("").unwrap());
        for bad in ["1", "+0000000000000000000000000000001", "0000000000000000000000000000000g", &"0".repeat(33)] {
            assert_eq!(request(bad).unwrap_err().field, "request_id", "{bad}");
        }
    }

    #[test]
    fn a_request_id_is_bound_to_its_caller_and_its_request() {
        let ask = |by, call, node: &str| {
            let asked = pb::RemoveNodeRequest { node: node.to_owned(), ..Default::default() };
            request(&"1".repeat(32), by, call, &asked).unwrap()
        };
        let (call, host) = (Call::ControlRemoveNode, Caller::host(NodeId(3), Role::Worker));
        let first = ask(Caller::host(NodeId(1), Role::Manager), call, "w1");
        assert_eq!(ask(Caller::host(NodeId(1), Role::Manager), call, "w1"), first);
        for other in [
            ask(Caller::host(NodeId(1), Role::Manager), call, "w2"),
            ask(host, call, "w1"),
            ask(Caller::host(NodeId(1), Role::Manager), Call::ControlUpdateNode, "w1"),
            ask(Caller::host(NodeId(4), Role::Worker), call, "w1"),
        ] {
            assert_ne!(other, first);
        }
        assert_ne!(ask(host, call, "w1"), ask(Caller::host(NodeId(4), Role::Worker), call, "w1"));
    }
}
