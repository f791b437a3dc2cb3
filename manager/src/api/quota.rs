//! Sets and lists the quotas of stacks.

use shoal_common::{Invalid, quota::Resource, user::Stacks};
use shoal_proto::{Call, pb};
use shoal_state::Command;
use std::collections::BTreeSet;

use super::{
    caller::Caller,
    write::{request, write},
};
use crate::{Manager, refusal::Refusal};

pub(super) async fn set(
    manager: &Manager,
    caller: Caller,
    asked: pb::SetQuotaRequest,
) -> Result<pb::SetQuotaReply, Refusal> {
    let request = request(&asked.request_id, caller, Call::ControlSetQuota, &asked)?;
    let limits = asked.limits.iter().map(|limit| Ok((limit.resource.parse()?, limit.most)));
    let limits = limits.collect::<Result<_, Invalid>>()?;
    write(manager, caller, request, Command::SetQuota { stacks: asked.stacks.parse()?, limits }).await?;
    Ok(pb::SetQuotaReply {})
}

/// Of a quota that several teams share, each sees the usage of all, because that decides what is refused.
pub(super) async fn list(
    manager: &Manager,
    caller: Caller,
    asked: pb::ListQuotasRequest,
) -> Result<pb::ListQuotasReply, Refusal> {
    let state = caller.read(manager).await?;
    let named: Option<Stacks> = (!asked.stacks.is_empty()).then(|| asked.stacks.parse()).transpose()?;
    let with_quota = state.quotas.keys().filter(|stacks| named.as_ref().is_none_or(|named| named.overlap(stacks)));
    let shown = |stacks: &Stacks| {
        let quota = state.quotas.get(stacks);
        let usage = if quota.is_some() { state.whole() } else { &state }.usage(stacks);
        let limit = |resource: Resource| pb::QuotaLimit {
            resource: resource.to_string(),
            most: quota.and_then(|quota| quota.get(&resource).copied()),
            used: usage[&resource],
        };
        pb::Quota { stacks: stacks.to_string(), limits: Resource::ALL.map(limit).into() }
    };
    let all: BTreeSet<&Stacks> = with_quota.chain(&named).collect();
    Ok(pb::ListQuotasReply { quotas: all.into_iter().map(shown).collect() })
}
