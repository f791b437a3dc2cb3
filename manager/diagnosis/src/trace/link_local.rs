//! Explains the connections that a host refuses because they lead to a link-local address.

use shoal_common::{finding::Code, network::METADATA_BLOCKS};

use super::{
    route::Route,
    verdict::{Verdict, hop},
};

/// Name servers are exempt.
const DNS_PORT: u16 = 53;

/// The verdict, if the source's host refuses this route. `agent/plan/src/nft/link_local.rs` has the rule.
pub(super) fn refusal(route: &Route) -> Option<Verdict> {
    let Route { from, address, .. } = route;
    let is_link_local = METADATA_BLOCKS.iter().any(|block| block.contains(address));
    let is_refused = from.blocks_link_local && is_link_local && route.leaves_through_host && route.port != DNS_PORT;
    is_refused.then(|| {
        let hop = hop("source", &from.host, format!("{} may connect to {address}", from.name));
        let message = format!("{} reaches no link-local address, because its creator lacked the grant host", from.name);
        let service = from.service.as_ref().map_or("", |name| name.as_str());
        Verdict::broken(hop, Code::LinkLocalBlocked, message).about(service)
    })
}

#[cfg(test)]
mod tests {
    use shoal_common::{NodeId, service::Mode, task::Slot, user::Principal};
    use shoal_proto::pb::{self, probe_result::Outcome};

    use crate::{
        fixture::{cluster, create, spec, start},
        trace::{End, Evidence, Route, judge},
    };

    #[test]
    fn a_trace_names_the_block_and_the_way_out() {
        let traced = |is_blocked: bool, to: &str, port: u16| {
            let mut state = cluster();
            let web = create(&mut state, spec(Mode::Replicated { replicas: 1 }));
            state.services.get_mut(&web).unwrap().blocks_link_local = is_blocked;
            start(&mut state, web, Slot::Replica(1), 1);
            let rights = state.rights(Principal::Root);
            let from = End::find(&state, rights, "web", NodeId(1)).unwrap();
            let route = Route::to(&state, rights, from, &[to.parse().unwrap()], Some(port), false).unwrap();
            let results = Ok(vec![pb::ProbeResult { outcome: Outcome::Refused.into(), ..Default::default() }]);
            let reports = [(NodeId(1), Ok(pb::WitnessReply::default()))].into();
            judge(&route, &Evidence { first_port: 64, mesh_results: Vec::new(), results, reports })
                .reply(Default::default())
        };
        let trace = traced(true, "169.254.77.7", 80);
        assert_eq!(trace.code, "LinkLocalBlocked");
        assert!(trace.remedy.contains("shoal service update --force web"), "{}", trace.remedy);
        for (is_blocked, to, port) in [(false, "169.254.77.7", 80), (true, "169.254.77.7", 53), (true, "192.0.2.7", 80)]
        {
            assert_ne!(traced(is_blocked, to, port).code, "LinkLocalBlocked");
        }
    }
}
