//! Asks hosts for their figures of the last hour.

use futures::future::join_all;
use shoal_common::NodeId;
use shoal_diagnosis::usage;
use shoal_proto::{MAX_MESSAGE_BYTES, pb};
use shoal_state::State;
use std::time::Duration;

use super::snapshot::newest;
use crate::{
    Manager,
    api::{caller::Caller, find},
    probes::{answer, connect, within},
    refusal::Refusal,
};

const MAX_HOSTS: usize = 64;
const HOST_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) async fn get(manager: &Manager, caller: Caller, asked: pb::GetUsageRequest) -> Result<pb::Usage, Refusal> {
    let state = caller.knowing(newest(manager).await.0);
    if asked.service.is_empty() {
        let node = find::node(state.whole(), &asked.node)?.id;
        let all = gather(manager, state.whole(), &[node], "").await;
        return Ok(pb::Usage { series: usage::of_node(state.whole(), state.rights(), all.series), ..all });
    }
    let service = find::service(&state, &asked.service)?;
    let name = service.spec.name.as_str();
    let all = gather(manager, state.whole(), &usage::hosts_of(state.whole(), service), name).await;
    Ok(pb::Usage { series: usage::of_service(name, all.series), ..all })
}

async fn gather(manager: &Manager, state: &State, nodes: &[NodeId], service: &str) -> pb::Usage {
    let ask = |node: &NodeId| {
        let (node, request) = (*node, pb::GetUsageRequest { service: service.to_owned(), ..Default::default() });
        within(HOST_TIMEOUT, async move {
            let mut host = connect(manager, node).await?.max_decoding_message_size(MAX_MESSAGE_BYTES);
            answer(host.get_host_usage(request)).await
        })
    };
    let answers =
        join_all(Vec::from_iter(nodes.iter().filter(|node| state.is_up(**node)).take(MAX_HOSTS).map(ask))).await;
    let answers = Vec::from_iter(answers.into_iter().flatten());
    pb::Usage {
        step_ms: answers.first().map_or(0, |it| it.step_ms),
        missing_hosts: u32::try_from(nodes.len() - answers.len()).unwrap_or(u32::MAX),
        series: answers.into_iter().flat_map(|it| it.series).collect(),
    }
}
