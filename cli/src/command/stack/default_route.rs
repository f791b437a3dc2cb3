//! What a deploy does to the default routes of running services. They follow the order of a service's networks, which a new key
//! or a new network can change without a word about routes.

use shoal_common::{
    NetworkId,
    gateway::{Exit, default_route},
    policy::PolicyMode,
};
use shoal_compose::{Diagnostic, Stack};
use shoal_proto::pb;
use std::collections::BTreeSet;

use super::request::refused;

/// A network as it is after the deploy.
#[derive(Debug, Clone, Copy)]
struct Network<'a> {
    spec: &'a pb::NetworkSpec,
    is_enforced: bool,
}

impl Network<'_> {
    fn exit(self) -> Exit {
        Exit::of(self.spec.internal, self.spec.driver == "macvlan")
    }
}

/// Refuses to take a default route off an enforced or a macvlan network that the service keeps, unless its file gives the
/// other network a higher `gw_priority`. Returns a warning for each route that comes under a policy.
pub(super) fn check(
    stack: &Stack,
    request: &pb::DeployStackRequest,
    present: &[pb::Service],
    networks: &[pb::Network],
) -> Result<Vec<String>, Vec<Diagnostic>> {
    // The cluster names a service's networks by their ids, and a request by their names.
    let find = |attachment: &pb::NetworkAttachment| {
        let given = &attachment.network;
        let is_named = |it: &&pb::Network| it.spec.as_ref().is_some_and(|spec| spec.name == *given);
        let known = networks
            .iter()
            .find(is_named)
            .or_else(|| networks.iter().find(|it| NetworkId(it.id).to_string() == *given));
        let new = || request.networks.iter().find(|spec| spec.name == *given);
        let spec = known.and_then(|it| it.spec.as_ref()).or_else(new)?;
        let mode = request.policies.get(&spec.name).or(known.map(|it| &it.policy));
        Some(Network { spec, is_enforced: mode.is_some_and(|mode| mode.parse() == Ok(PolicyMode::Enforce)) })
    };
    let route = |spec: &pb::ServiceSpec, is_v6: bool| {
        let links = spec.networks.iter().filter_map(find).filter(|it| !is_v6 || it.spec.ipv6);
        default_route(links.map(|it| (it, it.exit()))).map(|(network, _)| network)
    };

    let (mut wrong, mut warnings) = (Vec::new(), BTreeSet::new());
    for new in request.services.iter().filter(|it| it.networks.len() > 1) {
        let old = present.iter().filter_map(|it| it.spec.as_ref()).find(|it| it.name == new.name);
        let (Some(old), Some(service)) = (old, stack.project.services.get(&new.name)) else { continue };
        let priority = |network: &str| service.networks.get(network).and_then(|it| it.gw_priority).unwrap_or(0);
        for (from, to) in [false, true].into_iter().filter_map(|is_v6| route(old, is_v6).zip(route(new, is_v6))) {
            let (name, left, next) = (&new.name, &from.spec.name, &to.spec.name);
            let Some(attachment) = service.networks.get(left) else { continue };
            if left == next || priority(next) > priority(left) {
                continue;
            }
            let lost = match from.exit() {
                Exit::Lan => "the macvlan network",
                Exit::Host | Exit::None if from.is_enforced && !to.is_enforced => "the enforced network",
                Exit::Host | Exit::None => {
                    warnings.extend((to.is_enforced && !from.is_enforced).then(|| {
                        format!(
                            "the default route of {name} moves from {left} to {next}, whose policy then needs a rule in \
                             x-shoal-allow-to for each outgoing connection; `gw_priority` chooses the route"
                        )
                    }));
                    continue;
                }
            };
            let problem = format!("the default route of {name} would leave {lost} {left} for {next}");
            let higher = priority(left).saturating_add(1);
            let advice =
                format!("write `gw_priority: {higher}` here to keep it, or under the other network to move it");
            wrong.push(refused(&attachment.at, problem, advice));
            break;
        }
    }
    if wrong.is_empty() { Ok(warnings.into_iter().collect()) } else { Err(wrong) }
}

#[cfg(test)]
mod tests {
    use shoal_compose::{Source, Surroundings};

    use super::{super::request::deployment, *};

    /// Deploys a service that has run with `before` as its networks. `shared` describes the external network.
    fn checked(before: &[u64], keys: &str, own: &str, shared: &str) -> Result<Vec<String>, String> {
        let text = format!(
            "services: {{app: {{image: i, networks: {keys}}}}}\nnetworks: {{own: {{{own}}}, shared: {{external: true}}}}"
        );
        let file = Source { name: "f".to_owned(), text };
        let loaded = shoal_compose::load(&[file], &Surroundings::default(), &|_| Ok(Vec::new())).unwrap();
        let stack = loaded.project.clone().in_stack("shop").unwrap();
        let (request, _) = deployment(&loaded, &stack, &|_| Ok(Vec::new())).unwrap();
        let attachment = |id: &u64| pb::NetworkAttachment { network: NetworkId(*id).to_string(), ..Default::default() };
        let old = pb::ServiceSpec { networks: before.iter().map(attachment).collect(), ..request.services[0].clone() };
        let (driver, policy) = if shared == "macvlan" { (shared, "") } else { ("overlay", shared) };
        let spec = pb::NetworkSpec { name: "shared".to_owned(), driver: driver.to_owned(), ..Default::default() };
        let shared = pb::Network { id: 7, spec: Some(spec), policy: policy.to_owned(), ..Default::default() };
        let present = [pb::Service { spec: Some(old), ..Default::default() }];
        check(&stack, &request, &present, &[shared]).map_err(|wrong| wrong[0].problem.clone())
    }

    #[test]
    fn a_route_leaves_a_policy_or_a_lan_only_if_the_file_says_so() {
        let both = "[own, shared]";
        assert!(checked(&[7], both, "", "enforce").unwrap_err().contains("enforced network shared for shop_own"));
        assert!(checked(&[7], both, "x-shoal-policy: enforce", "macvlan").unwrap_err().contains("macvlan"));
        for tie in ["{own: , shared: {gw_priority: 0}}", "{own: {gw_priority: 1}, shared: {gw_priority: 1}}"] {
            assert!(checked(&[7], tie, "", "enforce").is_err(), "{tie}");
        }
        for (before, keys, own, shared) in [
            (&[7][..], "{own: {gw_priority: 1}, shared: }", "", "enforce"),
            (&[7], "{own: , shared: {gw_priority: 1}}", "", "enforce"),
            (&[7], "[own]", "", "enforce"),
            (&[7], both, "internal: true", "enforce"),
            (&[7], both, "x-shoal-policy: enforce", "enforce"),
            (&[7], both, "", "learn"),
            (&[], both, "", "enforce"),
        ] {
            assert_eq!(checked(before, keys, own, shared), Ok(Vec::new()), "{keys} {own} {shared}");
        }
    }

    #[test]
    fn a_route_that_comes_under_a_policy_is_named() {
        let warnings = checked(&[7], "[own, shared]", "x-shoal-policy: enforce", "open").unwrap();
        assert!(matches!(&warnings[..], [only] if only.contains("from shared to shop_own")), "{warnings:?}");
    }
}
